#!/usr/bin/env python3
"""Follows docs/embedding.md in a crate outside the checkout, and kills its leaders: guide.py PROGRAM

The crate depends on the last commit, by its URL. Needs Linux: the service has fixed ports, so it runs in
namespaces of its own.
"""

import http.client
import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
ROOT = Path(__file__).resolve().parents[1]
sys.path.append(str(ROOT / "tests/support"))

from system import attempt, rerun_in_namespaces, shell, until  # noqa: E402

BLOCKS = re.findall(r"```(\w+)\n(.*?)```", (ROOT / "docs/embedding.md").read_text(), re.DOTALL)
assert [language for language, _ in BLOCKS] == ["toml", "rust", "sh"], "the guide has a block that nothing runs"
MANIFEST, SOURCE, COMMANDS = (text for _, text in BLOCKS)
TARGET = ROOT / "target/guide"
IDS = (1, 2, 3)


def build_and_simulate(crate: Path) -> None:
    assert len(SOURCE.splitlines()) < 100
    shell(f"cargo new --vcs none {crate}")
    manifest = crate / "Cargo.toml"
    dependencies = MANIFEST.replace("/path/to/jangada", str(ROOT))
    manifest.write_text(manifest.read_text().replace("[dependencies]\n", dependencies))
    (crate / "src/main.rs").write_text(SOURCE)
    # The newest versions would make this test depend on the day.
    shutil.copy(ROOT / "Cargo.lock", crate)

    def cargo(*arguments: str) -> str:
        settings = {"CARGO_TARGET_DIR": str(TARGET), "CARGO_PROFILE_DEV_DEBUG": "false"}
        command = ["cargo", *arguments]
        return subprocess.run(
            command, cwd=crate, env=os.environ | settings, check=True, text=True, stdout=subprocess.PIPE
        ).stdout

    crates = set(cargo("tree", "--prefix", "none").split())
    assert "jangada-daemon" in crates and not crates & {"jangada-console", "jangada-s3", "s3s"}
    assert "survives_faults ... ok" in cargo("test")
    cargo("build")


def start(number: int) -> subprocess.Popen[bytes]:
    return subprocess.Popen([TARGET / "debug/kv", str(number)])


def wait_until_ready() -> None:
    for number in IDS:
        until(f"node {number} is ready", lambda: attempt(f"curl -f 127.0.0.1:300{number}/readyz").returncode == 0)
        until(f"node {number} serves", lambda: attempt(f"curl 127.0.0.1:800{number}").returncode == 0)


def leader() -> int | None:
    for number in IDS:
        status = attempt(f"curl -f 127.0.0.1:300{number}/v1/cluster").stdout
        if status and json.loads(status)["role"] == "leader":
            return number
    return None


class Appends:
    """Numbers that are appended to one value, by what became of them."""

    def __init__(self) -> None:
        self.numbers, self.enough = itertools.count(), threading.Event()
        self.done: list[int] = []
        self.unknown: list[int] = []

    def send_to(self, node: int) -> None:
        while not self.enough.is_set():
            number = next(self.numbers)
            try:
                urllib.request.urlopen(f"http://127.0.0.1:800{node}/numbers", f"{number} ".encode()).close()
                self.done.append(number)
            except urllib.error.HTTPError as error:
                assert error.code in (503, 504), error
                if error.code == 504:
                    self.unknown.append(number)
            except (OSError, http.client.HTTPException):
                self.unknown.append(number)
                self.enough.wait(0.05)

    def wait_for_more(self) -> None:
        goal = len(self.done) + 100
        until("appends succeed", lambda: len(self.done) >= goal)


def serve_and_kill() -> None:
    nodes = {number: start(number) for number in IDS}
    wait_until_ready()
    assert "set sail" in shell(COMMANDS)

    appends = Appends()
    with ThreadPoolExecutor(2 * len(IDS)) as threads:
        senders = [threads.submit(appends.send_to, node) for node in 2 * IDS]
        try:
            for everybody in (False, False, False, True):
                appends.wait_for_more()
                killed = IDS if everybody else [until("a node leads", leader)]
                for number in killed:
                    nodes[number].kill()
                    nodes[number].wait()
                if not everybody:
                    appends.wait_for_more()
                nodes |= {number: start(number) for number in killed}
                wait_until_ready()
        finally:
            appends.enough.set()
    for sender in senders:
        sender.result()

    for number in IDS:
        value = until("the value is read", lambda: attempt(f"curl -f 127.0.0.1:800{number}/numbers").stdout)
        found = Counter(map(int, value.split()))
        assert not (lost := set(appends.done) - set(found)), f"lost: {lost}"
        assert not (doubled := [it for it, count in found.items() if count > 1]), f"doubled: {doubled}"
        assert not (refused := set(found) - {*appends.done, *appends.unknown}), f"refused, yet applied: {refused}"
    print(f"{len(appends.done)} appends were acknowledged; none was lost or doubled")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if os.getpid() != 1:
        with tempfile.TemporaryDirectory() as outside:
            build_and_simulate(Path(outside, "kv"))
    folder = rerun_in_namespaces()
    os.environ["PATH"] = f"{Path(sys.argv[1]).resolve().parent}:{os.environ['PATH']}"
    os.chdir(folder)
    shell("ip link set lo up")
    serve_and_kill()


if __name__ == "__main__":
    main()
