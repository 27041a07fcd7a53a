//! The harness for this crate's tests: a store with one client, and shorthands for its commands.

pub(super) mod objects;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use uuid::Uuid;

use super::{
    Answer, ChunkStore, Command, ContentHash, FeatureLevel, FileInfo, FileStore, Limits, Query,
    Refusal, Reply, Request, RestoreError, open_session,
};

/// A store, its log so far, and a client that has one request in flight at a time.
pub(super) struct Harness {
    pub(super) store: FileStore,
    pub(super) log: Vec<Bytes>,
    /// The ID of the client's session.
    pub(super) session: u64,
    /// The serial number of the client's last request.
    pub(super) serial: u64,
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with(Limits::default())
    }

    pub(super) fn with(limits: Limits) -> Self {
        let store = FileStore::new(limits);
        let mut harness = Self { store, log: Vec::new(), session: 0, serial: 0 };
        harness.session = harness.open();
        harness
    }

    /// Returns a harness whose store is at the feature level that has locks.
    pub(super) fn with_locks() -> Self {
        let harness = Self::new();
        Self { store: harness.store.with_level(FeatureLevel::LOCKS), ..harness }
    }

    /// Opens a session, and returns its ID.
    pub(super) fn open(&mut self) -> u64 {
        match self.apply(open_session()) {
            Ok(Answer::SessionOpened { session }) => session,
            other => panic!("{other:?}"),
        }
    }

    /// Logs and applies a payload.
    pub(super) fn apply(&mut self, payload: impl Into<Bytes>) -> Reply {
        let payload = payload.into();
        self.log.push(payload.clone());
        Answer::decode(&self.store.apply(self.log.len() as u64, &payload))
    }

    /// Replaces the store with one that is restored from a snapshot of it.
    pub(super) fn restart_from_snapshot(&mut self) {
        // `freeze` begins a snapshot, which then yields its chunks one by one.
        let mut frozen = self.store.freeze();
        let mut restore = self.store.restore();
        while let Some((id, chunk)) = frozen.next_chunk() {
            restore.feed(id, &chunk.unwrap()).unwrap();
        }
        self.store = restore.finish(self.log.len() as u64).unwrap();
    }

    /// Returns the client's next request, which acknowledges all earlier ones.
    pub(super) fn request(&mut self, command: Command, data: &[u8]) -> Bytes {
        self.serial += 1;
        let Self { session, serial, .. } = *self;
        Request { session, serial, acknowledged: serial, command }.encode(data)
    }

    /// Applies a command as the client's next request. `data` is the content that the command
    /// writes.
    pub(super) fn run(&mut self, command: Command, data: &[u8]) -> Reply {
        let payload = self.request(command, data);
        self.apply(payload)
    }

    /// Creates a file whose uuid is `number`.
    pub(super) fn create(&mut self, number: u128, name: &str, data: &[u8]) -> Reply {
        self.run(create(number, name, data.len()), data)
    }

    pub(super) fn append(&mut self, file: &str, data: &[u8]) -> Reply {
        self.run(append(file), data)
    }

    pub(super) fn delete(&mut self, file: &str) -> Reply {
        self.run(delete(file), b"")
    }

    pub(super) fn rename(&mut self, file: &str, name: &str) -> Reply {
        self.run(rename(file, name), b"")
    }

    pub(super) fn stage(&mut self, upload: u128, offset: u64, data: &[u8]) -> Reply {
        self.run(Command::Stage { upload: uuid(upload), offset, onto: None }, data)
    }

    pub(super) fn query(&self, query: &Query) -> Reply {
        Answer::decode(&self.store.query(&query.encode()))
    }

    pub(super) fn stat(&self, file: &str) -> Result<FileInfo, Refusal> {
        match self.query(&Query::Stat { file: file.to_owned() })? {
            Answer::Stat(info) => Ok(info),
            other => panic!("{other:?}"),
        }
    }

    /// Reads the whole content of a file.
    pub(super) fn cat(&self, file: &str) -> Result<Vec<u8>, Refusal> {
        let uuid = self.stat(file)?.uuid;
        let mut read = Vec::new();
        loop {
            let offset = read.len() as u64;
            let bytes = content(self.query(&Query::Read { uuid, offset, limit: u64::MAX }))?;
            if bytes.is_empty() {
                return Ok(read);
            }
            read.extend_from_slice(&bytes);
        }
    }
}

/// Returns the bytes in the answer to a read.
pub(super) fn content(reply: Reply) -> Result<Bytes, Refusal> {
    match reply? {
        Answer::Content { bytes, .. } => Ok(bytes),
        other => panic!("{other:?}"),
    }
}

/// A chunk store in memory, and the IDs of the chunks of the latest snapshot, in order.
#[derive(Clone, Default)]
pub(super) struct MemoryChunkStore {
    pub(super) chunks: Rc<RefCell<BTreeMap<ContentHash, Bytes>>>,
    pub(super) snapshot: Rc<RefCell<Vec<ContentHash>>>,
}

impl ChunkStore for MemoryChunkStore {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.chunks.borrow().get(id).cloned()
    }

    fn has_chunk(&self, id: &ContentHash) -> bool {
        self.chunks.borrow().contains_key(id)
    }
}

impl MemoryChunkStore {
    /// Takes a snapshot of a store that uses this chunk store, and drops the chunks that are not
    /// part of that snapshot. Returns how many chunks were written. The other chunks were stored
    /// already, so the snapshot gave only their IDs.
    pub(super) fn take_snapshot(&self, store: &mut FileStore) -> usize {
        let mut frozen = store.freeze();
        let mut ids = Vec::new();
        let mut written = 0;
        while let Some((id, bytes)) = frozen.next_chunk() {
            ids.push(id);
            if let Some(bytes) = bytes {
                written += 1;
                self.chunks.borrow_mut().insert(id, bytes);
            }
        }

        self.chunks.borrow_mut().retain(|id, _| ids.contains(id));
        assert!(ids.iter().all(|id| self.has_chunk(id)));
        *self.snapshot.borrow_mut() = ids;

        // Let the store evict from memory the content that it can now read from the chunk store.
        frozen.mark_durable();
        while store.evict_next_block() {}
        written
    }

    /// Restores the latest snapshot, as of the log index `index`, into a new store with the limits
    /// and the chunk store of `template`.
    pub(super) fn restored(&self, template: &FileStore, index: u64) -> FileStore {
        self.try_restore(template, index).unwrap().0
    }

    /// Restores the latest snapshot like `restored`, and also returns how many chunks were read.
    pub(super) fn try_restore(
        &self,
        template: &FileStore,
        index: u64,
    ) -> Result<(FileStore, usize), RestoreError> {
        let mut restore = template.restore();
        let mut read = 0;
        for id in &*self.snapshot.borrow() {
            if !restore.skip(*id)? {
                restore.feed(*id, &self.chunk(id).unwrap())?;
                read += 1;
            }
        }
        Ok((restore.finish(index)?, read))
    }
}

/// Returns the configuration for property tests. Its seed is fixed, so every run checks the same
/// cases.
pub(super) fn cases(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

/// Returns one of the four names that random commands use. The numbers 0 to 3 give `dir0/0`,
/// `dir0/1`, `dir1/0` and `dir1/1`.
pub(super) fn name(number: u8) -> String {
    format!("dir{}/{}", number / 2, number % 2)
}

/// Generates commands with their data. They use only a few names and uuids, so that they collide.
pub(super) fn command() -> impl Strategy<Value = (Command, Vec<u8>)> {
    let name = || (0..4_u8).prop_map(name);
    let some_uuid = || (1..6_u128).prop_map(|number| uuid(number << 100));
    // The data is either small, or near the 16 KiB from which it is stored as a piece of its own.
    let data = || {
        let length = prop_oneof![0..300_usize, 15_000..18_000_usize];
        (length, 0..250_usize).prop_map(|(length, seed)| pattern(length, seed))
    };

    // Plain commands.
    let leaf = prop_oneof![
        3 => (some_uuid(), name(), data(), any::<bool>()).prop_map(|(uuid, name, data, replace)| {
            let size = data.len() as u64;
            (Command::Create { uuid, name, size, upload: None, replace }, data)
        }),
        4 => (name(), data()).prop_map(|(file, data)| (Command::Append { file }, data)),
        1 => name().prop_map(|file| (Command::Delete { file }, Vec::new())),
        1 => (name(), name()).prop_map(|(file, name)| (Command::Rename { file, name }, Vec::new())),
        // The offsets and sizes of uploads are multiples of a 9,000-byte slot, so that random
        // chunks often fit together. A chunk of two slots is large enough to be stored as a piece
        // of its own, and a chunk of one slot is not.
        6 => (some_uuid(), 0..4_u64, 1..3_usize, prop::option::of(some_uuid())).prop_map(
            |(upload, first_slot, slots, onto)| {
                let offset = first_slot * 9000;
                (Command::Stage { upload, offset, onto }, pattern(slots * 9000, 5))
            }
        ),
        1 => some_uuid().prop_map(|upload| (Command::Discard { upload }, Vec::new())),
        2 => (name(), some_uuid(), 1..4_u64).prop_map(|(file, upload, slots)| {
            (Command::AppendStaged { file, upload, size: slots * 9000 }, Vec::new())
        }),
        2 => (some_uuid(), name(), some_uuid(), 1..4_u64, any::<bool>()).prop_map(
            |(uuid, name, upload, slots, replace)| {
                let upload = Some(upload);
                let size = slots * 9000;
                (Command::Create { uuid, name, size, upload, replace }, Vec::new())
            }
        ),
    ];

    // Some commands get a condition, and some are gathered in batches.
    let condition = prop::option::weighted(0.3, (name(), 0..4_u64));
    let single = (leaf, condition).prop_map(|((command, data), condition)| match condition {
        Some((file, revision)) => (command.if_revision(file, revision), data),
        None => (command, data),
    });
    prop_oneof![
        10 => single.clone(),
        1 => (0..2_u8).prop_map(|from| {
            let [folder, name] = [from, 1 - from].map(|number| format!("dir{number}"));
            (Command::RenameFolder { folder, name }, Vec::new())
        }),
        2 => prop::collection::vec(single, 0..5).prop_map(|commands| {
            let commands = commands.iter().filter(|(command, _)| !command.is_barred_from_batches());
            let commands = commands.map(|(command, data)| (command.clone(), &data[..]));
            let (command, data) = Command::batch(commands);
            (command, data.to_vec())
        }),
    ]
}

/// Returns test data in which neighbouring bytes differ, and which differs for different seeds.
pub(super) fn pattern(length: usize, seed: usize) -> Vec<u8> {
    (0..length).map(|i| ((i + seed) % 251) as u8).collect()
}

pub(super) fn uuid(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// Returns a command that creates a file whose uuid is `number`.
pub(super) fn create(number: u128, name: &str, size: usize) -> Command {
    Command::Create {
        uuid: uuid(number),
        name: name.to_owned(),
        size: size as u64,
        upload: None,
        replace: false,
    }
}

/// Returns a command that creates a file, and replaces any file with that name.
pub(super) fn replace(number: u128, name: &str, size: usize) -> Command {
    Command::Create {
        uuid: uuid(number),
        name: name.to_owned(),
        size: size as u64,
        upload: None,
        replace: true,
    }
}

/// Returns a command that creates a file from a staged upload.
pub(super) fn create_from(number: u128, name: &str, size: u64, upload: u128) -> Command {
    Command::Create {
        uuid: uuid(number),
        name: name.to_owned(),
        size,
        upload: Some(uuid(upload)),
        replace: false,
    }
}

/// Returns a command that acquires a lock with a TTL of ten seconds.
pub(super) fn acquire(number: u128, name: &str) -> Command {
    Command::Acquire {
        uuid: uuid(number),
        name: name.to_owned(),
        ttl: Duration::from_secs(10),
        replace: false,
    }
}

pub(super) fn append(file: &str) -> Command {
    Command::Append { file: file.to_owned() }
}

pub(super) fn delete(file: &str) -> Command {
    Command::Delete { file: file.to_owned() }
}

pub(super) fn rename(file: &str, name: &str) -> Command {
    Command::Rename { file: file.to_owned(), name: name.to_owned() }
}
