//! Runs the examples of the operator's pages, and those of README.md and docs/console.md that use
//! processes, with other paths and addresses.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use crate::process::{output_of, send_signal, shell, until};
use crate::script::{ScriptCluster, commands, free_ports};
pub(crate) use crate::support::manual::block;
use crate::support::manual::blocks;

const README: &str = include_str!("../../README.md");
pub(crate) const SETUP: &str = include_str!("../../docs/setup.md");
pub(crate) const SECURITY: &str = include_str!("../../docs/security.md");
pub(crate) const OPERATIONS: &str = include_str!("../../docs/operations.md");
const UPGRADING: &str = include_str!("../../docs/upgrading.md");
pub(crate) const RECOVERY: &str = include_str!("../../docs/recovery.md");
const TROUBLESHOOTING: &str = include_str!("../../docs/troubleshooting.md");
const TUTORIAL: &str = include_str!("../../docs/first-cluster.md");
const STORAGE: &str = include_str!("../../docs/storage.md");
const CONSOLE_PAGE: &str = include_str!("../../docs/console.md");

/// How the blocks that are run begin.
const UP: &str = "jangada cluster up ";
const FOUNDING: &str = "uuid=$(cat ";
const REPLAY: &str = "jangada replay d1 ";
const CONSOLE: &str = "jangada console --connect ";
const SCENARIOS: &str = "jangada run --cluster ";
const CERTIFICATES: &str = "jangada cert ca certs  ";
pub(crate) const RENEWAL: &str = "jangada cert renew ";
pub(crate) const ROTATION: &str = "jangada cert rotate ";
pub(crate) const TOKENS: &str = "jangada token create deploy ";
pub(crate) const SCOPE: &str = "jangada token create app ";
pub(crate) const WIPED: &str = "jangada doctor --dismiss wipe";
pub(crate) const GROWTH: &str = "jangada cluster replace ";
pub(crate) const SPACE: &str = "jangada du ";
const LOG: &str = "jangada log verify ";
pub(crate) const REBUILD: &str = "jangada cluster salvage ";
pub(crate) const RESCUE: &str = "jangada salvage ";
pub(crate) const CREATE: &str = "jangada cluster create ";
pub(crate) const SERVE: &str = "jangada serve --config 1/";
pub(crate) const CLIENTS: &str = "eval \"$(jangada cluster env --dir ";
const UPGRADE: &str = "curl -fsS --retry ";
const RUN: [&str; 19] = [
    SCOPE,
    ROTATION,
    TOKENS,
    GROWTH,
    WIPED,
    SPACE,
    UPGRADE,
    UP,
    FOUNDING,
    REPLAY,
    CONSOLE,
    CERTIFICATES,
    RENEWAL,
    LOG,
    REBUILD,
    RESCUE,
    CREATE,
    SERVE,
    CLIENTS,
];
/// How the other blocks begin, and why they are not run.
const NOT_RUN: [(&str, &str); 5] = [
    ("upstream ", "tests/manual/run.py runs it"),
    ("id = 1\n", "tests/manual/run.py checks it"),
    ("dpkg -i ", "tests/packages.sh runs it"),
    ("tar -xzf ", "tests/packages.sh runs it"),
    ("install -D ", "it needs systemd; `machines` runs a server as the unit does"),
];

/// The commands of an upgrade, which `torture` runs.
pub(crate) fn upgrade_steps() -> [&'static str; 3] {
    let lines: Vec<_> = block(UPGRADING, UPGRADE).lines().collect();
    lines.try_into().expect("three commands")
}

#[test]
fn every_block_is_run_or_there_is_a_reason_why_not() {
    let known: Vec<_> = RUN.into_iter().chain(NOT_RUN.map(|(beginning, _)| beginning)).collect();
    let pages =
        [SETUP, SECURITY, OPERATIONS, UPGRADING, RECOVERY, TROUBLESHOOTING, TUTORIAL, STORAGE];
    let all: Vec<_> = pages.into_iter().flat_map(blocks).collect();
    assert_eq!(all.len(), known.len());
    for (_, block) in all {
        assert!(known.iter().any(|known| block.starts_with(known)), "no test runs this:\n{block}");
    }
}

/// Both pages show the same command to start it.
#[test]
fn a_cluster_on_one_machine_comes_up_and_serves_as_shown() {
    let folder = tempfile::tempdir().unwrap();
    let section = README.split("## A cluster of processes").nth(1).expect("the section is there");
    let section = section.split("\n## ").next().expect("invariant: a split has a first part");
    let readme: String = blocks(section).map(|(_, text)| text).collect();
    let [readme, setup] = [&*readme, block(TUTORIAL, UP)].map(|block| commands(block.lines()));
    let ([up, rest @ ..], [same, more @ ..]) = (&readme[..], &setup[..]) else {
        panic!("a page has lost its commands: {readme:?} {setup:?}")
    };
    assert!(up == same && rest.len() > 5 && more.len() > 3, "{readme:?} {setup:?}");
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut up = ScriptCluster::begin(up, root, folder.path().join("it"));
    let output: String = rest.iter().chain(more).map(|line| up.run(line)).collect();
    for part in ["S5 pid", "killed with -9", "# jangada", "S2 serves http://127.0.0.1:"] {
        assert!(output.contains(part), "{part:?} is not in:\n{output}");
    }
    for line in commands(block(OPERATIONS, CONSOLE).lines()) {
        let output = up.run(&format!("echo 'cat notes.txt' | {line}"));
        assert!(output.contains("first line"), "{output}");
    }
    up.end();
    let left = up.run("jangada cluster status");
    assert_eq!(left, "S1 down\nS2 down\nS3 down\nS4 down\nS5 down\n");
}

/// Servers set up as the page shows, each with its own address.
struct Founded {
    folder: tempfile::TempDir,
    servers: BTreeMap<u8, Child>,
    http: Vec<String>,
}

impl Founded {
    /// Creates the authority once, and runs the rest of the block for each server, with its number.
    fn found() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (once, each) = block(SETUP, FOUNDING).split_once("jangada init").unwrap();
        let uuid = output_of(shell(&format!("{once}\necho $uuid"), folder.path()));
        let uuid = uuid.lines().last().expect("it was printed").to_owned();
        let base = free_ports();
        let mut founded = Self { folder, servers: BTreeMap::new(), http: Vec::new() };
        for id in 1..=3 {
            let mut script = format!("uuid={uuid}\njangada init{each}");
            for (of_first, of_this) in [
                ("--id 1 ", format!("--id {id} ")),
                ("/var/lib/jangada/1 ", format!("lib/{id} ")),
                ("cert server 1 ", format!("cert server {id} ")),
                ("jangada serve ", "exec jangada serve --http 127.0.0.1:0 ".to_owned()),
            ] {
                assert!(script.contains(of_first), "{of_first:?} is not in:\n{script}");
                script = script.replace(of_first, &of_this);
            }
            for id in 1..=3u16 {
                let there = format!("10.0.0.{id}:4001");
                let here = format!("127.0.0.1:{}", base + id);
                script = script.replace(&there, &here);
            }
            founded.serve(id, &script);
        }
        founded
    }

    fn serve(&mut self, id: u8, script: &str) {
        let log = File::create(self.log(id)).unwrap();
        let child = shell(script, self.folder.path()).stdout(Stdio::piped()).stderr(log).spawn();
        let child = self.servers.entry(id).or_insert(child.unwrap());
        // Earlier lines are the output of `init` and `cert`.
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let line = lines.into_iter().find(|line| line.contains("\"event\":\"serving\""));
        let line = line.unwrap_or_else(|| panic!("{}", fs::read_to_string(self.log(id)).unwrap()));
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        self.http.push(format!("http://{}", line["http"][0].as_str().unwrap()));
    }

    fn log(&self, id: u8) -> PathBuf {
        self.folder.path().join(format!("log{id}"))
    }

    fn run(&self, script: &str) -> String {
        let mut command = shell(script, self.folder.path());
        command.env("JANGADA_ENDPOINTS", self.http.join(","));
        output_of(command)
    }

    /// Shuts all servers down cleanly.
    fn end(&mut self) {
        for child in self.servers.values() {
            send_signal(child.id(), "TERM");
        }
        for (id, mut child) in std::mem::take(&mut self.servers) {
            let ended = until("it ends", || child.try_wait().unwrap());
            assert!(ended.success(), "{}", fs::read_to_string(self.log(id)).unwrap());
        }
    }
}

impl Drop for Founded {
    fn drop(&mut self) {
        for child in self.servers.values_mut() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// The certificates are renewed while the cluster runs, and afterwards its recording is replayed.
#[test]
fn cluster_is_operated_as_shown() {
    let mut founded = Founded::found();
    founded.run("echo first line > notes.txt; jangada put notes.txt; jangada cat notes.txt");

    founded.run(&block(SECURITY, RENEWAL).replace("prod", "certs"));
    until("the certificates are read again", || {
        let log = fs::read_to_string(founded.log(1)).unwrap();
        log.contains("certificates reloaded").then_some(())
    });
    // Works only if the servers can connect with the new certificates.
    founded.run("jangada transfer; echo second line | jangada append - notes.txt");
    founded.end();

    for id in 1..=3 {
        let link = founded.folder.path().join(format!("d{id}"));
        symlink(Path::new("lib").join(id.to_string()), link).unwrap();
    }
    let output = founded.run(block(TROUBLESHOOTING, REPLAY));
    assert!(output.lines().any(|line| line.starts_with("equal: ")), "{output}");
    let picture = fs::read_to_string(founded.folder.path().join("t.svg")).unwrap();
    assert!(picture.contains("</svg>"));

    let output = founded.run("jangada salvage lib/3 lib/new");
    assert!(output.contains("is now the only member of the new cluster "), "{output}");

    let log = block(STORAGE, LOG);
    assert!(log.matches(" DIR ").count() >= 2, "{log}");
    let output = founded.run(&log.replace(" DIR ", " lib/2 "));
    assert!(output.contains("\nlast entry  term "), "{output}");
    assert!(output.contains("verdict     sound") && output.contains(".log:"), "{output}");
}

#[test]
fn the_certificates_of_a_cluster_are_made_as_shown() {
    let folder = tempfile::tempdir().unwrap();
    let output = output_of(shell(block(SECURITY, CERTIFICATES), folder.path()));
    assert!(output.contains("server1."), "{output}");
    for file in ["ca.pem", "ca.key", "server3.pem", "server3.key", "client-ada.pem"] {
        assert!(folder.path().join("certs").join(file).is_file(), "{file}");
    }
}

#[test]
fn scenarios_are_run_on_processes_as_shown() {
    let folder = tempfile::tempdir().unwrap();
    let line = block(CONSOLE_PAGE, SCENARIOS);
    let there = folder.path().join("processes");
    let line = line.replace("target/processes", there.to_str().unwrap());
    output_of(shell(&line, Path::new(env!("CARGO_MANIFEST_DIR"))));
    for path in ["1/data", "1/log", "1/config.toml"] {
        assert!(there.join("leader_crash").join(path).exists(), "{path}");
    }
}
