//! Replays what servers have recorded, and checks that it is what they did.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::load::{Load, with_runtime};
use crate::process::{Cluster, run, until};

/// Runs three servers under load, and twice kills the leader with -9 and restarts it.
fn incident() -> Cluster {
    let mut cluster = Cluster::start(3);
    with_runtime(async {
        let load = Load::begin(&cluster, 8).await;
        load.kill_leaders(&mut cluster, 2, 300).await;
        load.end().await;
    });
    // One server shuts down cleanly.
    cluster.signal(1, "TERM");
    assert!(cluster.wait(1).0.success());
    cluster.kill(2);
    cluster.kill(3);
    cluster
}

fn replay(cluster: &Cluster, servers: &[u64], more: &[&str]) -> (i32, String, String) {
    let folders: Vec<_> = servers.iter().map(|id| cluster.data(*id)).collect();
    let folders = folders.iter().map(|folder| folder.to_str().expect("a path"));
    let all: Vec<_> = ["replay"].into_iter().chain(folders).chain(more.iter().copied()).collect();
    run(&all)
}

fn files(data: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data.join("blackbox")).expect("a recording");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("a file").path()).collect();
    files.sort();
    files
}

#[test]
fn replay_reproduces_three_servers() {
    let cluster = incident();
    let trace = cluster.data(1).with_extension("trace");
    let to = trace.to_str().expect("a path");
    let (code, output, error) = replay(&cluster, &[1, 2, 3], &["--trace", to]);
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
    assert!(output.lines().last().is_some_and(|it| it.starts_with("equal: ")), "{output}");
    let (steps, lives) =
        output.lines().filter_map(counts).fold((0, 0), |(a, b), (c, d)| (a + c, b + d));
    assert!(steps > 2_000 && lives == 5, "{output}");
    // `jangada diagram` can draw the trace.
    let picture = cluster.data(1).with_extension("svg");
    let (code, _, error) = run(&["diagram", to, "-o", picture.to_str().expect("a path")]);
    assert_eq!(code, 0, "{error}");
    // The recordings of two servers can be replayed, too, as far as they go.
    let (code, output, error) = replay(&cluster, &[2, 3], &[]);
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
    assert!(output.contains("note: there is no recording of S1"), "{output}");

    // Corruption in a recording is reported, and the rest of the recording is used.
    let file = files(&cluster.data(2)).swap_remove(0);
    let mut bytes = fs::read(&file).expect("a file");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).expect("a file");
    let (code, output, _) = replay(&cluster, &[1, 2, 3], &[]);
    assert_eq!(code, 1, "{output}");
    assert!(output.contains("damaged: 00000001.box: record "), "{output}");
    assert!(output.contains("equal, as far as the recordings can be used"), "{output}");
}

/// Parses a line of the report: the number of steps of a server, and how often it was started.
fn counts(line: &str) -> Option<(u64, u64)> {
    let (steps, rest) = line.trim().split_once(" steps in ")?;
    Some((steps.parse().ok()?, rest.split(' ').next()?.parse().ok()?))
}

/// The second server was no member yet when the recording of the first begins.
#[test]
fn replay_trusts_new_member_without_a_recording() {
    let mut cluster = Cluster::insecure(1);
    cluster.make("join", 2, &[]);
    cluster.serve(2, &[]);
    let add = json!({ "add": { "id": 2 } });
    cluster.post_until_accepted("the change begins", 1, "/v1/cluster/members", &add);
    until("both vote", || {
        let status = cluster.status(1)?;
        let both = status["members"].as_array()?.len() == 2;
        (both && status["changing"] == false).then_some(())
    });
    // So that the recording is complete.
    cluster.signal(1, "TERM");
    assert!(cluster.wait(1).0.success());
    let (code, output, error) = replay(&cluster, &[1], &[]);
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
    assert!(output.contains("note: there is no recording of S2"), "{output}");
}

#[test]
fn a_server_says_what_it_records() {
    let mut cluster = Cluster::insecure(1);
    until("something is recorded", || {
        cluster.metric(1, "jangada_blackbox_bytes").filter(|it| *it > 0)
    });
    assert_eq!(cluster.metric(1, "jangada_blackbox_lost_records_total"), Some(0));
    cluster.kill(1);
    cluster.serve(1, &["--blackbox", "off"]);
    assert_eq!(cluster.metric(1, "jangada_blackbox_bytes"), None);
    cluster.kill(1);
    assert_eq!(files(&cluster.data(1)).len(), 1);
    let (code, output, _) = replay(&cluster, &[1], &[]);
    assert_eq!(code, 0, "{output}");
}

#[test]
fn replay_rejects_folder_without_recording() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().to_str().expect("a path");
    let (code, _, error) = run(&["replay", path]);
    assert_eq!(code, 2);
    assert!(error.contains("has no recording"), "{error}");
    fs::write(folder.path().join("00000001.box"), "not at all").expect("a file");
    let (code, _, error) = run(&["replay", path]);
    assert_eq!(code, 2);
    assert!(error.contains("00000001.box: it is not a recording of jangada"), "{error}");
}
