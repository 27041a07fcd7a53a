//! These tests cover `jangada sync`, and the other commands that keep times and modes.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use crate::fake_servers::{answer_of, refuse, server};
use crate::helpers::{http, run};
use crate::process::{Cluster, output_of, shell};

/// Shell functions. `same` compares all that is kept of two trees. `fails` runs a command that must
/// end with this code, and without the right of root to read and write everything.
const PRELUDE: &str = r#"
    facts() { (cd "$1"; find . -mindepth 1 -printf '%p %y %m %T@\n' | sort); }
    same() { diff -r "$1" "$2" && diff <(facts "$1") <(facts "$2"); }
    drop=--bounding-set=-dac_override,-dac_read_search
    limited=$(test "$(id -u)" != 0 || echo setpriv $drop)
    fails() { code=0; $limited "${@:2}" || code=$?; test $code = "$1"; }
    umask 022
"#;

/// A cluster, and a folder to run scripts in.
pub(crate) struct Place {
    pub(crate) cluster: Cluster,
    pub(crate) folder: TempDir,
}

impl Place {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster, folder: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn sh(&self, script: &str) -> String {
        let mut command = shell(&format!("{PRELUDE}\nset -x\n{script}"), self.folder.path());
        command.env("JANGADA_ENDPOINTS", http(&self.cluster, 1));
        output_of(command)
    }

    /// Runs `sync`, and returns how many it has copied, updated and deleted.
    pub(crate) fn sync(&self, arguments: &str) -> [u64; 3] {
        let summary = self.sh(&format!("$limited jangada sync -o json {arguments}"));
        let summary: Value = serde_json::from_str(&summary).unwrap();
        ["copied", "updated", "deleted"].map(|count| summary[count].as_u64().unwrap())
    }

    /// Runs a command that must end with this code, and returns the path and the reason of all that
    /// it has skipped.
    pub(crate) fn skipped(&self, code: u8, command: &str) -> Vec<String> {
        let result = self.sh(&format!("fails {code} jangada {command} -o json"));
        let result: Value = serde_json::from_str(&result).unwrap();
        let line = |it: &Value| ["path", "reason"].map(|key| it[key].as_str().unwrap()).join(" ");
        result["skipped"].as_array().unwrap().iter().map(line).collect()
    }
}

#[test]
fn a_real_tree_comes_back_equal_and_is_not_sent_twice() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh(&format!(
        "cp -a {}/examples tree; cd tree; mkdir -p empty private/ünï; seq 9 > 'private/ünï/a b'
         touch -d '1969-07-20 20:17:40.123456789' stat; chmod 751 stat; chmod 500 private",
        env!("CARGO_MANIFEST_DIR")
    ));
    let count: u64 = place.sh("facts tree | wc -l").trim().parse().unwrap();
    let received = || place.cluster.metric(1, "jangada_http_received_bytes_total").unwrap();
    assert_eq!(place.sync("tree t"), [count, 0, 0]);
    assert_eq!(place.sync("--down t copy"), [count, 0, 0]);
    place.sh("same tree copy");
    let before = received();
    for again in ["tree t", "copy t --delete --checksum", "--down t copy --delete"] {
        assert_eq!(place.sync(again), [0, 0, 0], "{again}");
    }
    place.sh("touch 'tree/private/ünï/a b'; chmod 700 tree/stat");
    assert_eq!(place.sync("tree t"), [0, 2, 0]);
    assert_eq!(received(), before, "only times and modes were to be sent");

    // The same size, and a new file in a folder that nobody may write to.
    place.sh("cd tree/private; seq 9 | tac > 'ünï/a b'; chmod u+w .; touch new; chmod u-w .");
    assert_eq!(place.sync("tree t --dry-run"), [2, 1, 0]);
    assert_eq!(place.sync("tree t"), [2, 1, 0]);
    assert_eq!(place.sync("--down t copy"), [2, 2, 0]);
    place.sh("same tree copy
        jangada put -rp tree p; jangada cp -rp p c; jangada get -rp c got; same tree got
        jangada backup saved; jangada ls -l > before; jangada rm -r t p c; jangada restore saved
        diff <(cut -c 23- before) <(jangada ls -l | cut -c 23-)
        jangada mv t/ u/; jangada sync --down u restored; same tree restored; chmod -R u+w .");
}

#[test]
fn only_what_is_surely_gone_is_deleted() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir -p d/{closed,link,old}; touch d/{a,a.o,gone,closed/b,link/c,old/e,old/e.o}
        jangada sync d d --files-only; jangada sync --down d copy
        rm -r d/{a.o,gone,link,old}; ln -s closed d/link; touch d/new.o
        chmod 0 d/closed; fails 1 jangada sync d d --delete --exclude '*.o'; chmod 755 d/closed
        jangada stat d/gone; jangada sync d d --delete --dry-run; jangada stat d/gone
        printf '\\xef\\xbb\\xbf# objects\\r\\n*.o\\r\\n' > patterns
        jangada sync d d --delete --files-only --exclude-from patterns");
    let left = "d/\nd/a\nd/a.o\nd/closed/b\nd/link/c\nd/old/e.o\n";
    assert_eq!(place.sh("jangada ls --names"), left);

    // The second page of the list fails.
    let real = http(&place.cluster, 1);
    let broken = server(move |client, request| {
        let request = String::from_utf8_lossy(request).replace("limit=500", "limit=1");
        if request.contains("after=d%2F") {
            refuse(client, 500, "internal");
        } else {
            std::io::Write::write_all(client, &answer_of(&real, request.as_bytes())).unwrap();
        }
    });
    let failed =
        run(&broken, place.folder.path(), &["sync", "--down", "d", "copy", "--delete"], b"");
    assert_eq!(failed.code, 1, "{}", failed.error);
    place.sh("fails 3 jangada sync --down typo copy --delete; test -e copy/gone
        jangada rm d/a.o d/old/e.o; rm copy/a; mkdir copy/a; touch copy/a/in-the-way
        jangada sync --down d copy --delete --exclude '*.o'");
    let left = "./a\n./a.o\n./closed/b\n./link/c\n./old/e.o\n";
    assert_eq!(place.sh("cd copy; find . -type f | LC_ALL=C sort"), left);
}

#[test]
fn a_server_reaches_nothing_outside_and_hands_out_no_rights() {
    let place = Place::new(Cluster::alone(&[]));
    for name in
        ["tool?mode=6755", "link/a?mode=777", "link/?verbatim=true&mode=777", "file?mode=777"]
    {
        let put = format!(
            "PUT /v1/files/d/{name} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n"
        );
        assert!(answer_of(&http(&place.cluster, 1), put.as_bytes()).starts_with(b"HTTP/1.1 201"));
    }
    place.sh("mkdir copy outside; touch outside/file; ln -s ../outside copy/link
        ln -s ../outside/file copy/file; look() { stat -c '%a %y' outside; facts outside; }
        look > before; fails 1 jangada sync --down d copy --delete; fails 1 jangada get -rp d copy
        diff before <(look); jangada get -p d/tool");
    assert_eq!(place.sh("stat -c %a tool copy/tool"), "755\n755\n");
    assert!(fs::symlink_metadata(place.folder.path().join("copy/link")).unwrap().is_symlink());
}

#[test]
fn equal_files_are_not_sent_again_when_a_file_with_the_name_of_their_folder_is_deleted() {
    let place = Place::new(Cluster::alone(&[]));
    place.sh("mkdir -p d/sub; date > d/sub/a; jangada sync d d; date | jangada put - d/sub");
    assert_eq!(place.sh("jangada sync d d --delete"), "delete  sub\n");
}
