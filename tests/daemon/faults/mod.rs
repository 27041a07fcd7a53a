//! These tests inject faults into a cluster of processes and into its disks.

mod room;
mod storage;

use std::time::Duration;

use jangada::actors::ClientError;
use jangada::files::Command;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::load::{Load, connect, patient, with_runtime};
use crate::process::{Cluster, ClusterOptions, PATIENCE, jangada, run, until};

/// The servers cut the links themselves. No client receives a wrong answer meanwhile.
#[test]
fn a_leader_that_is_cut_off_is_deposed_and_comes_back() {
    let flags = &["--chaos"];
    let options = ClusterOptions { servers: 3, tls: true, flags, ..Default::default() };
    let cluster = Cluster::with_options(options);
    with_runtime(async {
        let load = Load::begin(&cluster, 4).await;
        load.wait_for_progress(100).await;
        let old = cluster.leader();
        cluster.disturb(&format!("cut {old} <-> all"));
        until("the others elect another", || {
            let others = [1, 2, 3].into_iter().filter(|id| *id != old);
            let mut leaders = others.map(|id| cluster.status(id)?["leader"].as_u64());
            leaders.all(|leader| leader.is_some_and(|leader| leader != old)).then_some(())
        });
        load.wait_for_progress(100).await;
        cluster.disturb("heal");
        cluster.leader();
        load.wait_for_progress(100).await;
        load.end().await;
    });
}

/// A server must not continue after its disk has failed.
#[test]
fn a_disk_that_fails_ends_the_process_with_a_code_and_a_reason() {
    let mut cluster = Cluster::insecure(1);
    let log = cluster.data(1).join("log");
    cluster.leader();
    // The next segment cannot get its name.
    std::fs::create_dir(log.join("00000002.log")).expect("the log is there");
    fails_when_written_to(&mut cluster);
}

/// Without a handler, the system's signal would end the server without a word.
#[test]
fn a_limit_for_the_size_of_files_is_named_when_it_is_reached() {
    let mut cluster = Cluster::alone(&[]);
    let limit = Rlimit { current: Some(1 << 20), ..getrlimit(Resource::Fsize) };
    let process = Pid::from_raw(cluster.process(1) as i32);
    prlimit(process, Resource::Fsize, limit).expect("it may be lowered");
    let last = fails_when_written_to(&mut cluster);
    assert!(last.contains("File too large"), "{last}");
}

/// Writes until the only server ends, which must be because of its disk. Returns its last line.
fn fails_when_written_to(cluster: &mut Cluster) -> String {
    with_runtime(async {
        let client = connect(cluster).await.client();
        // More than fits into the open segment.
        for number in 0..64 {
            if client.load_bytes(&format!("{number}"), vec![number; 1 << 20]).await.is_err() {
                return;
            }
        }
        panic!("the disk takes everything");
    });
    let (ended, _) = cluster.wait(1);
    let text = cluster.log(1);
    assert_eq!(ended.code(), Some(5), "{text}");
    let last = text.lines().last().expect("a line");
    assert!(last.starts_with("jangada serve: the storage in "), "{last}");
    last.to_owned()
}

/// A full disk is logged once when it fills and once when it has space again. Then the server
/// catches up.
#[test]
fn full_disk_is_logged_once_and_recovers() {
    let cluster = Cluster::with_options(ClusterOptions {
        servers: 3,
        small_disks: (&[1], 128),
        ..Default::default()
    });
    // A leader would refuse the writes that fill its disk.
    cluster.transfer_leadership(1, 2);
    if !cluster.fill_small_disks(true) {
        return;
    }
    let count = |what: &str| cluster.log(1).matches(what).count();
    let full = format!("the disk of {} is full: ", cluster.data(1).display());
    let room = format!("the disk of {} has space again", cluster.data(1).display());
    with_runtime(async {
        let client = patient(&cluster).await;
        // The existing segments have space for some of the files.
        for number in 0..64 {
            // Equal files would share their space.
            let much = vec![number; 1 << 20];
            client.load_bytes(&format!("{number}"), much).await.expect("the others have room");
            if count(&full) > 0 {
                break;
            }
        }
        until("it is said that there is no room", || (count(&full) == 1).then_some(()));
        let endpoint = format!("http://{}", cluster.http(1));
        let (code, error) = until("`status` says so, too", || {
            let (code, _, error) = run(&["status", "--endpoints", &endpoint]);
            error.contains("the disk of S1 is full").then_some((code, error))
        });
        assert_eq!(code, 4, "{error}");
        client.load_bytes("late", "while it was full").await.expect("the others have room");
        assert_eq!((count(&full), count(&room)), (1, 0), "{}", cluster.log(1));
        cluster.fill_small_disks(false);
        until("it is said that there is room", || (count(&room) == 1).then_some(()));
    });
    until("the server has caught up", || {
        let (_, body) = cluster.get(1, "/v1/files/late?consistency=stale")?;
        (body == "while it was full").then_some(())
    });
    assert_eq!((count(&full), count(&room)), (1, 1), "{}", cluster.log(1));
    assert!(cluster.log(1).contains("WARN  the disk of "), "{}", cluster.log(1));
}

/// If every disk is full, files can still be deleted, over HTTP and over the native port, and that
/// frees space.
#[test]
fn deletions_make_room_where_every_disk_is_full() {
    let Some(cluster) = cluster_with_small_disks(&[1, 2, 3]) else { return };
    fill_and_delete(&cluster, cluster.leader() % 3 + 1);
}

/// The same if one disk is full and another server is down: no majority can write.
#[test]
fn deletions_make_room_where_one_disk_is_full_and_one_server_is_down() {
    let Some(mut cluster) = cluster_with_small_disks(&[2]) else { return };
    cluster.transfer_leadership(1, 1);
    cluster.kill(3);
    fill_and_delete(&cluster, 2);
}

/// A disk that cannot hold what the others can does not stay full for ever: once enough is deleted,
/// its server gets a snapshot without that.
#[test]
fn server_with_smallest_disk_catches_up_after_deletions() {
    let Some(cluster) = cluster_with_small_disks(&[2]) else { return };
    cluster.transfer_leadership(1, 1);
    let files: Vec<_> = (0..100).map(|number| (number, 3 << 20)).collect();
    with_runtime(async {
        let client = connect(&cluster).await.client();
        for file in &files {
            let name = file.0.to_string();
            client.load_bytes(&name, content(*file)).await.expect("the others have space");
        }
        for (number, _) in &files[1..] {
            client.change(delete(*number), b"").await.expect("it is there");
        }
    });
    until("the server has caught up", || {
        let (status, _) = cluster.get(2, "/v1/files/0/stat?consistency=stale")?;
        let (gone, _) = cluster.get(2, "/v1/files/99/stat?consistency=stale")?;
        let full = cluster.metric(2, "jangada_disk_full")?;
        ((status, gone, full) == (200, 404, 0)).then_some(())
    });
}

/// The same if only one disk has filled up, and nobody writes much any more. What is deleted when
/// that disk has space again is removed from it, too.
#[test]
fn deletions_make_room_where_only_one_disk_is_full() {
    // However many writes follow, they do not keep the deletions from that server.
    fill_one_and_delete(100, 10);
}

/// The same if that server has missed so much that it is sent no more of the log.
#[test]
fn deletions_make_room_where_one_disk_has_been_full_for_long() {
    fill_one_and_delete(10, 1 << 20);
}

/// Writes until one disk is full, then `count` times this many bytes, and deletes what filled it.
fn fill_one_and_delete(count: u64, bytes: u64) {
    let Some(cluster) = cluster_with_small_disks(&[2]) else { return };
    cluster.transfer_leadership(1, 1);
    let metric = |name: &str| cluster.metric(2, name);
    with_runtime(async {
        let client = connect(&cluster).await.client();
        // How many files fit varies from run to run. Waiting for the server after each
        // one keeps it from falling behind by more than that file.
        let mut files = 0;
        let mut is_full = false;
        while !is_full {
            assert!(files < 128, "more files fit than the disk has space for");
            let content = content((files, 1 << 20));
            client.load_bytes(&files.to_string(), content).await.expect("the others have space");
            files += 1;
            let committed = cluster.metric(1, "jangada_raft_commit_index").expect("it leads");
            is_full = until("it has the file, or is full", || {
                let is_full = metric("jangada_disk_full")? == 1;
                (is_full || metric("jangada_raft_durable_index")? >= committed).then_some(is_full)
            });
        }
        for number in files..files + count {
            let content = content((number, bytes));
            let name = format!("meanwhile {number}");
            client.load_bytes(&name, content).await.expect("the others have space");
        }
        // The later half goes first, so that the server lacks only what was written meanwhile. That
        // fits into its reserve, wherever its disk filled up.
        for half in [files / 2..files, 0..files / 2] {
            let (command, data) = Command::batch(half.map(|number| (delete(number), &b""[..])));
            client.change(command, &data).await.expect("they are there");
            until("it has space", || (metric("jangada_disk_full") == Some(0)).then_some(()));
        }
    });
    // With little room, at most a quarter of each file is dead, but for 1 MiB of the open pack. The
    // records of the snapshots take less than another one.
    let most = count * bytes * 4 / 3 + (2 << 20);
    until("the contents are gone", || (metric("jangada_snapshot_bytes")? <= most).then_some(()));
}

/// Three servers, some of them with a small disk each. `None` if that takes a privilege.
fn cluster_with_small_disks(small: &'static [u64]) -> Option<Cluster> {
    let cluster = Cluster::with_options(ClusterOptions {
        servers: 3,
        flags: &["--blackbox", "off"],
        small_disks: (small, 128),
        ..Default::default()
    });
    cluster.has_small_disks().then_some(cluster)
}

/// Writes files until they are refused because the disks are full, deletes half of them, the first
/// one at `server`, and writes again.
fn fill_and_delete(cluster: &Cluster, server: u64) {
    with_runtime(async {
        let client = connect(cluster).await.client();
        client.set_timeout(Duration::from_secs(3));
        let mut files = Vec::new();
        let mut next = (0, 3 << 20);
        let why = loop {
            match client.load_bytes(&next.0.to_string(), content(next)).await {
                Ok(_) => files.push(next),
                Err(ClientError::NotDone(why)) if why.to_string().contains("full") => break why,
                // There was no space, or it took too long. A smaller file is refused, too, or takes
                // what is left.
                Err(_) => next.1 = (next.1 / 2).max(1 << 14),
            }
            next.0 += 1;
        };
        assert!(why.to_string().contains("full: delete files"), "{why}");
        assert!(files.len() > 10, "{files:?}");
        client.set_timeout(PATIENCE);
        let endpoint = format!("http://{}", cluster.http(server));
        let deleted = jangada(&["rm", "0"]).env("JANGADA_ENDPOINTS", endpoint).output();
        let deleted = deleted.expect("it runs");
        assert!(deleted.status.success(), "{}", String::from_utf8_lossy(&deleted.stderr));
        let (deleted, kept) = files.split_at(files.len() / 2);
        for (number, _) in &deleted[1..] {
            client.change(delete(*number), b"").await.expect("it makes room");
        }
        for file in &deleted[..deleted.len() / 2] {
            let name = format!("again {}", file.0);
            client.load_bytes(&name, content(*file)).await.expect("there is room");
        }
        for file in kept {
            let read = client.read_bytes(&file.0.to_string()).await.expect("it is there");
            assert!(read == content(*file), "{file:?}");
        }
    });
}

/// The content of a file with this number and size. All chunks differ, since equal ones would be
/// stored once.
fn content((number, bytes): (u64, u64)) -> Vec<u8> {
    let words = (0..bytes / 8).map(|at| (number << 32 | at).to_le_bytes());
    words.collect::<Vec<_>>().into_flattened()
}

fn delete(number: u64) -> Command {
    Command::Delete { file: number.to_string() }
}
