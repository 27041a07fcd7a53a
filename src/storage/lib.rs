//! This crate stores what a Raft server must not forget: its term and vote, its log, and the
//! snapshot that replaces the beginning of the log. Servers use it through the trait [`Storage`].
//!
//! Writes are asynchronous. A server writes, requests an fsync and carries on; the storage reports
//! later what is durable. A crash loses whatever was written but not fsynced.
//!
//! **Snapshots (section 7 of the Raft paper).** A [`Snapshot`] consists of metadata and a sequence
//! of chunks. A chunk has at most [`MAX_CHUNK_BYTES`], and is identified by the hash of its bytes,
//! so that data shared by two snapshots is written and stored once. A server saves a snapshot in
//! three steps:
//!
//! 1. It stores the missing chunks with `put_chunk`, and waits until they are durable.
//! 2. It writes the snapshot itself with `save_snapshot`. That is one write to the log, with a
//!    32-byte ID for each chunk. The snapshot of a large file store has the IDs of *lists* instead,
//!    which are chunks that refer to other chunks (`lists.rs`).
//! 3. Immediately or later, it [compacts](Storage::compact) the log, at most up to the snapshot's
//!    last entry. It keeps some entries for followers that lag.
//!
//! A snapshot from a leader is saved in the same way as the server's own, except that it may
//! replace the whole log (see `keep_log` in `save_snapshot`). The *base* of the log is the position
//! just before its first entry, and advances when the log is compacted or replaced.
//!
//! **Chunk retention.** The storage keeps the chunks of the latest snapshot and of the one before
//! it, which may still be on its way to a peer. If two newer snapshots are saved during a transfer,
//! the transfer is abandoned, and the next transfer needs to send only the chunks that differ.
//! Chunks that no snapshot references yet are kept until another snapshot is durable or
//! [`discard_chunks`](Storage::discard_chunks) is called, so that a transfer interrupted by a crash
//! resumes where it stopped. Chunks of deleted files that are still being read are
//! [pinned](Storage::pin_chunks).
//!
//! **Reserve.** A disk may set some space aside, so that a server can still save a snapshot and
//! compact its log when the disk is full ([`Reserve`]).
//!
//! | storage | used for |
//! |---|---|
//! | [`MemoryDisk`] | the sandbox: the crash semantics of a disk, and nothing else |
//! | `SegmentLog` | real disks: a log on top of the trait `Disk`, in `segments/` |
//!
//! A [`DataDir`] runs the segment log on files. The simulation runs it on a `SimulatedDisk`, which
//! injects disk faults ([`DiskFault`]). The same tests run on both. The segment log follows these
//! rules:
//!
//! - Term, vote and entries are records of one log, so one fsync covers them all.
//! - Durable data is never overwritten while it is needed. A record's checksum includes its
//!   location, so a record in the wrong place is invalid.
//! - A torn end of the log is truncated. If there is corruption before the end, the server does not
//!   start, unless the corruption affects only entries that a snapshot of the file store covers.
//! - The contents of the file store's files are written only once, to the log. A snapshot refers to
//!   those slices of the log instead of copying them.
//! - A snapshot is a tree of chunks, and shares whatever has not changed with the one before it.
//! - A failed fsync stops the server, but a full disk does not.
//! - A disk that has lost everything is refused, because a server with an empty log and its old ID
//!   could vote twice in a term.

#![forbid(unsafe_code)]
#![cfg_attr(not(feature = "disk"), allow(dead_code, reason = "only processes use some parts"))]

mod corruption;
#[cfg(feature = "disk")]
mod directory;
mod disk;
mod error;
mod fault;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod identity;
#[doc(hidden)]
pub mod internal;
mod label;
mod lists;
mod memory;
mod memory_log;
mod salvage;
mod segments;
mod server_disk;
mod simulated;
mod snapshots;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_raft::{ChunkId, Entries, Index, PersistentState, ServerId, Term, Time};

use disk::DiskFiles;

#[cfg(feature = "disk")]
pub use directory::{DataDir, DataDirError, DiskMetrics, ExpectedIdentity, Inspection, inspect};
pub use disk::{DiskError, DiskUsage, FileId};
pub use error::{StorageError, TornTail};
pub use fault::{DiskFault, DiskKind};
pub use identity::Identity;
pub use label::MachineMismatch;
pub use memory::MemoryDisk;
pub use salvage::Salvage;
pub use segments::{LogDumpLine, LogSummary};
pub use snapshots::Snapshot;

// The items below serve the other crates of the workspace, and are not part of the public API.
use label::Label;

/// The maximum size of a snapshot chunk, in bytes.
pub const MAX_CHUNK_BYTES: usize = 1 << 20;

/// Reads the chunks of snapshots.
pub trait ChunkReader {
    /// Returns the bytes of a chunk. Returns `None` if the chunk is not stored, or if its data on
    /// the disk is corrupted.
    fn chunk(&self, id: &ChunkId) -> Option<Bytes>;

    /// Reads a byte range of a chunk, without verifying it against the chunk's hash. Returns `None`
    /// if the bytes are not stored, or if reading the whole chunk with `chunk` would be just as
    /// cheap.
    fn chunk_range(&self, _id: &ChunkId, _place: Range<usize>) -> Option<Bytes> {
        None
    }

    /// Returns whether a chunk is stored, whether durable or not.
    fn has_chunk(&self, id: &ChunkId) -> bool;
}

/// A server's term and vote, log and snapshot.
pub trait Storage: ChunkReader {
    /// Returns the state on the disk. Called once, when a server starts.
    fn load(&self) -> Recovered;

    /// Writes `current_term` and `voted_for`.
    fn save_vote(&mut self, term: Term, voted_for: Option<ServerId>) -> WriteId;

    /// Clears the flag `recovering`. While that flag is set, a server that joined with an empty
    /// disk neither votes nor acknowledges entries.
    fn save_recovered(&mut self) -> WriteId;

    /// Removes every entry from `first` on and writes `entries` in their place, as one write.
    /// Entries that have been compacted cannot be replaced.
    fn append(&mut self, first: Index, entries: Entries) -> WriteId;

    /// Returns the entries after `after`, up to and including `last`, whether durable or not.
    /// Returns as many entries as fit into `max_bytes` of payload, but at least one if there is
    /// any.
    ///
    /// Returns no entries if `after` is before the log's base, because the log does not reach that
    /// far back. If the entries on the disk are corrupted, fewer are returned, and
    /// [`durable`](Self::durable) fails from then on.
    fn read(&self, after: Index, last: Index, max_bytes: u64) -> Entries;

    /// Allows entries up to `to` to be evicted from memory: they are committed, and only a server
    /// that lags will read them again.
    fn evict_entries(&mut self, _to: Index) {}

    /// Tells the storage whether the large entries that are written from now on are likely to be
    /// read soon. If not, it need not keep them in the page cache.
    #[doc(hidden)]
    fn expect_reads(&mut self, _is_likely: bool) {}

    /// Stores a chunk of at most [`MAX_CHUNK_BYTES`], whose hash must be `id`. Writes nothing if
    /// the chunk is already stored and can be read. Chunk writes are numbered separately from the
    /// log's writes, so the log never waits for them.
    fn put_chunk(&mut self, id: ChunkId, bytes: Bytes) -> ChunkWrite;

    /// Replaces a stored chunk that cannot be [read](ChunkReader::chunk). The bytes must have the
    /// hash `id`.
    fn replace_chunk(&mut self, id: ChunkId, bytes: Bytes) -> ChunkWrite {
        self.put_chunk(id, bytes)
    }

    /// Returns the bytes of a corrupted chunk, if the storage can reconstruct them.
    #[doc(hidden)]
    fn reconstruct_chunk(&self, _id: &ChunkId) -> Option<Bytes> {
        None
    }

    /// Returns the bytes that are stored for a chunk, even if they do not match its hash.
    #[doc(hidden)]
    fn unverified_chunk(&self, _id: &ChunkId) -> Option<Bytes> {
        None
    }

    /// Makes a chunk that cannot be [read](ChunkReader::chunk) count as stored, so that snapshots
    /// can refer to it. Any remains of the chunk stay on the disk, because the read error may be
    /// temporary. Returns `None` if the storage cannot do that.
    #[doc(hidden)]
    fn keep_lost_chunk(&mut self, _id: ChunkId) -> Option<ChunkWrite> {
        None
    }

    /// Returns a chunk that the storage could not read when it was opened, or when it collected
    /// garbage. Each such loss is reported once.
    fn take_lost_chunk(&mut self) -> Option<ChunkId> {
        None
    }

    /// Returns the error for a required chunk that cannot be [read](ChunkReader::chunk), with its
    /// location if the storage has locations.
    fn chunk_error(&self, id: ChunkId) -> StorageError {
        StorageError::ChunkLost { chunk: id, unreadable: None }
    }

    /// Saves a snapshot, which stands for the log up to its last entry, as one write. All its
    /// chunks must be durable already.
    ///
    /// If `keep_log` is true, the snapshot's last entry must be in the
    /// log, and the whole log is kept until it is [compacted](Self::compact). Otherwise the whole
    /// log is dropped, and the snapshot's last entry becomes the log's base.
    ///
    /// Once this write is durable, only this snapshot and the previous one are kept. Chunks that
    /// were put before this call are dropped unless one of these two references them.
    fn save_snapshot(&mut self, snapshot: Snapshot, keep_log: bool) -> WriteId;

    /// Returns the latest snapshot, whether durable or not, if one was ever saved.
    fn snapshot(&self) -> Option<Snapshot>;

    /// Removes the log up to and including `to`, which the snapshot must cover. Does nothing if
    /// these entries have been removed before. Space is freed gradually, and a crash may bring
    /// removed entries back.
    fn compact(&mut self, to: Index);

    /// Drops every chunk that neither a retained snapshot nor `except` references, including those
    /// put for a snapshot that is not saved yet.
    ///
    /// `except` lists the chunks of a snapshot that is being received from a leader. These chunks
    /// are kept until the next call, or until a snapshot replaces the log.
    ///
    /// A server calls this once it knows which chunks a leader's snapshot has. It takes no snapshot
    /// of its own while it receives that one, so at most one snapshot is in progress.
    fn discard_chunks(&mut self, except: BTreeSet<ChunkId>);

    /// Keeps these chunks even if no snapshot references them any more,
    /// until the next call or a crash. This does not store a chunk that is missing.
    fn pin_chunks(&mut self, _chunks: BTreeSet<ChunkId>) {}

    /// Returns how many IDs a list of chunks should have on average, or `None` if the storage does
    /// not support lists.
    ///
    /// A storage that supports lists keeps every chunk that a list refers to for as long as it
    /// keeps the list, and [reads](ChunkReader::chunk) lists from memory. The caller must put the
    /// chunks first, and then the list that refers to them.
    #[doc(hidden)]
    fn list_length(&self) -> Option<usize> {
        None
    }

    /// Returns about how many chunks are stored, if the storage supports lists.
    #[doc(hidden)]
    fn chunk_count(&self) -> usize {
        0
    }

    /// Returns the next stored chunk or list after `cursor`, and advances the cursor. The server
    /// uses this to check its chunks for corruption. The cursor may start at any value.
    ///
    /// Repeated calls cycle through all chunks, and return each once per cycle, however
    /// often it is referenced. Returns `None` if this call found no chunk to read, or if the
    /// storage does not support lists.
    #[doc(hidden)]
    fn next_chunk(&self, _cursor: &mut u64) -> Option<ChunkId> {
        None
    }

    /// Returns the total size of the files that are kept because they hold chunks.
    #[doc(hidden)]
    fn chunk_bytes(&self) -> u64 {
        0
    }

    /// Reads a list from the disk, and returns whether it has to be
    /// [replaced](Self::replace_chunk).
    #[doc(hidden)]
    fn is_list_corrupted(&self, _id: &ChunkId) -> bool {
        false
    }

    /// Requests that everything written so far become durable.
    fn sync(&mut self, now: Time);

    /// Returns what is durable now.
    ///
    /// # Errors
    /// If the storage has failed. The server must stop: nothing it writes from now on will be kept,
    /// and its latest writes may be lost.
    fn durable(&mut self, now: Time) -> Result<Durable, StorageError>;

    /// Returns whether a write is waiting for space on a full disk. The write is retried; until it
    /// succeeds nothing becomes durable, so new writes are best refused.
    fn is_full(&self) -> bool {
        false
    }

    /// Returns the state of the *reserve*, the space that the disk sets aside for when it is full.
    fn reserve(&self) -> Reserve {
        Reserve::None
    }

    /// Returns the bytes that are left of the reserve and the reserve's full size, or `None` if the
    /// disk has no reserve.
    #[doc(hidden)]
    fn reserve_bytes(&self) -> Option<(u64, u64)> {
        None
    }

    /// Returns how many bytes of large entries still fit on the disk, or `None` if the disk cannot
    /// tell. This is less than the free space, because some space is held back for small entries.
    /// As a side effect, finding little space makes the storage collect garbage more eagerly.
    #[doc(hidden)]
    fn measure_free_space(&mut self) -> Option<u64> {
        None
    }

    /// Returns whether a snapshot should be saved now and the whole log compacted. If so, the
    /// storage may start a new segment for that snapshot. There are two possible reasons:
    ///
    /// - The disk is nearly full, and compaction would free much space.
    /// - A segment that the log still needs holds a corrupted chunk.
    ///
    /// `unsaved` is the size of the entries after the latest snapshot.
    #[doc(hidden)]
    fn prepare_to_shrink_log(&mut self, _unsaved: u64) -> bool {
        false
    }

    /// Allows the writes that are waiting for space on a full disk to use up to three quarters of
    /// the reserve, or more if they are small. Returns whether there are writes to retry now.
    fn use_reserve(&mut self) -> bool {
        false
    }

    /// Returns when the result of [`durable`](Storage::durable) will next change, if the storage
    /// knows in advance.
    fn deadline(&self) -> Option<Time>;

    /// Returns a reader of the chunks for use outside the server, such as in its state machine. If
    /// this is `None`, state machines keep all their data in memory.
    fn chunks(&self) -> Option<Box<dyn ChunkReader>> {
        None
    }

    /// Returns the label, through which the name of the storage's state machine is read and
    /// written. Returns `None` if the storage keeps no such name.
    #[doc(hidden)]
    fn label(&self) -> Option<Rc<dyn Label>> {
        None
    }
}

/// The state of the space that a disk reserves for when it is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reserve {
    /// The disk has no reserve.
    None,
    /// The full reserve is available.
    Whole,
    /// Part of the reserve was needed, and there has been no space to replenish it since.
    Spent,
}

/// The state recovered from a disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovered {
    /// Term, vote, snapshot and log.
    pub persistent: PersistentState,
    /// The torn tail that was cut off, if there was one.
    pub torn: Option<TornTail>,
}

/// The sequence number of a write of a vote, entries or a snapshot. Later writes have higher
/// numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct WriteId(pub u64);

/// The sequence number of a chunk write. The numbers never decrease, but may repeat, because
/// putting a chunk that is already stored writes nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ChunkWrite(pub u64);

/// How much of a storage is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Durable {
    /// Every write up to this one is durable.
    pub write: WriteId,
    /// The server's `current_term` at the time of the last durable change to the log: an append, or
    /// a snapshot that replaced the log. A later vote does not raise this term, because a vote does
    /// not show that any entry of its term is durable.
    pub term: Term,
    /// The index of the log's last entry as of `write`. The snapshot may cover that entry.
    pub last: Index,
    /// Every chunk write up to this one is durable.
    pub chunks: ChunkWrite,
}

/// How fast a disk of a sandbox syncs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskSpeed {
    /// Each sync takes this long; with zero it completes immediately.
    Latency(Duration),
    /// No sync ever completes.
    Stalled,
}

impl Default for DiskSpeed {
    fn default() -> Self {
        DiskSpeed::Latency(Duration::ZERO)
    }
}

impl<S: ChunkReader> ChunkReader for Rc<RefCell<S>> {
    fn chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.borrow().chunk(id)
    }

    fn chunk_range(&self, id: &ChunkId, place: Range<usize>) -> Option<Bytes> {
        self.borrow().chunk_range(id, place)
    }

    fn has_chunk(&self, id: &ChunkId) -> bool {
        self.borrow().has_chunk(id)
    }
}

/// Lets a server share its storage with another owner, such as the `DataDir` that reports on it.
impl<S: Storage + 'static> Storage for Rc<RefCell<S>> {
    fn load(&self) -> Recovered {
        self.borrow().load()
    }

    fn save_vote(&mut self, term: Term, voted_for: Option<ServerId>) -> WriteId {
        self.borrow_mut().save_vote(term, voted_for)
    }

    fn save_recovered(&mut self) -> WriteId {
        self.borrow_mut().save_recovered()
    }

    fn append(&mut self, first: Index, entries: Entries) -> WriteId {
        self.borrow_mut().append(first, entries)
    }

    fn read(&self, after: Index, last: Index, max_bytes: u64) -> Entries {
        self.borrow().read(after, last, max_bytes)
    }

    fn evict_entries(&mut self, to: Index) {
        self.borrow_mut().evict_entries(to);
    }

    fn expect_reads(&mut self, is_likely: bool) {
        self.borrow_mut().expect_reads(is_likely);
    }

    fn put_chunk(&mut self, id: ChunkId, bytes: Bytes) -> ChunkWrite {
        self.borrow_mut().put_chunk(id, bytes)
    }

    fn replace_chunk(&mut self, id: ChunkId, bytes: Bytes) -> ChunkWrite {
        self.borrow_mut().replace_chunk(id, bytes)
    }

    fn reconstruct_chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.borrow().reconstruct_chunk(id)
    }

    fn unverified_chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.borrow().unverified_chunk(id)
    }

    fn keep_lost_chunk(&mut self, id: ChunkId) -> Option<ChunkWrite> {
        self.borrow_mut().keep_lost_chunk(id)
    }

    fn take_lost_chunk(&mut self) -> Option<ChunkId> {
        self.borrow_mut().take_lost_chunk()
    }

    fn chunk_error(&self, id: ChunkId) -> StorageError {
        self.borrow().chunk_error(id)
    }

    fn save_snapshot(&mut self, snapshot: Snapshot, keep_log: bool) -> WriteId {
        self.borrow_mut().save_snapshot(snapshot, keep_log)
    }

    fn snapshot(&self) -> Option<Snapshot> {
        self.borrow().snapshot()
    }

    fn compact(&mut self, to: Index) {
        self.borrow_mut().compact(to);
    }

    fn discard_chunks(&mut self, except: BTreeSet<ChunkId>) {
        self.borrow_mut().discard_chunks(except);
    }

    fn pin_chunks(&mut self, chunks: BTreeSet<ChunkId>) {
        self.borrow_mut().pin_chunks(chunks);
    }

    fn list_length(&self) -> Option<usize> {
        self.borrow().list_length()
    }

    fn chunk_count(&self) -> usize {
        self.borrow().chunk_count()
    }

    fn next_chunk(&self, cursor: &mut u64) -> Option<ChunkId> {
        self.borrow().next_chunk(cursor)
    }

    fn chunk_bytes(&self) -> u64 {
        self.borrow().chunk_bytes()
    }

    fn is_list_corrupted(&self, id: &ChunkId) -> bool {
        self.borrow().is_list_corrupted(id)
    }

    fn sync(&mut self, now: Time) {
        self.borrow_mut().sync(now);
    }

    fn durable(&mut self, now: Time) -> Result<Durable, StorageError> {
        self.borrow_mut().durable(now)
    }

    fn is_full(&self) -> bool {
        self.borrow().is_full()
    }

    fn reserve(&self) -> Reserve {
        self.borrow().reserve()
    }

    fn reserve_bytes(&self) -> Option<(u64, u64)> {
        self.borrow().reserve_bytes()
    }

    fn measure_free_space(&mut self) -> Option<u64> {
        self.borrow_mut().measure_free_space()
    }

    fn prepare_to_shrink_log(&mut self, unsaved: u64) -> bool {
        self.borrow_mut().prepare_to_shrink_log(unsaved)
    }

    fn use_reserve(&mut self) -> bool {
        self.borrow_mut().use_reserve()
    }

    fn deadline(&self) -> Option<Time> {
        self.borrow().deadline()
    }

    fn chunks(&self) -> Option<Box<dyn ChunkReader>> {
        Some(Box::new(Rc::clone(self)))
    }

    fn label(&self) -> Option<Rc<dyn Label>> {
        self.borrow().label()
    }
}
