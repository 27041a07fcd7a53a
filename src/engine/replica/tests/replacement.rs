//! Tests that a server gets another snapshot when its disk has lost a chunk that no other server
//! has.

use jangada_storage::internal::ServerDisk;
use jangada_storage::internal::prelude::*;
use jangada_storage::{DiskFault, DiskKind};

use super::*;

/// Waits until a server has this file, with its own name as its content.
pub(super) async fn until_it_has(server: &Replica, name: &str) {
    let client = server.handle().client().at(server.id()).with(Consistency::Stale);
    let has =
        async || client.read_bytes(name).await.is_ok_and(|content| content == name.as_bytes());
    until(server.clock(), "it has the file", has).await;
}

fn has_replaced_its_snapshot(server: &Replica) -> bool {
    let events = server.events().latest(usize::MAX);
    events.iter().any(|event| matches!(event.kind, EventKind::Replaced { .. }))
}

/// The snapshots of the others end with a later entry, or there are none yet.
#[test]
fn snapshot_with_a_chunk_that_nobody_has_is_replaced() {
    run(ClockKind::Virtual, async {
        for others_have_snapshots in [true, false] {
            let hub = Arc::new(Hub::default());
            let disks = VOTERS.map(|_| new_disk(&VOTERS));
            let [corrupted, second, third] =
                [0, 1, 2].map(|place| start_on(&hub, VOTERS[place], &disks[place]));
            let client = second.handle().client();
            client.load_bytes("one", "one").await.unwrap();
            compact(&corrupted).await;
            client.load_bytes("two", "two").await.unwrap();
            for server in [&corrupted, &second, &third] {
                until_it_has(server, "two").await;
            }
            if others_have_snapshots {
                compact(&second).await;
                compact(&third).await;
            }
            let before = seen(&corrupted).await.raft;
            corrupted.end(Duration::from_secs(1)).await;
            assert!(disks[0].lose_chunks(|id| !disks[1].has_chunk(id)) > 0);

            let corrupted = start_on(&hub, VOTERS[0], &disks[0]);
            for name in ["one", "two"] {
                until_it_has(&corrupted, name).await;
            }
            assert!(has_replaced_its_snapshot(&corrupted), "{others_have_snapshots}");
            let after = seen(&corrupted).await.raft;
            assert!(after.last_log >= before.last_log && after.snapshot >= before.snapshot);
            // The snapshot on its disk is whole now.
            corrupted.end(Duration::from_secs(1)).await;
            for server in [second, third] {
                server.end(Duration::from_secs(1)).await;
            }
            let alone = start_on(&hub, VOTERS[0], &disks[0]);
            until_it_has(&alone, "one").await;
            alone.end(Duration::from_secs(1)).await;
        }
    })
    .unwrap();
}

/// A new server needs the snapshot. The leader does not end, and sends another one.
#[test]
fn leader_replaces_a_snapshot_that_it_cannot_send() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let servers = [0, 1].map(|place| start_on(&hub, VOTERS[place], &disks[place]));
        servers[0].handle().client().load_bytes("one", "one").await.unwrap();
        let leader = leader(&servers).unwrap();
        let place = servers.iter().position(|server| server.id() == leader).unwrap();
        compact(&servers[place]).await;
        assert!(disks[place].lose_chunks(|id| !disks[1 - place].has_chunk(id)) > 0);

        let late = start_on(&hub, VOTERS[2], &disks[2]);
        for server in [&late, &servers[place]] {
            until_it_has(server, "one").await;
        }
        assert!(has_replaced_its_snapshot(&servers[place]));
    });
}

/// Only a new server needs what the disk has lost, and the others have no snapshot to offer.
#[test]
fn whole_state_is_used_until_there_is_another_snapshot() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let servers = [0, 1].map(|place| start_on(&hub, VOTERS[place], &disks[place]));
        servers[0].handle().client().load_bytes("one", "one").await.unwrap();
        let place = usize::from(leader(&servers) == Some(VOTERS[1]));
        let corrupted = &servers[place];
        let other = &servers[1 - place];
        compact(corrupted).await;
        let clock = corrupted.clock();
        // Until then, the state machine reads the new snapshot.
        clock.sleep(Duration::from_millis(5)).await;
        assert!(disks[place].lose_chunks(|id| !disks[1 - place].has_chunk(id)) > 0);
        other.end(Duration::from_secs(1)).await;

        let late = start_on(&hub, VOTERS[2], &disks[2]);
        clock.sleep(Duration::from_secs(5)).await;
        let client = corrupted.handle().client().at(corrupted.id()).with(Consistency::Stale);
        assert_eq!(client.list().await.unwrap().len(), 1);
        let other = start_on(&hub, other.id(), &disks[1 - place]);
        let replaced = async || has_replaced_its_snapshot(corrupted);
        until(clock, "it has another snapshot", replaced).await;
        for server in [corrupted, &other, &late] {
            until_it_has(server, "one").await;
        }
    });
}

/// Only a deleted file needed what the disk has lost, and no other server has a snapshot to offer,
/// as after a salvage. New servers can join once an operator has ordered a snapshot.
#[test]
fn ordered_snapshot_is_taken_while_no_other_server_has_one() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let servers = [0, 1].map(|place| start_on(&hub, VOTERS[place], &disks[place]));
        let client = servers[0].handle().client();
        let content = vec![7_u8; 100_000];
        client.load_bytes("large", content.clone()).await.unwrap();
        client.load_bytes("one", "one").await.unwrap();
        let place = usize::from(leader(&servers) == Some(VOTERS[1]));
        let corrupted = &servers[place];
        let other = &servers[1 - place];
        compact(corrupted).await;
        let clock = corrupted.clock();
        // Until then, the state machine reads the new snapshot.
        clock.sleep(Duration::from_millis(5)).await;
        let lost = ChunkId(blake3::hash(&content).into());
        assert_eq!(disks[place].lose_chunks(|id| *id == lost), 1);
        client.change(Command::Delete { file: "large".to_owned() }, &[]).await.unwrap();
        other.end(Duration::from_secs(1)).await;

        let late = start_on(&hub, VOTERS[2], &disks[2]);
        clock.sleep(Duration::from_secs(5)).await;
        corrupted.handle().take_snapshot();
        until_it_has(&late, "one").await;
    });
}

/// Two disks have lost the same chunks, and the third server is down. With the snapshot of the
/// other one, the server would miss the chunk again, and so on for ever.
#[test]
fn snapshot_that_lacks_the_chunk_as_well_is_no_replacement() {
    with_hub(async |hub| {
        let mut disks = VOTERS.map(|server| {
            let identity = Identity { cluster: Uuid::from_u128(7), server };
            let founding = PersistentState::founding(Configuration::new(VOTERS));
            let rng = seeded_rng(1, &RngStream::Disk(server));
            ServerDisk::new(DiskKind::Simulated, identity, founding, rng)
        });
        let start = |id, disk: &ServerDisk| {
            let storage = disk.storage().unwrap();
            start_with(&hub, id, &new_disk(&VOTERS), |options| options.storage = storage)
        };
        let servers = [0, 1, 2].map(|place| start(VOTERS[place], &disks[place]));
        let clock = servers[0].clock();
        servers[0].handle().client().load_bytes("one", "one").await.unwrap();
        for server in &servers {
            until_it_has(server, "one").await;
            compact(server).await;
        }
        for place in [0, 2] {
            servers[place].end(Duration::from_secs(1)).await;
            disks[place].server_stopped(true, clock.now());
        }
        disks[0].inject_fault(DiskFault::Rot, false).unwrap();
        disks[1].inject_fault(DiskFault::Rot, true).unwrap();

        let corrupted = start(VOTERS[0], &disks[0]);
        clock.sleep(Duration::from_secs(10)).await;
        assert!(!has_replaced_its_snapshot(&corrupted));
        start(VOTERS[2], &disks[2]);
        until_it_has(&corrupted, "one").await;
    });
}

/// The snapshot of another server may cover writes that the leader has not answered yet. It never
/// applies them.
#[test]
fn writes_that_the_new_snapshot_covers_do_not_wait() {
    with_hub(async |hub| {
        let voters = [ServerId(1), ServerId(2)];
        let disks = voters.map(|_| new_disk(&voters));
        let servers = [0, 1].map(|place| start_last_command(&hub, voters[place], &disks[place]));
        let clock = servers[0].clock();
        until(clock, "a leader", async || leader(&servers).is_some()).await;
        let place = usize::from(leader(&servers) == Some(voters[1]));
        let leads = &servers[place];
        let other = &servers[1 - place];
        let never = ChangeRequest { change: Change::Priority(other.id(), 0), expected: None };
        let changed = async || leads.handle().change(never.clone()).await.is_ok();
        until(clock, "it cannot hand over", changed).await;
        let proposer = leads.handle().proposer(leads.id());
        proposer.propose("first".into()).await.unwrap();
        compact(leads).await;

        disks[place].lose_chunks(|_| true);
        let reader = proposer.clone();
        let read = async move { reader.query("first".into(), Consistency::Stale).await };
        let read = actix_rt::spawn(read);
        until(clock, "it has no state", async || seen(leads).await.catching_up).await;
        let last = seen(leads).await.raft.last_log.index;
        let writer = proposer.clone();
        let write = actix_rt::spawn(async move { writer.propose("second".into()).await });
        let covers_it = async || {
            other.handle().take_snapshot();
            seen(other).await.raft.snapshot > last
        };
        until(clock, "a snapshot covers the write", covers_it).await;
        let write = tokio::time::timeout(Duration::from_secs(30), write).await;
        assert_eq!(write.expect("it does not wait").unwrap(), Err(CallError::Unknown));
        assert!(has_replaced_its_snapshot(leads));
        assert!(read.await.unwrap().is_ok() && proposer.propose("third".into()).await.is_ok());
    });
}

/// Scrubbing has found other chunks that are lost. The server that is down may have them, but that
/// is no reason to wait for it.
#[test]
fn state_is_restored_while_other_chunks_are_missing() {
    with_hub(async |hub| {
        let disks = VOTERS.map(|_| new_disk(&VOTERS));
        let scrubs = |it: &mut ReplicaOptions| it.scrub_period = Some(Duration::ZERO);
        let corrupted = start_with(&hub, VOTERS[0], &disks[0], scrubs);
        let other = start_on(&hub, VOTERS[1], &disks[1]);
        let clock = corrupted.clock();
        let content = vec![7_u8; 100_000];
        let client = other.handle().client();
        client.load_bytes("large", content.clone()).await.unwrap();
        compact(&other).await;
        client.load_bytes("one", "one").await.unwrap();
        until_it_has(&corrupted, "one").await;
        compact(&corrupted).await;
        // Until then, the content is in memory.
        clock.sleep(Duration::from_millis(5)).await;

        let link = |rule: LinkRule| {
            set_link(&corrupted, other.id(), rule);
            set_link(&other, corrupted.id(), rule);
        };
        link(LinkRule { cut: true, ..LinkRule::default() });
        let is_lost = |id: &ChunkId| disks[1].chunk(id).is_none_or(|bytes| bytes == content);
        assert!(disks[0].lose_chunks(is_lost) > 1);
        let reader = corrupted.handle().client().at(corrupted.id()).with(Consistency::Stale);
        let has = async || reader.read_bytes("large").await.is_ok_and(|read| read == content);
        assert!(!has().await);
        link(LinkRule::default());
        until(clock, "it has the content again", has).await;
    });
}
