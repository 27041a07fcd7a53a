#!/usr/bin/env python3
"""Runs the services of the Compose files without a container engine: containers.py PROGRAM

Docker Compose resolves each file. Each service then gets namespaces and a root file system of its own, with
the entry point, environment, user, volumes and health check of the file and of the Containerfile. Needs
root, and on the PATH what `scripts/need containers` installs. Its only network is a bridge between them.
"""

import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import patch

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parent / "support"))

from system import CLONE_NEWPID, ROOT, Network, blocks, checked, libc, refused, rerun_in_namespaces, shell, until  # noqa: E402

CONTAINERFILE = (ROOT / "packaging/Containerfile").read_text().replace("\\\n", "")
IMAGE = dict(re.findall(r"^([A-Z]+) (.*)$", CONTAINERFILE.rsplit("\nFROM ", 1)[1], re.MULTILINE))
VARIABLES, ONE, THREE = next(it for it in blocks("standalone.md") if "docker compose" in it).splitlines()
# The programs of the base image that the services use.
PROGRAMS = "/bin/sh /bin/cp /bin/chown"
# Docker kills a container that has not stopped after this time.
GRACE_SECONDS = 10


def resolve(line):
    command = line.split(" up ")[0].replace("docker compose", "docker-compose")
    # The output escapes a dollar sign again, so that it is a valid Compose file.
    return json.loads(shell(f"cd '{ROOT}'; {VARIABLES}; {command} config --format json").replace("$$", "$"))


class Container:
    def __init__(self, project, name, number, user=IMAGE["USER"]):
        self.service, self.address = project["services"][name], f"10.1.0.{number}"
        self.user = self.service.get("user", user)
        assert Path(self.service["build"]["context"], self.service["build"]["dockerfile"]).is_file()
        self.root, self.network = Path(f"roots/{project['name']}-{name}").resolve(), Network()
        link = f"link{time.monotonic_ns() % 10**10}"
        shell(f"ip link add {link} master hub up type veth peer name eth0 netns {self.network.path}")
        self.network.ip(f"address add {self.address}/24 dev eth0", "link set eth0 up")
        libraries = re.findall(r"(/\S+) \(", shell(f"ldd program {PROGRAMS}"))
        shell(f"""mkdir -p {self.root}/{{proc,etc}}; install -D program {self.root}{IMAGE["COPY"].split()[-1]}
            cp -L --parents {PROGRAMS} {" ".join(set(libraries))} {self.root}; cp hosts {self.root}/etc
            {IMAGE["RUN"].replace(" /", f" {self.root}/")}""")
        self.mounts = [f"mount --bind -o {'ro' if self.service.get('read_only') else 'rw'} {self.root} {self.root}"]
        for it in self.service["volumes"]:
            volume, target = Path(f"volumes/{project['name']}-{it['source']}").resolve(), f"{self.root}{it['target']}"
            # A new volume is a copy of its directory in the image.
            shell(f"mkdir -p volumes {target}; test -d {volume} || cp -a {target} {volume}")
            self.mounts.append(f"mount --bind -o {'ro' if it.get('read_only') else 'rw'} {volume} {target}")

    def spawn(self, words, **options):
        """Runs a command as the first process of a namespace, for which signals have no default action."""
        user, group = self.user.split(":")
        directory = self.service.get("working_dir", "/")
        enter = f'exec unshare --root={self.root} --wd={directory} --setuid={user} --setgid={group} "$@"'
        script = "\n".join([*self.mounts, f"mount -t proc proc {self.root}/proc", enter])
        variables = self.service.get("environment", {}) | {"PATH": "/usr/local/bin:/usr/bin:/bin"}

        def start():
            checked(libc.unshare(CLONE_NEWPID))
            command = ["unshare", "--mount", "sh", "-ec", script, "sh", *words]
            return subprocess.Popen(command, env=variables, text=True, **options)

        return self.network.call(start)

    def start(self):
        entry, command = (self.service.get(it) for it in ("entrypoint", "command"))
        self.process = self.spawn((entry or json.loads(IMAGE["ENTRYPOINT"])) + (command or json.loads(IMAGE["CMD"])))
        return self.process

    def run(self, *words):
        process = self.spawn(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return process.communicate()[0], process.returncode

    def health(self):
        return self.run(*json.loads(IMAGE["HEALTHCHECK"].split("CMD", 1)[1]))[1]

    def wait_until_healthy(self):
        until("the container is healthy", lambda: self.process.poll() is not None or self.health() == 0)
        assert self.process.poll() is None

    def s3(self, arguments, key):
        (port,) = (it["target"] for it in self.service["ports"])
        sign = "--aws-sigv4 aws:amz:us-east-1:s3 -u devuser:devpassword -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
        return shell(f"curl -fsS --retry 9 {sign} {arguments} http://{self.address}:{port}/media/{key}")

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(GRACE_SECONDS) == 0


def the_files_are_valid_and_have_no_default_password():
    assert shell(f"dockerfile-utils lint '{ROOT}/packaging/Containerfile'") == ""
    for name in ("compose", "compose-cluster"):
        refused(f"docker-compose -f '{ROOT}/packaging/{name}.yaml' config", "choose")


def one_server_runs_under_any_user_and_opens_only_its_s3_port():
    for number, user in enumerate([IMAGE["USER"], "1234:0", "0:0"], 10):
        project = resolve(ONE)
        project["name"] += str(number)
        server = Container(project, "jangada", number, user)
        assert server.health() == 1
        server.start()
        server.wait_until_healthy()
        with patch.dict(server.service["environment"], HEALTHCHECK_URL="http://127.0.0.1:9001"):
            assert server.health() == 1
        server.s3("-X PUT -d hello", "a")
        listening = server.network.call(lambda: shell("ss -Hltn | awk '{print $4}' | sort")).split()
        assert listening in (["*:9000", "127.0.0.1:3001"], ["0.0.0.0:9000", "127.0.0.1:3001"]), listening
        server.stop()
        server.start()
        server.wait_until_healthy()
        assert server.s3("", "a") == "hello" and server.run("jangada", "cat", "media/a") == ("hello", 0)
        server.stop()
    project["services"]["jangada"]["volumes"][0]["read_only"] = True
    said, code = Container(project, "jangada", 20).run("jangada", *json.loads(IMAGE["CMD"]))
    assert code != 0 and "`data` cannot be written" in said, said


def three_servers_survive_the_loss_of_one():
    project = resolve(THREE)
    setup = Container(project, "setup", 9)
    assert setup.start().wait() == 0
    servers = [Container(project, f"s{number}", number) for number in (1, 2, 3)]
    for it in servers:
        it.start()
    for it in servers:
        it.wait_until_healthy()
    for number, it in enumerate(servers, 1):
        keys = it.run("/bin/sh", "-c", "echo /etc/jangada/*.key")
        assert keys == (f"/etc/jangada/server{number}.key\n", 0), keys
    servers[0].s3("-X PUT -d first", "a")
    servers[0].process.kill()
    servers[0].process.wait()
    servers[1].s3("-X PUT -d second", "b")
    # `docker compose up` runs the setup again.
    assert setup.start().wait() == 0
    servers[0].start()
    servers[0].wait_until_healthy()
    assert [servers[2].s3("", "a"), servers[0].s3("", "b")] == ["first", "second"]
    until("all members are up", lambda: servers[0].run("jangada", "status")[1] == 0)
    for it in servers:
        it.stop()


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    program, folder, path = Path(sys.argv[1]).resolve(), rerun_in_namespaces(), os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(folder))
    os.umask(0o022)
    os.chdir(folder)
    Path("hosts").write_text("127.0.0.1 localhost\n" + "".join(f"10.1.0.{it} s{it}\n" for it in (1, 2, 3)))
    shell(f"""strip -o program '{program}'; ip link set lo up
        ip link add hub up type bridge; ip address add 10.1.0.254/24 dev hub""")
    tests = [
        the_files_are_valid_and_have_no_default_password,
        one_server_runs_under_any_user_and_opens_only_its_s3_port,
        three_servers_survive_the_loss_of_one,
    ]
    for each in tests:
        each()
        print(f"test {each.__name__} ... ok", flush=True)
    print(f"test result: ok. {len(tests)} passed; 0 failed")


if __name__ == "__main__":
    main()
