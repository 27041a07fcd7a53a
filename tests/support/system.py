"""The Python tests share these helpers to enter namespaces, run commands, wait, and read the manual."""

import ctypes
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
ROOT = Path(__file__).resolve().parents[2]
CLONE_NEWPID, CLONE_NEWNET = 0x20000000, 0x40000000
PATIENCE_SECONDS = 180

libc = ctypes.CDLL(None, use_errno=True)
background_failures: list[BaseException] = []
last_command: subprocess.CompletedProcess[str] | None = None


def code_blocks(page: str, language: str = r"\w+") -> list[tuple[str, str]]:
    """Returns the language and the text of the code blocks of a page of the manual."""
    return re.findall(rf"```({language})\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL)


def blocks(page: str, language: str = r"\w+") -> list[str]:
    return [text for _, text in code_blocks(page, language)]


def checked(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def in_background(work: Callable[[], object]) -> None:
    """If `work` fails, so does whatever is waited for."""

    def guarded() -> None:
        try:
            work()
        except Exception as error:
            background_failures.append(error)

    threading.Thread(target=guarded, daemon=True).start()


def until(what: str, condition: Callable[[], T | None]) -> T:
    """Returns the first result of `condition` that is true."""
    end = time.monotonic() + PATIENCE_SECONDS
    while not (result := condition()):
        if background_failures:
            raise background_failures[0]
        if time.monotonic() > end:
            raise TimeoutError(f"{what}: not within {PATIENCE_SECONDS} s; the last command: {last_command}")
        time.sleep(0.1)
    return result


def attempt(script: str, given: str = "") -> subprocess.CompletedProcess[str]:
    global last_command
    command = ["bash", "-euo", "pipefail", "-c", script]
    last_command = ended = subprocess.run(
        command, input=given, text=True, capture_output=True, timeout=PATIENCE_SECONDS
    )
    return ended


def shell(script: str, given: str = "") -> str:
    """Returns the output of a script that must succeed."""
    ended = attempt(script, given)
    assert ended.returncode == 0, f"{script}\n{ended.stdout}{ended.stderr}"
    return ended.stdout


def refused(script: str, reason: str, given: str = "") -> None:
    ended = attempt(script, given)
    assert ended.returncode != 0 and reason in ended.stderr, f"{script}\nis not refused with {reason!r}: {ended.stderr}"


def rerun_in_namespaces() -> Path:
    """Runs this script again with a network and processes of its own. Returns only there, with an empty folder."""
    if os.getpid() == 1:
        return Path(os.environ["FOLDER"])
    # When the first process of a namespace ends, so do all others, and with them the mounts.
    user = [] if os.geteuid() == 0 else ["--map-root-user"]
    apart = ["unshare", *user, "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv]
    with tempfile.TemporaryDirectory() as empty:
        sys.exit(os.spawnvpe(os.P_WAIT, apart[0], apart, os.environ | {"FOLDER": empty}))


def in_thread(work: Callable[[], T]) -> T:
    """A thread has namespaces of its own, and passes them on to its children."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result()


class Network:
    """A new network namespace."""

    def __init__(self) -> None:
        def create() -> int:
            checked(libc.unshare(CLONE_NEWNET))
            return os.open("/proc/thread-self/ns/net", os.O_RDONLY)

        self.descriptor = in_thread(create)
        self.path = f"/proc/{os.getpid()}/fd/{self.descriptor}"
        self.ip("link set lo up")

    def call(self, work: Callable[[], T]) -> T:
        def inside() -> T:
            checked(libc.setns(self.descriptor, CLONE_NEWNET))
            return work()

        return in_thread(inside)

    def ip(self, *commands: str) -> None:
        self.call(lambda: subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True))
