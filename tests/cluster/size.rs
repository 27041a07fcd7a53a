//! These tests cover stores so large that their snapshots are trees of lists of chunks. On
//! simulated disks, a few files are enough for that.

use bytes::Bytes;
use jangada::actors::{Client, EventKind, Order, Sandbox, SandboxOptions, Servers};
use jangada::net::Consistency;
use jangada::raft::ServerId;
use jangada::storage::{DiskFault, DiskKind};

use crate::support::*;

const FILES: usize = 300;

/// Runs a test on three servers that keep no entries behind a snapshot.
fn three(test: impl AsyncFnOnce(&Sandbox)) {
    let mut options =
        SandboxOptions { servers: 3, disks: DiskKind::Simulated, ..SandboxOptions::default() };
    options.raft.limits.kept_entries = 0;
    cluster_of(options, test);
}

async fn take_snapshots(sandbox: &Sandbox, servers: Servers) {
    sleep(ms(200)).await;
    order(sandbox, Order::Snapshot(servers)).await;
    sleep(ms(500)).await;
}

/// Returns a client and a follower, once all servers have many files in a snapshot.
async fn with_files(sandbox: &Sandbox) -> (Client, ServerId) {
    let client = sandbox.client();
    for number in 0..FILES {
        let size = if number % 50 == 0 { 20_000 } else { 10 };
        client.load_bytes(&format!("file/{number}"), vec![number as u8; size]).await.unwrap();
    }
    take_snapshots(sandbox, Servers::All).await;
    (client, others(3, &[leader(sandbox).await])[0])
}

fn find_event<T>(sandbox: &Sandbox, find: impl Fn(&EventKind) -> Option<T>) -> Option<T> {
    sandbox.events().latest(usize::MAX).iter().find_map(|event| find(&event.kind))
}

#[test]
fn lagging_server_looks_only_at_what_has_changed() {
    three(async |sandbox| {
        let (client, late) = with_files(sandbox).await;
        order(sandbox, Order::Crash(only(late))).await;
        for _ in 0..3 {
            client.append_bytes("file/77", "more").await.unwrap();
            take_snapshots(sandbox, only(leader(sandbox).await)).await;
        }
        order(sandbox, Order::Recover(only(late))).await;
        assert_converges(sandbox, 3).await;
        let installed = find_event(sandbox, |kind| match kind {
            EventKind::Installed { chunks, .. } => Some(*chunks),
            _ => None,
        });
        // The files are in more than a hundred blocks.
        assert!(installed.is_some_and(|(sent, seen)| sent < 25 && seen < 70), "{installed:?}");
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Recover(Servers::All)).await;
        assert_converges(sandbox, 3).await;
    });
}

/// The lists also said where the large contents are.
#[test]
fn server_that_has_lost_its_lists_gets_another_snapshot() {
    three(async |sandbox| {
        let (client, victim) = with_files(sandbox).await;
        order(sandbox, Order::DiskFault { servers: only(victim), fault: DiskFault::Rot }).await;
        for _ in 0..2 {
            order(sandbox, Order::Crash(only(victim))).await;
            order(sandbox, Order::Recover(only(victim))).await;
            assert_converges(sandbox, 3).await;
        }
        let replaced = find_event(sandbox, |kind| match kind {
            EventKind::Replaced { server, .. } => Some(*server),
            _ => None,
        });
        assert_eq!(replaced, Some(victim));
        let stale = client.at(victim).with(Consistency::Stale);
        assert_eq!(stale.read_bytes("file/50").await.unwrap(), vec![50; 20_000]);
    });
}

/// Each large append after a small one makes two pieces, and a thousand of these are a run.
#[test]
fn file_with_runs_of_pieces_survives_snapshots_and_is_freed() {
    three(async |sandbox| {
        let client = sandbox.client();
        let mut whole = Vec::new();
        client.load_bytes("log", "").await.unwrap();
        for number in 0..600_u32 {
            for size in [1, 4096] {
                let more = Bytes::from(number.to_le_bytes().repeat(size));
                whole.extend_from_slice(&more);
                client.append_bytes("log", more).await.unwrap();
            }
            if number % 40 == 39 && number > 450 {
                take_snapshots(sandbox, Servers::All).await;
            }
        }
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Recover(Servers::All)).await;
        assert!(client.read_bytes("log").await.unwrap() == whole);
        client.load("log", 0, Bytes::new(), true, |_| {}).await.unwrap();
        for _ in 0..3 {
            // Until then, it may still be being read.
            sleep(ms(61_000)).await;
            client.append_bytes("log", "new").await.unwrap();
            take_snapshots(sandbox, Servers::All).await;
        }
        for id in (1..=3).map(ServerId) {
            let sizes = server(sandbox, id).await.sizes;
            assert!(sizes.chunk_bytes < 1 << 20, "{id}: {sizes:?}");
        }
    });
}
