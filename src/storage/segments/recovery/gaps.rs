//! This module recovers a log for a *salvage*, which creates a new cluster from the data of one
//! server, even if entries after the log's snapshot are lost. Without it, one bad sector among the
//! recent writes of a cluster's only server would cost all stored files.
//!
//! Recovery takes the latest snapshot that it can read, and puts a no-op in the place of each later
//! entry that it cannot read. The result is a state that the cluster may never have had. So a
//! normal start never uses this module. An operator has to request the salvage, which reports the
//! loss.

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_raft::{Entry, Index, Payload};

use super::RecoveredLog;
use super::holes::{Content, CorruptedLog, Hole, Step};
use super::rescue::Remains;
use crate::DiskFiles;
use crate::identity::Identity;
use crate::memory_log::MemoryLog;
use crate::segments::payload::{SnapshotRecord, Vote, decode_entries};
use crate::segments::record::{Record, RecordKind};

/// The maximum number of entries that are replaced by no-ops. A few bad sectors cannot explain a
/// longer gap.
const MAX_LOST_ENTRIES: u64 = 1 << 20;

/// Which losses a salvage accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tolerance {
    /// Only chunks of the snapshot may be lost. The salvage's report names each of them.
    Chunks,
    /// Lists of chunks and records of the log may be lost too. This is meant for the file store,
    /// the only state machine that can report how such a loss affects its data.
    Structure,
}

/// Which entries after the snapshot are missing from a salvaged log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LostEntries {
    /// The index of the first entry that is or may be lost; `None` if there is no such entry.
    pub first: Option<Index>,
    /// How many entries are lost. A loss of unknown size at the end of the log counts as one entry.
    pub count: u64,
}

/// The state that results from replaying the valid records so far.
#[derive(Default)]
struct Replay {
    vote: Option<Vote>,
    snapshot: Option<SnapshotRecord>,
    entries: BTreeMap<Index, Entry>,
    /// Whether a hole (a run of lost records) after the last record of entries may have held
    /// further entries.
    is_end_lost: bool,
}

impl Replay {
    /// Replays a record. Returns `None` if it cannot be decoded.
    fn visit(&mut self, bytes: &Bytes, record: &Record) -> Option<()> {
        match record.kind {
            RecordKind::Header | RecordKind::SyncMark => {}
            RecordKind::Vote => self.vote = Some(Vote::of(record, bytes)?),
            RecordKind::Entries => {
                let (first, entries) = decode_entries(record, bytes)?;
                // The record replaces all entries from `first` on.
                self.entries.split_off(&first);
                self.entries.extend((first.0..).map(Index).zip(entries.iter().cloned()));
                self.is_end_lost = false;
            }
            RecordKind::Snapshot | RecordKind::SnapshotOnLog => {
                let saved = SnapshotRecord::of(record, bytes)?;
                if !saved.keep_log {
                    self.entries.clear();
                    self.is_end_lost = false;
                }
                self.vote = Some(saved.vote);
                self.snapshot = Some(saved);
            }
            RecordKind::Chunk | RecordKind::List | RecordKind::Link => return None,
        }
        Some(())
    }

    fn skip(&mut self, hole: Hole) {
        self.is_end_lost |= matches!(hole.content, Content::Entries(..) | Content::Unknown);
    }
}

/// Recovers what is left of a corrupted log, and also returns which entries are lost. Returns
/// `None` if no snapshot can be read, if the end of the log is lost, or if too many entries are
/// lost.
pub(super) fn recover_with_gaps(
    disk: &impl DiskFiles,
    identity: &Identity,
    segment_bytes: u64,
) -> Option<(RecoveredLog, LostEntries)> {
    let corrupted = CorruptedLog::read(disk, identity).ok()?;
    let mut state = Replay::default();
    let walked = corrupted.walk(segment_bytes, |step| match step {
        Step::Record(_, bytes, record) => state.visit(bytes, record).is_some(),
        Step::Hole(hole) => {
            state.skip(hole);
            true
        }
    });
    let (end, torn) = walked.ok()?;
    let SnapshotRecord { snapshot, in_log, .. } = state.snapshot?;

    // Rebuild the log after the snapshot, with a no-op in place of each lost entry.
    let covered = snapshot.meta.last_included;
    let mut log = MemoryLog::starting_after(covered);
    let mut lost = LostEntries::default();
    for (index, entry) in state.entries.split_off(&covered.index.next()) {
        let next = log.last.index.next();
        let missing_count = index - next;
        lost.add(next, missing_count);
        if lost.count > MAX_LOST_ENTRIES {
            return None;
        }

        let no_op = Entry { term: log.last.term, payload: Payload::NoOp };
        let mut entries = vec![no_op; missing_count as usize];
        entries.push(entry);
        log.append(next, entries.into());
    }
    // It is not known how many entries a hole at the end held, so report one.
    if state.is_end_lost {
        lost.add(log.last.index.next(), 1);
    }

    // If the latest vote is lost, the last readable one may have a lower term than the entries.
    // Raise it, because the new cluster begins in the next term, which must be above those of all
    // entries.
    let mut vote = state.vote?;
    vote.term = vote.term.max(log.last.term);
    let remains = Remains { vote, snapshot, in_log, log, end, torn };
    Some((remains.into_recovered(corrupted), lost))
}

impl LostEntries {
    fn add(&mut self, first: Index, count: u64) {
        if count > 0 {
            self.first.get_or_insert(first);
            self.count = self.count.saturating_add(count);
        }
    }
}
