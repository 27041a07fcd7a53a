"""These helpers start clusters with `jangada cluster up --s3`, make clients for them, and provide
the examples of the manual."""

import json
import shlex
import subprocess
import time
import urllib.request
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from system import PATIENCE_SECONDS, blocks, shell, until

ROOT = Path(__file__).resolve().parents[2]


unused_blocks: list[str] = [it for page in ("s3", "buckets", "standalone", "minio") for it in blocks(f"{page}.md")]


def block(part: str) -> str:
    """Takes the block of the manual that has this part."""
    (found,) = [it for it in unused_blocks if part in it]
    unused_blocks.remove(found)
    return found


def exported(lines: str) -> dict[str, str]:
    return dict(word.split("=", 1) for word in shlex.split(lines) if word != "export")


class Cluster:
    def __init__(self, up: str, folder: str, settings: str) -> None:
        """`up` is the command that starts it in `folder`, and `settings` are variables for its servers."""
        self.folder, self.settings = folder, settings
        said = Path(f"{folder}.log")
        with said.open("w") as log:
            process = subprocess.Popen(["bash", "-c", f"{settings} exec {up}"], stdout=log, stderr=log)
        until("the cluster is up", lambda: "\nup; " in said.read_text() or process.poll() is not None)
        assert process.poll() is None, said.read_text()
        self.variables = exported(self.do("env"))
        self.http = self.variables["JANGADA_ENDPOINTS"].split(",")
        self.s3 = self.variables["JANGADA_S3_ENDPOINTS"].split(",")

    def do(self, verb: str, settings: str = "") -> str:
        return shell(f"{self.settings} {settings} jangada cluster {verb} --dir {self.folder}")

    def client(self, url: str, verify: str | None = None, **config: Any) -> Any:
        """boto3, which retries as the same call until it has an answer."""
        client = boto3.client(
            "s3",
            endpoint_url=url,
            verify=verify,
            aws_access_key_id=self.variables["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=self.variables["AWS_SECRET_ACCESS_KEY"],
            config=Config(retries={"total_max_attempts": 1}, **config),
        )
        client.meta.events.register_first("needs-retry.s3", pause_before_retry)
        return client

    def leader(self) -> int:
        """Waits until all servers follow one, and returns its number."""

        def agreed() -> int | None:
            statuses = [json.load(urllib.request.urlopen(f"{url}/v1/cluster")) for url in self.http]
            leaders = {status.get("leader") for status in statuses}
            return leaders.pop() if len(leaders) == 1 else None

        return until("a leader", agreed)

    def disturb(self, order: str) -> None:
        for url in self.http:
            urllib.request.urlopen(f"{url}/v1/chaos", order.encode())


def pause_before_retry(response: Any, request_dict: dict[str, Any], **_: Any) -> float | None:
    deadline = request_dict["context"].setdefault("deadline", time.monotonic() + PATIENCE_SECONDS)
    is_open = response is None or response[0].status_code >= 500 and response[0].status_code != 501
    return 0.1 if is_open and time.monotonic() < deadline else None
