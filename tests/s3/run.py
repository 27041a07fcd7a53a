#!/usr/bin/env python3
"""Tests the S3 port with real clients, and the commands of the manual's pages on S3: run.py PROGRAM

Needs Linux, and on the PATH what `scripts/need s3` installs. Everything runs in namespaces of its own,
whose only network is loopback, with made-up keys, and leaves nothing behind.
"""

import os
import socket
import sys
import time
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from system import rerun_in_namespaces, shell  # noqa: E402

# No client looks for a cloud's metadata service, or for news from its makers.
QUIET = {"AWS_EC2_METADATA_DISABLED": "true", "CHECKPOINT_DISABLE": "1", "MC_UPDATE": "off", "MINIO_UPDATE": "off"}


def set_up(folder: Path, program: Path) -> None:
    assert [name for _, name in socket.if_nameindex()] == ["lo"]
    path = f"{folder}/bin:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(QUIET, PATH=path, HOME=str(folder), LANG="C.UTF-8")
    shell(f"ip link set lo up; mount -t tmpfs tmpfs {folder}")
    os.chdir(folder)
    Path("hosts").write_text("127.0.0.1 localhost notes.s3.test\n")
    shell(f"mount --bind hosts /etc/hosts; mkdir bin; ln -s '{program}' bin/jangada")


def test() -> bool:
    # Not before the environment is clean: libraries read it when they are loaded.
    import buckets
    import clients
    import file_tools
    import races
    import standalone
    from cluster import Cluster, block, exported, unused_blocks

    results: list[bool] = []

    def run(tests: Iterable[Callable[[Cluster], str | None]], cluster: Cluster | None) -> None:
        for each in tests:
            began = time.monotonic()
            try:
                skipped = each(cluster)
            except Exception:
                traceback.print_exc(file=sys.stdout)
                logs = shell(f"tail -n 8 {cluster.folder}/*/log") if cluster else ""
                print(logs, f"test {each.__name__} ... FAILED", flush=True)
                results.append(False)
                continue
            passed = f"test {each.__name__} ... ok ({time.monotonic() - began:.0f} s)"
            print(f"SKIPPED {each.__name__}: {skipped}" if skipped else passed, flush=True)
            results.extend([] if skipped else [True])
        if cluster:
            cluster.do("down")

    up, env, make_bucket = block("jangada cluster up").splitlines()
    # Its leader stays, however busy the machine is.
    steady = Cluster(up, "cluster", "JANGADA_ELECTION_TIMEOUT=3s..5s")
    shell(f"{env}\n{make_bucket}")
    os.environ.update(exported(shell("jangada cluster env")))
    clients.make_tree()
    file_tools.make_files()
    run(buckets.TESTS + file_tools.TESTS + clients.TESTS, steady)
    # These start their own servers, and need the ports of the first cluster.
    run(standalone.TESTS, None)
    up = "jangada cluster up --s3 --servers 3 --port 6000 --dir races"
    run(races.TESTS, Cluster(up, "races", "JANGADA_CHAOS=true JANGADA_ELECTION_TIMEOUT=600ms..1200ms"))
    passed, failed = results.count(True), results.count(False)
    assert failed or not unused_blocks, f"no test runs {unused_blocks}"
    print(f"test result: {'FAILED' if failed else 'ok'}. {passed} passed; {failed} failed", flush=True)
    return not failed


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    folder = rerun_in_namespaces()
    sys.path[0] = os.path.abspath(sys.path[0])
    set_up(folder, Path(sys.argv[1]).resolve())
    os._exit(0 if test() else 1)


if __name__ == "__main__":
    main()
