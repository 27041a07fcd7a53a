"""These tests run the commands of docs/standalone.md and docs/minio.md. Loopback addresses stand in for hosts."""

import itertools
import os
import subprocess
import threading
from contextlib import ExitStack, chdir, contextmanager
from functools import cache
from pathlib import Path
from unittest.mock import patch

import boto3
from botocore.config import Config
from clients import LARGE
from cluster import ROOT, block, exported, pause_before_retry
from system import attempt, refused, shell, until


@contextmanager
def server(script):
    """Runs a script whose last command is a server."""
    script = script.replace("jangada serve", "exec jangada serve")
    with open("servers.log", "a") as log:
        process = subprocess.Popen(["bash", "-ec", script], stdout=log, stderr=log)
    try:
        yield process
    except Exception:
        print(shell("tail -n 20 servers.log"))
        raise
    finally:
        process.kill()
        process.wait()


def client(url, key, secret):
    config = Config(retries={"total_max_attempts": 1})
    made = boto3.client("s3", endpoint_url=url, aws_access_key_id=key, aws_secret_access_key=secret, config=config)
    made.meta.events.register_first("needs-retry.s3", pause_before_retry)
    return made


@contextmanager
def load(s3, written):
    """Writes objects without a pause, and notes each one that is acknowledged. No write may fail."""
    ends, failures = threading.Event(), []

    def write():
        try:
            for key in (f"load/{it}" for it in itertools.count(len(written))):
                if ends.is_set():
                    return
                s3.put_object(Bucket="media", Key=key, Body=key.encode())
                written.append(key)
        except Exception as error:
            failures.append(error)

    def goes_on():
        goal = len(written) + 10
        until("more objects are written", lambda: len(written) >= goal or failures)
        assert not failures, failures

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    try:
        yield goes_on
        goes_on()
    finally:
        ends.set()
    thread.join()


@cache
def steps_of_growth():
    return [block(it).replace("10.0.0.", "127.0.0.") for it in ("--from ./data", "--config prod/1", "cluster add")]


def add_two_servers(add, restart, servers):
    adding = subprocess.Popen(["bash", "-ec", add], stdout=subprocess.DEVNULL)
    for number in (2, 3):
        until("the server has its directory", Path(f"prod/{number}").exists)
        servers.enter_context(server(restart.replace("1/1", f"{number}/{number}")))
    assert adding.wait() == 0


def one_command_serves_the_sdks_through_kill_9_and_grows_to_three_under_load(_):
    # tests/daemon/missing_data.rs rebuilds a server from its archive.
    block("JANGADA_ARCHIVE=")
    block("archive restore --credentials")
    start, use = block("--standalone --data ./data"), block("aws s3 cp - s3://media")
    assert start in (ROOT / "README.md").read_text()
    block("docker compose")  # tests/containers.py runs it.
    create, restart, add = steps_of_growth()
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("JANGADA_", "AWS_CA"))}
    variables |= exported("\n".join(use.splitlines()[:2]))
    s3, written = client(variables["AWS_ENDPOINT_URL"], "devuser", "devpassword"), []
    with patch.dict(os.environ, variables, clear=True), ExitStack() as servers, load(s3, written) as goes_on:

        def run(script):
            return servers.enter_context(server(script))

        first = run(start)
        shell(use)
        shell("aws s3 mb s3://notes; aws s3 cp docs/large s3://media/large; node sdk.mjs")
        generated = shell("jangada key create ci --read media")
        for stop in (subprocess.Popen.kill, subprocess.Popen.kill, subprocess.Popen.terminate):
            goes_on()
            stop(first)
            first.wait()
            first = run(start)
        goes_on()
        shell("node sdk.mjs; aws s3 cp s3://media/large - | cmp - docs/large")

        shell(create)
        first.terminate()
        assert first.wait() == 0
        first = run(restart)
        goes_on()
        add_two_servers(add, restart, servers)
        goes_on()
        first.kill()
        first.wait()
        third = client("http://127.0.0.3:9000", "devuser", "devpassword")
        for key in list(written):
            assert third.get_object(Bucket="media", Key=key)["Body"].read() == key.encode()
        assert third.get_object(Bucket="media", Key="large")["Body"].read() == LARGE
        copy = "aws --endpoint-url http://127.0.0.2:9000 s3 cp s3://media/hello.txt -"
        assert shell(f"{generated}\n{copy}") == "hello\n"
        refused(start, "a cluster with other servers")
        run(restart)


def revoked_access_stays_revoked_when_one_server_grows_to_three(_):
    credentials = "JANGADA_S3_ACCESS_KEY=devuser JANGADA_S3_SECRET_KEY=devpassword"
    flags = "--data ./data --s3 127.0.0.1:9000 --buckets media:public --tokens tokens"
    create, restart, add = steps_of_growth()
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("JANGADA_", "AWS_CA"))}
    Path("revoked").mkdir()
    with chdir("revoked"), patch.dict(os.environ, variables, clear=True), ExitStack() as servers:
        shell("jangada token admin read,write,admin --file tokens >admin; jangada token old read --file tokens >old")
        first = servers.enter_context(server(f"{credentials} jangada serve --standalone {flags}"))
        as_admin = "export JANGADA_TOKEN_FILE=admin; jangada ready --wait 30s >&2\n"
        shell(as_admin + "echo hello | jangada put - media/hello.txt; jangada token create made read >made")
        key = shell(as_admin + "jangada key create ci --read media")

        def open_ways(host, endpoint):
            read = f"jangada get media/hello.txt - {endpoint} --token-file"
            ways = {
                "admin": f"{read} admin",
                "token of the file": f"{read} old",
                "created token": f"{read} made",
                "access key": f"{key}\naws --endpoint-url http://{host}:9000 s3 cp s3://media/hello.txt -",
                "unsigned": f"curl --fail http://{host}:9000/media/hello.txt",
            }
            return [name for name, script in ways.items() if attempt(script).stdout == "hello\n"]

        until("everyone can read", lambda: len(open_ways("127.0.0.1", "")) == 5)
        shell(as_admin + "jangada token revoke old; jangada token revoke made; jangada key revoke ci")
        shell(as_admin + "jangada bucket set media --private")

        shell(create)
        first.terminate()
        assert first.wait() == 0
        servers.enter_context(server(restart))
        shell("jangada ready --endpoints http://127.0.0.1:9000 --wait 30s")
        add_two_servers(add, restart, servers)

        for host in ("127.0.0.1", "127.0.0.2", "127.0.0.3"):
            endpoint = f"--endpoints https://{host}:8500 --cacert prod/1/ca.pem"
            assert open_ways(host, endpoint) == ["admin"], host


def rclone_moves_the_objects_of_minio_and_an_application_keeps_its_secret(_):
    start, configure, copy = block("--s3-users users"), block("rclone config create old"), block("rclone sync --meta")
    block("terraform     another-secret")  # tests/daemon/standalone.rs has such a file.
    minio = "MINIO_ROOT_USER=admin MINIO_ROOT_PASSWORD=admin-password MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off"
    with server(f"{minio} exec minio server --address 127.0.0.1:9000 minio"), server(start):
        old, new = (client(f"http://127.0.0.1:{port}", "admin", "admin-password") for port in (9000, 9100))
        for bucket in ("media", "logs", "empty"):
            old.create_bucket(Bucket=bucket)
        old.put_bucket_versioning(Bucket="media", VersioningConfiguration={"Status": "Enabled"})
        for body in (b"first", b"second"):
            old.put_object(
                Bucket="media", Key="a b/é+.txt", Body=body, ContentType="a/b", Metadata={"by": "ada"}, Tagging="a=b"
            )
        old.upload_file("docs/large", "logs", "large")
        old.put_object(Bucket="media", Key="reduced", Body=b"a", StorageClass="REDUCED_REDUNDANCY")
        old.put_object(Bucket="media", Key="folder/")
        new.list_buckets()
        shell(f"unset AWS_CA_BUNDLE; {configure}{copy}")
        old.delete_object(Bucket="logs", Key="large")
        old.put_object(Bucket="logs", Key="late", Body=LARGE)
        shell(f"unset AWS_CA_BUNDLE; {copy}")
        assert [it["Key"] for it in new.list_objects_v2(Bucket="logs")["Contents"]] == ["late"]
        assert [it["Name"] for it in new.list_buckets()["Buckets"]] == ["empty", "logs", "media"]
        app = client("http://127.0.0.1:9100", "app", "app-password")
        found = app.get_object(Bucket="media", Key="a b/é+.txt")
        assert (found["Body"].read(), found["ContentType"], found["Metadata"]["by"]) == (b"second", "a/b", "ada")
        keys = [it["Key"] for it in app.list_object_versions(Bucket="media")["Versions"]]
        assert keys == ["a b/é+.txt", "folder/", "reduced"], keys
        assert app.get_object_tagging(Bucket="media", Key="a b/é+.txt")["TagSet"] == []


TESTS = [
    one_command_serves_the_sdks_through_kill_9_and_grows_to_three_under_load,
    revoked_access_stays_revoked_when_one_server_grows_to_three,
    rclone_moves_the_objects_of_minio_and_an_application_keeps_its_secret,
]
