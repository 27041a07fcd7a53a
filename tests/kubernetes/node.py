"""Stands in for the kubelet, the container runtime and the name server of one node.

It runs the pods that the controllers create, as their specifications say, and reports their
readiness, so that the real controllers decide what happens next.
"""

import base64
import http.client
import itertools
import json
import os
import re
import ssl
import subprocess
import time
from collections import Counter
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from control_plane import NAMESPACE, ControlPlane, Json
from system import CLONE_NEWPID, Network, checked, in_background, libc, shell

HOSTS_BYTES = 4096
IMAGE_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass
class Image:
    """What the Containerfile says of its last stage."""

    program: str
    entrypoint: list[str]
    user: str

    @staticmethod
    def parse(containerfile: str) -> "Image":
        last = dict(re.findall(r"^([A-Z]+) (.*)$", containerfile.rsplit("\nFROM ", 1)[1], re.MULTILINE))
        return Image(last["COPY"].split()[-1], json.loads(last["ENTRYPOINT"]), last["USER"])


class Node:
    def __init__(self, folder: Path, api: ControlPlane, image: Image, program: Path) -> None:
        self.folder, self.api, self.image, self.program = folder, api, image, program
        self.pods: dict[str, Pod] = {}
        self.numbers = itertools.count(2)
        # The lines of each service in the file of hosts.
        self.names: dict[str, list[str]] = {}
        # The services whose names stay as they are: new ones are unknown, and old ones lead nowhere.
        self.frozen: set[str] = set()
        # Pods that are not started yet.
        self.pending: set[str] = set()
        self.network = Network()
        self.network.ip("link add pods type bridge", "address add 10.1.0.1/24 dev pods", "link set pods up")
        self.system_files = ["/bin/sh", *re.findall(r"(/\S+) \(", shell(f"ldd {program} /bin/sh"))]
        self.write_names()
        (folder / "nsswitch.conf").write_text("hosts: files\n")
        (folder / "host.conf").write_text("multi on\n")
        self.resolver = {folder / name: f"/etc/{name}" for name in ("hosts", "nsswitch.conf", "host.conf")}
        for own, place in self.resolver.items():
            shell(f"mount --bind {own} {place}")
        api.create("/api/v1/nodes", {"metadata": {"name": "node"}})
        default = {"name": "disks", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        storage = {"metadata": default, "provisioner": "node", "allowVolumeExpansion": True}
        api.create("/apis/storage.k8s.io/v1/storageclasses", storage)
        in_background(self.run)

    def run(self) -> None:
        while True:
            for name, found in self.api.all("pods").items():
                pod = self.pods.get(name)
                if pod and pod.uid == found["metadata"]["uid"]:
                    pod.is_deleted = "deletionTimestamp" in found["metadata"]
                elif (
                    name not in self.pending
                    and self.api.request("POST", f"pods/{name}/binding", binding(name))[0] == 201
                ):
                    self.pods[name] = Pod(self, found)
                    in_background(self.pods[name].run)
            self.update_names()
            time.sleep(0.2)

    def update_names(self) -> None:
        """The name of a service leads to its ready pods directly, in place of a proxy."""
        names: dict[str, list[str]] = {}
        for found in self.api.all(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices").values():
            service = found["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in found["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    own = "hostname" in endpoint and f"{endpoint['hostname']}.{service}.{NAMESPACE}.svc.cluster.local"
                    hosts = own or f"{service} {service}.{NAMESPACE}.svc"
                    names.setdefault(service, []).append(f"{endpoint['addresses'][0]} {hosts}")
        self.names = names | {service: self.names.get(service, []) for service in self.frozen.copy()}
        self.write_names()

    def write_names(self) -> None:
        lines = ["127.0.0.1 localhost", *itertools.chain(*self.names.values())]
        # In place and in one write, for those who have mounted the file and are reading it.
        hosts = os.open(self.folder / "hosts", os.O_WRONLY | os.O_CREAT, 0o644)
        os.write(hosts, "\n".join(lines).ljust(HOSTS_BYTES, "\n").encode())
        os.close(hosts)


def binding(pod: str) -> Json:
    return {"metadata": {"name": pod}, "target": {"kind": "Node", "name": "node"}}


class Pod:
    """One life of a pod with one server. A server that ends by itself fails the test."""

    def __init__(self, node: Node, found: Json) -> None:
        self.node, self.api, self.spec = node, node.api, found["spec"]
        self.name, self.uid = found["metadata"]["name"], found["metadata"]["uid"]
        (self.container,) = self.spec["containers"]
        self.security = self.spec["securityContext"] | self.container["securityContext"]
        self.number = next(node.numbers)
        self.address = f"10.1.0.{self.number}"
        self.folder = node.folder / f"{self.name}.{self.number}"
        self.is_deleted = self.is_ready = False
        # How often each probe has failed since it last succeeded.
        self.failures: Counter[str] = Counter()
        self.projected: dict[str, Json] = {}

    def run(self) -> None:
        self.folder.mkdir()
        network, link = Network(), f"pod{self.number}"
        self.node.network.ip(
            f"link add {link} type veth peer name eth0 netns {network.path}", f"link set {link} master pods up"
        )
        network.ip(f"address add {self.address}/24 dev eth0", "link set eth0 up")
        for container in self.spec.get("initContainers", []):
            assert self.start(container, network).wait() == 0, f"{container['name']} of {self.name} failed"
        self.process = self.start(self.container, network)
        self.report()
        self.watch()
        time.sleep(self.container.get("lifecycle", {}).get("preStop", {}).get("sleep", {}).get("seconds", 0))
        self.process.terminate()
        status = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        assert status == 0, f"{self.name} was stopped, and exited with {status}"
        self.is_ready = False
        self.node.network.ip(f"link delete {link}")
        self.api.request("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def start(self, container: Json, network: Network) -> subprocess.Popen[bytes]:
        """The root has the program, a shell, their libraries and the volumes, and nothing else."""
        node, root = self.node, self.folder / f"root-{container['name']}"
        files = {node.program: node.image.program} | {Path(it): it for it in node.system_files} | node.resolver
        mounts = [(source, place, True) for source, place in files.items()]
        volumes = {volume["name"]: self.volume(volume) for volume in self.spec["volumes"]}
        mounts += [(volumes[it["name"]], it["mountPath"], it.get("readOnly")) for it in container["volumeMounts"]]
        (root / "proc").mkdir(parents=True)
        script = [f"mount --bind {root} {root}", f"mount -t proc proc {root}/proc"]
        for source, place, read_only in mounts:
            target = root / place.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            (target.mkdir if source.is_dir() else target.touch)()
            script.append(f"mount --bind -o {'ro' if read_only else 'rw'} {source} {target}")
        if self.security["readOnlyRootFilesystem"]:
            script.append(f"mount -o remount,bind,ro {root}")
        fields = {"metadata.name": self.name}
        variables = {
            it["name"]: it["value"] if "value" in it else fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            for it in container["env"]
        }
        words = container.get("command", node.image.entrypoint) + container["args"]
        words = [re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], word) for word in words]
        user = f"--setuid={self.security['runAsUser']} --setgid={self.security['runAsGroup']}"
        script.append(f'exec setpriv --no-new-privs unshare --root={root} {user} "$@"')

        def as_first_process() -> subprocess.Popen[bytes]:
            checked(libc.unshare(CLONE_NEWPID))
            command = ["unshare", "--mount", "sh", "-ec", "\n".join(script), "sh", *words]
            with open(f"{self.folder}.log", "a") as log:
                return subprocess.Popen(command, env=variables | {"PATH": IMAGE_PATH}, stdout=log, stderr=log)

        return network.call(as_first_process)

    def volume(self, volume: Json) -> Path:
        if "persistentVolumeClaim" not in volume:
            return self.project(volume)
        claim = self.api.get(f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
        folder: Path = self.node.folder / claim["metadata"]["uid"]
        if not folder.exists():
            (folder / "lost+found").mkdir(0o700, parents=True)
            os.chown(folder, 0, self.security["fsGroup"])
            folder.chmod(0o2775)
            bound = {"status": {"phase": "Bound"}}
            self.api.request("PATCH", f"persistentvolumeclaims/{claim['metadata']['name']}/status", bound)
        return folder

    def project(self, volume: Json) -> Path:
        """Writes a secret or a ConfigMap as the kubelet does: files of root behind two links."""
        folder: Path = self.folder / volume["name"]
        if source := volume.get("secret"):
            found = self.api.get(f"secrets/{source['secretName']}")
        else:
            source = volume["configMap"]
            found = self.api.get(f"configmaps/{source['name']}")
        if found and found["data"] != self.projected.get(volume["name"]):
            self.projected[volume["name"]] = found["data"]
            version = folder / f"..{time.time_ns()}"
            version.mkdir(parents=True)
            for name, content in found["data"].items():
                (version / name).write_bytes(base64.b64decode(content) if "secret" in volume else content.encode())
                os.chown(version / name, 0, self.security["fsGroup"])
                (version / name).chmod(source["defaultMode"] | 0o440)
                if not (folder / name).is_symlink():
                    (folder / name).symlink_to(f"..data/{name}")
            (folder / "..next").symlink_to(version.name)
            (folder / "..next").rename(folder / "..data")
        return folder

    def watch(self) -> None:
        """Probes the container and updates its volumes, until the pod is deleted."""
        probes, due, refresh = ["startupProbe"], dict[str, float](), 0.0
        # A server that is stopped while it starts does not exit with 0, so it may finish starting.
        while not self.is_deleted or "startupProbe" in probes:
            assert self.process.poll() is None, f"{self.name} exited with {self.process.returncode}"
            for kind in [kind for kind in probes if due.get(kind, 0) <= time.monotonic()]:
                probe = self.container[kind]
                due[kind] = time.monotonic() + probe["periodSeconds"]
                passed = self.node.network.call(partial(self.passes, probe))
                self.failures[kind] = 0 if passed else self.failures[kind] + 1
                failed = self.failures[kind] >= probe["failureThreshold"]
                if kind != "readinessProbe":
                    assert not failed, f"the {kind} would restart {self.name}"
                    probes = ["livenessProbe", "readinessProbe"] if passed else probes
                elif failed if self.is_ready else passed:
                    self.is_ready = passed
                    self.report()
            if refresh <= time.monotonic():
                refresh = time.monotonic() + 2
                for volume in self.spec["volumes"]:
                    if volume["name"] in self.projected:
                        self.project(volume)
            time.sleep(0.1)

    def passes(self, probe: Json) -> bool:
        get, seconds = probe["httpGet"], probe["timeoutSeconds"]
        (port,) = [it["containerPort"] for it in self.container["ports"] if it["name"] == get["port"]]
        connection = http.client.HTTPConnection(self.address, port, seconds)
        if get["scheme"] == "HTTPS":
            # The kubelet verifies no certificates.
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.address, port, timeout=seconds, context=tls)
        try:
            connection.request("GET", get["path"])
            return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def report(self) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
        status = {"phase": "Running", "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
        code, answer = self.api.request("PATCH", f"pods/{self.name}/status", {"status": status})
        assert code == 200, answer
