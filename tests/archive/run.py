#!/usr/bin/env python3
"""usage: tests/archive/run.py PROGRAM [PART OF A NAME]

Runs docs/archive.md against MinIO, SeaweedFS and Garage, in a network with only loopback, and corrupts archives.
`scripts/check archive` installs what it needs.
"""

import io
import json
import os
import random
import re
import signal
import socket
import sys
import threading
import time
import traceback
import uuid
from contextlib import chdir, contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from programs import CURL, ENV, KEY, SECRET, cluster, eventually, garage, minio, running, seaweedfs  # noqa: E402
from proxy import proxy  # noqa: E402
from reader import Archive  # noqa: E402
from system import attempt, blocks, refused, rerun_in_namespaces, shell, until  # noqa: E402

ROOT = Path(__file__).resolve().parents[2]
TURN_ON, UNDO, START_ANEW, REBUILD, READ = blocks("archive.md", "sh")
IN_FOLDER = "jangada cluster up --servers 1 --archive file://$PWD/archive"
OTHER = " --port 3100 --archive-key ../cluster/archive-key"
TESTS = []


def test(function):
    TESTS.append(function)
    return function


def make_photos(large):
    """The golden archive has these, with a `large` of 70,000 bytes."""
    contents = {f"small/{number}.txt": f"secret {number}".encode() for number in range(40)}
    contents |= {"empty": b"", "café & <b>.txt": b"text", "large": random.Random(1).randbytes(large)}
    for number, (name, content) in enumerate(contents.items()):
        path = Path("photos", name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        path.chmod([0o600, 0o755][number % 2])
        os.utime(path, ns=(0, 10**18 + number))


def photos_in(folder):
    files = [it for it in Path(folder).glob("photos/**/*") if it.is_file()]
    return {
        str(it.relative_to(folder)): (it.read_bytes(), it.stat().st_mtime_ns, it.stat().st_mode & 0o777) for it in files
    }


def photos_by_description(key, point):
    files = Archive(Path("archive"), Path(key)).files(point)
    return {it.name: (it.content, it.modified, it.mode) for it in files if not it.name.endswith("/")}


def point():
    return json.loads(shell(ENV + "jangada archive now -o json"))["id"]


def write(text):
    shell(ENV + "jangada put - note", text)
    return point()


def kept(variables=ENV):
    return [it["id"] for it in json.loads(shell(variables + "jangada archive list -o json"))]


def now():
    return shell("date --iso-8601=ns").strip().replace(",", ".")


def store_photos(large=3 << 20):
    make_photos(large)
    assert shell(ENV + "jangada archive now -o json") == "null\n"
    shell(ENV + "jangada sync photos photos/")
    return point()


def assert_cluster_has_photos():
    shell(ENV + "rm -rf back; mkdir back; jangada sync --down photos/ back/photos")
    assert photos_in("back") == photos_in(".")


def packs():
    return sorted(Path("archive").glob("packs/*/*"), key=os.path.getsize)


def follow_the_manual():
    with cluster(TURN_ON.strip() + " --s3"):
        store_photos(18 << 20)
        before = now()
        shell(ENV + "jangada rm -r photos/; jangada bucket create notes --quota 1MiB; jangada limits --files 7777")
        point()
        refused(UNDO, "no restore point is as old as")
        shell(UNDO.replace("10 minutes ago", before))
        assert_cluster_has_photos()
        shell(ENV + READ)
        assert photos_in("out") == photos_in(".")
    shell("mkdir saved; cp cluster/{archive-key,s3-secret} saved; rm -r cluster")

    refused(TURN_ON, "written with another key")
    refused("AWS_SECRET_ACCESS_KEY=wrong " + START_ANEW, "credentials")
    refused("AWS_SECRET_ACCESS_KEY= " + START_ANEW, "needs credentials")
    refused("AWS_ENDPOINT_URL=http://127.0.0.1:9 " + START_ANEW, "127.0.0.1:9")
    assert not Path("cluster").exists()
    shell("""export JANGADA_ARCHIVE=s3://offsite/jangada JANGADA_ARCHIVE_KEY=saved/archive-key
        jangada archive restore --to alone""")
    assert photos_in("alone") == photos_in(".")

    with cluster(START_ANEW.strip() + " --s3", asks_for_point=False):
        shell(REBUILD)
        assert_cluster_has_photos()
        shell(ENV + "jangada limits -o json | grep 7777; jangada bucket list -o json | grep 1048576")
        point()
        assert len({it[:8] for it in kept()}) == 2
        shell(ENV + "jangada archive verify")


@test
def a_cluster_is_rebuilt_from_seaweedfs():
    with seaweedfs():
        follow_the_manual()


@test
def a_cluster_is_rebuilt_from_garage():
    with garage():
        refused(TURN_ON.replace("offsite", "misspelt"), "create the bucket")
        follow_the_manual()


def corrupt_three_objects():
    """Flips a bit in the largest pack, cuts another pack short, and deletes the last catalogue."""
    bucket = os.environ["AWS_ENDPOINT_URL"] + "/offsite"
    listing = re.findall(r"<Key>(.*?)</Key>.*?<Size>(\d+)", shell(f"{CURL} {bucket}?list-type=2"))
    by_size = [name for name, _ in sorted(listing, key=lambda it: int(it[1]))]
    *_, other, pack = [it for it in by_size if "/packs/" in it]
    for name, corrupt in (pack, flip_middle), (other, lambda it: it[: -2 << 20]):
        shell(f"{CURL} {bucket}/{name} -o object")
        Path("object").write_bytes(corrupt(Path("object").read_bytes()))
        shell(f"{CURL} {bucket}/{name} -T object")
    catalogue = max((it for it in by_size if "/catalogues/" in it), key=lambda it: int(it.rsplit("-")[-1]))
    shell(f"{CURL} {bucket}/{catalogue} -X DELETE")
    return [it.removeprefix("jangada/") for it in (pack, other, catalogue)]


def flip_middle(content):
    middle = len(content) // 2
    return content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :]


def interrupt(command, between, end):
    """Ends a command with a signal when it has fetched some 20 MiB, and the cluster has a photo."""
    is_held, may_go_on = threading.Event(), threading.Event()

    def is_far_enough():
        return sum(between.sizes) > 20 << 20 and attempt(ENV + "jangada ls --names photos/public/").stdout != ""

    def hold_when_far_enough(request):
        if "/packs/" in request.path and request.command == "GET" and is_far_enough():
            is_held.set()
            may_go_on.wait()
        return True

    between.sizes = []
    between.passes = hold_when_far_enough
    with running(f"bash -c '{ENV}exec {command}'", end):
        until("the restore is under way", is_held.is_set)
    may_go_on.set()


@test
def a_cluster_is_rebuilt_from_minio_on_a_bad_day():
    """All servers are lost, three objects are corrupted, the store throttles, and the restore is interrupted twice."""
    make_photos(10 << 20)
    Path("photos/public").mkdir()
    for number in range(90):
        Path(f"photos/public/{number}").write_bytes(random.Random(number).randbytes(1 << 20))
    rules = ENV + "jangada bucket show photos -o json; jangada key list -o json"

    def access_rules():
        bucket, *keys = map(json.loads, shell(rules).splitlines())
        return bucket["settings"], sorted((it["id"], it["read"], it["write"]) for it in keys if it["name"] == "app")

    with minio():
        with cluster(TURN_ON.strip() + " --s3"):
            shell(ENV + "jangada bucket create photos --public public/ --quota 1GiB; jangada sync photos photos/")
            key = shell(ENV + "jangada key create app --read photos")
            point()
            before = access_rules()
        shell("mkdir saved; cp cluster/{archive-key,s3-secret} saved; rm -r cluster")
        corrupted, asked = corrupt_three_objects(), set()

        def is_first_attempt(request):
            what = (request.command, request.path, request.headers["range"])
            is_first = what not in asked
            asked.add(what)
            return is_first

        with proxy() as between, cluster(START_ANEW.strip() + " --s3", asks_for_point=False):
            between.throttles = is_first_attempt
            verified = attempt(ENV + "jangada archive verify")
            assert verified.returncode == 1 and all(it in verified.stderr for it in corrupted), verified
            restore = REBUILD.splitlines()[-1] + f" --at {kept()[-1]}"
            for end in signal.SIGINT, signal.SIGKILL:
                interrupt(restore, between, end)
            between.passes = lambda _: True
            findings = attempt(ENV + "jangada doctor").stdout
            assert "files is not finished" in findings, findings
            assert f"again with `--at {restore.split()[-1]}`" in findings, findings
            restored = attempt(ENV + restore + " -o json")
            report = json.loads(restored.stdout)
            assert restored.returncode == 1 and report["present"] > 0, restored
            # One large file has the flipped bit, and at most four had bytes in what was cut off. The order of the
            # uploads decides how many small ones were there.
            large = [it for it in report["failed"] if Path(it["name"]).stat().st_size >= 1 << 20]
            assert 1 <= len(large) <= 5, restored
            for lost in report["failed"]:
                assert f"`{lost['name']}`" in verified.stderr, verified
                Path(lost["name"]).unlink()
            assert_cluster_has_photos()
            assert access_rules() == before and "not finished" not in attempt(ENV + "jangada doctor").stdout
            status = "curl -s -o /dev/null -w '%{http_code} ' $AWS_ENDPOINT_URL/photos"
            signed = "--aws-sigv4 aws:amz:us-east-1:s3 --user $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"
            reads = (
                f"{status}/public/0; {status}/empty; {status}/empty {signed} -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
            )
            assert shell(f"{ENV}{key}\n{reads}") == "200 403 200 "


@test
def writes_and_restarts_do_not_wait_for_the_store():
    os.environ.update(JANGADA_ARCHIVE_INTERVAL="1s")
    with garage() as store:
        with cluster(TURN_ON.strip() + " --servers 1"):
            store_photos()
            store.send_signal(signal.SIGSTOP)
            shell(ENV + "jangada sync photos frozen/")
            refused(ENV + "jangada archive list --timeout 200ms", "has not responded for 200ms")
            refused(ENV + "jangada archive now --timeout 200ms", "no progress")
            store.send_signal(signal.SIGCONT)
            eventually(ENV + "jangada archive ls frozen/large")
            store.kill()
            refused(ENV + "jangada rm -r frozen/; jangada archive now", "127.0.0.1:5901")
            assert re.search("archive: the last point.* old; behind", shell(ENV + "jangada status"))
            assert "archive_behind" in attempt(ENV + "jangada doctor -o json").stdout
            assert "jangada_archive_failing 1" in shell("curl -fsS http://127.0.0.1:3001/metrics")
        with cluster("jangada cluster up", asks_for_point=False):
            assert_cluster_has_photos()
            eventually(ENV + "jangada status | grep 'no point is known yet; behind for at least'")
        refused("AWS_ACCESS_KEY_ID=new " + TURN_ON.strip() + "2", "not from the variables")


@test
def in_an_outage_a_new_leader_knows_the_last_point_and_a_new_disk_joins():
    shell("umask 077; echo the-key-of-this-test-which-is-long-enough > key")
    peers = ",".join(f"{it}=127.0.0.1:400{it}" for it in (1, 2, 3))
    os.environ.update(JANGADA_ARCHIVE="s3://offsite/jangada", JANGADA_ARCHIVE_KEY="key")
    client = "JANGADA_ENDPOINTS=http://127.0.0.1:3001,http://127.0.0.1:3002,http://127.0.0.1:3003 jangada "

    def serve(number):
        founding = f"--cluster {uuid.UUID(int=1)} --founders 1,2,3 --peers {peers} --insecure"
        return f"jangada serve --id {number} --data {number} --http 127.0.0.1:300{number} {founding}"

    def server(number):
        return running(serve(number), signal.SIGTERM)

    def lead(number):
        status = f"curl -fsS http://127.0.0.1:300{number}/v1/cluster"
        eventually(f"""{client} transfer {number} || true; {status} | grep '"leader":{number}'""")

    with garage(), proxy() as between:
        between.passes = lambda _: False
        refused(serve(1), "404")
        between.passes = lambda _: True
        with server(1), server(2):
            with server(3):
                eventually(f"echo text | ({client} put - note)")
                lead(1)
                last = json.loads(shell(client + "archive now -o json"))["id"]
            between.sizes = []
            with server(3):
                until("it has read the format, a listing and a catalogue", lambda: len(between.sizes) >= 3)
                between.passes = lambda _: False
                lead(3)
                eventually(client + f"status | grep 'the last point, {last}, .*; behind'")
            shell("rm -r 3")
            for _ in range(2):
                with server(3):
                    eventually("curl -fsS http://127.0.0.1:3003/v1/files/note?consistency=stale")
            between.passes = lambda _: True
            with running("env AWS_SECRET_ACCESS_KEY=wrong " + serve(3), signal.SIGTERM):
                eventually(f"({client} doctor || true) | grep 'S3 warns: this server cannot use the archive.*ignature'")


@test
def a_new_leader_waits_for_catalogues_that_are_unreadable_for_a_while():
    with garage(), proxy() as between:
        with cluster(TURN_ON.strip() + " --servers 1"):
            first = write("one")
        stored = shell(f"{CURL} http://{between.store}/offsite?list-type=2")
        catalogues = tuple(re.findall(r"catalogues/[^<]*", stored))
        between.denies = lambda it: it.command == "GET" and it.path.endswith(catalogues)
        with cluster("jangada cluster up", asks_for_point=False):
            eventually(ENV + "(jangada doctor || true) | grep 'the archive fails.*AccessDenied'")
            between.denies = lambda _: False
            assert write("two")[:8] == first[:8]


@test
def a_proxy_that_loses_its_route_takes_no_point_away():
    with garage(), proxy() as between:
        with cluster(TURN_ON.strip() + " --servers 1"):
            before = [write("one"), write("two")]
        between.passes = lambda it: "/catalogues/" not in it.path
        with cluster("jangada cluster up", asks_for_point=False):
            refused(ENV + "jangada archive now", "404")
            between.passes = lambda it: "/packs/" not in it.path
            refused(ENV + "jangada archive verify --timeout 1s", "404")
            between.passes = lambda _: True
            assert [*before, write("three")] == kept()
            shell(ENV + "jangada archive verify")


@test
def each_put_has_a_checksum_and_that_is_a_crc_if_the_store_checks_one():
    """Amazon refuses a put without a checksum in a bucket with object lock."""
    crc, sha, refused_header, packs_had = "x-amz-checksum-crc64nvme", "x-amz-checksum-sha256", "none", set()

    def passes(request):
        if request.command == "PUT" and "/packs/" in request.path:
            packs_had.add(tuple(it for it in (crc, sha) if it in request.headers))
        return refused_header not in request.headers

    with garage(), proxy() as between:
        between.passes = passes
        for refused_header, withheld, expected in ("none", "none", crc), (crc, "none", sha), ("none", crc, crc):
            between.withheld.add(withheld)
            packs_had.clear()
            with cluster(TURN_ON.strip() + " --servers 1"):
                write(refused_header + withheld)
            assert packs_had == {(expected,)}, packs_had


@test
def a_copy_of_the_disks_replaces_no_point_of_the_original():
    is_held, may_go_on = threading.Event(), threading.Event()

    def hold_first_put(request):
        if request.command == "PUT" and not is_held.is_set():
            is_held.set()
            may_go_on.wait()
        return True

    with garage(), proxy() as between, cluster(TURN_ON.strip() + " --servers 1"):
        write("before")
        shell("""mkdir drill; cp -a cluster drill; cd drill/cluster; rm up 1/pid
            sed -i 's/:3001/:3101/; s/:4001/:4101/' 1/config.toml""")
        between.passes = hold_first_put
        with chdir("drill"), cluster("jangada cluster up", asks_for_point=False):
            until("the copy has read the catalogue", is_held.is_set)
            with chdir(".."):
                precious = write("precious")
            may_go_on.set()
            assert write("drill") != precious
        assert shell(ENV + f"jangada archive restore -q --at {precious} --to out; cat out/note") == "precious"


@test
def names_are_read_without_the_contents_and_one_file_without_the_others():
    for number in range(200):
        for folder, size in ("large", 40 << 10), (f"small/{number % 50}", 15 << 10):
            Path("files", folder).mkdir(parents=True, exist_ok=True)
            Path("files", folder, str(number)).write_bytes(random.Random(number).randbytes(size))
    with garage(), proxy() as between, cluster(TURN_ON.strip() + " --servers 1"):
        shell(ENV + "jangada sync files files/; jangada archive now")
        for command, most in ("ls", 5 << 20), ("restore --to out files/small/7/57", 1 << 20):
            between.sizes = []
            shell(ENV + "jangada archive " + command)
            assert sum(between.sizes) < most, between.sizes
        shell(ENV + "jangada archive restore --to out files/small/7; diff -r {.,out}/files/small/7")


@contextmanager
def standalone(name, flags, port=3001):
    """Runs a server with the bucket `offsite`, which the credentials of the tests may use."""
    variables = f"JANGADA_S3_ACCESS_KEY={KEY} JANGADA_S3_SECRET_KEY={SECRET} JANGADA_BUCKETS=offsite"
    ports = f"--http 127.0.0.1:{port} --s3 127.0.0.1:{port + 500}"
    client = f"JANGADA_ENDPOINTS=http://127.0.0.1:{port} jangada "
    with running(f"env {variables} jangada serve --standalone --data {name} {ports} {flags}", signal.SIGTERM):
        eventually(client + "ls offsite/")
        yield client


@test
def another_jangada_can_hold_the_archive_but_no_member_of_the_own_cluster():
    os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, AWS_ENDPOINT_URL="http://127.0.0.1:3701")
    with standalone("other", "", port=3201), proxy() as between, cluster(TURN_ON.strip() + " --s3"):
        write("elsewhere")
        assert shell(ENV + "jangada archive restore -q --to out; cat out/note") == "elsewhere"

        # The proxy now leads to a follower, which has got the same bucket.
        own = shell(ENV + "jangada bucket create -q offsite; jangada key create archiver --write offsite")
        shell(f"{own}\nenv | grep '^AWS_[AS]' > new; echo AWS_ENDPOINT_URL={os.environ['AWS_ENDPOINT_URL']} >> new")
        shell("cat new > cluster/archive-credentials")
        eventually(ENV + "(jangada transfer 1 || true) 2>&1 | grep 'S1 is already the leader'")
        between.store = "127.0.0.1:3502"
        refused(ENV + "jangada archive now", "inside the cluster that it should protect")
        assert "`offsite/jangada/`" in attempt(ENV + "jangada doctor").stdout
        assert "packs/" not in shell(ENV + "jangada ls offsite/")


@test
def a_new_archive_inside_the_data_directory_is_refused_and_an_old_one_is_reported():
    shell("umask 077; echo the-key-of-this-test-which-is-long-enough > key; mkdir archive; ln -s archive link")
    flags = f"--archive-key key --archive file://{Path.cwd()}/"
    serve = f"JANGADA_S3_ACCESS_KEY={KEY} JANGADA_S3_SECRET_KEY={SECRET} jangada serve --standalone --data data "
    refused(serve + flags + "data/archive", "inside the data directory")
    assert not Path("data").exists()

    with standalone("data", flags + "link") as client:
        shell(client + "archive now")
    shell("mv archive data; ln -sfn data/archive link")
    refused(serve + flags + "link/other", "inside the data directory")
    with standalone("data", flags + "link") as client:
        shell(client + "archive now")
        assert "inside the data directory" in attempt(client + "doctor").stdout


@test
def a_store_that_has_never_taken_an_object_is_not_said_to_have_lost_the_archive():
    shell("umask 077; echo the-key-of-this-test-which-is-long-enough > key")
    with garage(), proxy() as between:
        with standalone("data", "") as client:
            shell(client + "put - offsite/note", "text")
        between.throttles = lambda it: it.command == "PUT"
        with standalone("data", "--archive-key key --archive s3://offsite/jangada") as client:
            eventually(f"({client} doctor || true) | grep 'the archive fails'")
            assert "SlowDown" in attempt(client + "doctor").stdout


@test
def a_store_that_returns_no_packs_is_reported_under_the_name_of_its_error():
    with garage(), proxy() as between, cluster(TURN_ON.strip() + " --servers 1"):
        write("one")
        between.denies = lambda it: it.command == "GET" and "/packs/" in it.path and "?" not in it.path
        refused(ENV + "jangada archive now", "AccessDenied")
        assert re.search("cannot be read back.*AccessDenied", attempt(ENV + "jangada doctor").stdout)
        said = attempt(ENV + "jangada archive verify 2>&1").stdout
        assert "AccessDenied" in said and "corrupt" not in said, said
        between.denies = lambda _: False
        point()


def reads_contents(request, pack):
    """Whether a request is for the pack with this number, and not for its index."""
    is_index = request.headers.get("range", "bytes=0-").startswith("bytes=0-")
    return "/packs/" in request.path and request.path.endswith(f"-{pack}") and not is_index


@test
def a_restore_keeps_its_download_whatever_interrupts_it():
    """The file fills four packs, and each interruption comes at the third."""
    size = 56 << 20
    Path("large").write_bytes(random.Random(1).randbytes(size))
    os.environ.update(TMPDIR=str(Path("spools").resolve()))
    Path("spools").mkdir()

    def is_third_pack(request):
        return reads_contents(request, pack=2)

    def is_third_pack_or_probe(request):
        return is_third_pack(request) or request.path.endswith("/probe")

    def never(_):
        return False

    with garage(), proxy() as between, cluster(TURN_ON.strip() + " --servers 1"):
        shell(ENV + "jangada put large")
        restore = ENV + f"jangada archive restore --at {point()} --timeout 3s "
        shell(ENV + "jangada rm large")

        def resume(flags):
            between.denies = between.throttles = never
            between.sizes = []
            shell(restore + flags)
            assert sum(between.sizes) < size - (20 << 20), (flags, sum(between.sizes))
            if flags:
                shell("cmp large out/large; rm -r out")
            else:
                shell(ENV + "jangada cat large | cmp large; jangada rm large")
            assert not os.listdir("spools")

        for flags in "", "--to out":
            for denies, throttles, name in [
                (is_third_pack, never, "AccessDenied"),
                (is_third_pack_or_probe, never, "AccessDenied"),
                (never, is_third_pack, "SlowDown"),
            ]:
                between.denies, between.throttles = denies, throttles
                refused(restore + flags, name)
                resume(flags)

        shell(ENV + "jangada limits --file-size 1MiB")
        refused(restore + "--partial", "Raise the limit")
        shell(ENV + "jangada limits --file-size 1GiB")
        resume("")


@test
def a_restore_ends_soon_if_the_store_refuses_all_reads():
    Path("files").mkdir()
    for number in range(60):
        Path("files", str(number)).write_bytes(random.Random(number).randbytes(20 << 10))
    with garage(), proxy() as between, cluster(TURN_ON.strip() + " --servers 1"):
        shell(ENV + "jangada sync files files/")
        restore = ENV + f"jangada archive restore --at {point()} -o json"
        shell(ENV + "jangada rm -r files/")
        between.sizes = []
        between.denies = lambda _: sum(20 << 10 <= it < 21 << 10 for it in between.sizes) > 5
        report = json.loads(attempt(restore).stdout)
        assert report["not_tried"] > 0 and "AccessDenied" in json.dumps(report["failed"]), report


@test
def a_restore_goes_on_with_the_hash_of_a_file_that_has_none():
    """The store hashes no file whose parts have odd sizes, if it is this large."""
    size = 72 << 20
    content = random.Random(1).randbytes(size)
    os.environ.update(TMPDIR=str(Path("spools").resolve()))
    Path("spools").mkdir()
    with garage(), proxy() as between, cluster(TURN_ON.strip() + " --servers 1"):
        location = shell("curl -fsS -X POST -D - http://127.0.0.1:3001/v1/uploads/joined")
        upload = "http://127.0.0.1:3001" + re.findall(r"(?i)location: (\S+)", location)[0]
        for number, part in (2, content[1001:]), (1, content[:1001]):
            Path("part").write_bytes(part)
            shell(f"curl -fsS -T part '{upload}?part={number}'")
        shell(f"curl -fsS {upload} | curl -fsS -d @- {upload}")
        restore = ENV + f"jangada archive restore --at {point()} --timeout 3s"
        assert json.loads(shell(ENV + "jangada archive ls -o json"))["hash"] is None
        shell(ENV + "jangada rm joined")

        between.throttles = lambda it: reads_contents(it, pack=3)
        refused(restore, "SlowDown")
        between.throttles = lambda _: False
        between.sizes = []
        shell(restore)
        assert sum(between.sizes) < 2 * size - (16 << 20) and not os.listdir("spools"), sum(between.sizes)
        shell(ENV + "jangada cat joined > back")
        assert Path("back").read_bytes() == content


@test
def the_download_of_a_failed_file_gives_way_if_the_disk_is_full():
    Path("spools").mkdir()
    with cluster(IN_FOLDER):
        # Files of more than 128 MiB are downloaded one after the other, the larger one first.
        for name, size in ("refused", 131), ("taken", 129):
            shell(ENV + f"head -c {size}M /dev/zero | jangada put - {name}")
        restore = ENV + f"TMPDIR=$PWD/spools jangada archive restore --at {point()}"
        shell(ENV + "jangada rm refused taken; jangada limits --file-size 130MiB")
        shell("mount -t tmpfs -o size=200m none spools")
        attempt(restore + " --partial")
        shell(ENV + "jangada stat taken; umount spools")


@test
def a_folder_that_hangs_is_given_up():
    with cluster(IN_FOLDER):
        write("one")
        refused(IN_FOLDER + "2", "already up")
    shell("rm archive/format; mkfifo archive/format")
    shell(ENV + "jangada archive list --timeout 2s")
    # Now the read that tells one bad object from an outage hangs, too.
    shell("mkfifo archive/probe")
    refused(ENV + "jangada archive list --timeout 200ms", "has not responded for 200ms")


@test
def only_what_is_new_is_sent_and_the_store_can_read_none_of_it():
    with cluster(IN_FOLDER):
        first = store_photos()
        assert photos_by_description("cluster/archive-key", first) == photos_in(".")
    before = packs()
    with cluster("jangada cluster up"):
        assert point() == first
        shell(ENV + "jangada mv photos/large moved; jangada append photos/small/1.txt photos/empty")
        assert point() != first
    assert 0 < sum(it.stat().st_size for it in packs() if it not in before) < 100_000
    assert attempt("grep -rE 'secret|photos' archive").returncode == 1


def cost_of_a_point():
    before = packs()
    point()
    return sum(it.stat().st_size for it in packs() if it not in before)


def assert_archive_has(name, content):
    shell(ENV + f"jangada archive verify; jangada archive restore --replace --to out {name}")
    described = photos_by_description("cluster/archive-key", kept()[-1])
    assert Path("out", name).read_bytes() == described[name][0] == content


@test
def a_replaced_file_costs_what_has_changed_although_its_bytes_have_moved():
    content = random.Random(1).randbytes(40 << 20)
    for edit in range(3):
        # Each edit moves all bytes after it, and a new leader has to find their blobs.
        content = content[: edit << 20] + b"inserted" + content[edit << 20 :]
        Path("large").write_bytes(content)
        with cluster(IN_FOLDER):
            shell(ENV + "jangada put large")
            cost = cost_of_a_point()
            assert cost > 40 << 20 if edit == 0 else cost < 3 << 20, cost
    assert_archive_has("large", content)


@test
def other_pieces_between_equal_ones_cost_nothing():
    content = random.Random(1).randbytes(6 << 20)
    with cluster(IN_FOLDER):
        # Each of these appends becomes one piece.
        for name, sizes in ("one", [256] * 24), ("other", [256] * 10 + [128] * 8 + [256] * 10):
            rest = io.BytesIO(content)
            shell(ENV + f"jangada put - {name}", "")
            for size in sizes:
                Path("piece").write_bytes(rest.read(size << 10))
                shell(ENV + f"jangada append piece {name}")
            cost = cost_of_a_point()
        assert cost < 20_000, cost
        shell(ENV + "head -c 100000 /dev/urandom > piece; jangada append piece one")
        assert cost_of_a_point() < 120_000
    assert_archive_has("other", content)


@test
def a_pack_that_is_mostly_unused_is_rewritten_or_else_replaced():
    contents = {name: random.Random(name).randbytes(size << 20) for name, size in (("kept", 3), ("deleted", 9))}
    for is_altered in False, True:
        shell("rm -rf cluster archive")
        with cluster(IN_FOLDER):
            for name, content in contents.items():
                Path(name).write_bytes(content)
                shell(ENV + f"jangada put {name}")
            point()
            (pack,) = packs()
            if is_altered:
                shell(f"dd if=/dev/zero of={pack} bs=1M seek=1 count=1 conv=notrunc")
            shell(ENV + "jangada rm deleted")
            eventually(ENV + "jangada archive now")
        pack.unlink()
        assert photos_by_description("cluster/archive-key", kept()[-1])["kept"][0] == contents["kept"]


@test
def corruption_is_named_and_the_cluster_repairs_it():
    with cluster(IN_FOLDER):
        store_photos()
        pack = packs()[-1]
        altered = bytearray(pack.read_bytes())
        altered[len(altered) // 2] ^= 1
        pack.write_bytes(altered)
        refused(ENV + "jangada archive verify", f"{pack.name} is corrupted")
        refused(ENV + "jangada archive restore --to out", "`photos/large` is not restored")
        assert photos_in(".").keys() - photos_in("out").keys() == {"photos/large"}
        pack.unlink()
        refused(ENV + "jangada archive verify", f"{pack.name} is missing")
        shell(ENV + "jangada archive now; jangada archive verify")
        assert "1 file restored, 44 already there" in shell(ENV + "jangada archive restore --to out 2>&1")
        assert photos_in("out") == photos_in(".")
    with cluster("jangada cluster up"):
        assert pack.name not in attempt(ENV + "jangada doctor").stdout
        shell(ENV + "jangada rm -r photos/; rm archive/packs/*/*; jangada archive now")
        assert "earlier restore points may lack files" in attempt(ENV + "jangada doctor").stdout
        assert "the corruption affects 2 of 3 points. The latest" in attempt(ENV + "jangada archive verify 2>&1").stdout


@test
def a_dry_run_names_the_files_of_a_missing_pack_unless_the_cluster_has_them():
    with cluster(IN_FOLDER):
        restore = f"jangada archive restore --at {store_photos()} -o json"
        shell(ENV + "jangada rm photos/large; jangada rm photos/small/1.txt; rm archive/packs/*/*")

        def failed(flags):
            return {it["name"] for it in json.loads(attempt(f"{ENV}{restore} {flags}").stdout)["failed"]}

        assert failed("-n") == failed("") == {"photos/large", "photos/small/1.txt"}
        assert failed("-n --to out") == failed("--to out")


@test
def a_bucket_stays_private_although_no_saved_file_is_left():
    with cluster(IN_FOLDER):
        shell(ENV + "jangada bucket create scans --public '*'; echo a | jangada put - scans/a; jangada backup saved")
        for restore in [f"archive restore --at {point()}", "restore saved"]:
            shell(ENV + "jangada bucket set scans --private; jangada rm -r scans/")
            refused(ENV + f"jangada {restore}", "public access has been removed since")


@test
def a_rebuild_warns_without_the_old_s3_secret():
    with cluster(IN_FOLDER):
        write("one")
    shell("mv cluster/archive-key .; rm -r cluster")
    with cluster(IN_FOLDER + " --s3 --archive-key archive-key 2>said", asks_for_point=False):
        assert "old access keys cannot be restored" in Path("said").read_text()


@test
def a_lost_pack_is_sent_again_as_blobs():
    content = random.Random(1).randbytes(24 << 20)
    with cluster(IN_FOLDER):
        Path("large").write_bytes(content)
        shell(ENV + "jangada put large; jangada archive now")
        shell(ENV + f"rm {packs()[-1]}; jangada archive now")
        Path("large").write_bytes(b"inserted" + content)
        shell(ENV + "jangada put large")
        assert cost_of_a_point() < 8 << 20
    assert_archive_has("large", b"inserted" + content)


@test
def a_lost_pack_is_sent_again_although_the_last_point_lacks_a_corrupted_file():
    with cluster(IN_FOLDER):
        shell(ENV + "head -c 100000 /dev/urandom | tee intact | jangada put - intact")
        point()
        pack = packs()[-1]
        shell(ENV + "jangada put - corrupted; jangada snapshot", "0123456789" * 10_000)
    for path in Path("cluster/1").glob("**/*"):
        if path.is_file() and b"0123456789" * 100 in (content := path.read_bytes()):
            path.write_bytes(content.replace(b"0123456789" * 100, b"x123456789" * 100))

    with cluster("jangada cluster up", asks_for_point=False):
        eventually(ENV + "(jangada archive now 2>&1 || true) | grep '`corrupted`'")
        pack.unlink()
        attempt(ENV + "jangada archive now")
        shell(ENV + "jangada archive restore intact --to out; cmp intact out/intact")


@test
def a_pack_that_is_moved_back_serves_the_earlier_points_again():
    with cluster(IN_FOLDER):
        first, pack = write("one"), packs()[-1]
        shell(f"mv {pack} away")
        write("two")
        restore = ENV + f"jangada archive restore -q --at {first} --to out; cat out/note"
        refused(restore, f"{pack.name} is missing")
        assert shell(f"mv away {pack}; {restore}") == "one"


@test
def one_lost_catalogue_takes_no_point_away():
    def catalogues():
        return sorted(Path("archive").glob("catalogues/*/*"), key=lambda it: [*map(int, it.name.split("-"))])

    with cluster(IN_FOLDER):
        points = [write("one"), write("two")]
        catalogues()[-1].write_bytes(b"")
        assert kept() == points
        shell(ENV + "jangada archive now; jangada archive verify")
    *_, copy, last = catalogues()
    last.unlink()
    assert kept() == points
    for each in copy, last:
        each.write_bytes(b"damaged")
    refused(ENV + "jangada archive ls", "may be hidden")
    shell(ENV + f"jangada archive ls --at {points[0]} note")


@test
def a_disk_that_is_mounted_late_keeps_its_points():
    with cluster(IN_FOLDER):
        before = [write("one"), write("two")]
    shell("mv archive disk; mkdir archive")
    with cluster("jangada cluster up", asks_for_point=False):
        eventually(ENV + "jangada status | grep 'mount it again'")
        assert not os.listdir("archive")
        hidden = write("three")
        shell("mv archive covered; mv disk archive")
        assert [*before, write("four")] == kept()
        shell("cp -r covered/. archive")
        assert {*before, hidden, write("five")} < set(kept())
        shell(ENV + "jangada archive verify")


@test
def a_cluster_is_not_restored_from_a_copy_of_its_disks():
    with cluster(IN_FOLDER):
        write("before")
    shell("cp -a cluster original")
    with cluster("jangada cluster up"):
        of_copy = [write(f"drill {number}") for number in range(3)]
    shell("rm -r cluster; mv original cluster")
    with cluster("jangada cluster up --archive off", asks_for_point=False):
        shell(ENV + "jangada cat note")
    with cluster(IN_FOLDER):
        assert point()[:8] != of_copy[0][:8] and set(of_copy) < set(kept())


@test
def the_point_of_another_cluster_is_restored_only_by_its_name():
    with cluster(IN_FOLDER):
        first, then = write("ours"), now()
        Path("other").mkdir()
        # An empty cluster would wait for a restore.
        with chdir("other"), cluster("jangada cluster up --servers 1 --port 3100", asks_for_point=False):
            shell(ENV + "jangada put - note", "first")
        with chdir("other"), cluster(IN_FOLDER.replace("$PWD", str(Path.cwd().parent)) + OTHER):
            write("theirs")
            with chdir(".."):
                write("still ours")
            refused(ENV + f"jangada archive restore --replace --at {then}", first)
            assert shell(ENV + f"jangada archive restore -q --replace --at {first}; jangada cat note") == "ours"


@test
def a_rebuild_that_was_given_up_is_not_taken_for_the_cluster():
    with cluster(IN_FOLDER):
        whole = store_photos(70_000)
    shell("cp cluster/archive-key key; rm -r cluster")
    with cluster(IN_FOLDER + " --archive-key key"):
        shell(ENV + "jangada archive restore photos/empty")
        write("hello")
        refused(ENV + "jangada archive restore --to out", whole)
        shell(ENV + f"jangada archive restore --to out --series {whole[:8]} s3://photos/")
        assert photos_in("out") == photos_in(".")
        refused(ENV + "jangada archive restore", f"--at {whole}")
        shell(ENV + f"jangada archive restore --at {whole}")
        write("rebuilt")
        assert shell(ENV + "jangada rm -q note; jangada archive restore -q note; jangada cat note") == "rebuilt"
        assert f"point {whole}" in shell(ENV + "jangada archive restore --credentials 2>&1")
        refused(ENV + "jangada archive restore --credentials --replace", whole)


@test
def all_commands_ask_until_a_rebuilt_cluster_has_been_as_large_as_the_one_before():
    commands = [ENV + "jangada archive " + it for it in ("ls note", "restore note", "restore note --to out")]
    with cluster(IN_FOLDER):
        whole = store_photos(70_000)
    shell("cp cluster/archive-key key; rm -r cluster")
    with cluster(IN_FOLDER + " --archive-key key"):
        shell(ENV + f"jangada archive restore --at {whole}; jangada rm photos/small/1.txt photos/small/2.txt")
        write("x")
        for command in commands:
            refused(command, "never been as large")
        shell(ENV + f"jangada archive restore --at {whole}")
        latest = point()
        assert all(latest in shell(command + " 2>&1") for command in commands)


@test
def an_undo_asks_before_a_present_rule_deletes_its_files():
    with cluster(IN_FOLDER):
        restore = ENV + f"jangada archive restore --at {store_photos(70_000)} photos/"
        shell(ENV + "jangada rm -r photos/; jangada bucket create photos --expire 7")
        refused(restore + " --expired keep", "present expiry rules of")
        assert "had settings" not in shell(restore + " --expired delete 2>&1")
        assert "had settings" in shell(ENV + f"jangada archive restore --at {write('x')} photos --expired delete 2>&1")


@test
def a_changed_file_is_replaced_only_if_that_is_asked_for():
    with cluster(IN_FOLDER):
        restore = ENV + f"jangada archive restore --at {store_photos()}"
        shell(restore + " --to out; echo new > out/photos/empty; jangada append out/photos/empty photos/empty")
        shell(ENV + "jangada rm photos/small/1.txt; rm out/photos/small/1.txt")
        for where, cat in [("", "jangada cat "), (" --to out", "cat out/")]:
            show = f"{cat}photos/empty; {cat}photos/small/1.txt"
            refused(restore + where, "--replace")
            assert shell(ENV + show) == "new\nsecret 1"
            shell(restore + where + " --replace")
            assert shell(ENV + show) == "secret 1"
        shell(ENV + "touch photos/empty photos/small; jangada sync photos photos/")
        shell(restore)
        shell(ENV + "chmod 666 photos/empty; jangada sync photos photos/")
        refused(restore, "`photos/empty`: the file has changed its mode")
        shell(f"{restore} --replace; {restore}; chmod 711 photos/small; jangada sync photos/small photos/small/")
        refused(restore, "`photos/small/`: the file has changed its mode")
        assert "1 file restored" in shell(f"chmod 666 out/photos/empty; {restore} --to out --replace 2>&1")


@test
def a_file_and_a_folder_with_one_name_are_restored_apart():
    with cluster(IN_FOLDER):
        shell(ENV + "jangada put - note/inner", "inner")
        write("outer")
    shell(ENV + "jangada archive restore ./note --to file; jangada archive restore note/ --to folder")
    assert shell("cat file/note folder/note/inner") == "outerinner"


@test
def servers_on_other_machines_get_the_key_and_clients_do_not():
    create = "jangada cluster create --dir prod 127.0.0.1 127.0.0.2 127.0.0.3 --archive file://$PWD/archive"
    refused(f"{create} --archive-key {'0f' * 32}", "path of a file")
    shell(
        create
        + """
        eval "$(jangada cluster env --dir prod)"
        jangada serve --check --config prod/2/2.toml --data data 2>warnings
        grep "variables override the archive settings" warnings
        cd /; cmp "$JANGADA_ARCHIVE_KEY" ~-/prod/2/archive-key"""
    )
    assert Path("archive/format").exists() and not list(Path("prod/client").glob("archive*"))
    shell("jangada cluster salvage 2 new --dir prod; jangada cluster env --dir new | grep new/archive/archive-key")
    shell("""eval "$(jangada cluster env --dir prod)"; sed -i '/^archive =/s/=.*/= "off"/' prod/3/3.toml
        jangada serve --check --config prod/3/3.toml --data data | grep '^archive = "off"' """)
    said = attempt("jangada serve --check --config prod/2/2.toml --archive https://id:top/secret@store/box 2>&1").stdout
    assert "archive-credentials`" in said and "top/secret" not in said, said


@test
def the_golden_archives_are_read_by_the_program_and_by_their_description():
    os.environ.update(JANGADA_ARCHIVE=Path("archive").resolve().as_uri(), JANGADA_ARCHIVE_KEY="key")
    # The second was written with blobs of 8 KiB, so that it has spliced chunks and is small.
    for number in "1", "2", "2-hints", "2-copies":
        shell(f"rm -rf archive first second part; tar -xf '{ROOT}/tests/golden/archive/{number}.tar'")
        make_photos(70_000)
        first, second = kept("")
        shell(f"jangada archive verify; jangada archive restore --at {first} --to first")
        assert photos_in("first") == photos_by_description("key", first) == photos_in(".")
        for name in "photos/large", "photos/small":
            shell(f"jangada archive restore --at {first} {name} --to part; diff -r {name} part/{name}")
        # The key is saved again, as by an editor on Windows.
        Path("saved").write_text(Path("key").read_text(), encoding="utf-16", newline="\r\n")
        shell("rm -r photos/small; jangada archive restore --archive-key saved --to second")
        assert photos_in("second") == photos_by_description("key", second) == photos_in(".")
    # The last one has metadata copies, which stand in for the beginning of each pack.
    for pack in packs():
        copy = Archive(Path("archive"), Path("key")).front_in_copy(str(pack.relative_to("archive")))
        assert pack.read_bytes().startswith(copy)
        pack.write_bytes(bytes(len(copy)) + pack.read_bytes()[len(copy) :])
    shell("jangada archive restore --to third")
    assert photos_in("third") == photos_in(".")


@test
def a_leader_raises_the_format_of_an_archive_before_it_adds_to_it():
    with cluster(IN_FOLDER):
        write("one")
        Path("archive/format").write_text("jangada-archive-1\n")
        write("two")
        assert Path("archive/format").read_text() == "jangada-archive-2\n"
        Path("archive/format").write_text("jangada-archive-3\n")
        Path("archive/format-3").write_text("\n")
        refused(ENV + "jangada archive now", "upgrade jangada")


def main():
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    folder = rerun_in_namespaces()
    assert [name for _, name in socket.if_nameindex()] == ["lo"]
    shell("ip link set lo up")
    (folder / "jangada").symlink_to(Path(sys.argv[1]).resolve())
    (folder / "own-tmp").symlink_to(ROOT / "scripts/own-tmp")
    variables = {"PATH": f"{folder}:{os.environ['PATH']}", "HOME": str(folder), "JANGADA_ELECTION_TIMEOUT": "1s..2s"}
    # Unless a test sets an interval, there are only the points that it asks for.
    variables["JANGADA_ARCHIVE_INTERVAL"] = "1d"
    tests, failed = [it for it in TESTS if "".join(sys.argv[2:]) in it.__name__], 0
    for each in tests:
        (folder / each.__name__).mkdir()
        os.chdir(folder / each.__name__)
        os.environ.clear()
        os.environ.update(variables)
        began = time.monotonic()
        try:
            each()
            print(f"test {each.__name__} ... ok ({time.monotonic() - began:.0f} s)", flush=True)
        except Exception:
            failed += 1
            print(f"test {each.__name__} ... FAILED", attempt("tail *.log").stdout, traceback.format_exc(), sep="\n")
    print(f"test result: {'FAILED' if failed else 'ok'}. {len(tests) - failed} passed; {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
