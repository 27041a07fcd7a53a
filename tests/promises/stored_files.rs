//! These tests read data directories, black boxes and backups that the program of release cfe76432
//! has written.
//!
//! `tests/golden/cfe76432/files.tar.gz` holds them. `level-2` was begun by a9fd7c1e, and then raised.
//! Both directories have a snapshot and a log after it, and their servers were killed. The transcripts
//! beside the archive are what the release answered about them.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::facts::golden;
use crate::process::{Cluster, ClusterOptions, output_of, run, shell};
use crate::signer::Key;

/// Unpacks an archive of `tests/golden/cfe76432` into a folder.
pub(crate) fn unpack(archive: &str, folder: &std::path::Path) {
    let mut tar = Command::new("tar");
    tar.arg("--no-same-owner")
        .arg("-xzf")
        .arg(golden("cfe76432").join(archive))
        .current_dir(folder);
    output_of(tar);
}

/// Starts a server on a directory of the archive, after checking it and its black box.
fn serve(directory: &str) -> Cluster {
    let mut cluster = Cluster::with_options(ClusterOptions { s3: true, ..Default::default() });
    unpack("files.tar.gz", &cluster.path(""));
    fs::rename(cluster.path(directory), cluster.data(1)).unwrap();
    output_of(shell("jangada log verify 1", &cluster.path("")));

    // A later core may decide otherwise than the recorded one, so the verdict is not promised.
    let (_, report, error) = run(&["replay", cluster.data(1).to_str().unwrap()]);
    assert!(report.contains(" steps in ") && !report.contains("damaged"), "{report}{error}");
    assert!(report.contains("recorded by version 0.1.0, replayed by "), "{report}");

    cluster.serve(1, &[]);
    cluster.leader();
    cluster
}

fn ask(cluster: &Cluster, command: &str) -> String {
    let mut shell = shell(command, &cluster.path(""));
    shell.env("JANGADA_ENDPOINTS", cluster.http(1));
    output_of(shell)
}

/// Runs each command of a transcript, which has `$ COMMAND` and its output on alternate lines.
fn assert_answers(cluster: &Cluster, transcript: &str) {
    let text = fs::read_to_string(golden("cfe76432").join(transcript)).unwrap();
    for pair in text.lines().collect::<Vec<_>>().chunks(2) {
        let (command, then) = (pair[0].strip_prefix("$ ").unwrap(), pair[1]);
        let now = ask(cluster, command);
        let value = |text: &str| serde_json::from_str(text).unwrap_or(Value::from(text.trim()));
        assert!(is_within(&value(then), &value(&now)), "{command}\nthen: {then}\nnow: {now}");
    }
}

/// Whether two values are equal, except that objects may have gained fields.
fn is_within(then: &Value, now: &Value) -> bool {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            then.iter().all(|(key, then)| now.get(key).is_some_and(|now| is_within(then, now)))
        }
        (Value::Array(then), Value::Array(now)) => {
            then.len() == now.len() && then.iter().zip(now).all(|(then, now)| is_within(then, now))
        }
        _ => then == now,
    }
}

/// The answers are the same after a snapshot of the present program, too.
fn assert_opens_whole(cluster: &mut Cluster, transcript: &str) {
    assert_answers(cluster, transcript);
    ask(cluster, "echo new | jangada put - new; jangada rm new; jangada snapshot");
    cluster.kill(1);
    cluster.serve(1, &[]);
    assert_answers(cluster, transcript);
}

#[test]
fn a_directory_of_format_2_opens_whole() {
    assert_opens_whole(&mut serve("level-2"), "level-2.txt");
}

#[test]
fn a_directory_of_format_3_opens_whole() {
    let mut cluster = serve("level-3");
    assert_opens_whole(&mut cluster, "level-3.txt");
    let key = Key::parse(&fs::read_to_string(cluster.path("key.json")).unwrap());
    let object = key.ask(&cluster.s3(1), "GET", "/box/page", "");
    assert_eq!((object.status, object.body.as_str()), (200, "over S3"));
    assert_eq!(object.header("cache-control"), Some("no-store"));
}

#[test]
fn backups_are_restored_whole() {
    for backup in ["backup", "backup.tar"] {
        let cluster = Cluster::alone(&[]);
        unpack("files.tar.gz", &cluster.path(""));
        ask(&cluster, &format!("jangada restore {backup}"));
        assert_answers(&cluster, "restored.txt");
    }
}
