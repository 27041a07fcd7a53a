//! These tests check that snapshots are taken during other work, used for restarts, and sent to
//! servers that lack compacted entries.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use jangada::actors::{
    EventKind, Order, OrderError, Sandbox, SandboxOptions, Servers, SnapshotPolicy, StateMachine,
    StateRestorer, StateSnapshot,
};
use jangada::files::{Answer, Command, FileInfo, Query};
use jangada::raft::{ChunkId, Index, ServerId};
use jangada::storage::{ChunkReader, DiskKind};
use tokio::task::spawn_local;
use tokio::time::Instant;

use crate::support::*;

/// Returns content without equal parts, which would be stored only once.
fn large() -> Bytes {
    (0..3_000_000_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 16) as u8).collect()
}

/// A snapshot every 40 entries, with few entries kept before it, on disks that run the segment log.
fn frequent_snapshots() -> SandboxOptions {
    let mut options = SandboxOptions {
        snapshots: SnapshotPolicy { entries: 40, bytes: u64::MAX },
        disks: DiskKind::Simulated,
        ..SandboxOptions::default()
    };
    options.raft.limits.kept_entries = 5;
    options
}

fn snapshots_of(sandbox: &Sandbox, id: ServerId) -> Vec<Index> {
    let events = sandbox.events().latest(usize::MAX);
    let taken = events.iter().filter_map(|event| match &event.kind {
        EventKind::Snapshotted { server, last_included } if *server == id => {
            Some(last_included.index)
        }
        _ => None,
    });
    taken.collect()
}

fn installed(sandbox: &Sandbox) -> Vec<(ServerId, (u64, u64))> {
    let events = sandbox.events().latest(usize::MAX);
    let installed = events.iter().filter_map(|event| match &event.kind {
        EventKind::Installed { server, chunks, .. } => Some((*server, *chunks)),
        _ => None,
    });
    installed.collect()
}

#[test]
fn servers_restart_from_snapshots_of_compacted_logs() {
    cluster_of(frequent_snapshots(), async |sandbox| {
        let client = client_with_file(sandbox).await;
        for line in 0..200 {
            append(&client, &line.to_string()).await.unwrap();
        }
        let whole = client.read_bytes(FILE).await.unwrap();
        for id in (1..=5).map(ServerId) {
            assert!(snapshots_of(sandbox, id).len() >= 4, "{id}");
        }
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Recover(Servers::All)).await;
        assert_eq!(client.read_bytes(FILE).await.unwrap(), whole);
        append(&client, "and on").await.unwrap();
        assert_converges(sandbox, 5).await;
    });
}

/// A server that is down cannot be asked where its log begins.
#[test]
fn log_listing_begins_after_compaction() {
    cluster_of(
        SandboxOptions { disks: DiskKind::Memory, ..frequent_snapshots() },
        async |sandbox| {
            let client = client_with_file(sandbox).await;
            for line in 0..100 {
                append(&client, &line.to_string()).await.unwrap();
            }
            let id = ServerId(1);
            order(sandbox, Order::Crash(only(id))).await;
            let log = sandbox.log(id, Index(0), Index(u64::MAX)).await.unwrap();
            let first = log.first().unwrap().index;
            let last = log.last().unwrap().index;
            assert!(first > Index(1), "nothing was compacted");
            assert_eq!(last, server(sandbox, id).await.last_log.index);
        },
    );
}

#[test]
fn small_state_is_snapshotted_early() {
    let snapshots = SnapshotPolicy { entries: u64::MAX, bytes: 24 << 20 };
    cluster_of(SandboxOptions { snapshots, ..SandboxOptions::default() }, async |sandbox| {
        let client = client_with_file(sandbox).await;
        let content = Bytes::from(vec![7; 100 << 10]);
        for _ in 0..150 {
            client.load("small", 100 << 10, content.clone(), true, |_| {}).await.unwrap();
        }
        sleep(ms(500)).await;
        for id in (1..=5).map(ServerId) {
            let taken = snapshots_of(sandbox, id).len();
            assert_eq!(taken, 2, "{id}, in 15 MiB of log");
        }
    });
}

/// Otherwise the latest entries would stay in memory until more are written, and be applied again
/// at each start.
#[test]
fn idle_server_takes_a_snapshot() {
    for servers in [1, 3] {
        let options = SandboxOptions { servers, ..SandboxOptions::default() };
        cluster_of(options, async |sandbox| {
            let client = sandbox.client();
            let assert_taken = |times: usize| {
                for id in (1..=servers).map(ServerId) {
                    assert_eq!(snapshots_of(sandbox, id).len(), times, "{id} of {servers}");
                }
            };
            for (before, name) in ["first", "second"].into_iter().enumerate() {
                client.load_bytes(name, large()).await.unwrap();
                if before > 0 {
                    // The servers apply it again, and are idle after that.
                    order(sandbox, Order::Crash(Servers::All)).await;
                    order(sandbox, Order::Recover(Servers::All)).await;
                }
                sleep(ms(4000)).await;
                assert_taken(before);
                sleep(ms(6000)).await;
                assert_taken(before + 1);
            }
            client.load_bytes("small", Bytes::new()).await.unwrap();
            sleep(ms(10_000)).await;
            assert_taken(2);
        });
    }
}

#[test]
fn evicted_content_is_readable_after_restarts() {
    cluster_of(frequent_snapshots(), async |sandbox| {
        let client = client_with_file(sandbox).await;
        let mut large = large();
        client.load_bytes("large", large.clone()).await.unwrap();
        for round in 0..3_u8 {
            order(sandbox, Order::Snapshot(Servers::All)).await;
            sleep(ms(500)).await;
            assert!(client.read_bytes("large").await.unwrap() == large, "after snapshot {round}");
            if round == 1 {
                order(sandbox, Order::Crash(Servers::All)).await;
                order(sandbox, Order::Recover(Servers::All)).await;
                assert!(client.read_bytes("large").await.unwrap() == large, "after a restart");
            }
            let more = Bytes::from(vec![round; 70_000]);
            client.append("large", 70_000, more.clone(), |_| {}).await.unwrap();
            large = [large, more].concat().into();
        }
        assert!(client.read_bytes("large").await.unwrap() == large);
        assert_converges(sandbox, 5).await;
    });
}

#[test]
fn lagging_server_receives_only_missing_chunks() {
    cluster_of(frequent_snapshots(), async |sandbox| {
        let first = leader(sandbox).await;
        let client = client_with_file(sandbox).await;
        client.load_bytes("large", large()).await.unwrap();
        sleep(ms(100)).await;
        order(sandbox, Order::Snapshot(Servers::All)).await;
        sleep(ms(500)).await;
        let late = others(5, &[first])[0];
        order(sandbox, Order::Crash(only(late))).await;
        for line in 0..100 {
            append(&client, &line.to_string()).await.unwrap();
        }
        order(sandbox, Order::Recover(only(late))).await;
        assert_converges(sandbox, 5).await;
        let installs = installed(sandbox);
        let [(server, (sent, all))] = installs[..] else { panic!("{installs:?}") };
        assert_eq!(server, late);
        assert!(sent < 12, "the 12 chunks of the large file were there: {sent} of {all} were sent");
    });
}

/// Chunks that were sent for an earlier snapshot do not count before they are durable. Otherwise a
/// server that crashed then could not start again.
#[test]
fn snapshot_is_installed_only_once_durable() {
    let by_order = SnapshotPolicy { entries: u64::MAX, bytes: u64::MAX };
    cluster_of(SandboxOptions { snapshots: by_order, ..frequent_snapshots() }, async |sandbox| {
        let first = leader(sandbox).await;
        let client = client_with_file(sandbox).await;
        let late = others(5, &[first])[0];
        order(sandbox, Order::Crash(only(late))).await;
        order(sandbox, Order::DiskStall(only(late))).await;
        client.load_bytes("large", large()).await.unwrap();
        sleep(ms(500)).await;
        order(sandbox, Order::Snapshot(only(first))).await;
        sleep(ms(500)).await;
        order(sandbox, Order::Recover(only(late))).await;
        sleep(ms(500)).await;
        // Two more snapshots of the same state, after which the first one is not offered any more.
        for priority in [2, 3] {
            order(sandbox, Order::Priority { servers: only(first), priority }).await;
            sleep(ms(100)).await;
            order(sandbox, Order::Snapshot(only(first))).await;
            sleep(ms(500)).await;
        }
        assert_eq!(snapshots_of(sandbox, first).len(), 3);
        // Time for one or two syncs, which do not cover all of its chunks.
        let latency = ms(1000);
        order(sandbox, Order::DiskLatency { servers: only(late), latency }).await;
        sleep(ms(1500)).await;
        order(sandbox, Order::Crash(only(late))).await;
        order(sandbox, Order::DiskLatency { servers: only(late), latency: ms(0) }).await;
        order(sandbox, Order::Recover(only(late))).await;
        assert_converges(sandbox, 5).await;
    });
}

/// A reader gets to the end of a file, even if it is deleted and no snapshot contains it any more.
#[test]
fn deleted_file_stays_readable_for_active_readers() {
    cluster_of(frequent_snapshots(), async |sandbox| {
        let client = client_with_file(sandbox).await;
        let large = large();
        client.load_bytes("large", large.clone()).await.unwrap();
        let stat = client.query(Query::Stat { file: "large".to_owned() }).await.unwrap();
        let Answer::Stat(FileInfo { uuid, .. }) = stat.answer else { panic!("{stat:?}") };
        let page = async |offset| {
            let query = Query::Read { uuid, offset, limit: 100_000 };
            match client.query(query).await.unwrap().answer {
                Answer::Content { bytes, .. } => bytes,
                other => panic!("{other:?}"),
            }
        };
        let mut read = page(0).await.to_vec();
        for round in 0..5 {
            if round == 1 {
                let command = Command::Delete { file: "large".to_owned() };
                client.change(command, &[]).await.unwrap();
            }
            append(&client, "something new").await.unwrap();
            order(sandbox, Order::Snapshot(Servers::All)).await;
            sleep(ms(500)).await;
        }
        while read.len() < large.len() {
            read.extend(page(read.len() as u64).await);
        }
        assert!(read == large);
    });
}

/// A state machine that has `snapshot`, but not `restore`.
struct SaveOnly;

impl StateMachine for SaveOnly {
    fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(Bytes::new()))
    }
}

/// No server could start from such a snapshot.
#[test]
fn state_that_cannot_be_restored_is_not_snapshotted() {
    cluster_of(frequent_snapshots().with_state_machine(|| SaveOnly), async |sandbox| {
        let client = sandbox.state_machine_client();
        for _ in 0..100 {
            client.propose("any".into()).await.unwrap();
        }
        let refused = sandbox.order(Order::Snapshot(Servers::All)).await;
        assert_eq!(refused, Err(OrderError::NoSnapshots));
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Recover(Servers::All)).await;
        client.propose("any".into()).await.unwrap();
    });
}

/// A state machine that takes half a second for each of these: to take a snapshot, or to restore
/// one, chunk by chunk; to release one; to prepare a long command; to apply a hundred short ones.
#[derive(Default)]
struct Slow(u64);

struct Chunks(u64);

/// Lets 5 ms pass. In virtual time, work takes no time by itself.
fn take_time() {
    let passes = pin!(tokio::time::advance(ms(5)));
    let _ = passes.poll(&mut Context::from_waker(Waker::noop()));
}

impl Slow {
    /// Does one of a hundred steps, and returns whether there are more.
    fn step(&mut self) -> bool {
        take_time();
        self.0 += 1;
        !self.0.is_multiple_of(100)
    }
}

impl StateMachine for Slow {
    fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
        take_time();
        Bytes::new()
    }

    fn prepare(&mut self, _: Index, command: &Bytes) -> bool {
        command == "long" && self.step()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(Chunks(200)))
    }

    fn release(&mut self) -> bool {
        self.step()
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(Chunks(0)))
    }
}

impl StateSnapshot for Chunks {
    /// The first half of the steps.
    fn prepare(&mut self) -> bool {
        let prepares = self.0 > 100;
        if prepares {
            self.0 -= 1;
            take_time();
        }
        prepares
    }

    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        assert!(self.0 <= 100, "it is not prepared");
        self.0 = self.0.checked_sub(1)?;
        take_time();
        let bytes = Bytes::copy_from_slice(&self.0.to_le_bytes());
        Some((ChunkId(blake3::hash(&bytes).into()), Some(bytes)))
    }
}

impl StateRestorer for Chunks {
    fn feed(&mut self, _: ChunkId, _: &Bytes) -> Result<(), String> {
        take_time();
        Ok(())
    }

    fn finish(self: Box<Self>, _: Index) -> Result<Box<dyn StateMachine>, String> {
        Ok(Box::new(Slow::default()))
    }
}

/// Neither connections nor timers wait until all of it is done, or the leader would be considered
/// lost.
#[test]
fn slow_state_machine_does_not_block_the_runtime() {
    let options = SandboxOptions { servers: 1, ..SandboxOptions::default() };
    cluster_of(options.with_state_machine(Slow::default), async |sandbox| {
        let alone = leader(sandbox).await;
        let longest = Rc::new(Cell::new(Duration::ZERO));
        let seen = longest.clone();
        let pulse = spawn_local(async move {
            loop {
                let before = Instant::now();
                sleep(ms(10)).await;
                seen.set(seen.get().max(before.elapsed()));
            }
        });
        let expected = ms(15)..ms(50);
        for (command, times) in [("long", 1), ("short", 100)] {
            longest.set(Duration::ZERO);
            let propose = || {
                let proposer = sandbox.proposer(alone).unwrap();
                async move { proposer.propose(command.into()).await }
            };
            for proposed in at_once(times, propose).await {
                proposed.await.unwrap().unwrap();
            }
            assert!(expected.contains(&longest.get()), "{command}: {:?}", longest.get());
        }
        longest.set(Duration::ZERO);
        // Before that, it releases what an earlier snapshot would contain.
        order(sandbox, Order::Snapshot(Servers::All)).await;
        sleep(ms(2000)).await;
        assert_eq!(snapshots_of(sandbox, alone).len(), 1);
        assert!(expected.contains(&longest.get()), "what is saved: {:?}", longest.get());
        longest.set(Duration::ZERO);
        order(sandbox, Order::Crash(Servers::All)).await;
        order(sandbox, Order::Recover(Servers::All)).await;
        sleep(ms(1000)).await;
        pulse.abort();
        assert!(expected.contains(&longest.get()), "what is restored: {:?}", longest.get());
    });
}

/// A state machine whose command `read` takes 5 ms to read a chunk, and any other no time.
#[derive(Default)]
struct Reading(Option<Box<dyn ChunkReader>>);

impl StateMachine for Reading {
    fn apply(&mut self, _: Index, command: &Bytes) -> Bytes {
        if command == "read" {
            self.0.as_ref().unwrap().chunk_range(&ChunkId([0; 32]), 0..1);
            take_time();
        }
        Bytes::new()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }

    fn set_chunk_reader(&mut self, chunks: Box<dyn ChunkReader>) {
        self.0 = Some(chunks);
    }
}

/// Quick commands are not timed one by one.
#[test]
fn reads_of_the_disk_behind_a_quick_command_do_not_block_the_runtime() {
    let options = SandboxOptions { servers: 1, ..SandboxOptions::default() };
    cluster_of(options.with_state_machine(Reading::default), async |sandbox| {
        let proposer = sandbox.proposer(leader(sandbox).await).unwrap();
        let began = Instant::now();
        let proposals = ["quick"].into_iter().chain(["read"; 30]).map(|command| {
            let proposer = proposer.clone();
            spawn_local(async move { proposer.propose(command.into()).await })
        });
        let first = proposals.collect::<Vec<_>>().remove(0);
        first.await.unwrap().unwrap();
        assert!((ms(15)..ms(50)).contains(&began.elapsed()), "{:?}", began.elapsed());
    });
}
