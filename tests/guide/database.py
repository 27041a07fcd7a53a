"""Follows docs/sqlite.md, and upgrades nodes of a `DiskMachine` from the releases since 0.1.1."""

import re
import time
from pathlib import Path

from outside import IDS, ROOT, SOURCE, TARGET, Crate, Nodes, blocks_of, request
from service import RELEASES, appending
from system import shell

PROGRAM, REQUESTS, RAISE, RESTORE = blocks_of("sqlite.md", ["rust", "sh", "sh", "sh"])
EXAMPLE = (ROOT / "examples/sqlite.rs").read_text()
ON_DISK = re.sub(r"(Client|Node::)<Store>", r"\1<jangada_node::OnDisk<StoreFile>>", SOURCE) + (
    ROOT / "tests/guide/store_file.rs"
).read_text()
ON_DISK_RELEASES = RELEASES[1:]


def build(outside: Path) -> None:
    first = re.sub(r'\n *"CREATE UNIQUE INDEX.*', "", EXAMPLE)
    assert first != EXAMPLE
    programs = {"src/main.rs": PROGRAM, "src/bin/bank_1.rs": first, "src/bin/bank_2.rs": EXAMPLE}
    crate = Crate(outside / "notes", programs | {"src/bin/kv_file.rs": ON_DISK})
    crate.cargo("build", "--features", "jangada-node/sqlite,tokio/signal")
    assert "set sail" in crate.run(TARGET / "debug/notes")
    for commit in ON_DISK_RELEASES:
        Crate(outside / f"kv_file_{commit}", {"src/main.rs": ON_DISK}, commit).build_once()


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
