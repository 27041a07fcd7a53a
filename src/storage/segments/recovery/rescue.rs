//! This module decides whether a corrupted log can be salvaged, and recovers what it has not lost.
//!
//! A *salvage* creates a new cluster from the data of one server. It needs the latest vote, the
//! latest snapshot, and the entries after that snapshot. A *hole* (a run of lost records) may have
//! changed any of the three, which then counts as uncertain until a later record replaces it. If
//! any of them is still uncertain at the end, the log is refused. What is recovered here is only
//! copied to a new cluster, and no server starts from it directly.
//!
//! Whether a hole is acceptable depends on what it held:
//!
//! - **A segment's header, or sync marks** (records without a payload). These are recognized by the
//!   size and the position of the hole. They hold nothing that a salvage needs, so the hole is
//!   always accepted.
//! - **A vote**, which is recognized by its size. The hole is accepted if a later vote follows, or
//!   a snapshot, whose record repeats the vote.
//! - **One record of entries.** It is recognized if the lengths of its entries add up to the size
//!   of the hole, and its first index directly follows the entries before the hole. The hole is
//!   accepted if the snapshot covers those entries.
//! - **A snapshot**, which is recognized if its corrupted record can still be decoded. The hole is
//!   accepted if a later snapshot follows, and no entry after that later snapshot is missing.
//! - **Anything else.** The hole is accepted if a snapshot follows, and the entries after that
//!   snapshot are provably complete.
//!
//! So the log is refused if the corruption reaches its end, or hits the length fields in its last
//! record of entries. In both cases, further entries may have been there.

use bytes::Bytes;
use jangada_raft::{Entries, Index, Position, Term};

use super::gaps::{LostEntries, Tolerance, recover_with_gaps};
use super::holes::{Content, CorruptedLog, Hole, Step};
use super::{LogEnd, LogFiles, RecoveredLog, recover};
use crate::disk::Disk;
use crate::identity::Identity;
use crate::memory_log::MemoryLog;
use crate::segments::compaction::SegmentFile;
use crate::segments::extents::Extents;
use crate::segments::payload::{ChunkInLog, SnapshotRecord, Vote, decode_entries};
use crate::segments::payload_index::PayloadIndex;
use crate::segments::record::{Record, RecordKind};
use crate::segments::{Options, SegmentLog};
use crate::{DiskFiles, FileId, Snapshot, StorageError, TornTail};

impl<D: Disk> SegmentLog<D> {
    /// Opens a log read-only, for a salvage. A corrupted log is opened with only the entries after
    /// its snapshot. Also returns which of those entries are lost.
    ///
    /// # Errors
    /// If its latest vote, its latest snapshot or an entry after that may be lost, and the
    /// `tolerance` does not allow that.
    pub(crate) fn open_to_salvage(
        disk: D,
        identity: Identity,
        options: Options,
        tolerance: Tolerance,
    ) -> Result<(Self, LostEntries), StorageError> {
        // First try to recover the log without losing anything that the salvage needs.
        let lossless = match recover(&disk, &identity, &options) {
            Err(error) if error.is_corrupted_log() => {
                rescue(&disk, &identity, options.segment_bytes)
            }
            outcome => outcome,
        };

        // If that fails, and the caller accepts the loss of log records (`Tolerance::Structure`),
        // put no-ops in place of the lost entries.
        let (found, lost) = match lossless {
            Err(error @ StorageError::RecordLost { .. }) if tolerance == Tolerance::Structure => {
                recover_with_gaps(&disk, &identity, options.segment_bytes).ok_or(error)?
            }
            outcome => (outcome?, LostEntries::default()),
        };
        Ok((Self::with_recovered(disk, identity, options, found)?, lost))
    }

    /// Returns the error of an earlier failed read of entries, if there was one. `Storage::durable`
    /// returns it too, but may write to the disk, which a salvage must not do.
    pub(crate) fn check_reads(&self) -> Result<(), StorageError> {
        self.unreadable.borrow().clone().map_or(Ok(()), Err)
    }
}

/// The state that results from replaying the records and the holes so far.
#[derive(Default)]
struct Replay {
    vote: Option<Vote>,
    snapshot: Option<SnapshotRecord>,
    /// The latest entries that are known to follow each other.
    log: MemoryLog,
    /// The last hole that may have held a newer vote than `vote`.
    vote_lost: Option<Hole>,
    /// The last hole that may have held a newer snapshot than `snapshot`.
    snapshot_lost: Option<Hole>,
    /// The last hole that may have changed the entries.
    entries_lost: Option<Hole>,
    tail: Tail,
}

/// What is known about the index at which the log ends.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Tail {
    /// The log ends with the last entry of [`Replay::log`].
    #[default]
    Known,
    /// A hole has hidden the end, but the last entry has at most this index.
    ///
    /// If the hole held a snapshot, that snapshot may instead have replaced the log, and may reach
    /// further. That does no harm, because a salvage then needs a later snapshot anyway.
    AtMost(Index),
    /// A hole may have held any number of entries.
    Unknown,
}

impl Replay {
    /// Replays a record. Returns `None` if it cannot be decoded.
    fn visit(&mut self, bytes: &Bytes, record: &Record) -> Option<()> {
        match record.kind {
            RecordKind::Header | RecordKind::SyncMark => {}
            RecordKind::Vote => {
                self.vote = Some(Vote::of(record, bytes)?);
                self.vote_lost = None;
            }
            RecordKind::Entries => {
                let (first, entries) = decode_entries(record, bytes)?;
                if first == Index(0) {
                    return None;
                }
                self.append(first, entries);
            }
            RecordKind::Snapshot | RecordKind::SnapshotOnLog => {
                let saved = SnapshotRecord::of(record, bytes)?;
                if !saved.keep_log {
                    self.log = MemoryLog::starting_after(saved.snapshot.meta.last_included);
                    self.tail = Tail::Known;
                }
                self.vote = Some(saved.vote);
                self.vote_lost = None;
                self.snapshot = Some(saved);
                self.snapshot_lost = None;
            }
            RecordKind::Chunk | RecordKind::List | RecordKind::Link => return None,
        }
        Some(())
    }

    /// Replays a record of entries. The earlier entries are forgotten unless they are known to
    /// precede the new ones.
    fn append(&mut self, first: Index, entries: Entries) {
        let MemoryLog { base, last, .. } = self.log;
        // Even after a hole, the known entries are valid if the new ones continue them. If the
        // first new entry has the next index and the same term as the last known one, the same
        // leader created both. They then follow each other in every log, and so do all entries
        // before them (Log Matching, section 5.3).
        let continues = first == last.index.next()
            && entries.iter().next().is_some_and(|entry| entry.term == last.term);
        // If no hole has made the end of the log uncertain, it is enough that there is no gap.
        let leaves_no_gap = base.index < first && first <= last.index.next();
        if continues || (self.tail == Tail::Known && leaves_no_gap) {
            self.log.truncate(first);
        } else {
            // The term before these entries is unknown. `Term(0)` is a placeholder that does not
            // reach the result, because `rescue` takes only the entries from this log.
            self.log = MemoryLog::starting_after(Position::new(Term(0), first.previous()));
        }
        self.log.append(first, entries);
        self.tail = Tail::Known;
    }

    /// Marks as uncertain whatever the hole may have changed.
    fn skip(&mut self, hole: Hole) {
        let max_last_index = match self.tail {
            Tail::Known => Some(self.log.last.index),
            Tail::AtMost(last) => Some(last),
            Tail::Unknown => None,
        };
        if matches!(hole.content, Content::Vote | Content::Snapshot | Content::Unknown) {
            self.vote_lost = Some(hole);
        }
        if matches!(hole.content, Content::Snapshot | Content::Unknown) {
            self.snapshot_lost = Some(hole);
        }

        // Work out how far the log may reach after the hole. The first index in a corrupted record
        // may be wrong, so it is trusted only if it directly follows the entries before the hole.
        self.tail = match (hole.content, max_last_index) {
            (Content::Nothing | Content::Vote, _) => return,
            (Content::Snapshot, Some(last)) => Tail::AtMost(last),
            (Content::Entries(first, count), Some(last)) if first == last.next() => {
                Tail::AtMost(Index(last.0 + count))
            }
            _ => Tail::Unknown,
        };
        self.entries_lost = Some(hole);
    }

    /// Returns the entries after `covered`, the last index of the snapshot. Returns `None` if any
    /// of them may be lost.
    fn entries_after(&self, covered: Index) -> Option<Entries> {
        match self.tail {
            // The known entries begin no later than right after the snapshot, so none is missing.
            Tail::Known if self.log.base.index <= covered => {
                Some(self.log.read(covered, Index(u64::MAX), u64::MAX))
            }
            // The snapshot covers every entry that may be lost.
            Tail::AtMost(last) if last <= covered => Some(Entries::default()),
            _ => None,
        }
    }
}

/// Returns the error for a hole that may have held data that a salvage needs.
fn refusal(Hole { file, at, content, .. }: Hole) -> StorageError {
    let what = match content {
        Content::Vote => "its latest vote",
        Content::Snapshot => "its latest snapshot",
        Content::Entries(..) => "entries that no snapshot covers",
        Content::Nothing | Content::Unknown => "a snapshot, or entries that no snapshot covers",
    };
    StorageError::RecordLost { file, at, what }
}

/// Recovers the vote, the snapshot and the entries after it from a corrupted log.
///
/// # Errors
/// If any of these may be lost, or if the log belongs to another server.
fn rescue(
    disk: &impl DiskFiles,
    identity: &Identity,
    segment_bytes: u64,
) -> Result<RecoveredLog, StorageError> {
    let corrupted = CorruptedLog::read(disk, identity)?;
    let log = MemoryLog::starting_after(corrupted.files.beginning.base);
    let mut state = Replay { log, ..Replay::default() };
    let walked = corrupted.walk(segment_bytes, |step| match step {
        Step::Record(_, bytes, record) => state.visit(bytes, record).is_some(),
        Step::Hole(hole) => {
            state.skip(hole);
            true
        }
    });

    let end_lost =
        |file: FileId, at| StorageError::RecordLost { file, at, what: "its last writes" };
    let (end, torn) = walked.map_err(|error| match error {
        StorageError::Damaged { file, at, .. } | StorageError::Truncated { file, bytes: at } => {
            end_lost(file, at)
        }
        error => error,
    })?;

    // Refuse the log if a hole may have held the latest vote or the latest snapshot.
    if let Some(hole) = state.snapshot_lost.or(state.vote_lost) {
        return Err(refusal(hole));
    }
    let (Some(vote), Some(SnapshotRecord { snapshot, in_log, .. })) =
        (state.vote, state.snapshot.take())
    else {
        return Err(StorageError::NotFormatted);
    };

    // All entries after the snapshot must be known, too.
    let covered = snapshot.meta.last_included;
    let Some(entries) = state.entries_after(covered.index) else {
        return Err(match state.entries_lost {
            Some(hole) => refusal(hole),
            None => corrupted.files.corrupted(end),
        });
    };
    let mut log = MemoryLog::starting_after(covered);
    log.append(covered.index.next(), entries);
    Ok(Remains { vote, snapshot, in_log, log, end, torn }.into_recovered(corrupted))
}

/// What a salvage takes from a corrupted log.
pub(super) struct Remains {
    pub(super) vote: Vote,
    pub(super) snapshot: Snapshot,
    /// The chunks of the snapshot that are stored in segments and not in packs.
    pub(super) in_log: Vec<ChunkInLog>,
    /// The entries after the snapshot.
    pub(super) log: MemoryLog,
    pub(super) end: LogEnd,
    pub(super) torn: Option<TornTail>,
}

impl Remains {
    /// Converts the remains to the result of an ordinary recovery. A salvage only reads the log,
    /// and has all its entries in memory. So the fields that serve to write or compact a log, or to
    /// find entries on the disk, are empty or placeholders.
    pub(super) fn into_recovered(self, corrupted: CorruptedLog) -> RecoveredLog {
        let Self { vote, snapshot, in_log, log, end, torn } = self;
        let LogFiles { files, beginning, salt, .. } = corrupted.files;
        RecoveredLog {
            vote,
            snapshot,
            in_log,
            log,
            extents: Extents::default(),
            payloads: PayloadIndex::default(),
            written: end.next - 1,
            end,
            beginning,
            segments: files.iter().map(SegmentFile::of).collect(),
            last_segment: files[end.place].number,
            obsolete: Vec::new(),
            snapshot_file: beginning.file,
            torn,
            skipped: Vec::new(),
            salt,
        }
    }
}
