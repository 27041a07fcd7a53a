//! The file store as a replicated state machine.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use jangada_files::{Answer, ChunkStore, ContentHash, FileName, FileStore, RestoreError};
use jangada_raft::{ChunkId, Index, MachineName, Payload, Time};
use jangada_storage::{ChunkReader, ChunkWalk, Snapshot, Storage, StorageError, list_id};

use super::chunk_reader::TrackingChunkReader;
use super::{StateMachine, StateRestorer, StateSnapshot};

impl StateMachine for FileStore {
    fn name(&self) -> Option<&str> {
        Some(MachineName::FILES.as_str())
    }

    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes {
        FileStore::apply(self, index.0, command)
    }

    fn prepare(&mut self, index: Index, command: &Bytes) -> bool {
        FileStore::prepare(self, index.0, command)
    }

    fn apply_without_reply(&mut self, index: Index, command: &Bytes) {
        FileStore::apply_without_reply(self, index.0, command);
    }

    fn query(&self, query: &Bytes) -> Bytes {
        FileStore::query(self, query)
    }

    fn digest(&self) -> [u8; 32] {
        FileStore::digest(self).0
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        FileStore::last_executed(self)
    }

    fn state_hash(&self) -> Option<u64> {
        Some(FileStore::state_hash(self))
    }

    fn size(&self) -> (u64, u64) {
        FileStore::size(self)
    }

    fn describe(&self, command: &Bytes) -> String {
        FileStore::describe(self, command)
    }

    fn is_refusal(&self, answer: &Bytes) -> bool {
        Answer::decode(answer).is_err()
    }

    fn makes_room(&self) -> fn(&Bytes) -> bool {
        jangada_files::makes_room
    }

    fn skip(&mut self, index: Index) {
        FileStore::advance_applied(self, index.0);
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(FileStore::freeze(self)))
    }

    fn snapshot_with_lists(&self, length: usize) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(self.freeze_with_lists(length, |list| ContentHash(list_id(list).0))))
    }

    fn dismantle(&mut self) -> bool {
        FileStore::dismantle(self)
    }

    fn release(&mut self) -> bool {
        FileStore::evict_next_block(self)
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(FileStore::restore(self)))
    }

    fn set_chunk_reader(&mut self, chunks: Box<dyn ChunkReader>) {
        self.set_chunk_store(Box::new(Chunks(chunks)));
    }

    fn prune_removed(&mut self, index: Index) {
        FileStore::prune_removed(self, index.0);
    }

    fn chunks_in_use(&mut self, now: Time) -> BTreeSet<ChunkId> {
        let chunks = FileStore::chunks_in_use(self, now.since(Time::default()));
        chunks.into_iter().map(|hash| ChunkId(hash.0)).collect()
    }

    fn file_store(&self) -> Option<&FileStore> {
        Some(self)
    }
}

/// Where a file store reads its contents: the chunks of the server's storage.
struct Chunks(Box<dyn ChunkReader>);

impl ChunkStore for Chunks {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.0.chunk(&ChunkId(id.0))
    }

    fn chunk_range(&self, id: &ContentHash, place: Range<usize>) -> Option<Bytes> {
        self.0.chunk_range(&ChunkId(id.0), place)
    }

    fn has_chunk(&self, id: &ContentHash) -> bool {
        self.0.has_chunk(&ChunkId(id.0))
    }
}

impl StateSnapshot for jangada_files::FrozenStore {
    fn prepare(&mut self) -> bool {
        jangada_files::FrozenStore::prepare(self)
    }

    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        jangada_files::FrozenStore::next_chunk(self).map(|(hash, bytes)| (ChunkId(hash.0), bytes))
    }

    fn mark_durable(self: Box<Self>) {
        jangada_files::FrozenStore::mark_durable(*self);
    }
}

impl StateRestorer for jangada_files::Restore {
    fn skip(&mut self, id: ChunkId) -> Result<bool, String> {
        jangada_files::Restore::skip(self, ContentHash(id.0)).map_err(|error| error.to_string())
    }

    fn feed(&mut self, id: ChunkId, chunk: &Bytes) -> Result<(), String> {
        let fed = jangada_files::Restore::feed(self, ContentHash(id.0), chunk);
        fed.map_err(|error| error.to_string())
    }

    fn finish(self: Box<Self>, index: Index) -> Result<Box<dyn StateMachine>, String> {
        match jangada_files::Restore::finish(*self, index.0) {
            Ok(store) => Ok(Box::new(store)),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Restores the files as a server does when it starts from this storage, without those that only
/// `lost` chunks describe. Then it replaces the snapshot: the server would need these chunks.
/// Returns how many files are missing, and the names of those whose content is damaged.
///
/// # Errors
/// If the server needs another lost chunk: one that describes sessions or uploads, or the content
/// of a file that an entry of the log appends to.
#[doc(hidden)]
pub fn recover_files(
    storage: &mut dyn Storage,
    lost: &[ChunkId],
) -> Result<(u64, Vec<FileName>), StorageError> {
    let Some(Snapshot { meta, chunks }) = storage.snapshot() else { return Ok((0, Vec::new())) };
    let (mut store, missed) = (FileStore::default(), Rc::new(Cell::new(None)));
    if let Some(chunks) = storage.chunks() {
        let lost = Rc::clone(&missed);
        store.set_chunk_reader(Box::new(TrackingChunkReader {
            chunks,
            lost,
            has_read: Rc::default(),
        }));
    }
    let invalid = |error: RestoreError| StorageError::Snapshot(error.to_string());
    let (mut restore, mut skipped) = (FileStore::restore(&store), None);
    let mut walk = ChunkWalk::new(chunks);
    while let Some(id) = &walk.next_leaf(storage) {
        let hash = ContentHash(id.0);
        if restore.skip(hash).map_err(invalid)? {
            continue;
        }
        match storage.chunk(id) {
            Some(bytes) => restore.feed(hash, &bytes).map_err(invalid)?,
            None if lost.contains(id) => {
                restore.skip_lost();
                skipped = Some(*id);
            }
            None => return Err(storage.chunk_error(*id)),
        }
    }
    let missing = match skipped {
        Some(chunk) => restore.accept_losses().ok_or_else(|| storage.chunk_error(chunk))?,
        None => 0,
    };
    let last = meta.last_included.index;
    store = restore.finish(last.0).map_err(invalid)?;
    if skipped.is_some() {
        let (mut frozen, mut chunks) = (store.freeze(), Vec::new());
        while let Some((id, bytes)) = StateSnapshot::next_chunk(&mut frozen) {
            chunks.push(id);
            if let Some(bytes) = bytes {
                storage.put_chunk(id, bytes);
            }
        }
        storage.sync(Time::default());
        storage.save_snapshot(Snapshot { meta, chunks: chunks.into() }, true);
    }
    let entries = storage.read(last, Index(u64::MAX), u64::MAX);
    for (index, entry) in (last.next().0..).zip(entries.iter()) {
        if let Payload::Command(command) = &entry.payload {
            FileStore::apply_without_reply(&mut store, index, command);
        }
    }
    let lost: BTreeSet<_> = lost.iter().map(|id| ContentHash(id.0)).collect();
    match missed.get() {
        Some(chunk) => Err(storage.chunk_error(chunk)),
        None => Ok((missing, store.files_with_chunks(&lost))),
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;
    use uuid::Uuid;

    use super::*;
    use jangada_files::{Command, Request, open_session};
    use jangada_raft::{
        Configuration, Entry, PersistentState, Position, ServerId, SnapshotMeta, Term,
    };
    use jangada_storage::{DiskKind, Identity, ServerDisk};

    fn request(serial: u64, command: Command, data: &[u8]) -> Bytes {
        Request { session: 1, serial, acknowledged: serial, command }.encode(data)
    }

    fn create(uuid: Uuid, name: &str, data: &[u8]) -> Command {
        let (name, size) = (name.to_owned(), data.len() as u64);
        Command::Create { uuid, name, size, upload: None, replace: false }
    }

    /// Returns a storage with a snapshot of this store, which covers the entries up to `last`. It
    /// has lost one of the chunks.
    fn storage_of(store: &FileStore, last: u64, lost: ChunkId) -> Box<dyn Storage> {
        let identity = Identity { cluster: Uuid::nil(), server: ServerId(1) };
        let founding = PersistentState::founding(Configuration::new([identity.server]));
        let rng = ChaCha8Rng::seed_from_u64(1);
        let disk = ServerDisk::new(DiskKind::Simulated, identity, founding, rng);
        let mut storage = disk.storage().unwrap();
        storage.save_vote(Term(1), None);
        let (mut frozen, mut chunks) = (store.freeze(), Vec::new());
        while let Some((id, bytes)) = StateSnapshot::next_chunk(&mut frozen) {
            chunks.push(id);
            storage.put_chunk(id, bytes.filter(|_| id != lost).unwrap_or_default());
        }
        assert!(chunks.contains(&lost));
        storage.sync(Time::default());
        let last_included = Position::new(Term(1), Index(last));
        let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
        storage.save_snapshot(Snapshot { meta, chunks: chunks.into() }, false);
        storage
    }

    /// Recovers the files of a server whose disk has lost the content of the file `old`. The
    /// command is in its log, after the snapshot.
    fn recovered_after(
        command: Command,
        data: &[u8],
    ) -> Result<(u64, Vec<FileName>), StorageError> {
        let (content, mut store) = ([7_u8; 20_000], FileStore::default());
        let old = request(1, create(Uuid::from_u128(1), "old", &content), &content);
        for (index, payload) in (1..).zip([open_session(), old]) {
            FileStore::apply(&mut store, index, &payload);
        }
        let lost = ChunkId(blake3::hash(&content).into());
        let mut storage = storage_of(&store, 2, lost);
        let payload = Payload::Command(request(2, command, data));
        storage.append(Index(3), vec![Entry { term: Term(1), payload }].into());
        recover_files(&mut *storage, &[lost])
    }

    #[test]
    fn damaged_files_have_their_latest_names() {
        let rename = Command::Rename { file: "old".to_owned(), name: "new".to_owned() };
        assert_eq!(recovered_after(rename, b""), Ok((0, vec![FileName::new("new").unwrap()])));
    }

    /// The hash of content that is a single piece can only be continued from its bytes.
    #[test]
    fn content_that_the_log_appends_to_is_needed() {
        let append = Command::Append { file: "old".to_owned() };
        let needed = recovered_after(append, b"more");
        assert!(matches!(needed, Err(StorageError::ChunkLost { .. })), "{needed:?}");
    }

    /// The lost chunk describes some of the files. What follows it is the content of one of them,
    /// and looks like records of sessions.
    #[test]
    fn files_are_recovered_without_those_that_a_lost_chunk_describes() {
        const FILES: u64 = 5000;
        let (content, mut store) = ([2_u8; 100_000], FileStore::default());
        FileStore::apply(&mut store, 1, &open_session());
        for number in 0..FILES {
            let uuid = Uuid::from_u64_pair(number.wrapping_mul(0x9e37_79b9_7f4a_7c15), number);
            let data = if number == 0 { &content[..] } else { &[] };
            let create = create(uuid, &format!("f{number}"), data);
            FileStore::apply(&mut store, number + 2, &request(number + 1, create, data));
        }
        let mut frozen = store.freeze();
        // The first chunk has only the version.
        let chunks = [(); 2].map(|()| StateSnapshot::next_chunk(&mut frozen).unwrap().0);
        let lost = chunks[1];
        let mut storage = storage_of(&store, FILES + 1, lost);
        let (missing, damaged) = recover_files(&mut *storage, &[lost]).unwrap();
        assert!((1..FILES).contains(&missing) && damaged.is_empty(), "{missing} {damaged:?}");
        let again = recover_files(&mut *storage, &[]);
        assert_eq!(again, Ok((0, Vec::new())), "a server can start from it");
    }
}
