#!/usr/bin/env python3
"""Tests the Helm chart, and the commands of docs/kubernetes.md: run.py PROGRAM

Needs Linux, root, and what `scripts/need kubernetes` installs. Everything runs in namespaces of its
own, of which no network leads outside, and leaves nothing behind.
"""

import json
import os
import re
import socket
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from threading import Event

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from control_plane import NAMESPACE, ControlPlane, Json  # noqa: E402
from node import Image, Node, Pod  # noqa: E402
from system import attempt, background_failures, blocks, in_background, refused, rerun_in_namespaces, shell, until  # noqa: E402

ROOT = Path(__file__).resolve().parents[2]
CHART = "packaging/helm/jangada"
CONTAINERFILE = (ROOT / "packaging/Containerfile").read_text()
UPGRADE = f"helm upgrade jangada {CHART} --reuse-values"
VALIDATE = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f -"
# Less waiting than by default, and more patience with a busy machine.
FOR_TESTS = " --set minReadySeconds=0,drainSeconds=1,settings.election-timeout=1s..2s" + "".join(
    f",probes.{probe}.periodSeconds=1,probes.{probe}.timeoutSeconds=10" for probe in ("startup", "readiness")
)
# Every value that adds something to the manifests.
EVERYTHING = """
replicas: 9
founders: 0
image: {digest: "sha256:%s"}
imagePullSecrets: [{name: pull}]
settings: {snapshot-entries: 2000000, leases: true, shutdown-timeout: 24s1000ms, http-origins: ["https://example.org"]}
env: [{name: MIMALLOC_PURGE_DELAY, value: "0"}]
tls: {https: false, hosts: [files.example.org, 192.0.2.1, "2001:db8::1", 192.0.2.1.example.org]}
tokens: {generate: {admin: null, app: [read]}}
s3: {enabled: true, port: 9000, nodePort: 30900, httpsSecret: s3, domains: [s3.example.org]}
salvage: {pod: 0, cluster: 11111111-1111-4111-8111-111111111111}
serviceAccount: {create: true, name: own, annotations: {a: b}}
extraVolumes: [{name: scratch, emptyDir: {}}]
extraVolumeMounts: [{name: scratch, mountPath: /tmp}]
persistence: {storageClass: fast}
service: {type: LoadBalancer, port: 80, nodePort: 30080, annotations: {a: b}}
antiAffinity: {mode: required}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]
nodeSelector: {a: b}
tolerations: [{operator: Exists}]
topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}]
priorityClassName: high
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
podAnnotations: {a: b}
podLabels: {a: b}
""" % ("0" * 64)

unused_blocks: list[str] = blocks("kubernetes.md", "sh")


def block(part: str) -> str:
    """Takes the block of the manual that has this part."""
    (found,) = [it for it in unused_blocks if part in it]
    unused_blocks.remove(found)
    return found


@dataclass
class Release:
    node: Node
    name: str = "jangada"
    authority: str = "ca.pem"
    token: str = "admin.token"

    def pods(self, count: int) -> list[Pod]:
        """The present lives of the first pods."""

        def present() -> list[Pod] | None:
            pods = [self.node.pods.get(f"{self.name}-{ordinal}") for ordinal in range(count)]
            there = [pod for pod in pods if pod and not pod.is_deleted]
            return there if len(there) == count else None

        return until(f"{count} pods", present)

    def client(self, arguments: str, ordinal: int | None = None) -> str:
        """A command for the service, or for one pod."""
        host = (
            self.name if ordinal is None else f"{self.name}-{ordinal}.{self.name}-peers.{NAMESPACE}.svc.cluster.local"
        )
        return (
            f"jangada {arguments} --endpoints https://{host}:3000 --cacert {self.authority} --token-file {self.token}"
        )

    def restart(self, *ordinals: int) -> None:
        """Deletes pods, and waits for their successors. kubectl's own wait can hang if a name returns at once."""
        pods = [self.node.pods[f"{self.name}-{ordinal}"] for ordinal in ordinals]
        for pod in pods:
            self.node.api.request("DELETE", f"pods/{pod.name}", {"preconditions": {"uid": pod.uid}})
        until("new pods", lambda: all(self.node.pods[pod.name] is not pod for pod in pods))

    def adapted(self, commands: str) -> str:
        """Rewrites commands of the manual for this release."""
        commands = re.sub(r"(upgrade |instance=)jangada", rf"\1{self.name.removesuffix('-jangada')}", commands)
        commands = re.sub(r"(statefulset.|secret )jangada", rf"\1{self.name}", commands)
        return commands.replace("ca.pem", self.authority)

    def serves(self, count: int) -> None:
        """Waits until all pods are ready, and are the voters."""
        until(f"{count} ready pods", lambda: all(pod.is_ready for pod in self.pods(count)))

        def are_voters() -> bool:
            members = json.loads(attempt(self.client("member list -o json")).stdout or "{}").get("members", [])
            return [(it["id"], it["membership"]) for it in members] == [(n + 1, "voter") for n in range(count)]

        until(f"{count} voters", are_voters)

    def has_the_file(self, ordinal: int) -> None:
        read = self.client("cat notes.txt --consistency stale", ordinal)
        until(f"the file at pod {ordinal}", lambda: attempt(read).stdout == "first line\n")

    def stay_unready(self, count: int) -> None:
        """Watches the first pods for two election timeouts, in which they would elect a leader."""
        pods = self.pods(count)
        until("probes", lambda: all(pod.is_ready or pod.failures["readinessProbe"] > 4 for pod in pods))
        assert not any(pod.is_ready for pod in pods), "a pod is ready"

    @contextmanager
    def late_names(self) -> Iterator[None]:
        self.node.frozen.add(f"{self.name}-peers")
        yield
        self.node.frozen.remove(f"{self.name}-peers")

    def secrets(self) -> dict[str, Json]:
        return {name: it["data"] for name, it in self.node.api.all("secrets").items() if name.startswith(self.name)}


def the_image_fits_the_chart_and_the_program(node: Node) -> None:
    """It cannot be built here."""
    block("podman build")
    manifest, values = (ROOT / "Cargo.toml").read_text(), Path(CHART, "values.yaml").read_text()
    (profile,) = re.findall(r"cargo build --locked --profile (\w+) ", CONTAINERFILE)
    assert f"[profile.{profile}]" in manifest and f"/target/{profile}/jangada {node.image.program}" in CONTAINERFILE
    assert node.image.user == ":".join(re.findall(r"runAs(?:User|Group): (\d+)", values))
    assert f'appVersion: "{shell("jangada --version").split()[1]}"' in Path(CHART, "Chart.yaml").read_text()


def the_api_server_takes_the_chart_and_refuses_a_broken_one(_: Node) -> None:
    shell(f"helm lint --strict {CHART}")
    render = f"helm template {'a' * 53} {CHART} -f -"
    items = json.loads(shell(f"{render} | {VALIDATE} -o json", EVERYTHING))["items"]
    made = {it.get("type") or it.get("spec", {}).get("type") or it["kind"]: it for it in items}
    pod, account = made["StatefulSet"]["spec"]["template"]["spec"], made["ServiceAccount"]["metadata"]
    assert pod["serviceAccountName"] == account["name"] == "own" and account["annotations"]["a"] == "b"
    assert {"name": "scratch", "emptyDir": {}} in pod["volumes"]
    assert {"name": "scratch", "mountPath": "/tmp"} in pod["containers"][0]["volumeMounts"]
    assert [it["nodePort"] for it in made["LoadBalancer"]["spec"]["ports"]] == [30080, 30900]
    names = shell("base64 -d | openssl x509 -noout -ext subjectAltName", made["kubernetes.io/tls"]["data"]["tls.crt"])
    assert re.findall(r"IP Address:([^,\s]+)", names) == ["127.0.0.1", "192.0.2.1", "2001:DB8:0:0:0:0:0:1"], names
    assert re.findall(r"DNS:(\d[^,\s]+)", names) == ["192.0.2.1.example.org"], names
    good = shell(render)
    shell(VALIDATE, good)
    refused(VALIDATE, "unknown field", good.replace("readinessProbe:", "readyProbe:"))
    refused(VALIDATE, "PodSecurity", good.replace("runAsNonRoot: true", "runAsNonRoot: false"))


def wrong_values_are_refused(_: Node) -> None:
    for values, reason in [
        ("replicas: 2", "replicas"),
        ("replicaCount: 3", "replicaCount"),
        ("settings: {insecure: true}", "decided by the chart"),
        ("settings: {s3: '[::]:1'}", "decided by the chart"),
        ("{replicas: 1, founders: 3}", "need as many replicas"),
        ("settings: {shutdown-timeout: 1.5 min 2s 1ms}", "terminationGracePeriodSeconds to 98"),
        ("env: [{name: JANGADA_SHUTDOWN_TIMEOUT, value: 26s}]", "terminationGracePeriodSeconds to 31"),
        ("service: {nodePort: 30300}", "needs the service.type"),
        ("s3: {enabled: true, port: 3000}", "both 3000"),
        ("tls: {https: false, httpsSecret: a}", "tls.https is off"),
        ("serviceAccount: {annotations: {a: b}}", "need serviceAccount.create"),
        ("extraVolumes: [{name: data}]", "already have a volume"),
        ("extraVolumeMounts: [{name: a, mountPath: /a}]", "no volume `a`"),
        ("extraVolumeMounts: [{name: data, mountPath: /etc/jangada/tls/}]", "already mounted"),
        ("s3: {httpsSecret: a}", "s3.enabled is off"),
        ("settings: {heartbeat: 151ms}", "over half the election-timeout"),
        ("settings: {audit-log: /var/log/audit}", "no volume that can be written"),
        ("archive: {url: 's3://b'}", "needs archive.existingSecret"),
        ("archive: {url: 'file:///var/lib/jangada/a', existingSecret: a}", "that all pods share"),
        ("salvage: {pod: 0}", "given together"),
        ("salvage: {pod: 7, cluster: 11111111-1111-4111-8111-111111111111}", "numbered from 0 to 2"),
    ]:
        refused(f"helm template {CHART} -f -", reason, values)


def the_first_start_founds_a_cluster_when_names_resolve(node: Node) -> None:
    release = Release(node)
    install, wait = block("helm install").splitlines()
    with release.late_names():
        notes = shell(install + FOR_TESTS)
        release.stay_unready(3)
    shell(wait)
    shell(block("jangada-token-admin"))
    release.serves(3)
    shell(block("jangada put"))
    shell("\n".join(line for line in notes.split("NOTES:")[1].splitlines() if line.startswith("  ")))
    refused(release.client("ls").replace(" --token-file admin.token", ""), "token")
    status = Path(f"/proc/{release.pods(1)[0].process.pid}/status").read_text()
    assert re.search(r"Uid:\s65532\s.*NSpid:\s\d+\s1\n.*CapEff:\s0+\n", status, re.DOTALL), status


def all_pods_restart_at_new_addresses(node: Node) -> None:
    release = Release(node)
    with release.late_names():
        release.restart(0, 1, 2)
        release.stay_unready(3)
    release.serves(3)
    release.has_the_file(2)


def the_first_pod_recovers_from_a_lost_volume(node: Node) -> None:
    release = Release(node)
    volume = node.api.get("persistentvolumeclaims/data-jangada-0")["metadata"]["uid"]
    with release.late_names():
        shell(block("kubectl delete pvc"))
        release.pods(1)
    assert node.api.get("persistentvolumeclaims/data-jangada-0")["metadata"]["uid"] != volume
    release.serves(3)
    release.has_the_file(0)


def more_replicas_become_voters_and_nothing_else_changes(node: Node) -> None:
    release = Release(node)
    before = release.pods(3), release.secrets()
    shell(block("replicas=5"))
    release.serves(5)
    release.has_the_file(4)
    assert (release.pods(3), release.secrets()) == before
    refused(f"{UPGRADE} --set founders=1", "has 3 initial members")
    refused(f"{UPGRADE} --set replicas=1,founders=0", "not a majority")


def an_update_restarts_one_pod_at_a_time_and_writes_go_on(node: Node) -> None:
    release = Release(node)
    before, ready, updated = release.pods(3), set[int](), Event()
    shell(release.client("put - log.txt"))

    def count_ready() -> bool:
        ready.add(sum(node.pods[pod.name].is_ready for pod in before))
        return updated.is_set()

    def update() -> None:
        shell(block("settings.scrub"))
        updated.set()

    in_background(update)
    in_background(lambda: until("the update", count_ready))
    writes = 0
    while not updated.wait(0.2):
        assert not background_failures, background_failures
        shell(release.client("append - log.txt"), "x")
        writes += 1
    assert set(before).isdisjoint(release.pods(3)) and min(ready) == 2, ready
    assert shell(release.client("cat log.txt")) == "x" * writes


def fewer_replicas_are_removed_and_new_secrets_need_no_restart(node: Node) -> None:
    release = Release(node)
    pods, before = release.pods(3), release.secrets()
    shell(f"{UPGRADE} --set replicas=3,tls.generation=2 --set-json 'tokens.generate.app=[\"read\"]'")
    release.serves(3)
    changed = {name for name, data in release.secrets().items() if data != before.get(name)}
    assert changed == {"jangada-tls", "jangada-tokens", "jangada-token-app"}, changed
    shell("kubectl get secret jangada-token-app -o jsonpath='{.data.token}' | base64 -d > app.token")
    until("the new token", lambda: attempt(release.client("ls").replace("admin.token", "app.token")).returncode == 0)
    assert release.pods(3) == pods


def only_one_pod_is_evicted_at_a_time(node: Node) -> None:
    def evict(pod: str) -> int:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return node.api.request("POST", f"pods/{pod}/eviction", eviction)[0]

    until("three pods", lambda: not {"jangada-3", "jangada-4"} & node.api.all("pods").keys())
    until("an eviction", lambda: evict("jangada-1") == 201)
    assert evict("jangada-2") == 429


def one_server_from_a_template_grows_and_survives_the_loss_of_its_volume(node: Node) -> None:
    release = Release(node, "files-jangada", "files/certs/ca.pem", "files/admin.token")
    commands = block("helm template").replace(" | kubectl apply", f"{FOR_TESTS},founders=1,replicas=1 | kubectl apply")
    shell(f"mkdir files; cp -P packaging files; cd files\n{commands}")
    release.serves(1)
    shell(release.client("put - notes.txt"), "first line\n")
    shell(f"namespace={NAMESPACE}\n" + commands[commands.index("helm template") :].replace("replicas=1", "replicas=3"))
    release.serves(3)
    with release.late_names():
        shell("kubectl delete pvc data-files-jangada-0 --wait=false; kubectl delete pod files-jangada-0")
        release.stay_unready(1)
    release.serves(3)
    release.has_the_file(0)
    shell("kubectl delete statefulset files-jangada")


def s3_is_turned_on_and_its_secret_is_kept(node: Node) -> None:
    release = Release(node)
    turn_on, wait, create_key = block("s3.enabled").splitlines()
    shell(turn_on)
    # This takes the place of a rolling update, which is slow and has a test of its own.
    all_pods_restart_at_new_addresses(node)
    shell(wait)
    before = release.secrets()
    shell(UPGRADE)
    assert release.secrets() == before and "jangada-s3" in before
    client = "export JANGADA_ENDPOINTS=https://jangada:3000 JANGADA_CACERT=ca.pem JANGADA_TOKEN_FILE=admin.token"
    shell(f"""{client}
        {create_key}
        source app.env
        nsenter --net={node.network.path} curl -fsS --retry 5 --cacert ca.pem -X PUT https://jangada:3500/notes \\
            --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \\
            -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'""")


def founders_without_volumes_wait_for_a_slow_replica_that_has_data(node: Node) -> None:
    release = Release(node, "four-jangada", "four.pem", "four.token")
    shell(f"""helm install four {CHART} {FOR_TESTS},replicas=4
        kubectl get secret four-jangada-tls -o jsonpath='{{.data.ca\\.crt}}' | base64 -d > four.pem
        kubectl get secret four-jangada-token-admin -o jsonpath='{{.data.token}}' | base64 -d > four.token""")
    release.serves(4)
    shell(release.client("put - notes.txt"), "first line\n")
    release.has_the_file(3)
    node.pending.add("four-jangada-3")
    shell("kubectl delete pod four-jangada-3; kubectl delete pvc data-four-jangada-{0,1,2} --wait=false")
    release.restart(0, 1, 2)
    release.stay_unready(3)


def the_last_volume_is_salvaged_once(node: Node) -> None:
    release = Release(node, "four-jangada", "four.pem", "four.token")
    node.pending.remove("four-jangada-3")
    until("the last pod", lambda: release.pods(4)[3].failures["readinessProbe"])
    shell(release.adapted(block("salvage.pod")).replace("pod=2", "pod=3"))
    release.serves(4)
    release.has_the_file(0)
    release.restart(3)
    for values, reason in [
        ("salvage.cluster=", "was salvaged: keep"),
        ("salvage.pod=0", "needs a new uuid"),
        ("salvage.cluster=11111111-1111-4111-8111-111111111111", "set salvage.from"),
    ]:
        refused(release.adapted(f"{UPGRADE} --set {values}"), reason)
    release.serves(4)
    shell("helm uninstall four")
    assert [name.startswith("four-jangada-authority") for name in release.secrets()] == [True, True]


def clients_see_the_certificates_of_other_authorities(node: Node) -> None:
    release = Release(node, "public-jangada", "public.pem", "public.token")
    commands = release.adapted(block("httpsSecret")).replace("upgrade", "upgrade --install")
    commands = commands.replace("files.example.org", f"10.1.0.1,{release.name}").strip()
    shell(f"""for name in public s3; do
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name -days 90 \
                -addext subjectAltName=IP:10.1.0.1,DNS:{release.name} -addext basicConstraints=CA:FALSE \
                -keyout $name.key -out $name.pem
        done
        kubectl create secret tls s3 --cert s3.pem --key s3.key
        {commands} {FOR_TESTS},replicas=1,s3.enabled=true,s3.httpsSecret=s3,serviceAccount.create=true
        kubectl get secret public-jangada-token-admin -o jsonpath='{{.data.token}}' | base64 -d > public.token""")
    release.serves(1)
    curl = f"nsenter --net={node.network.path} curl -sS https://{release.name}"
    assert "AccessDenied" in shell(f"{curl}:3500 --cacert s3.pem")
    metrics = f"{curl}:3000/metrics --cacert public.pem --oauth2-bearer $(cat public.token)"
    until("no warning", lambda: "\njangada_setup_warnings 0\n" in shell(metrics))


def volumes_grow_and_no_pod_restarts(node: Node) -> None:
    release = Release(node, "public-jangada")
    before, path = release.pods(1), f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{release.name}"
    shell(release.adapted(block("persistence.size")))
    until("the adoption of the pod", lambda: node.api.get(path)["status"].get("updatedReplicas"))
    (template,) = node.api.get(path)["spec"]["volumeClaimTemplates"]
    for claim in template, node.api.get(f"persistentvolumeclaims/data-{release.name}-0"):
        assert claim["spec"]["resources"]["requests"]["storage"] == "20Gi"
    assert release.pods(1) == before


def the_pods_keep_an_archive(node: Node) -> None:
    release = Release(node, "public-jangada", "public.pem", "public.token")
    shell("JANGADA_S3=0.0.0.0:3501 jangada cluster up --servers 1 --s3 --insecure &> offsite-jangada.log &")
    until("the store", lambda: "AWS_SECRET_ACCESS_KEY" in attempt("jangada cluster env").stdout)
    shell("""jangada bucket create offsite
        openssl rand -hex 32 > archive-key
        { jangada cluster env | grep ACCESS_KEY; echo AWS_ENDPOINT_URL=http://10.1.0.1:3501; } > archive-credentials""")
    shell(release.client("put - notes.txt"), "first line\n")
    shell(release.adapted(block("archive.url")))
    ls = "jangada archive ls --archive s3://offsite/jangada --archive-key archive-key"
    until("a point", lambda: "notes.txt" in attempt(ls).stdout)


Test = Callable[[Node], None]
# The sequences run side by side. In each, a test may go on from where the one before has ended.
SEQUENCES: list[list[Test]] = [
    [
        the_first_start_founds_a_cluster_when_names_resolve,
        s3_is_turned_on_and_its_secret_is_kept,
        the_first_pod_recovers_from_a_lost_volume,
        an_update_restarts_one_pod_at_a_time_and_writes_go_on,
        more_replicas_become_voters_and_nothing_else_changes,
        fewer_replicas_are_removed_and_new_secrets_need_no_restart,
        only_one_pod_is_evicted_at_a_time,
    ],
    [
        the_image_fits_the_chart_and_the_program,
        one_server_from_a_template_grows_and_survives_the_loss_of_its_volume,
        clients_see_the_certificates_of_other_authorities,
        volumes_grow_and_no_pod_restarts,
        the_pods_keep_an_archive,
    ],
    [
        founders_without_volumes_wait_for_a_slow_replica_that_has_data,
        the_last_volume_is_salvaged_once,
        the_api_server_takes_the_chart_and_refuses_a_broken_one,
        wrong_values_are_refused,
    ],
]


def set_up(folder: Path, program: Path) -> Node:
    assert [name for _, name in socket.if_nameindex()] == ["lo"]
    os.umask(0o022)
    path = f"{folder}/bin:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(folder), IMAGE="jangada")
    os.chdir(folder)
    shell(f"ip link set lo up; mkdir bin; ln -s '{ROOT}/packaging' .; install '{program}' program")
    api = ControlPlane(folder)
    api.finish_starting()
    node = Node(folder, api, Image.parse(CONTAINERFILE), folder / "program")
    # Clients run where the pods can be reached.
    Path("bin/jangada").write_text(f'#!/bin/sh\nexec nsenter --net={node.network.path} {node.program} "$@"\n')
    Path("bin/jangada").chmod(0o755)
    return node


def test(folder: Path, program: Path) -> bool:
    passed, failed = list[Test](), 0

    def run(sequence: list[Test]) -> None:
        for each in sequence:
            began = time.monotonic()
            each(node)
            print(f"test {each.__name__} ... ok ({time.monotonic() - began:.0f} s)", flush=True)
            passed.append(each)

    try:
        node = set_up(folder, program)
        threads = ThreadPoolExecutor()
        for ended in as_completed([threads.submit(run, sequence) for sequence in SEQUENCES]):
            ended.result()
        assert not unused_blocks, f"no test runs {unused_blocks}"
    except Exception:
        failed = 1
        for log in sorted(folder.glob("*jangada*.log"), key=os.path.getmtime)[-8:] or folder.glob("*.log"):
            print(f"-- {log.name}", *log.read_text().splitlines()[-15:], sep="\n")
        traceback.print_exc(file=sys.stdout)
    print(f"test result: {'FAILED' if failed else 'ok'}. {len(passed)} passed; {failed} failed", flush=True)
    return not failed


def main() -> None:
    if len(sys.argv) != 2 or os.geteuid() != 0:
        sys.exit(__doc__)
    folder = rerun_in_namespaces()
    shell(f"mount -t tmpfs -o mode=755 tmpfs {folder}")
    os._exit(0 if test(folder, Path(sys.argv[1]).resolve()) else 1)


if __name__ == "__main__":
    main()
