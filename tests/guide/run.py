#!/usr/bin/env python3
"""Follows docs/embedding.md, versions.md and sqlite.md in crates outside the checkout: run.py PROGRAM

The crates depend on the last commit, by its URL. Needs Linux: the services have fixed ports, so they run in
namespaces of their own. `run.py --build` only builds what they depend on, for a later run.
"""

import os
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

import database  # noqa: E402
import service  # noqa: E402
import upgrade  # noqa: E402
from system import rerun_in_namespaces, shell  # noqa: E402


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if os.getpid() != 1:
        with tempfile.TemporaryDirectory() as outside:
            service.build_and_simulate(Path(outside))
            if sys.argv[1] == "--build":
                return
            upgrade.build_and_simulate(Path(outside))
            database.build(Path(outside))
    folder = rerun_in_namespaces()
    os.environ["PATH"] = f"{Path(sys.argv[1]).resolve().parent}:{os.environ['PATH']}"
    shell("ip link set lo up")
    service.serve_and_kill(folder / "kv")
    for commit in service.RELEASES:
        service.take_over_from_release(folder / commit, commit)
    upgrade.roll_out(folder / "queue")
    database.operate(folder / "bank")
    database.raise_edition(folder / "bank_released")
    for commit in database.ON_DISK_RELEASES:
        database.take_over_from_release(folder / f"kv_file_{commit}", commit)


if __name__ == "__main__":
    main()
