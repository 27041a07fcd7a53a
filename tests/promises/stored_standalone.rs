//! These tests open the data directory of a standalone server that release 52a9c40a has written.
//!
//! It is `standalone` in `tests/golden/52a9c40a/files.tar.gz`, at feature level 5. Tokens with a
//! scope were created, used and revoked both before its snapshot and in the log after it. Then its
//! server was killed.

use std::fs;
use std::path::Path;

use serde_json::Value;
use tempfile::TempDir;

use crate::process::{PATIENCE, output_of, request, shell};
use crate::signer::Key;
use crate::stored_files::{assert_transcript, unpack};
use crate::terminal::Terminal;

/// The settings with which the release has run.
const SETTINGS: &str = r#"
    export JANGADA_S3_ACCESS_KEY=devuser JANGADA_S3_SECRET_KEY=devpassword
    export JANGADA_BUCKETS=media,assets:public JANGADA_TOKEN=$(cat admin.token)
    export JANGADA_ARCHIVE="file://$PWD/archive" JANGADA_ARCHIVE_KEY=archive-key"#;
const SERVE: &str = "jangada serve --standalone --data standalone --tokens tokens \
    --s3 127.0.0.1:0 --http 127.0.0.1:0";

/// A running server, which is killed when this is dropped.
struct Standalone<'a> {
    folder: &'a Path,
    _terminal: Terminal,
    http: String,
    s3: String,
}

impl<'a> Standalone<'a> {
    fn start(folder: &'a Path) -> Self {
        let terminal = Terminal::open(shell(&format!("{SETTINGS}\nexec {SERVE}"), folder), folder);
        terminal.wait_for("]}");
        let text = terminal.text();
        let line = text.lines().find(|line| line.contains(r#""event":"serving""#)).unwrap();
        let announced: Value = serde_json::from_str(line).unwrap();
        let address = |port: &str| announced[port][0].as_str().unwrap().to_owned();
        Self { folder, _terminal: terminal, http: address("http"), s3: address("s3") }
    }

    fn ask(&self, command: &str) -> String {
        let mut shell = shell(&format!("{SETTINGS}\n{command}"), self.folder);
        shell.env("JANGADA_ENDPOINTS", &self.http);
        output_of(shell)
    }

    fn assert_is_whole(&self) {
        assert_transcript("52a9c40a/standalone.txt", |command| self.ask(command));

        // The secret of the generated key is derived from the file `s3-secret` in the directory.
        let generated = Key::parse(&fs::read_to_string(self.folder.join("key.json")).unwrap());
        assert_eq!(generated.ask(&self.s3, "GET", "/box/page", "").body, "over S3");
        let chosen = Key { id: "devuser".to_owned(), secret: "devpassword".to_owned() };
        assert_eq!(chosen.ask(&self.s3, "GET", "/media/photo", "").body, "private");

        for (path, status) in [("/assets/logo", 200), ("/media/photo", 403), ("/box/page", 403)] {
            assert_eq!(self.unsigned_status(path), status, "{path}");
        }
    }

    fn unsigned_status(&self, path: &str) -> u16 {
        request(&self.s3, "GET", path, "text/plain", "", PATIENCE).unwrap().0
    }
}

fn released_files() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    unpack("52a9c40a/files.tar.gz", folder.path());
    folder
}

#[test]
fn the_directory_of_a_standalone_server_opens_whole() {
    let folder = released_files();
    output_of(shell("jangada log verify standalone", folder.path()));
    // A later core may decide otherwise than the recorded one, so the verdict is not promised.
    let report = output_of(shell("jangada replay standalone || true", folder.path()));
    assert!(report.contains("recorded by version 0.1.2, replayed by "), "{report}");

    let server = Standalone::start(folder.path());
    server.assert_is_whole();
    server.ask("echo new | jangada put - new; jangada rm new; jangada snapshot");
    drop(server);
    Standalone::start(folder.path()).assert_is_whole();
}

#[test]
fn a_standalone_server_continues_its_archive() {
    let folder = released_files();
    let script = "echo added | jangada put - new
        jangada archive now -q >&2
        jangada archive verify >&2
        jangada archive restore --series f0c197f2 --to last >&2
        cat last/app/in-log last/new";
    assert_eq!(Standalone::start(folder.path()).ask(script), "behind the snapshot\nadded\n");
}

#[test]
fn the_health_paths_of_the_s3_port_stay() {
    let folder = released_files();
    let server = Standalone::start(folder.path());
    server.ask(&format!("jangada ready --endpoints http://{} --wait 1m", server.s3));
    for path in
        ["/livez", "/readyz", "/minio/health/live", "/minio/health/ready", "/minio/health/cluster"]
    {
        assert_eq!(server.unsigned_status(path), 200, "{path}");
    }
}

/// The settings come from `last-settings.toml`, which has the paths of the host that wrote it.
#[test]
fn a_cluster_takes_over_the_settings_of_a_standalone_server() {
    let folder = released_files();
    let script = r#"sed -i "s|/tmp/golden-0.1.2|$PWD|" standalone/last-settings.toml
        jangada cluster create 127.0.0.1:8500 --from standalone --dir prod >&2
        cat prod/1/1.toml"#;
    let settings = output_of(shell(script, folder.path()));
    for value in ["devuser", "assets:public"] {
        assert!(settings.contains(value), "{settings}");
    }
}
