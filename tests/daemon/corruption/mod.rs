//! A server that finds corruption on its disk repairs it, or does without the files that it has hit.
//! If it can do neither, it stops, and says where the corruption is and what to do.

mod alone;
mod files;

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::load::{patient, with_runtime};
use crate::process::{Cluster, ClusterOptions, run, until};

/// So many files of 1 MiB that the log cannot keep them all, and takes several segments.
const MANY: usize = 40;
/// The number of files that fill a segment.
const SEGMENT: usize = 17;
/// The number of log entries for each file: four chunks and the file itself.
const ENTRIES: usize = 5;
/// So few files that all of them stay in the log.
const FEW: usize = 3;

/// Returns the content of a file: ASCII, in parts of 960 bytes. No two parts are equal, not even of
/// two files.
fn content(file: usize) -> String {
    (0..1 << 10).map(|part| format!("{file:03} {part:08x} {:.<947}", "")).collect()
}

/// Flags to take snapshots often, so that the log keeps only the latest files.
const OFTEN: &[&str] = &["--snapshot-bytes", "8MiB"];
/// The same, and to read everything on the disk once a second, or as often as possible.
const OFTEN_SCRUBBED: &[&str] = &["--snapshot-bytes", "8MiB", "--scrub", "1s"];

fn loaded(files: usize, flags: &'static [&'static str]) -> Cluster {
    let options = ClusterOptions { servers: 3, tls: true, flags, ..Default::default() };
    let cluster = Cluster::with_options(options);
    load(&cluster, 0..files);
    cluster
}

fn load(cluster: &Cluster, files: Range<usize>) {
    with_runtime(async {
        let client = patient(cluster).await;
        for file in files {
            client.load_bytes(&format!("f{file}"), content(file)).await.expect("a write");
        }
    });
}

/// Finds the content of a file on a server's disk. Returns the first file of this kind that
/// contains it, and the offset.
fn find(cluster: &Cluster, id: u64, kind: &str, file: usize) -> (PathBuf, usize) {
    try_find(cluster, id, kind, file).expect("it is there")
}

fn try_find(cluster: &Cluster, id: u64, kind: &str, file: usize) -> Option<(PathBuf, usize)> {
    let folder = fs::read_dir(cluster.data(id).join("log")).expect("a log");
    let mut files: Vec<_> = folder.map(|entry| entry.expect("a file").path()).collect();
    files.retain(|path| path.extension().is_some_and(|it| it == kind));
    files.sort();
    let wanted = &content(file)[..64];
    let place = |path: &PathBuf| {
        let bytes = fs::read(path).expect("a file");
        bytes.windows(wanted.len()).position(|part| part == wanted.as_bytes())
    };
    files.into_iter().find_map(|path| place(&path).map(|at| (path, at)))
}

/// Changes two bytes, which is more than a server can correct by itself.
fn rot(file: &Path, at: usize) {
    flip(file, at);
    flip(file, at + 1);
}

/// Flips one bit, as a failing disk might.
fn flip(file: &Path, at: usize) {
    let file = fs::File::options().read(true).write(true).open(file).expect("a file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, at as u64).expect("a byte");
    file.write_all_at(&[byte[0] ^ 1], at as u64).expect("a byte");
}

/// Checks that the last line of the server's log names the file and the place of the corruption.
/// Returns the arguments of the command that it recommends.
fn recommended_command(cluster: &Cluster, id: u64, file: &Path, place: &str) -> Vec<String> {
    let log = cluster.log(id);
    let last = log.lines().last().expect("it says why").to_owned();
    let name = file.file_name().and_then(|name| name.to_str()).expect("a name");
    assert!(last.contains(&format!("{name} {place}")), "{last}");
    let command = last.split('`').nth(1).unwrap_or_else(|| panic!("no command: {last}"));
    command.strip_prefix("jangada ").expect(command).split(' ').map(str::to_owned).collect()
}

/// Runs the recommended command, and waits until the server has recovered and has all files.
fn repair(cluster: &mut Cluster, id: u64, command: &[String], files: usize) {
    let command: Vec<_> = command.iter().map(String::as_str).collect();
    let (code, output, error) = run(&command);
    assert_eq!((code, error.as_str()), (0, ""), "{output}");
    cluster.serve(id, &[]);
    until("it has recovered", || (cluster.status(id)?["recovering"] == false).then_some(()));
    for file in 0..files {
        let path = format!("/v1/files/f{file}?consistency=stale");
        until("it has the file", || {
            let (_, body) = cluster.get(id, &path).filter(|(code, _)| *code == 200)?;
            assert!(body == content(file), "f{file} is another file");
            Some(())
        });
    }
}

/// Chunks that a server got from others since it was started.
fn repaired(cluster: &Cluster, id: u64) -> Option<u64> {
    cluster.metric(id, "jangada_chunks_repaired_total")
}

/// Waits until a server keeps the segment with the first files for their contents alone.
fn until_first_segment_is_retained(cluster: &Cluster, id: u64) {
    until("the log does not need the first segment", || {
        let base = cluster.status(id)?["log_base_index"].as_u64()?;
        (base as usize > SEGMENT * ENTRIES).then_some(())
    });
}

/// Two of three servers have lost something, each of them something else: who reads it notices
/// nothing.
#[test]
fn corrupted_contents_are_repaired_from_other_servers() {
    let mut cluster = loaded(MANY, OFTEN);
    let leader = cluster.leader();
    let victim = leader % 3 + 1;
    let is_right = |cluster: &Cluster, id, file| {
        let answer = cluster.get(id, &format!("/v1/files/f{file}?consistency=stale"));
        let (code, body) = answer.expect("an answer");
        assert!(code == 200 && body == content(file), "{code}: {}", cluster.log(id));
    };
    for id in [leader, victim] {
        until_first_segment_is_retained(&cluster, id);
    }
    // The header of a later segment records on the disk that the log does not need the first one.
    load(&cluster, MANY..MANY + SEGMENT);
    let last = format!("/v1/files/f{}?consistency=stale", MANY + SEGMENT - 1);
    until("all of it is there", || cluster.get(victim, &last).filter(|(code, _)| *code == 200));
    for (file, id) in [(0, victim), (1, leader)] {
        let (segment, at) = find(&cluster, id, "log", file);
        rot(&segment, at + 1000);
        assert_eq!(repaired(&cluster, id), Some(0));
        is_right(&cluster, id, file);
        assert_eq!(repaired(&cluster, id), Some(1));
        assert!(cluster.log(id).contains("its disk had lost it"), "{}", cluster.log(id));
    }
    // What was repaired stands in a pack now. It may be corrupted, too, and while nobody looks.
    cluster.kill(victim);
    let (pack, at) = find(&cluster, victim, "pack", 0);
    rot(&pack, at + 1000);
    cluster.serve(victim, &[]);
    until("it has all files", || cluster.get(victim, &last).filter(|(code, _)| *code == 200));
    is_right(&cluster, victim, 0);
    assert_eq!(repaired(&cluster, victim), Some(1));
    cluster.signal(victim, "TERM");
    assert!(cluster.wait(victim).0.success());
    let (code, said, _) = run(&["log", "verify", cluster.data(victim).to_str().expect("a path")]);
    assert_eq!(code, 0, "{said}");
}

#[test]
fn scrubbing_finds_corruption_that_nobody_reads() {
    let cluster = loaded(2 * SEGMENT, OFTEN_SCRUBBED);
    let victim = cluster.leader() % 3 + 1;
    until_first_segment_is_retained(&cluster, victim);
    let (segment, at) = find(&cluster, victim, "log", 0);
    rot(&segment, at + 1000);
    until("the chunk is repaired", || (repaired(&cluster, victim)? == 1).then_some(()));
}

/// The records of all files are read when a server starts. Other servers may store them
/// differently, so it may need a whole snapshot of one of them.
#[test]
fn server_with_corrupted_records_starts() {
    starts_with_corrupted_small_file(true, "\nfiles lost with their names: ");
}

#[test]
fn server_with_corrupted_content_in_a_record_starts() {
    starts_with_corrupted_small_file(false, "\ndamaged: small\n");
}

/// Corrupts the content of a small file on a follower, and perhaps its name. A salvage of that
/// follower must print `report`, and the follower itself must repair the file when it starts.
fn starts_with_corrupted_small_file(is_name_hit: bool, report: &str) {
    let mut cluster = loaded(0, OFTEN);
    let small = &content(MANY)[..1000];
    with_runtime(async {
        patient(&cluster).await.load_bytes("small", small.to_owned()).await.expect("a write");
    });
    load(&cluster, 0..2 * SEGMENT);
    let victim = cluster.leader() % 3 + 1;
    until_first_segment_is_retained(&cluster, victim);
    cluster.kill(victim);

    // So small a file is stored with its record.
    let mut copies = 0;
    while let Some((pack, at)) = try_find(&cluster, victim, "pack", MANY) {
        rot(&pack, at);
        if is_name_hit {
            let before = &fs::read(&pack).expect("a pack")[..at];
            rot(&pack, before.windows(5).rposition(|it| it == b"small").expect("the name"));
        }
        copies += 1;
    }
    assert!(copies > 0);

    // A server that is salvaged from this one has no peers, and so loses what was hit.
    let old = cluster.data(victim);
    let new = cluster.path("new");
    let [old, new] = [&old, &new].map(|path| path.to_str().expect("a path"));
    let (code, output, error) = run(&["salvage", old, new]);
    assert!(code == 0 && output.contains(report), "{output}{error}");

    cluster.serve(victim, &[]);
    let path = "/v1/files/small?consistency=stale";
    until("it has the file", || {
        let (_, body) = cluster.get(victim, path).filter(|(code, _)| *code == 200)?;
        assert!(body == small, "it is another file");
        Some(())
    });
    // Another server's snapshot is in use before it is durable, and is counted only then.
    until("the repair is counted", || repaired(&cluster, victim).filter(|count| *count > 0));
}

#[test]
fn server_with_corrupted_log_rejoins() {
    let mut cluster = loaded(FEW, OFTEN);
    let victim = cluster.leader() % 3 + 1;
    let path = format!("/v1/files/f{}?consistency=stale", FEW - 1);
    until("all of it is there", || cluster.get(victim, &path).filter(|(code, _)| *code == 200));
    // A later record proves that the corrupted one had been synced.
    load(&cluster, FEW..FEW + 1);
    until("the victim has all entries", || has_all(&cluster, cluster.leader(), victim));
    // An orderly stop would take a snapshot that covers the corruption.
    cluster.kill(victim);
    let (segment, at) = find(&cluster, victim, "log", 0);
    rot(&segment, at);
    cluster.spawn(victim, &[]);
    let (ended, _) = cluster.wait(victim);
    assert_eq!(ended.code(), Some(3), "{}", cluster.log(victim));
    let command = recommended_command(&cluster, victim, &segment, "is corrupted at byte ");
    let (code, output, _) = run(&["log", "verify", cluster.data(victim).to_str().expect("a path")]);
    assert_eq!(code, 1, "{output}");
    assert!(output.contains(&format!("`jangada {}`", command.join(" "))), "{output}");
    repair(&mut cluster, victim, &command, FEW);
}

/// Whether the leader knows that a server has its whole log, and has committed all of it.
fn has_all(cluster: &Cluster, leader: u64, id: u64) -> Option<()> {
    let status = cluster.status(leader)?;
    let member = status["members"].as_array()?.iter().find(|member| member["id"] == id)?;
    let last = &status["last_log_index"];
    let all = member["progress"]["match_index"] == *last && status["commit_index"] == *last;
    all.then_some(())
}

/// An operator restores an old copy of a data directory. The leader logs it, sends the missing
/// entries, and counts the server for commits again.
#[test]
fn server_restored_from_old_copy_catches_up() {
    // Only this leader knows what the server had acknowledged, so it must not be deposed.
    let mut cluster = Cluster::steady(3);
    let leader = cluster.leader();
    let victim = leader % 3 + 1;
    let data = cluster.data(victim);
    let copy = cluster.path("copy");
    cluster.kill(victim);
    let copied = Command::new("cp").arg("-R").args([&data, &copy]).status().expect("`cp` runs");
    assert!(copied.success());
    cluster.serve(victim, &[]);
    load(&cluster, 0..1);
    until("the server has the file", || has_all(&cluster, leader, victim));

    cluster.kill(victim);
    fs::remove_dir_all(&data).expect("it can be removed");
    fs::rename(&copy, &data).expect("it can be put back");
    cluster.serve(victim, &[]);
    let found = format!("S{leader} found that S{victim} lacks entries ");
    until("the leader says so", || cluster.log(leader).contains(&found).then_some(()));
    until("the server has the file again", || has_all(&cluster, leader, victim));
    cluster.kill(6 - leader - victim);
    load(&cluster, 1..2);
}

/// An operator runs `init` again, instead of `join`, for a server whose disk was lost. That server
/// and one that lags behind are a majority, but must not elect a leader before the file is there
/// again.
#[test]
fn reinitialized_server_loses_no_committed_file() {
    let mut cluster = Cluster::insecure(3);
    let leader = cluster.leader();
    let behind = leader % 3 + 1;
    let lost = (leader + 1) % 3 + 1;
    until("its log is not empty", || has_all(&cluster, leader, behind));
    cluster.kill(behind);
    load(&cluster, 0..1);
    cluster.kill(leader);
    cluster.kill(lost);
    fs::remove_dir_all(cluster.data(lost)).expect("it can be removed");
    cluster.make("init", lost, &["--voters", "1,2,3"]);
    cluster.serve(lost, &[]);
    cluster.serve(behind, &[]);
    let endpoint = format!("http://{}", cluster.http(behind));
    let (code, _, error) = run(&["cat", "f0", "--endpoints", &endpoint, "--timeout", "2s"]);
    assert_eq!(code, 4, "nobody leads who could say that there is no such file: {error}");

    cluster.serve(leader, &[]);
    cluster.leader();
    for id in [leader, behind, lost] {
        let (code, body) = cluster.get(id, "/v1/files/f0").expect("an answer");
        assert!(code == 200 && body == content(0), "S{id} answers {code}");
    }
}
