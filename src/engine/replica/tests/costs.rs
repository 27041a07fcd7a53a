//! Tests that a server frees the space of deleted files, that scrubbing costs no more than what
//! the disk really stores, and that a backlog of entries does not stay in memory.

use jangada_files::{Attributes, Span};
use tokio::sync::oneshot;

use super::*;
use crate::messages::call::Call;
use crate::{Client, EventKind};

/// More than is worth two snapshots.
const LARGE: usize = 17 << 20;
/// Long enough for whatever an idle server does after a deletion.
const A_WHILE: Duration = Duration::from_secs(30);

/// A server at the newest level, on a simulated disk.
struct Host {
    server: Replica,
    disk: ServerDisk,
}

impl Host {
    fn new(hub: &Arc<Hub>, id: ServerId, voters: &[ServerId], scrub: Option<Duration>) -> Self {
        let identity = Identity { cluster: Uuid::from_u128(7), server: id };
        let founding = PersistentState::founding(Configuration::new(voters.iter().copied()));
        let rng =
            crate::runtime::random::seeded_rng(1, &crate::runtime::random::RngStream::Client(0));
        Self::start(hub, id, ServerDisk::new(DiskKind::Simulated, identity, founding, rng), scrub)
    }

    fn start(hub: &Arc<Hub>, id: ServerId, disk: ServerDisk, scrub: Option<Duration>) -> Self {
        let server = start_with(hub, id, &new_disk(&[id]), |it| {
            it.machine =
                Rc::new(|| Box::new(FileStore::default().with_level(FeatureLevel::NEWEST)));
            it.storage = disk.storage().unwrap();
            it.scrub_period = scrub;
        });
        Self { server, disk }
    }

    async fn stop(mut self) -> ServerDisk {
        self.server.end(Duration::from_secs(1)).await;
        self.disk.server_stopped(true, self.server.clock().now());
        self.disk
    }

    fn client(&self) -> Client {
        self.server.handle().client()
    }

    fn count(&self, is_meant: fn(&EventKind) -> bool) -> usize {
        self.server.events().latest(usize::MAX).iter().filter(|it| is_meant(&it.kind)).count()
    }

    fn snapshots(&self) -> usize {
        self.count(|kind| matches!(kind, EventKind::Snapshotted { .. }))
    }

    /// Whether the disk still has the space of a large file in use.
    fn holds_much(&self) -> bool {
        let sizes = self.disk.sizes();
        sizes.log_bytes + sizes.chunk_bytes > LARGE as u64 / 4
    }
}

/// Returns content in which all chunks differ.
fn content(bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    for (number, block) in (1_u32..).zip(content.chunks_mut(4096)) {
        block[..4].copy_from_slice(&number.to_le_bytes());
    }
    content
}

/// Returns the only server of a cluster, which is at rest and has the file `large` in a snapshot.
async fn alone_with_large_file(hub: &Arc<Hub>) -> Host {
    let host = Host::new(hub, VOTERS[0], &VOTERS[..1], None);
    host.client().load_bytes("large", content(LARGE)).await.unwrap();
    host.server.clock().sleep(A_WHILE).await;
    assert!(host.holds_much() && host.snapshots() > 0);
    host
}

#[test]
fn idle_server_frees_a_replaced_file_and_comes_to_rest() {
    with_hub(async |hub| {
        let host = alone_with_large_file(&hub).await;
        let before = host.snapshots();
        host.client().read_bytes("large").await.unwrap();
        host.client().put_bytes("large", "small", Attributes::default()).await.unwrap();
        host.server.clock().sleep(A_WHILE).await;
        assert!(!host.holds_much(), "{:?}", host.disk.sizes());
        host.server.clock().sleep(10 * A_WHILE).await;
        assert_eq!(host.snapshots(), before + 2);
    });
}

#[test]
fn deletion_is_freed_after_a_restart() {
    with_hub(async |hub| {
        let host = alone_with_large_file(&hub).await;
        host.client().delete("large").await.unwrap();
        let host = Host::start(&hub, VOTERS[0], host.stop().await, None);
        host.server.clock().sleep(A_WHILE).await;
        assert!(!host.holds_much(), "{:?}", host.disk.sizes());
    });
}

#[test]
fn deleted_file_is_kept_for_its_download_and_freed_after_it() {
    with_hub(async |hub| {
        let host = alone_with_large_file(&hub).await;
        let client = host.client();
        let uuid = client.get("large", Span::From(0), 10).await.unwrap().file.info.uuid;
        client.delete("large").await.unwrap();
        for page in 1..5 {
            host.server.clock().sleep(A_WHILE).await;
            let read = client.read_page(uuid, page << 20..(page << 20) + 4).await.unwrap();
            assert_eq!(read[..], (page as u32 * 256 + 1).to_le_bytes());
        }
        let snapshots = host.snapshots();
        host.server.clock().sleep(3 * A_WHILE).await;
        assert!(!host.holds_much(), "{:?}", host.disk.sizes());
        assert_eq!(host.snapshots(), snapshots);
    });
}

/// The follower is down during the deletion, and learns of it only by a snapshot. Its chunks are in
/// packs, where a server that starts keeps them at first even if no snapshot has them.
#[test]
fn follower_frees_what_was_deleted_while_it_was_down() {
    for restarts in [false, true] {
        with_hub(async |hub| {
            let hosts = [0, 1].map(|place| Host::new(&hub, VOTERS[place], &VOTERS, None));
            let client = hosts[0].client();
            let clock = hosts[0].server.clock();
            client.load_bytes("large", content(LARGE)).await.unwrap();
            clock.sleep(A_WHILE).await;
            let late = Host::new(&hub, VOTERS[2], &VOTERS, None);
            clock.sleep(A_WHILE).await;
            assert!(late.holds_much());
            let disk = late.stop().await;
            client.delete("large").await.unwrap();
            clock.sleep(A_WHILE).await;
            assert!(!hosts.iter().any(Host::holds_much));
            let mut late = Host::start(&hub, VOTERS[2], disk, None);
            if restarts {
                clock.sleep(Duration::from_secs(3)).await;
                assert_eq!(late.count(|kind| matches!(kind, EventKind::Installed { .. })), 1);
                late = Host::start(&hub, VOTERS[2], late.stop().await, None);
            }
            clock.sleep(A_WHILE).await;
            assert!(!late.holds_much(), "restarts: {restarts}, {:?}", late.disk.sizes());
        });
    }
}

#[test]
fn copies_do_not_delay_the_scrubber() {
    const PERIOD: Duration = Duration::from_secs(2);
    with_hub(async |hub| {
        let others = [0, 1].map(|place| Host::new(&hub, VOTERS[place], &VOTERS, None));
        let client = others[0].client();
        client.load_bytes("original", content(40 * CHUNK_BYTES)).await.unwrap();
        for number in 0..100 {
            client.copy("original", &format!("copy {number}"), None).await.unwrap();
            if number % 25 == 0 {
                client.load_bytes(&format!("{number}"), vec![number; 20_000]).await.unwrap();
            }
        }
        others[0].server.clock().sleep(A_WHILE).await;
        // It gets the chunks with a snapshot. Those in the log would not rot.
        let mut host = Host::new(&hub, VOTERS[2], &VOTERS, Some(PERIOD));
        host.server.clock().sleep(A_WHILE).await;
        host.disk.inject_fault(DiskFault::Rot, true).unwrap();
        let storage = host.disk.storage().unwrap();
        let ids = [0, 25, 50, 75].map(|byte| ChunkId(blake3::hash(&[byte; 20_000]).into()));
        assert!(ids.iter().all(|id| storage.has_chunk(id) && storage.chunk(id).is_none()));
        host.server.clock().sleep(2 * PERIOD).await;
        assert!(ids.iter().all(|id| storage.chunk(id).is_some()));
    });
}

/// The period leaves a millisecond for each chunk, which is less than the pause between two steps.
#[test]
fn scrubber_keeps_its_period_with_many_small_chunks() {
    const PERIOD: Duration = Duration::from_millis(200);
    with_hub(async |hub| {
        let others = [0, 1].map(|place| Host::new(&hub, VOTERS[place], &VOTERS, None));
        // The records of files rot, too, and each corrupted chunk takes a step of its own. So there
        // is one file.
        let client = others[0].client();
        client.load_bytes("file", "").await.unwrap();
        let load = async |bytes: std::ops::Range<u8>| {
            for byte in bytes {
                client.append_bytes("file", vec![byte; 20_000]).await.unwrap();
            }
            others[0].server.clock().sleep(A_WHILE / 10).await;
        };
        // Only these rot, because the server gets them with a snapshot.
        load(0..4).await;
        for other in &others {
            compact(&other.server).await;
        }
        let mut host = Host::new(&hub, VOTERS[2], &VOTERS, Some(PERIOD));
        host.server.clock().sleep(A_WHILE / 10).await;
        load(4..200).await;
        // With equal snapshots, the others can also repair the records.
        for server in [&host.server, &others[0].server, &others[1].server] {
            compact(server).await;
        }
        host.server.clock().sleep(A_WHILE / 10).await;
        host.disk.inject_fault(DiskFault::Rot, true).unwrap();
        let storage = host.disk.storage().unwrap();
        let ids = [0, 1, 2, 3].map(|byte| ChunkId(blake3::hash(&[byte; 20_000]).into()));
        assert!(storage.chunk_count() >= 200 && ids.iter().all(|id| storage.chunk(id).is_none()));
        host.server.clock().sleep(2 * PERIOD).await;
        assert!(ids.iter().all(|id| storage.chunk(id).is_some()));
    });
}

#[test]
fn a_large_backlog_of_a_stalled_state_machine_leaves_the_memory() {
    for (commands, is_evicted) in [(2000, false), (4000, true)] {
        with_hub(async |hub| {
            let disk = Host::new(&hub, VOTERS[0], &VOTERS[..1], None).stop().await;
            let server = start_with(&hub, VOTERS[0], &new_disk(&VOTERS[..1]), |it| {
                it.machine = Rc::new(|| Box::new(Slow));
                it.storage = disk.storage().unwrap();
            });
            server.clock().sleep(A_WHILE).await;
            server.disturb(&Order::ApplyStall(server.id().into())).unwrap();
            let commands: Vec<_> = (0..commands).map(|_| Bytes::from(vec![1; 10 << 10])).collect();
            let call = |command: &Bytes| Call {
                request: Request::Write(command.clone()),
                reply: oneshot::channel().0.into(),
            };
            for batch in commands.chunks(100) {
                server.handle().0.call_queue.push(batch.iter().map(call));
                server.clock().sleep(Duration::from_millis(100)).await;
            }
            assert_eq!(commands[1000].is_unique(), is_evicted);
        });
    }
}
