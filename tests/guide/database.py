"""Follows docs/sqlite.md, and upgrades nodes of SQLite and of another `DiskMachine` from the releases."""

import itertools
import re
import shutil
import time
from pathlib import Path

from outside import IDS, ROOT, SOURCE, TARGET, Crate, Nodes, blocks_of, request
from service import RELEASES, appending
from system import shell, until

PROGRAM, REQUESTS, RAISE, RESTORE = blocks_of("sqlite.md", ["rust", "sh", "sh", "sh"])
EXAMPLE = (ROOT / "examples/sqlite.rs").read_text()
ON_DISK = re.sub(r"(Client|Node::)<Store>", r"\1<jangada_node::OnDisk<StoreFile>>", SOURCE) + (
    ROOT / "tests/guide/store_file.rs"
).read_text()
ON_DISK_RELEASES = RELEASES[1:]
FEATURES = "jangada-node/sqlite,tokio/signal"
FIRST_EDITION = "52a9c40a"


def build(outside: Path) -> None:
    first = re.sub(r'\n *"CREATE UNIQUE INDEX.*', "", EXAMPLE)
    assert first != EXAMPLE
    programs = {"src/main.rs": PROGRAM, "src/bin/bank_1.rs": first, "src/bin/bank_2.rs": EXAMPLE}
    crate = Crate(outside / "notes", programs | {"src/bin/kv_file.rs": ON_DISK})
    crate.cargo("build", "--features", FEATURES)
    assert "set sail" in crate.run(TARGET / "debug/notes")
    for commit in ON_DISK_RELEASES:
        Crate(outside / f"kv_file_{commit}", {"src/main.rs": ON_DISK}, commit).build_once()
    Crate(outside / "bank_released", {"src/main.rs": EXAMPLE}, FIRST_EDITION).build_once(FEATURES)


def operate(folder: Path) -> None:
    nodes = Nodes(folder, "bank_1")
    assert '"balance":130' in shell(REQUESTS)
    assert request(8001, "/accounts/ada", "POST", "")[0] == 200
    shell(f"cd {folder}\n{RESTORE}")
    for number in IDS:
        nodes.replace("bank_2", number)
    assert "UNIQUE constraint failed" in shell(f"{RAISE.strip()} 2>&1 || true")
    assert request(8002, "/totals") == (200, "[[3,300.0]]")
    nodes.kill(*IDS)


def raise_edition(folder: Path) -> None:
    """Upgrades nodes of edition 1 one at a time, with a rollback and with rebuilds across releases."""
    nodes, owners = Nodes(folder, "bank_released"), itertools.count(1)

    def open_account() -> None:
        number = next(owners)
        until("an account opens", lambda: request(8001, f"/accounts/o{number}", "POST", "")[0] in (200, 409))
        assert {request(8000 + it, "/totals")[1] for it in IDS} == {f"[[{number},{100.0 * number}]]"}

    def rebuild(program: str, number: int) -> None:
        for it in IDS:
            shell(f"jangada snapshot --endpoints 127.0.0.1:{3000 + it}")
        nodes.kill(number)
        shutil.rmtree(folder / f"data/{number}")
        nodes.start(program, number)

    for number in IDS:
        open_account()
        if number > 1:
            assert "stays at edition 1" in shell(f"{RAISE.strip()} 2>&1 || true")
        nodes.replace("bank_2", number)
    assert "edition 1 is active" in shell("jangada upgrade 2>&1")
    open_account()
    nodes.replace("bank_released", 1)
    rebuild("bank_released", 1)
    rebuild("bank_2", 2)
    open_account()

    nodes.replace("bank_2", 1)
    shell(RAISE)
    assert "edition" not in shell("jangada upgrade 2>&1")
    open_account()
    rebuild("bank_2", 3)
    open_account()
    nodes.kill(3)
    assert "upgrade jangada" in nodes.refusal("bank_released", 3)
    nodes.start("bank_2", 3)
    open_account()
    nodes.kill(*IDS)


def take_over_from_release(folder: Path, commit: str) -> None:
    nodes = Nodes(folder, f"kv_file_{commit}")
    with appending() as wait_for_more:
        for number in (*IDS, IDS[0]):
            wait_for_more()
            nodes.replace("kv_file", number)
        # The released binary must replay the entry at which the others compare their records, which
        # the leader logs two seconds after a restart.
        began = time.monotonic()
        while time.monotonic() < began + 4:
            wait_for_more()
        nodes.replace(f"kv_file_{commit}", IDS[0])
        wait_for_more()
    nodes.kill(*IDS)
