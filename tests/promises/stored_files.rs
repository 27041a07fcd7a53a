//! These tests read data directories, black boxes, backups and an archive that released programs
//! have written.
//!
//! `tests/golden/COMMIT/files.tar.gz` holds them. `level-2` was begun by a9fd7c1e, and then raised.
//! All directories have a snapshot and a log after it, and their servers were killed. The transcripts
//! beside each tar file are what the release answered about them.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::facts::golden;
use crate::process::{Cluster, ClusterOptions, output_of, run, shell, until};
use crate::signer::Key;

/// Unpacks a tar file of `tests/golden` into a folder.
pub(crate) fn unpack(archive: &str, folder: &std::path::Path) {
    let mut tar = Command::new("tar");
    tar.arg("--no-same-owner").arg("-xzf").arg(golden(archive)).current_dir(folder);
    output_of(tar);
}

/// Starts a server on a directory of a release, after checking it and its black box.
fn serve(commit: &str, version: &str, directory: &str) -> Cluster {
    let mut cluster = Cluster::with_options(ClusterOptions { s3: true, ..Default::default() });
    unpack(&format!("{commit}/files.tar.gz"), &cluster.path(""));
    fs::rename(cluster.path(directory), cluster.data(1)).unwrap();
    output_of(shell("jangada log verify 1", &cluster.path("")));

    // A later core may decide otherwise than the recorded one, so the verdict is not promised.
    let (_, report, error) = run(&["replay", cluster.data(1).to_str().unwrap()]);
    assert!(report.contains(" steps in ") && !report.contains("damaged"), "{report}{error}");
    assert!(report.contains(&format!("recorded by version {version}, replayed by ")), "{report}");

    cluster.serve(1, &[]);
    cluster.leader();
    cluster
}

fn ask(cluster: &Cluster, command: &str) -> String {
    let mut shell = shell(command, &cluster.path(""));
    shell.env("JANGADA_ENDPOINTS", cluster.http(1));
    if let Ok(token) = fs::read_to_string(cluster.path("admin.token")) {
        shell.env("JANGADA_TOKEN", token.trim());
    }
    output_of(shell)
}

/// Runs each command of a transcript, which has `$ COMMAND` and its output on alternate lines.
pub(crate) fn assert_transcript(transcript: &str, ask: impl Fn(&str) -> String) {
    let text = fs::read_to_string(golden(transcript)).unwrap();
    for pair in text.lines().collect::<Vec<_>>().chunks(2) {
        let (command, then) = (pair[0].strip_prefix("$ ").unwrap(), pair[1]);
        let now = ask(command);
        let value = |text: &str| serde_json::from_str(text).unwrap_or(Value::from(text.trim()));
        assert!(is_within(&value(then), &value(&now)), "{command}\nthen: {then}\nnow: {now}");
    }
}

fn assert_answers(cluster: &Cluster, transcript: &str) {
    assert_transcript(transcript, |command| ask(cluster, command));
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
    assert_opens_whole(&mut serve("cfe76432", "0.1.0", "level-2"), "cfe76432/level-2.txt");
}

#[test]
fn a_directory_of_format_3_opens_whole() {
    let mut cluster = serve("cfe76432", "0.1.0", "level-3");
    assert_opens_whole(&mut cluster, "cfe76432/level-3.txt");
    assert_access_key_works(&cluster);
}

fn assert_access_key_works(cluster: &Cluster) {
    let key = Key::parse(&fs::read_to_string(cluster.path("key.json")).unwrap());
    let object = key.ask(&cluster.s3(1), "GET", "/box/page", "");
    assert_eq!((object.status, object.body.as_str()), (200, "over S3"));
    assert_eq!(object.header("cache-control"), Some("no-store"));
}

#[test]
fn backups_are_restored_whole() {
    for backup in ["backup", "backup.tar"] {
        let cluster = Cluster::alone(&[]);
        unpack("cfe76432/files.tar.gz", &cluster.path(""));
        ask(&cluster, &format!("jangada restore {backup}"));
        assert_answers(&cluster, "cfe76432/restored.txt");
    }
}

#[test]
fn a_directory_of_format_4_opens_whole() {
    let mut cluster = serve("87e592b3", "0.1.1", "level-4");
    assert_access_key_works(&cluster);
    assert_opens_whole(&mut cluster, "87e592b3/level-4.txt");
}

#[test]
fn tokens_and_the_position_of_the_audit_log_are_kept() {
    let mut cluster = serve("87e592b3", "0.1.1", "level-4");
    let [tokens, audit] = ["tokens", "audit"].map(|it| cluster.path(it).display().to_string());
    cluster.kill(1);
    cluster.serve(1, &["--tokens", &tokens, "--audit-log", &audit]);
    ask(&cluster, "JANGADA_TOKEN=$(cat deploy.token) jangada put key.json new");
    assert_eq!(ask(&cluster, "JANGADA_TOKEN=$(cat former.token) jangada ls || echo $?"), "1\n");
    let logged = until("the change is logged", || {
        fs::read_to_string(&audit).ok().filter(|text| text.contains(r#""name":"new""#))
    });
    assert_eq!(logged.lines().count(), 1, "the release has logged all earlier changes: {logged}");
}

/// Starts an empty server that demands tokens, with the files of a release in its folder.
fn empty_cluster(commit: &str) -> Cluster {
    let mut cluster = Cluster::with_options(ClusterOptions { s3: true, ..Default::default() });
    unpack(&format!("{commit}/files.tar.gz"), &cluster.path(""));
    // Restored access keys work only with the secret under which they were created.
    if let Ok(secret) = fs::read(cluster.path("standalone/s3-secret")) {
        fs::write(cluster.path("s3-secret"), secret).unwrap();
    }
    cluster.make("init", 1, &["--voters", "1"]);
    cluster.serve(1, &["--tokens", cluster.path("tokens").to_str().unwrap()]);
    cluster
}

const ARCHIVE: &str =
    r#"export JANGADA_ARCHIVE="file://$PWD/archive" JANGADA_ARCHIVE_KEY=s3-secret"#;

#[test]
fn a_backup_of_format_2_1_is_restored_whole() {
    let cluster = empty_cluster("87e592b3");
    ask(&cluster, "jangada restore backup-2.1");
    assert_answers(&cluster, "87e592b3/restored-2.1.txt");
}

#[test]
fn backups_of_format_2_2_and_the_archive_restore_settings_and_credentials() {
    for command in ["restore backup-2.2", "restore backup-2.2.tar", "archive restore"] {
        let cluster = empty_cluster("87e592b3");
        ask(&cluster, &format!("{ARCHIVE}; jangada {command} --credentials"));
        assert_answers(&cluster, "87e592b3/restored-2.2.txt");
        assert_access_key_works(&cluster);
    }
}

#[test]
fn the_cluster_continues_its_archive_and_earlier_restore_points_stay() {
    let mut cluster = Cluster::with_options(ClusterOptions { archive: true, ..Default::default() });
    unpack("87e592b3/files.tar.gz", &cluster.path(""));
    fs::rename(cluster.path("level-4"), cluster.data(1)).unwrap();
    cluster.serve(1, &[]);
    let script = "echo added | jangada put - new
        jangada archive now
        jangada archive verify
        jangada archive restore --series 0fa28fe5 --to last
        jangada archive restore --at 0fa28fe5.1 --to first
        jangada cat twin | cmp - last/twin";
    ask(&cluster, &format!("{ARCHIVE}; {script}"));
    assert_eq!(ask(&cluster, "cat first/gone last/new"), "deleted later\nadded\n");
}

const STANDALONE_ARCHIVE: &str =
    r#"export JANGADA_ARCHIVE="file://$PWD/archive" JANGADA_ARCHIVE_KEY=archive-key"#;

#[test]
fn a_backup_and_the_archive_of_level_5_restore_tokens_with_their_scopes() {
    for command in ["restore backup.tar", "archive restore"] {
        let cluster = empty_cluster("52a9c40a");
        ask(&cluster, &format!("{STANDALONE_ARCHIVE}; jangada {command} --credentials"));
        assert_answers(&cluster, "52a9c40a/restored.txt");
        assert_access_key_works(&cluster);
    }
}

#[test]
fn the_backup_of_a_scoped_token_is_restored_whole() {
    let cluster = empty_cluster("52a9c40a");
    let script = "jangada restore backup-scoped -q; jangada cat app/note; jangada cat ação/later";
    assert_eq!(ask(&cluster, script), "scoped\nmore\nin the log\n");
}

#[test]
fn the_metadata_copies_of_the_archive_stand_in_for_the_beginning_of_each_pack() {
    let cluster = empty_cluster("52a9c40a");
    let corrupt = "for pack in archive/packs/*/*; do
        head -c 64 /dev/zero | dd of=$pack conv=notrunc status=none
    done";
    ask(&cluster, &format!("{STANDALONE_ARCHIVE}; {corrupt}"));

    let without_copies = "mv archive/metadata aside
        if jangada archive restore --to lost; then exit 1; fi
        mv aside archive/metadata";
    ask(&cluster, &format!("{STANDALONE_ARCHIVE}; {without_copies}"));

    ask(&cluster, &format!("{STANDALONE_ARCHIVE}; jangada archive restore --credentials"));
    assert_answers(&cluster, "52a9c40a/restored.txt");
}

/// S3 was down when it was removed. The others have a snapshot from afterwards, so only their files
/// `removed` tell them that it is no new member.
#[test]
fn a_removed_server_stays_removed() {
    // Without TLS, anybody could claim to be a member, so a server does not refuse Raft messages.
    let mut cluster = Cluster::with_options(ClusterOptions { tls: true, ..Default::default() });
    cluster.uuid = "52a9c40a-0000-4000-8000-000000000001".to_owned();
    fs::remove_dir_all(cluster.certs()).unwrap();
    cluster.cert(&["ca", cluster.certs().to_str().unwrap(), "--cluster", &cluster.uuid]);

    unpack("52a9c40a/files.tar.gz", &cluster.path(""));
    for id in 1..=3 {
        fs::rename(cluster.path(&format!("removal/{id}")), cluster.data(id)).unwrap();
    }
    // A server gets its ports at its first start, and the others must know them.
    for id in 1..=3 {
        cluster.serve(id, &[]);
        cluster.kill(id);
    }

    cluster.serve(1, &[]);
    cluster.serve(3, &[]);
    until("S1 refuses S3", || cluster.log(1).find("from S3, which was removed"));
    let removed = fs::read_to_string(cluster.data(1).join("removed")).unwrap();
    assert!(removed.contains("\nticket 1 7 33769920659047\n"), "{removed}");

    cluster.serve(2, &[]);
    assert_eq!(ask(&cluster, "jangada cat before; jangada cat after"), "before\nafter\n");
}
