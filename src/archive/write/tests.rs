//! This runs an archiver beside one server, in virtual time. `jangada-whole` has it in clusters.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use jangada_client::internal::FrameWriter;
use jangada_engine::{ClockKind, Replica, ReplicaOptions, run};
use jangada_raft::{Configuration, PersistentState, ServerId};
use jangada_storage::{Identity, MemoryDisk};

use super::*;
use crate::store::MemoryBucket;

#[test]
fn a_point_that_fails_after_its_export_is_not_tried_again_before_the_next_interval() {
    let (exports, server) = (Arc::new(AtomicUsize::new(0)), ServerId(1));
    let count = exports.clone();
    let cut_short: Export = Box::new(move || {
        count.fetch_add(1, Relaxed);
        let (pieces, backup) = mpsc::channel(1);
        pieces.try_send(Ok(FrameWriter::default().frame(b"{}"))).unwrap();
        backup
    });
    let work = async move {
        let disk = MemoryDisk::new(&PersistentState::founding(Configuration::new([server])));
        let identity = Identity { cluster: Uuid::max(), server };
        let replica = Replica::start(ReplicaOptions::new(identity, 1, Box::new(disk))).unwrap();
        let key = "k".repeat(32).parse().unwrap();
        let archive = Archive::new(Arc::new(MemoryBucket::default()), key);
        archive.check().await.unwrap();
        let interval = Duration::from_secs(60);
        let archiver = Archiver {
            archive,
            plan: Plan { interval, retention: "all for 1d".parse().unwrap(), grace: interval },
            blob_bytes: BLOB_BYTES,
            server: replica.handle(),
            machine: Some(("tally".to_owned(), cut_short)),
            identity: Box::new(String::new),
            clock: Arc::new(Duration::default),
            random: Arc::new(Uuid::max),
            progress: Progress::default(),
        };
        timeout(interval * 3 / 2, archiver.run()).await.unwrap_err();
    };
    run(ClockKind::Virtual, work).unwrap();
    assert_eq!(exports.load(Relaxed), 2);
}
