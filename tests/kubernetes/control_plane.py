"""This module runs a real Kubernetes API server with its etcd and the controllers that a
StatefulSet needs, on loopback."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

from system import shell, until

Json = Any
NAMESPACE, PORT = "apps", 6443
CONTROLLERS = "statefulset,endpointslice,disruption,serviceaccount,pvc-protection,garbagecollector"


class ControlPlane:
    """Its processes end with the namespace of processes that they are in."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.token, self.local = folder, secrets.token_hex(), threading.local()
        key, certificate, config = folder / "api.key", folder / "api.pem", folder / "kubeconfig"
        shell(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api \
            -addext subjectAltName=IP:127.0.0.1 -keyout {key} -out {certificate}""")
        self.tls = ssl.create_default_context(cafile=certificate)
        (folder / "users.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        cluster = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(certificate)}
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        config.touch(0o600)
        config.write_text(json.dumps(kubeconfig))
        os.environ["KUBECONFIG"] = str(config)
        self.start(f"etcd --data-dir={folder}/etcd")
        self.start(f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --endpoint-reconciler-type=none
            --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={PORT}
            --tls-cert-file={certificate} --tls-private-key-file={key} --token-auth-file={folder}/users.csv
            --service-account-key-file={certificate} --service-account-signing-key-file={key}
            --service-account-issuer=test --service-cluster-ip-range=10.96.0.0/24""")

    def start(self, command: str) -> None:
        words = command.split()
        with open(self.folder / f"{words[0]}.log", "w") as log:
            subprocess.Popen(words, stdout=log, stderr=log)

    def finish_starting(self) -> None:
        def is_ready() -> bool:
            try:
                return self.request("GET", "/readyz")[0] == 200
            except OSError:
                return False

        until("the API server", is_ready)
        self.start(f"""kube-controller-manager --kubeconfig={self.folder}/kubeconfig --leader-elect=false
            --secure-port=0 --controllers={CONTROLLERS}""")
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.create("/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        until("the controllers", lambda: self.all("serviceaccounts"))

    def request(self, method: str, path: str, body: Json = None) -> tuple[int, bytes]:
        """A path that does not begin with a slash is one of the core API in the namespace."""
        if not path.startswith("/"):
            path = f"/api/v1/namespaces/{NAMESPACE}/{path}"
        # The API server closes a connection that has been idle for 90 seconds.
        if not hasattr(self.local, "connection") or time.monotonic() - self.local.used_at > 60:
            self.local.connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=self.tls)
        self.local.used_at = time.monotonic()
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        try:
            self.local.connection.request(method, path, body and json.dumps(body), headers)
            answer = self.local.connection.getresponse()
            return answer.status, answer.read()
        except OSError:
            del self.local.connection
            raise

    def create(self, path: str, body: Json) -> None:
        status, answer = self.request("POST", path, body)
        assert status == 201, answer

    def get(self, path: str) -> Json:
        """None if there is no such object."""
        status, answer = self.request("GET", path)
        assert status in (200, 404), answer
        return json.loads(answer) if status == 200 else None

    def all(self, path: str) -> dict[str, Json]:
        return {item["metadata"]["name"]: item for item in self.get(path)["items"]}
