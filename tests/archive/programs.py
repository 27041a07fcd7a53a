"""Starts and ends the servers of the archive's tests: clusters of jangada, MinIO, SeaweedFS and Garage."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from system import attempt, shell, until

# A made-up access key, in the form that Garage demands.
KEY, SECRET = "GK" + "01" * 12, "23" * 32
ENV = 'eval "$(jangada cluster env)"\n'
CURL = (
    f"curl -fsS -m 20 --aws-sigv4 aws:amz:us-east-1:s3 --user {KEY}:{SECRET} -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
)


def eventually(script: str) -> None:
    until(script, lambda: attempt(script).returncode == 0)


@contextmanager
def running(command: str, end: signal.Signals = signal.SIGKILL) -> Iterator[subprocess.Popen[bytes]]:
    with (
        open(f"{command.split()[0]}.log", "w") as log,
        subprocess.Popen(["bash", "-c", f"exec {command}"], stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.send_signal(end)


@contextmanager
def cluster(command: str, asks_for_point: bool = True) -> Iterator[None]:
    """Runs a `jangada cluster up`.

    A new leader takes a point on its own, soon after its election. That could catch the first changes of a test at any
    stage, so this asks for a point and waits for it. A cluster that waits for a restore refuses that.
    """
    with running(command, signal.SIGTERM) as process:
        until(command, lambda: process.poll() is not None or "up; " in Path("jangada.log").read_text())
        assert process.poll() is None, command
        if asks_for_point:
            asked = attempt(ENV + "jangada archive now")
            assert asked.returncode == 0 or "the cluster's data is missing" in asked.stderr, asked
        yield


def use_bucket(port: int) -> None:
    """Creates the bucket of the manual, and exports the variables that lead to it."""
    url = f"http://127.0.0.1:{port}"
    os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, AWS_ENDPOINT_URL=url)
    put = f"{CURL} -X PUT"
    eventually(f"{put} {url}/offsite || true; {put} -H 'content-type: text/plain' -d ready {url}/offsite/ready")


@contextmanager
def minio() -> Iterator[subprocess.Popen[bytes]]:
    # MINIO_CI_CD allows a folder on the system's disk as its drive.
    os.environ.update(MINIO_ROOT_USER=KEY, MINIO_ROOT_PASSWORD=SECRET, MINIO_CI_CD="on")
    os.environ.update(MINIO_UPDATE="off", MINIO_CALLHOME_ENABLE="off", MINIO_BROWSER="off")
    with running("minio server --address 127.0.0.1:9000 drive") as process:
        use_bucket(9000)
        yield process


@contextmanager
def seaweedfs() -> Iterator[subprocess.Popen[bytes]]:
    identity = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    Path("s3.json").write_text(json.dumps({"identities": [identity]}))
    Path("weed").mkdir()
    with running(
        "own-tmp weed -logtostderr server -dir=weed -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false"
        " -master.peers=none -master.volumeSizeLimitMB=256 -volume.max=50 -filer"
        " -s3 -s3.port=8333 -s3.port.iceberg=0 -s3.config=s3.json"
    ) as process:
        use_bucket(8333)
        yield process


@contextmanager
def garage() -> Iterator[subprocess.Popen[bytes]]:
    Path("garage.toml").write_text(f"""
        metadata_dir = "garage/meta"
        data_dir = "garage/data"
        replication_factor = 1
        rpc_secret = "{SECRET}"
        rpc_bind_addr = "127.0.0.1:5801"
        rpc_public_addr = "127.0.0.1:5801"
        s3_api = {{ s3_region = "us-east-1", api_bind_addr = "127.0.0.1:5901" }}
    """)
    os.environ.update(GARAGE_CONFIG_FILE="garage.toml")
    with running("garage server") as process:
        eventually("garage layout assign --zone here --capacity 1G $(garage node id -q | cut -d @ -f 1)")
        shell("garage layout apply --version 1")
        eventually(f"garage key import --yes -n test {KEY} {SECRET}")
        shell("garage key allow --create-bucket test")
        use_bucket(5901)
        yield process
