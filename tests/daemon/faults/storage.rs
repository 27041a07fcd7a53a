//! This test fills the disk under a data directory that no server uses. Only root can mount it.

use std::sync::mpsc::channel;

use jangada::raft::{Configuration, Entry, Index, Payload, PersistentState, ServerId, Term, Time};
use jangada::storage::{DataDir, ExpectedIdentity, Identity};

use crate::process::SmallDisk;

/// Returns the entry at an index. It contains the index, and its length varies.
fn entry(index: u64) -> Entry {
    let text = format!("{index} ").repeat(1 + (index * 37 % 200) as usize);
    Entry { term: Term(1), payload: Payload::Command(text.into()) }
}

#[test]
fn the_log_resumes_when_a_full_disk_has_space_again() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("disk");
    let Some(disk) = SmallDisk::mount(path.clone(), 64) else { return };
    let path = path.join("data");
    let founding = PersistentState::founding(Configuration::new([ServerId(1)]));
    let identity = Identity { cluster: uuid::Uuid::from_u128(7), server: ServerId(1) };
    DataDir::create(&path, &identity, &founding).unwrap();
    let (woken, wakes) = channel();
    let directory = DataDir::open(&path, ExpectedIdentity::default()).unwrap();
    directory.on_progress(move || {
        let _ = woken.send(());
    });
    let mut storage = directory.storage();
    disk.fill(true);
    let mut next = 1;
    let mut moment = 0;
    let mut write = storage.append(Index(next), vec![entry(next)].into());
    while !storage.is_full() {
        moment += 1;
        let now = Time::from_nanos(moment);
        storage.sync(now);
        // In this order, because a full disk is reported together with the outcome of the write.
        while storage.durable(now).unwrap().write < write && !storage.is_full() {
            wakes.recv().unwrap();
        }
        if !storage.is_full() {
            next += 1;
            write = storage.append(Index(next), vec![entry(next)].into());
        }
    }
    let durable = storage.durable(Time::default()).unwrap();
    assert!(directory.is_full() && durable.last < Index(next) && next > 10_000, "{next}");
    assert_eq!(storage.read(Index(next - 1), Index(next), u64::MAX).len(), 1, "reads go on");
    disk.fill(false);
    while storage.durable(Time::from_nanos(u64::MAX)).unwrap().write < write {
        wakes.recv().unwrap();
    }
    assert!(!directory.is_full());
    drop(storage);
    directory.close().unwrap();
    let directory = DataDir::open(&path, ExpectedIdentity::default()).unwrap();
    let kept = directory.storage().load().persistent;
    assert_eq!(kept.log.len() as u64, next);
}
