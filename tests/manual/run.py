#!/usr/bin/env python3
"""Runs the manual's programs, configuration files and numbered procedures: run.py BINARY

Needs Linux, go, nginx and promtool. Everything runs in a network namespace that has only loopback.
"""

import os
import re
import subprocess
import sys
import tomllib
import traceback
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/support"))

from system import attempt, blocks, refused, rerun_in_namespaces, shell, until  # noqa: E402

HOSTS = "10.0.0.1,10.0.0.2,10.0.0.3"
processes = ExitStack()


def commands(page, heading):
    """Returns the commands that the numbered steps of a section tell the reader to run."""
    section = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")[1]
    return re.findall(r"`((?:jangada|eval) .*?)`", section[section.index("\n1. ") :].split("\n\n")[0])


def start(command):
    with Path("log").open("a") as log:
        process = processes.enter_context(subprocess.Popen(["bash", "-c", f"exec {command}"], stdout=log, stderr=log))
    processes.callback(process.terminate)


def start_local_cluster(flags=""):
    start(f"jangada cluster up --servers 3 {flags}")
    until("the cluster is up", lambda: "\nup; " in Path("log").read_text())
    return shell("jangada cluster env")


def start_servers(directory):
    for number in (1, 2, 3):
        start(f"jangada serve --config {directory}/{number}/{number}.toml")
    environment = shell(f"jangada cluster env --dir {directory}")
    until("the servers are ready", lambda: attempt(environment + "jangada ready").returncode == 0)
    return environment


def test_the_programs_work_and_fail_over():
    for language, name in [("python", "report.py"), ("go", "report.go")]:
        Path(name).write_text(*blocks("first-application.md", language))
    shell("go telemetry off; GOTOOLCHAIN=local GOPROXY=off CGO_ENABLED=0 go build report.go")
    start_local_cluster()
    for fault in ["true", "jangada cluster kill 1"]:
        shell(fault)
        assert shell("python3 report.py; ./report; jangada cat report.txt") == 2 * "created report.txt\n" + "done\n"


def test_the_load_balancer_keeps_signatures_and_fails_over():
    environment = start_local_cluster("--s3")
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    (shown,) = blocks("setup.md", "nginx")
    main = "user root; daemon off; master_process off; pid nginx.pid; events {}"
    Path("nginx.conf").write_text(f"{main} http {{ access_log off; {paths} {shown} }}")
    start('nginx -e nginx.log -c nginx.conf -p "$PWD"')
    until("nginx listens", lambda: attempt("curl 127.0.0.1:9000").returncode == 0)
    shell("jangada cluster kill 1; jangada bucket create notes; head -c 2000000 /dev/urandom > file")
    curl = "curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"
    curl += " -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://127.0.0.1:9000/notes/a%20b"
    shell(f"{environment}for _ in 1 2 3; do {curl} -T file; {curl} | cmp - file; done")


def test_the_configuration_files_match_a_new_cluster():
    shell(f"jangada cluster create {HOSTS} --dir prod --s3")
    shown, generated = tomllib.loads(*blocks("setup.md", "toml")), tomllib.loads(Path("prod/1/1.toml").read_text())
    assert shown | {"cluster": generated["cluster"]} == generated
    Path("prod/client/prometheus.yml").write_text(*blocks("monitoring.md", "yaml"))
    shell(f"cd prod/client; cp '{ROOT}/packaging/monitoring/alerts.yml' .; promtool check config prometheus.yml")


def test_the_sample_outputs_are_current():
    environment = start_local_cluster(f"--archive file://{Path.cwd()}/offsite")
    status, doctor = blocks("monitoring.md", "text")
    shell(environment + "echo text | jangada put - file; jangada archive now")
    for command, shown in [("status", status), ("archive list", *blocks("archive.md", "text"))]:
        assert shell(f"{environment}jangada {command}").splitlines()[0].split() == shown.splitlines()[0].split()
    shell("jangada cluster kill 3")
    until("doctor reports the server", lambda: doctor in attempt("jangada doctor").stdout)


def test_a_lost_cluster_is_restored():
    url = f"file://{Path.cwd()}/offsite"
    shell(f"jangada cluster create {HOSTS} --dir prod --s3 --archive {url}")
    old = start_servers("prod")
    shell(old + "echo kept | jangada put - notes/a; jangada key create app --read notes; jangada archive now")
    processes.close()
    shell("mkdir saved; cp prod/archive/archive-key saved; mv prod old")

    create, *steps = commands("recovery.md", "Recover from the loss of all servers")
    create = create.replace("HOSTS", HOSTS).replace("URL", url) + " --s3"
    assert "s3-secret is missing" in attempt(create).stderr
    plan = attempt(start_servers("prod2") + "jangada archive restore --credentials --dry-run")
    assert "old `s3-secret`" in plan.stderr.splitlines()[-1] and "`app` is accepted" not in plan.stdout, plan
    processes.close()
    shell("rm -r prod2; cp old/archive/s3-secret saved; " + create)
    new = start_servers("prod2")
    steps = [step for step in steps if "BACKUP" not in step]
    shell("\n".join(steps))
    assert shell(new + "jangada cat notes/a; jangada key list | grep -c app") == "kept\n1\n"


def test_certificate_commands_find_the_ca_of_a_cluster():
    shell(f"jangada cluster create {HOSTS} --dir prod; jangada cert server 4 --dir prod")
    refused("jangada cert ca prod", "authority/ca.")
    shell("jangada cert renew --dir prod")


def test_a_server_changes_its_address():
    shell(f"jangada cluster create {HOSTS} --dir prod")
    start_servers("prod")
    processes.close()
    shell("sed -i s/10.0.0.2:/10.0.0.22:/ prod/?/?.toml prod/client/endpoints")
    (renew,) = commands("operations.md", "Change the IP address of a server")
    assert "10.0.0.22" in shell(renew.replace("NEW_ADDRESS", "10.0.0.22"))
    shell(start_servers("prod") + "jangada ls --endpoints https://10.0.0.22:3002")


def test_a_lost_token_is_replaced():
    shell(f"jangada cluster create {HOSTS} --dir prod")
    environment = start_servers("prod")
    (create,) = commands("security.md", "Reset a lost admin token")
    shell(create.replace("NAME", "spare") + " > prod/client/admin.token")
    shell("for n in 1 2 3; do cp prod/authority/tokens prod/$n; done")
    until("the servers reload the file", lambda: "spare" in attempt(environment + "jangada token list").stdout)


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    home = rerun_in_namespaces()
    path = f"{Path(sys.argv[1]).resolve().parent}:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(home), JANGADA_ELECTION_TIMEOUT="2s..4s")
    shell(f"mount -t tmpfs tmpfs {home}; ip link set lo up; ip address add 10.0.0.1/24 dev lo")
    tests, failed = [test for name, test in globals().items() if name.startswith("test_")], 0
    for test in tests:
        (home / test.__name__ / "offsite").mkdir(parents=True)
        os.chdir(home / test.__name__)
        try:
            with processes:
                test()
            print(f"test {test.__name__} ... ok", flush=True)
        except Exception:
            failed += 1
            print(f"{traceback.format_exc()}test {test.__name__} ... FAILED", flush=True)
    print(f"test result: {'FAILED' if failed else 'ok'}. {len(tests) - failed} passed; {failed} failed")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
