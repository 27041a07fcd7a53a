//! Tracks the files that are being read, so that a client can finish a download even if the file is
//! deleted or replaced meanwhile.
//!
//! A client requests content page by page, and its queries carry no reader ID. So a reader is
//! identified by the offset at which it will continue. The store calls `expect` with that offset
//! when it returns a page, and `arrive` when the reader asks for the next page. A file is kept
//! until all its readers have finished, or none has come back for a while. This table is local to
//! each server, and applying entries does not depend on it.
//!
//! The storage keeps the chunks of a removed file that is being read, although no snapshot refers
//! to them. The exception is a full disk, where deleting a file must free its space.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use uuid::Uuid;

use super::file::File;
use crate::protocol::metadata::ContentHash;

/// How long a file stays in the table after its last read. This exceeds the 40 s that the HTTP
/// server allows its slowest clients for one page.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of files; the least recently read are dropped first.
const MAX_FILES: usize = 1024;
/// The maximum number of readers that are tracked per file. Once a file has that many, only the
/// timeout drops it.
const MAX_READERS: usize = 256;
/// The maximum disk space that the removed files in this table may take.
const MAX_BYTES: u64 = 4 << 30;
/// The maximum memory that the removed files in this table may take. Content is in memory if no
/// snapshot has ever contained it.
const MAX_MEMORY: u64 = 256 << 20;

/// The files that are being read through this server.
#[derive(Debug, Default)]
pub(crate) struct ActiveReads {
    /// The most recently read file comes first.
    files: VecDeque<ActiveRead>,
}

/// One file that is being read, and its readers.
#[derive(Debug, Default)]
struct ActiveRead {
    uuid: Uuid,
    /// The offset at which each reader will continue.
    readers: Vec<u64>,
    /// The last state of the file, once it is removed. Until then only the catalogue holds the
    /// file, because a second reference would make each write copy it.
    removed: Option<Rc<File>>,
    /// The approximate time of the last read. Queries have no clock, so a read only resets this
    /// field to `None`. The next call of `removed_chunks`, which is given the time, fills it in.
    idle_since: Option<Duration>,
}

impl ActiveReads {
    /// Records that a reader of this file will continue at the offset `next`. `removed` is the
    /// file, if it has been removed already.
    pub(crate) fn expect(&mut self, uuid: Uuid, next: u64, removed: Option<Rc<File>>) {
        // Move the file to the front of the queue, or add it there.
        let position = self.files.iter().position(|file| file.uuid == uuid);
        let mut file =
            position.and_then(|position| self.files.remove(position)).unwrap_or_default();
        if file.readers.len() < MAX_READERS {
            file.readers.push(next);
        }
        self.files.push_front(ActiveRead { uuid, removed, idle_since: None, ..file });
        self.files.truncate(MAX_FILES);
    }

    /// Records that the reader that was [expected](Self::expect) at this offset has come back.
    pub(crate) fn arrive(&mut self, uuid: Uuid, offset: u64) {
        let Some(file) = self.files.iter_mut().find(|file| file.uuid == uuid) else { return };

        // Once the list of readers is full, `expect` no longer adds to it, so the file may have
        // readers that are not listed. Leave a full list as it is. If it became empty, the file
        // would be dropped while those readers still need it.
        if file.readers.len() >= MAX_READERS {
            return;
        }

        if let Some(position) = file.readers.iter().position(|next| *next == offset) {
            file.readers.swap_remove(position);
        }
    }

    /// Keeps a file that was removed, if it is being read.
    pub(crate) fn keep_removed(&mut self, uuid: Uuid, file: &Rc<File>) {
        if let Some(reading) = self.files.iter_mut().find(|it| it.uuid == uuid) {
            reading.removed = Some(Rc::clone(file));
        }
    }

    /// Returns a removed file that is still being read.
    pub(crate) fn get(&self, uuid: Uuid) -> Option<&Rc<File>> {
        self.files.iter().find(|it| it.uuid == uuid)?.removed.as_ref()
    }

    /// Drops the files that are no longer being read. Returns the chunks of the remaining files
    /// that were deleted or replaced, which the storage must keep. This is called for each
    /// snapshot.
    pub(crate) fn removed_chunks(&mut self, now: Duration) -> BTreeSet<ContentHash> {
        let mut chunks = BTreeSet::new();
        let mut disk_budget = MAX_BYTES;
        let mut memory_budget = MAX_MEMORY;
        self.files.retain_mut(|ActiveRead { readers, removed, idle_since, .. }| {
            let idle_start = *idle_since.get_or_insert(now);
            let idle_time = now.saturating_sub(idle_start);
            if readers.is_empty() || idle_time >= IDLE_TIMEOUT {
                return false;
            }

            // A removed file is kept only if it fits into what is left of the budgets for disk and
            // memory.
            let Some(file) = removed else { return true };
            let content = file.content();
            if content.size() > disk_budget + memory_budget {
                return false;
            }

            // Work out how much of the content is in memory, and how much is only on the disk. The
            // content consists of immutable ("frozen") pieces, followed by a short tail that
            // collects appends. A piece has no `bytes` once it is evicted from memory.
            let pieces = content.pieces_from(0);
            let on_disk: Vec<_> = pieces.filter(|piece| piece.bytes().is_none()).collect();
            let evicted_bytes: u64 = on_disk.iter().map(|piece| piece.len() as u64).sum();
            let (_, piece_bytes, _) = content.frozen();
            let memory_bytes = piece_bytes - evicted_bytes + content.tail_in_memory();
            let disk_bytes = content.size() - memory_bytes;
            if disk_bytes > disk_budget || memory_bytes > memory_budget {
                return false;
            }

            disk_budget -= disk_bytes;
            memory_budget -= memory_bytes;
            chunks.extend(on_disk.iter().map(|piece| piece.hash()));
            // A tail that is not in memory is stored in a block, which is a snapshot chunk with the
            // records of several files. The storage must keep that chunk too.
            if let Some(block) = content.block() {
                chunks.insert(block.id);
            }
            true
        });
        chunks
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::content::{Content, Piece};
    use crate::protocol::page::PageQuery;
    use crate::testing::{self, Harness, MemoryChunkStore, pattern, uuid};
    use crate::{FileName, Query, Refusal, Span};

    fn plain() -> Vec<u8> {
        pattern(100_000, 0)
    }

    fn read(harness: &Harness, offset: usize) -> Result<Bytes, Refusal> {
        let query = Query::Read { uuid: uuid(1), offset: offset as u64, limit: 10 };
        testing::content(harness.query(&query))
    }

    /// Returns a store with a file that is in a snapshot.
    fn harness() -> (Harness, MemoryChunkStore) {
        let mut harness = Harness::new();
        let chunk_store = MemoryChunkStore::default();
        harness.store.set_chunk_store(Box::new(chunk_store.clone()));
        harness.create(1, "a", &plain()).unwrap();
        chunk_store.take_snapshot(&mut harness.store);
        (harness, chunk_store)
    }

    /// Takes a snapshot, keeps the chunks that are in use beside it, and forgets removed files.
    fn snapshot(harness: &mut Harness, chunk_store: &MemoryChunkStore, seconds: u64) {
        let in_use = harness.store.chunks_in_use(Duration::from_secs(seconds));
        let mut before = chunk_store.chunks.borrow().clone();
        chunk_store.take_snapshot(&mut harness.store);
        before.retain(|id, _| in_use.contains(id));
        chunk_store.chunks.borrow_mut().append(&mut before);
        harness.store.prune_removed(harness.log.len() as u64);
    }

    #[test]
    fn deleted_file_stays_readable_for_active_readers() {
        for begins in [true, false] {
            let (mut harness, chunk_store) = harness();
            if begins {
                assert_eq!(read(&harness, 0).unwrap(), &plain()[..10]);
            }
            harness.delete("a").unwrap();
            snapshot(&mut harness, &chunk_store, 0);
            snapshot(&mut harness, &chunk_store, 1);
            let rest = read(&harness, 90_000);
            if begins {
                assert_eq!(rest.unwrap(), &plain()[90_000..90_010]);
            } else {
                assert_eq!(rest, Err(Refusal::Gone { uuid: uuid(1) }));
            }
        }
    }

    /// Otherwise, a client that expects the file in its last state would take it for corrupted.
    #[test]
    fn deleted_file_includes_appends_after_a_read() {
        let (mut harness, _) = harness();
        read(&harness, 0).unwrap();
        harness.append("a", b"more").unwrap();
        harness.delete("a").unwrap();
        assert_eq!(read(&harness, 100_000).unwrap(), "more");
    }

    /// Its pieces may be stored for longer than the block that describes it, which is not needed.
    #[test]
    fn deleted_file_is_readable_from_pieces_alone() {
        let (mut harness, chunk_store) = harness();
        harness.delete("a").unwrap();
        chunk_store.chunks.borrow_mut().retain(|_, bytes| *bytes == plain());
        assert_eq!(read(&harness, 99_995).unwrap(), &plain()[99_995..]);
    }

    #[test]
    fn deleted_file_is_freed_when_its_last_reader_has_finished() {
        let (mut harness, _chunk_store) = harness();
        harness.get("a", Span::From(0), 10).unwrap();
        read(&harness, 99_980).unwrap();
        read(&harness, 99_980).unwrap();
        harness.delete("a").unwrap();
        let mut is_kept_after = |query: Bytes| {
            harness.store.query(&query);
            !harness.store.chunks_in_use(Duration::ZERO).is_empty()
        };
        let end = Query::Read { uuid: uuid(1), offset: 99_990, limit: 10 };
        assert!(is_kept_after(end.encode()) && is_kept_after(end.encode()));
        let page = |offset, is_first| {
            PageQuery { uuid: uuid(1), offset, end: 50, limit: 20, is_first }.encode()
        };
        assert!(
            is_kept_after(page(10, true)) && is_kept_after(page(30, false)),
            "that was another download"
        );
        assert!(is_kept_after(page(10, false)));
        assert!(!is_kept_after(page(30, false)));
    }

    #[test]
    fn readers_beyond_the_limit_keep_their_file() {
        let mut active_reads = ActiveReads::default();
        for _ in 0..=MAX_READERS {
            active_reads.expect(uuid(1), 7, None);
        }
        for _ in 0..MAX_READERS {
            active_reads.arrive(uuid(1), 7);
        }
        assert_eq!(active_reads.files[0].readers.len(), MAX_READERS);
    }

    #[test]
    fn idle_readers_time_out() {
        let (mut harness, chunk_store) = harness();
        read(&harness, 0).unwrap();
        harness.delete("a").unwrap();
        for seconds in [100, 159, 160, 219] {
            snapshot(&mut harness, &chunk_store, seconds);
            assert!(read(&harness, 50_000).is_ok(), "{seconds}");
        }
        for seconds in [220, 279, 280] {
            snapshot(&mut harness, &chunk_store, seconds);
        }
        assert_eq!(read(&harness, 50_000), Err(Refusal::Gone { uuid: uuid(1) }));
    }

    #[test]
    fn deleted_files_are_kept_within_limits() {
        let file = |piece: &Rc<Piece>, mebibytes: u64| {
            let mut content = Content::default();
            for _ in 0..mebibytes {
                content.append_piece(Rc::clone(piece));
            }
            Some(Rc::new(File::new(FileName::new("f").unwrap(), content, 1)))
        };
        let piece = || Rc::new(Piece::new(vec![7; 1 << 20].into()));
        let memory = piece();
        let disk = piece();
        let mut active_reads = ActiveReads::default();
        for number in 0..=MAX_FILES as u128 {
            active_reads.expect(uuid(number), 1, file(&memory, 0));
        }
        assert!(active_reads.get(uuid(0)).is_none() && active_reads.get(uuid(1)).is_some());
        let read = [(&disk, 1000), (&memory, 100), (&disk, 2000), (&memory, 200), (&disk, 3000)];
        for (number, (piece, mebibytes)) in (1..).zip(read) {
            active_reads.expect(uuid(number), 1, file(piece, mebibytes));
        }
        disk.evict();
        active_reads.removed_chunks(Duration::ZERO);
        let stay = [1, 2, 3, 4, 5].map(|number| active_reads.get(uuid(number)).is_some());
        assert_eq!(stay, [true, false, false, true, true]);
    }
}
