"""The tools that move files do so with their default settings: first as docs/s3.md shows, then with more commands."""

import json
import random
import shlex
import urllib.request
from pathlib import Path

from cluster import Cluster, block
from system import attempt, refused, shell

# A client that confuses the first two moves the wrong object.
NAMES = ["my file", "my+file", "my%20file", "100% & more=", "ação/日本語"]
# All four send it in parts, and s3fs also moves it in parts.
HUGE_BYTES = 52 << 20


def make_files() -> None:
    Path("odd/ação").mkdir(parents=True)
    for name in NAMES:
        Path("odd", name).write_text(name)
    Path("odd/empty").touch()
    Path("huge").write_bytes(random.Random(2).randbytes(HUGE_BYTES))
    shell("chmod 640 odd/my*; find odd huge -exec touch -d '2020-02-02 02:02:02 UTC' {} +")


def move_each(command: str, bucket: str) -> None:
    """Moves the files from odd/ to moved/ one by one. `command` has {} for either path within the bucket."""
    for name in NAMES:
        shell(command.format(shlex.quote(f"odd/{name}"), shlex.quote(f"moved/{name}")))
        assert shell(f"jangada cat {shlex.quote(f'{bucket}/moved/{name}')}") == name
        assert attempt(f"jangada stat {shlex.quote(f'{bucket}/odd/{name}')}").returncode == 3


def is_stored_in_parts(cluster: Cluster, bucket: str, key: str) -> bool:
    shell(f"jangada cat {bucket}/{key} | cmp - huge")
    return "PartsCount" in cluster.client(cluster.s3[1]).head_object(Bucket=bucket, Key=key, PartNumber=1)


def fetch(url: str) -> str:
    return urllib.request.urlopen(url.strip()).read().decode()


def s3cmd_makes_a_bucket_syncs_moves_and_removes(cluster: Cluster) -> None:
    shell(block("s3cmd sync"))
    shell("s3cmd mb s3://cmd; s3cmd sync odd s3://cmd; s3cmd sync s3://cmd/odd/ by-s3cmd/; diff -r odd by-s3cmd")
    assert shell("s3cmd sync odd s3://cmd") == ""
    assert shell("stat -c '%a %Y' by-s3cmd/my+file") == shell("stat -c '%a %Y' odd/my+file")
    for signature in ("", "--signature-v2"):
        assert "FULL_CONTROL" in shell(f"s3cmd {signature} info s3://cmd")
        assert "FULL_CONTROL" in shell(f"s3cmd {signature} info 's3://cmd/odd/my file'")
    assert fetch(shell("s3cmd signurl s3://cmd/odd/my+file +600")) == "my+file"
    shell("s3cmd setacl --acl-private s3://cmd/odd/empty; s3cmd modify --add-header=x-amz-meta-a:b s3://cmd/odd/empty")
    refused("s3cmd setacl --acl-public s3://cmd/odd/empty", "--public-acls")
    move_each("s3cmd mv s3://cmd/{} s3://cmd/{}", "cmd")
    shell("s3cmd put huge s3://cmd")
    assert is_stored_in_parts(cluster, "cmd", "huge")
    shell("s3cmd rb --recursive --force s3://cmd")


def s5cmd_syncs_and_moves(cluster: Cluster) -> None:
    example = block("s5cmd sync")
    shell(example)
    s5cmd = f"{example.splitlines()[0]}; s5cmd"
    shell(f"{s5cmd} mb s3://five; s5cmd sync odd s3://five/; s5cmd cp 's3://five/odd/*' by-s5cmd; diff -r odd by-s5cmd")
    assert shell(f"{s5cmd} sync odd s3://five/") == ""
    assert fetch(shell(f"{s5cmd} presign s3://five/odd/my+file")) == "my+file"
    move_each(f"{s5cmd} mv s3://five/{{}} s3://five/{{}}", "five")
    shell(f"{s5cmd} cp huge s3://five/; s5cmd mv s3://five/huge s3://five/moved/")
    assert is_stored_in_parts(cluster, "five", "moved/huge")
    shell(f"{s5cmd} rm 's3://five/*'; s5cmd rb s3://five")


def mc_mirrors_with_attributes_and_moves(cluster: Cluster) -> None:
    shell(block("mc mirror"))
    shell("mc mb jangada/mmm; mc mirror --preserve odd jangada/mmm/odd; mc mirror --preserve jangada/mmm/odd by-mc")
    shell("diff -r odd by-mc")
    assert shell("stat -c '%a %Y' by-mc/my+file") == shell("stat -c '%a %Y' odd/my+file")
    assert shell("mc diff odd jangada/mmm/odd; mc stat jangada/mmm >/dev/null") == ""
    assert "private" in shell("mc anonymous get jangada/mmm")
    assert fetch(json.loads(shell("mc share download --json jangada/mmm/odd/my+file"))["share"]) == "my+file"
    move_each("mc mv jangada/mmm/{} jangada/mmm/{}", "mmm")
    shell("mc cp huge jangada/mmm")
    assert is_stored_in_parts(cluster, "mmm", "huge")
    shell("mc rb --force jangada/mmm")


def s3fs_mounts_a_bucket_and_keeps_modes_and_times(cluster: Cluster) -> str | None:
    # By default, s3fs refuses to start unless a tenth of the disk of /tmp is free.
    mount = block("s3fs notes").rstrip() + " -o free_space_ratio=0\n"
    if attempt("exec 3<>/dev/fuse; command -v fusermount3").returncode != 0:
        return "there is no FUSE"
    shell(f"{{ {mount} }} &>s3fs.log || {{ cat s3fs.log; false; }}")
    shell("cp -Rp odd huge bucket; diff -r odd bucket/odd; mkdir -p bucket/moved/ação")
    stored = cluster.client(cluster.s3[1]).head_object(Bucket="notes", Key="odd/my+file")["Metadata"]
    assert (int(stored["mode"]), float(stored["mtime"])) == (0o100640, Path("odd/my+file").stat().st_mtime), stored
    move_each("mv bucket/{} bucket/{}", "notes")
    shell("mv bucket/huge bucket/moved; mv bucket/moved bucket/renamed; echo more >> bucket/odd/empty")
    assert is_stored_in_parts(cluster, "notes", "renamed/huge")
    assert shell("jangada cat notes/odd/empty") == "more\n"
    shell("ln -s empty bucket/odd/link; cmp bucket/odd/{link,empty}; rm -r bucket/odd bucket/renamed; umount bucket")
    return None


TESTS = [
    s3cmd_makes_a_bucket_syncs_moves_and_removes,
    s5cmd_syncs_and_moves,
    mc_mirrors_with_attributes_and_moves,
    s3fs_mounts_a_bucket_and_keeps_modes_and_times,
]
