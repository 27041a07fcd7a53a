"""These helpers build crates outside the checkout that depend on its commits, and run three nodes
of them."""

import http.client
import json
import os
import shutil
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

from system import code_blocks, shell, until

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "target/guide"
IDS = (1, 2, 3)


def blocks_of(page: str, languages: list[str]) -> list[str]:
    blocks = code_blocks(page)
    assert [language for language, _ in blocks] == languages, f"{page} has a block that nothing runs"
    return [text for _, text in blocks]


MANIFEST, SOURCE, COMMANDS = blocks_of("embedding.md", ["toml", "rust", "sh"])


class Crate:
    """A new crate with the guide's dependencies, by default of the last commit."""

    def __init__(self, folder: Path, files: dict[str, str], commit: str | None = None) -> None:
        self.folder = folder
        shell(f"cargo new --vcs none {folder}")
        place = f'{ROOT}", rev = "{commit}' if commit else str(ROOT)
        manifest = folder / "Cargo.toml"
        dependencies = MANIFEST.replace("/path/to/jangada", place)
        manifest.write_text(manifest.read_text().replace("[dependencies]\n", dependencies))
        for name, text in files.items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(text)
        # The newest versions would make this test depend on the day.
        shutil.copy(ROOT / "Cargo.lock", folder)

    def cargo(self, *arguments: str) -> str:
        return self.run("cargo", *arguments)

    def build_once(self, features: str = "") -> None:
        """Builds a program that depends on a release, or takes it from the cache."""
        program = TARGET / "debug" / self.folder.name
        recipe = f'cargo build --features "{features}" && cp "$0" "$FOLDER"'
        key = self.run("rustc", "-vV") + MANIFEST + (self.folder / "src/main.rs").read_text() + recipe
        cached = self.run(ROOT / "scripts/cached", program.name, key, "sh", "-c", recipe, program)
        shutil.copy(Path(cached.strip()) / program.name, program)

    def run(self, *command: str | Path) -> str:
        settings = {"CARGO_TARGET_DIR": str(TARGET), "CARGO_PROFILE_DEV_DEBUG": "false", "CARGO_INCREMENTAL": "0"}
        settings["CARGO_PROFILE_DEV_CODEGEN_UNITS"] = "2"
        return subprocess.run(
            command, cwd=self.folder, env=os.environ | settings, check=True, text=True, stdout=subprocess.PIPE
        ).stdout


def request(port: int, path: str, method: str = "GET", body: str | None = None) -> tuple[int, str]:
    """The status is 0 if there is no answer."""
    url, data = f"http://127.0.0.1:{port}{path}", None if body is None else body.encode()
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, method=method)) as it:
            return it.status, it.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except (OSError, http.client.HTTPException):
        return 0, ""


class Nodes:
    """The nodes of a cluster whose directories are in a new folder."""

    def __init__(self, folder: Path, program: str) -> None:
        folder.mkdir()
        self.folder = folder
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.start(program, *IDS)

    def start(self, program: str, *numbers: int) -> None:
        for number in numbers:
            self.running[number] = subprocess.Popen([TARGET / "debug" / program, str(number)], cwd=self.folder)
        for number in numbers:
            until(f"node {number} is ready", lambda: self.is_ready(number))

    def is_ready(self, number: int) -> bool:
        assert self.running[number].poll() is None, f"node {number} has ended"
        return request(3000 + number, "/readyz")[0] == 200 and request(8000 + number, "/")[0] != 0

    def kill(self, *numbers: int) -> None:
        for number in numbers:
            self.running[number].kill()
        for number in numbers:
            self.running.pop(number).wait()

    def replace(self, program: str, *numbers: int) -> None:
        self.kill(*numbers)
        self.start(program, *numbers)

    def refusal(self, program: str, number: int) -> str:
        """Runs a program that must end by itself without getting ready, and returns what it has said."""
        command = [TARGET / "debug" / program, str(number)]
        with subprocess.Popen(command, cwd=self.folder, stderr=subprocess.PIPE, text=True) as process:

            def has_ended() -> bool:
                if request(3000 + number, "/readyz")[0] == 200:
                    process.kill()
                    raise AssertionError(f"{program} is ready")
                return process.poll() is not None

            until(f"{program} is refused", has_ended)
            return process.communicate()[1]

    def leader(self) -> int:
        def leads(number: int) -> bool:
            status, text = request(3000 + number, "/v1/cluster")
            return status == 200 and json.loads(text)["role"] == "leader"

        return until("a node leads", lambda: next(filter(leads, self.running), None))
