"""The key-value service of docs/embedding.md loses nothing when it is killed, or when jangada is upgraded."""

import itertools
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from outside import COMMANDS, IDS, SOURCE, Crate, Nodes, request
from system import shell, until

RELEASES = ["cfe76432", "87e592b3", "52a9c40a"]


def build_and_simulate(outside: Path) -> None:
    assert len(SOURCE.splitlines()) < 100
    careless = SOURCE.replace("value.push_str(text);", "value.push_str(text.trim());")
    assert careless != SOURCE
    crate = Crate(outside / "kv", {"src/main.rs": SOURCE, "src/bin/kv_careless.rs": careless})
    crates = set(crate.cargo("tree", "--prefix", "none").split())
    assert "jangada-host" in crates
    assert not crates & {"jangada-console", "jangada-daemon", "jangada-s3", "quick-xml"}
    assert "survives_faults ... ok" in crate.cargo("test", "--bin", "kv")
    crate.cargo("build")
    for commit in RELEASES:
        Crate(outside / f"kv_{commit}", {"src/main.rs": SOURCE}, commit).build_once()


@contextmanager
def appending() -> Iterator[Callable[[], None]]:
    """Appends numbers to one value, and checks it at the end. Yields a function that waits for more."""
    numbers, enough = itertools.count(), threading.Event()
    done: list[int] = []
    unknown: list[int] = []

    def send_to(node: int) -> None:
        while not enough.is_set():
            number = next(numbers)
            status, _ = request(8000 + node, "/numbers", "POST", f"{number} ")
            assert status in (0, 200, 503, 504), status
            if status != 503:
                (done if status == 200 else unknown).append(number)
            enough.wait(0 if status else 0.05)

    def wait_for_more() -> None:
        goal = len(done) + 100
        until("appends succeed", lambda: len(done) >= goal)

    with ThreadPoolExecutor(2 * len(IDS)) as threads:
        senders = [threads.submit(send_to, node) for node in 2 * IDS]
        try:
            yield wait_for_more
        finally:
            enough.set()
    for sender in senders:
        sender.result()

    for node in IDS:
        _, value = until("it is read", lambda: it if (it := request(8000 + node, "/numbers"))[0] == 200 else None)
        found = Counter(map(int, value.split()))
        assert not (lost := set(done) - set(found)), f"lost: {lost}"
        assert not (doubled := [it for it, count in found.items() if count > 1]), f"doubled: {doubled}"
        assert not (refused := set(found) - {*done, *unknown}), f"refused, yet applied: {refused}"
    print(f"{len(done)} appends were acknowledged; none was lost or doubled")


def serve_and_kill(folder: Path) -> None:
    nodes = Nodes(folder, "kv")
    assert "set sail" in shell(COMMANDS)
    with appending() as wait_for_more:
        for _ in range(3):
            wait_for_more()
            leader = nodes.leader()
            nodes.kill(leader)
            wait_for_more()
            nodes.start("kv", leader)
        nodes.replace("kv", *IDS)
    nodes.kill(*IDS)


def take_over_from_release(folder: Path, commit: str) -> None:
    nodes = Nodes(folder, f"kv_{commit}")
    assert request(8001, "/plan", "PUT", "set sail ")[0] == 200
    # The released leader is the only evidence, and nobody writes.
    first = nodes.leader() % 3 + 1
    nodes.kill(first)
    assert "would change the past" in nodes.refusal("kv_careless", first)
    nodes.start("kv", first)
    with appending() as wait_for_more:
        # A new leader among released followers, whose snapshot one of them starts from.
        shell(f"jangada transfer {first}")
        wait_for_more()
        shell(f"jangada snapshot --endpoints http://127.0.0.1:300{first}")
        wait_for_more()
        nodes.replace(f"kv_{commit}", first)
        for number in IDS:
            wait_for_more()
            nodes.replace("kv", number)
    nodes.kill(*IDS)
