"""Real clients prepare and use a bucket for a web application, as docs/buckets.md shows it."""

import json
import shlex
from datetime import UTC, datetime

from cluster import Cluster, block
from system import attempt, refused, shell, until


def status(url: str, *options: str) -> int:
    return int(shell(shlex.join(["curl", "-sS", "-o", "/dev/null", "-w", "%{http_code}", *options, url])))


def three_commands_prepare_a_bucket_for_forms_and_public_reads(cluster: Cluster) -> None:
    shell(block("jangada bucket create"))
    assert "public in the bucket media: all files" in shell("jangada status 2>&1")
    example: dict = {}
    exec(block("generate_presigned_post"), example)
    forms = [example["form"]]
    for version in ("s3", "s3v4"):
        s3 = cluster.client(cluster.s3[1], signature_version=version)
        forms.append(s3.generate_presigned_post("media", "uploads/${filename}"))
    for number, form in enumerate(forms):
        fields = [word for name, value in form["fields"].items() for word in ("--form-string", f"{name}={value}")]
        assert status(form["url"], *fields, "-F", f"file=@docs/page.png;filename={number}.png") == 204
        shell(f"curl -fsS {cluster.s3[2]}/media/uploads/{number}.png | cmp - docs/page.png")
    assert status(f"{cluster.s3[2]}/media") == 403
    for origin, expected in [("app", 200), ("other", 403)]:
        asks = ["-H", f"Origin: https://{origin}.example.org", "-H", "Access-Control-Request-Method: PUT"]
        assert status(f"{cluster.s3[2]}/media/a", "-X", "OPTIONS", *asks) == expected


def the_commands_and_s3_see_the_same_settings(cluster: Cluster) -> None:
    s3 = cluster.client(cluster.s3[0])
    shell(block("jangada tag"))
    assert s3.get_object_tagging(Bucket="media", Key="tmp/a.txt")["TagSet"] == [{"Key": "kind", "Value": "draft"}]
    (rule,) = s3.get_bucket_lifecycle_configuration(Bucket="media")["Rules"]
    assert (rule["Filter"], rule["Expiration"]) == ({"Prefix": "tmp/"}, {"Days": 7})
    s3.put_bucket_cors(
        Bucket="media", CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}
    )
    assert "GET from *" in shell("jangada bucket show media")
    shell("jangada bucket set media --private --quota 1MiB")
    refused("aws s3 cp docs/large s3://media/", "QuotaExceeded")
    assert status(f"{cluster.s3[1]}/media/tmp/a.txt") == 403
    alias = "mc alias set web $AWS_ENDPOINT_URL $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY"
    shell(f"{alias}; mc anonymous set download web/media/tmp/")
    assert [status(f"{cluster.s3[1]}/media/{key}") for key in ("tmp/a.txt", "uploads/0.png")] == [200, 403]


def servers_agree_on_the_date_and_expire_what_a_rule_selects(cluster: Cluster) -> None:
    rule = {
        "Status": "Enabled",
        "Filter": {"Tag": {"Key": "kind", "Value": "draft"}},
        "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)},
    }
    s3 = cluster.client(cluster.s3[2])
    s3.put_bucket_lifecycle_configuration(Bucket="media", LifecycleConfiguration={"Rules": [rule]})
    until("the draft has expired", lambda: attempt("jangada stat media/tmp/a.txt").returncode == 3)
    shell("grep 'expiry rules delete files of the bucket .media' cluster/*/log")
    assert json.loads(shell("jangada bucket show media -o json"))["files"] == 3
    shell("aws s3 rb --force s3://media; jangada key revoke app")


TESTS = [
    three_commands_prepare_a_bucket_for_forms_and_public_reads,
    the_commands_and_s3_see_the_same_settings,
    servers_agree_on_the_date_and_expire_what_a_rule_selects,
]
