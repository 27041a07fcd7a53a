"""Each client does its usual work, as docs/s3.md shows it."""

import json
import os
import random
import ssl
import subprocess
import urllib.request
from pathlib import Path

import duckdb
import duckdb_extension_httpfs
from arro3.core import Array, DataType, Table
from botocore.exceptions import ClientError
from cluster import ROOT, Cluster, block, exported
from deltalake import DeltaTable, QueryBuilder
from system import PATIENCE_SECONDS, attempt, refused, shell, until

AWKWARD_NAMES = ["a b+c&d=e.txt", "100%25 ?#.txt", "ação/日本語", "empty"]
# The AWS CLI and boto3 send and fetch it in two parts.
LARGE = random.Random(1).randbytes(9 << 20)


def make_tree() -> None:
    """The manual and the sources of the core, and what they lack. Nothing is as new as its upload."""
    shell(f"cp -R '{ROOT}/docs' docs; cp -R '{ROOT}/src/raft' docs; mkdir docs/ação")
    for name in AWKWARD_NAMES:
        Path("docs", name).write_text("" if name == "empty" else name)
    Path("docs/large").write_bytes(LARGE)
    shell("find docs -exec touch -d '1 hour ago' {} +")


def rows(*numbers: int) -> Table:
    return Table.from_pydict({"n": Array(numbers, DataType.int64())})


def numbers_in(table: DeltaTable) -> list[int]:
    return QueryBuilder().register("t", table).execute("SELECT n FROM t").read_all()["n"].to_pylist()


def the_aws_cli_syncs_a_tree_both_ways_and_then_has_nothing_to_do(_: Cluster) -> None:
    sync = block("aws s3 sync")
    shell(sync)
    shell("diff -r docs copy")
    assert shell(sync) == ""
    shell("jangada get -r notes/docs native; diff -r docs native")
    shell("echo changed > copy/empty; rm copy/large")
    assert len(shell("aws s3 sync --no-progress --delete copy s3://notes/docs").splitlines()) == 2
    assert shell("jangada cat notes/docs/empty") == "changed\n"
    assert attempt("jangada stat notes/docs/large").returncode == 3


def the_same_files_are_there_over_s3_http_and_the_commands(cluster: Cluster) -> None:
    s3, files = cluster.client(cluster.s3[1]), f"{cluster.http[2]}/v1/files/notes/same"
    index = json.load(urllib.request.urlopen(f"{cluster.http[0]}/v1/cluster"))["commit_index"]
    with open("watched", "w") as watched:
        watch = subprocess.Popen(f"jangada watch notes/same/ --from {index} --limit 4 -o json".split(), stdout=watched)
    s3.put_object(Bucket="notes", Key="same/s3", Body=b"by S3")
    urllib.request.urlopen(urllib.request.Request(f"{files}/http", b"by HTTP", method="PUT"))
    shell("jangada put - notes/same/command", "by a command")
    for name, content in [("s3", "by S3"), ("http", "by HTTP"), ("command", "by a command")]:
        assert s3.get_object(Bucket="notes", Key=f"same/{name}")["Body"].read() == content.encode()
        assert urllib.request.urlopen(f"{files}/{name}").read() == content.encode()
        assert shell(f"jangada cat notes/same/{name}") == content
    s3.delete_object(Bucket="notes", Key="same/http")
    listed = s3.list_objects_v2(Bucket="notes", Prefix="same/")["Contents"]
    assert [it["Key"] for it in listed] == ["same/command", "same/s3"]
    assert watch.wait(PATIENCE_SECONDS) == 0
    seen = [(it["kind"], it["name"]) for it in map(json.loads, Path("watched").read_text().splitlines())]
    made = [("created", f"notes/same/{name}") for name in ("s3", "http", "command")]
    assert seen == [*made, ("deleted", "notes/same/http")], seen


def use_boto3(s3, prefix: str, tls: ssl.SSLContext | None = None) -> None:
    """Whole and in parts, with each checksum that needs no further library, and by presigned URLs."""
    for algorithm in ("CRC32", "SHA1", "SHA256"):
        for content in (b"", LARGE[:70_000]):
            name = {"Bucket": "notes", "Key": f"{prefix}/{algorithm}"}
            s3.put_object(**name, Body=content, ChecksumAlgorithm=algorithm, ContentType="a/b", Metadata={"c": "d"})
            got = s3.get_object(**name)
            assert (got["Body"].read(), got["ContentType"], got["Metadata"]) == (content, "a/b", {"c": "d"})
            assert f"Checksum{algorithm}" in got and "ContentEncoding" not in got, got
    s3.upload_file("docs/large", "notes", f"{prefix}/large")
    s3.download_file("notes", f"{prefix}/large", "large")
    assert Path("large").read_bytes() == LARGE
    put, get = (s3.generate_presigned_url(it, name) for it in ("put_object", "get_object"))
    urllib.request.urlopen(urllib.request.Request(put, b"presigned", {"Content-Type": ""}, method="PUT"), context=tls)
    assert urllib.request.urlopen(get, context=tls).read() == b"presigned"


def boto3_works_over_http(cluster: Cluster) -> None:
    example = block("IfNoneMatch")
    exec(example, {})
    assert shell("jangada cat notes/leader") == "bob"
    try:
        exec(example, {})
        raise AssertionError("the leader was created twice")
    except ClientError as error:
        assert error.response["Error"]["Code"] == "PreconditionFailed", error
    use_boto3(cluster.client(cluster.s3[1]), "http")


def the_sdk_for_javascript_presigns_and_uploads(_: Cluster) -> None:
    shell(f"ln -s '{ROOT}/target/tools/s3/javascript/node_modules' .; cp '{ROOT}/tests/s3/sdk.mjs' .")
    shell("node --input-type=module", block("getSignedUrl"))
    assert shell("jangada cat notes/hello") == "hello"
    shell("node sdk.mjs")


def certify(authority: str) -> None:
    """Makes an authority, and has it issue s3.pem and s3.key."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 90"
    shell(f"""{new} -subj /CN={authority} -keyout {authority}.key -out {authority}.pem -addext keyUsage=keyCertSign
        {new} -subj /CN=s3 -keyout s3.key -out s3.pem -CA {authority}.pem -CAkey {authority}.key \\
            -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:*.s3.test,IP:127.0.0.1'""")


def boto3_works_over_https_with_buckets_in_the_host_and_a_renewed_certificate(cluster: Cluster) -> None:
    certify("first")
    cluster.do("kill 5")
    cluster.do("start 5", "JANGADA_S3_CERT=s3.pem JANGADA_S3_KEY=s3.key JANGADA_S3_DOMAINS=s3.test")
    url = cluster.s3[4].replace("http:", "https:")
    use_boto3(cluster.client(url, "first.pem"), "https", ssl.create_default_context(cafile="first.pem"))

    certify("second")
    until("the new certificate", lambda: "for S3 reloaded" in Path("cluster/5/log").read_text())
    by_host = cluster.client(url.replace("127.0.0.1", "s3.test"), "second.pem", s3={"addressing_style": "virtual"})
    by_host.put_object(Bucket="notes", Key="by/host", Body=b"found")
    assert shell("jangada cat notes/by/host") == "found"
    name = {"Bucket": "notes", "Key": "by/parts"}
    name["UploadId"] = by_host.create_multipart_upload(**name)["UploadId"]
    parts = [{"PartNumber": 1, "ETag": by_host.upload_part(**name, PartNumber=1, Body=b"")["ETag"]}]
    location = by_host.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})["Location"]
    assert location == url.replace("127.0.0.1", "notes.s3.test") + "/by/parts", location


def a_key_has_its_rights_until_it_is_revoked(_: Cluster) -> None:
    create, show, revoke = block("jangada key create").splitlines()
    shell(create)
    assert exported(Path("ci.env").read_text())["AWS_ACCESS_KEY_ID"] in shell(show)
    shell("source ci.env; aws s3 cp ci.env s3://notes/")
    refused("source ci.env; aws s3 mb s3://logs", "AccessDenied")
    shell(revoke)
    refused("source ci.env; aws s3 ls s3://notes", "InvalidAccessKeyId")


def rclone_syncs_and_checks(_: Cluster) -> None:
    shell(block("rclone check docs"))
    shell("rclone check --download docs jangada:notes/rclone")
    shell("echo other | jangada put - notes/rclone/ação/日本語")
    refused("rclone check docs jangada:notes/rclone", "1 differences found")


def rclone_mounts_a_bucket(_: Cluster) -> str | None:
    mount = block("rclone mount")
    if attempt("exec 3<>/dev/fuse; command -v fusermount3").returncode != 0:
        return "there is no FUSE"
    shell(f"{{ {mount} }} &>mount.log")
    shell("diff -r docs/raft mounted/rclone/raft; echo written > mounted/new; mv mounted/new mounted/moved")
    until("the file", lambda: attempt("jangada cat notes/moved").stdout == "written\n")
    shell("umount --lazy mounted")
    return None


def restic_backs_up_checks_and_restores(_: Cluster) -> None:
    shell("export RESTIC_PASSWORD=made-up\n" + block("restic init"))
    shell("diff -r docs restored/docs")


def opentofu_is_stopped_by_a_held_lock(cluster: Cluster) -> None:
    slow = """resource "terraform_data" "slow" {
      provisioner "local-exec" { command = "touch ../held; until [ -e ../released ]; do sleep 0.1; done" }
    }\n"""
    settings = block("use_lockfile") + slow
    # Each through another server.
    first, second = (f"AWS_ENDPOINT_URL={url} tofu -chdir=tofu{n}" for n, url in enumerate(cluster.s3[:2]))
    for number, tofu in enumerate((first, second)):
        shell(f"mkdir tofu{number}; cat > tofu{number}/main.tf; {tofu} init", settings)
    with open("tofu.log", "w") as log:
        holder = subprocess.Popen(["bash", "-c", f"{first} apply -auto-approve"], stdout=log, stderr=log)
    until("the lock", lambda: os.path.exists("held") or holder.poll() is not None)
    refused(f"{second} plan -no-color", "Error acquiring the state lock")
    Path("released").touch()
    assert holder.wait() == 0, Path("tofu.log").read_text()
    assert "No changes" in shell(f"{second} plan -no-color")


def deltalake_appends(_: Cluster) -> None:
    example = block("write_deltalake")
    for numbers in ([1, 2], [3]):
        exec(example, {"rows": rows(*numbers)})
    assert sorted(numbers_in(DeltaTable("s3://notes/delta", storage_options={"allow_http": "true"}))) == [1, 2, 3]


def duckdb_writes_and_queries_parquet(_: Cluster) -> None:
    (httpfs,) = Path(duckdb_extension_httpfs.__file__).parent.rglob("*.duckdb_extension")
    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    database.load_extension(str(httpfs))
    assert database.execute(block("s3_endpoint")).fetchall() == [(sum(range(100_000)),)]


# Each goes on from where the one before has ended.
TESTS = [
    the_aws_cli_syncs_a_tree_both_ways_and_then_has_nothing_to_do,
    the_same_files_are_there_over_s3_http_and_the_commands,
    boto3_works_over_http,
    the_sdk_for_javascript_presigns_and_uploads,
    a_key_has_its_rights_until_it_is_revoked,
    rclone_syncs_and_checks,
    rclone_mounts_a_bucket,
    restic_backs_up_checks_and_restores,
    opentofu_is_stopped_by_a_held_lock,
    deltalake_appends,
    duckdb_writes_and_queries_parquet,
    boto3_works_over_https_with_buckets_in_the_host_and_a_renewed_certificate,
]
