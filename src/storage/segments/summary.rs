//! This module describes a log for an operator who inspects a data directory: one line for each
//! record or entry ([`LogDumpLine`]), and a summary of the whole ([`LogSummary`]).
//!
//! The log is a series of numbered *records*, in files called *segments*. One record may hold
//! several Raft entries. The chunks of the snapshot are in separate files called *packs*, or in the
//! segments in which they arrived as entries.

use std::fmt;
use std::ops::RangeInclusive;

use jangada_raft::{Entries, Index, Payload, Position, ServerId, Term};

use super::Options;
use super::packs::Packs;
use super::payload::{SnapshotRecord, Vote, decode_entries};
use super::record::{FORMAT, Record, RecordKind};
use super::recovery::{CorruptedLog, Hole, LogFiles, Step, recover};
use crate::disk::DiskFiles;
use crate::identity::Identity;
use crate::lists::is_list;
use crate::{FileId, Snapshot, StorageError, TornTail};

/// A line of a dump: a record of a log, or an entry in one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDumpLine {
    /// The segment that contains the record.
    pub file: FileId,
    /// The offset of the record in the file, in bytes.
    pub at: u64,
    /// The sequence number of the record.
    pub sequence: u64,
    /// The term and index of the entry, if the line describes an entry.
    pub entry: Option<Position>,
    /// What kind of record or entry it is.
    pub kind: &'static str,
    /// The size of the record, or of the entry's payload, in bytes.
    pub bytes: u64,
    /// Further details.
    pub text: String,
}

/// A summary of a log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogSummary {
    vote: Option<Vote>,
    snapshot: Option<Snapshot>,
    /// The index ranges of the entries that can be read, ascending.
    entries: Vec<RangeInclusive<u64>>,
    last_entry: Option<Position>,
    /// The index and the members of each configuration entry that was not overwritten, ascending.
    configurations: Vec<(Index, Vec<ServerId>)>,
    records: u64,
    /// The runs of corrupted records in the middle of the log, which valid records follow.
    holes: Vec<Hole>,
    /// Each segment of the log, its size, and its successor if the segment has a record that names
    /// it.
    segments: Vec<(FileId, u64, Option<FileId>)>,
    /// The segments that the log no longer needs, but that hold chunks of the snapshot.
    kept: Vec<u64>,
    packs: usize,
    /// The incomplete last write, left by a crash, which is cut off when a server starts.
    pub torn: Option<TornTail>,
}

/// Passes every record of a log to `on_line`, in order. Returns a summary and, if the log or its
/// chunks are unusable, the error that says why.
pub(crate) fn summarize(
    disk: &impl DiskFiles,
    identity: &Identity,
    options: &Options,
    mut on_line: impl FnMut(&LogDumpLine),
) -> (LogSummary, Option<StorageError>) {
    let mut summary = LogSummary::default();
    let mut last_reported = 0;
    let first_pass = summary.read(disk, identity, options, &mut |line| {
        last_reported = line.sequence;
        on_line(line);
    });
    let corruption = first_pass.err();

    // The first pass stops at the first corrupted record. Summarize the log again, skipping such
    // records, but do not repeat the lines that were already reported.
    if corruption.as_ref().is_some_and(StorageError::is_corrupted_log)
        && let Ok(log) = CorruptedLog::read(disk, identity)
    {
        summary = LogSummary { packs: summary.packs, ..LogSummary::default() };
        summary.read_corrupted(&log, options, &mut |line| {
            if line.sequence > last_reported {
                on_line(line);
            }
        });
    }
    (summary, corruption)
}

impl LogSummary {
    /// Returns the position of the last readable entry, which may be part of the snapshot.
    pub fn last_entry(&self) -> Option<Position> {
        let in_snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.meta.last_included);
        [self.last_entry, in_snapshot].into_iter().flatten().max_by_key(|position| position.index)
    }

    /// Returns the members of the latest readable configuration, which may be uncommitted.
    pub fn members(&self) -> Vec<ServerId> {
        let meta = self.snapshot.as_ref().map(|snapshot| &snapshot.meta);
        let in_snapshot = meta.map(|meta| (meta.last_included.index, meta.configuration.members()));
        // Of the two configurations, the one with the higher index is the latest.
        let in_log = self.configurations.last().cloned();
        let (_, members) = in_log.max(in_snapshot).unwrap_or_default();
        members
    }

    /// Visits every record that is left of a corrupted log.
    fn read_corrupted(
        &mut self,
        log: &CorruptedLog,
        options: &Options,
        on_line: &mut impl FnMut(&LogDumpLine),
    ) {
        self.segments = log.files.segments().collect();
        let walked = log.walk(options.segment_bytes, |step| match step {
            Step::Record(file, bytes, record) => {
                self.records += 1;
                self.visit(file, bytes, record, on_line).is_some()
            }
            Step::Hole(hole) => {
                self.holes.push(hole);
                true
            }
        });
        self.torn = walked.ok().and_then(|(_, torn)| torn);
    }

    /// Visits every record of an intact log, and then verifies the log and its chunks.
    fn read(
        &mut self,
        disk: &impl DiskFiles,
        identity: &Identity,
        options: &Options,
        on_line: &mut impl FnMut(&LogDumpLine),
    ) -> Result<(), StorageError> {
        let listed = disk.files()?;
        self.packs = listed.iter().filter(|file| matches!(file, FileId::Pack(_))).count();
        let files = LogFiles::read(disk, identity)?;
        self.segments = files.segments().collect();
        files.walk(|file, bytes, record| {
            self.records += 1;
            self.visit(file, bytes, record, on_line).is_some()
        })?;

        // Free the contents of the files, because `recover` reads them again. With both copies, an
        // inspection would take twice the memory that a server needs.
        drop(files);
        let found = recover(disk, identity, &Options::default())?;
        self.torn = found.torn;

        // List only the entries that a starting server would have.
        let base = found.log.base.index;
        let last = found.log.last.index;
        self.entries.clear();
        if last > base {
            self.entries.push(base.0 + 1..=last.0);
        }

        let packs = Packs::find(disk, identity, options, &found)?;
        self.kept = packs.kept_segments().collect();
        packs.verify(disk, &found.snapshot)
    }

    /// Adds a record to the summary, and passes it to `on_line`. Returns `None` if it cannot be
    /// decoded.
    fn visit(
        &mut self,
        file: FileId,
        bytes: &bytes::Bytes,
        record: &Record,
        on_line: &mut impl FnMut(&LogDumpLine),
    ) -> Option<()> {
        let mut line = LogDumpLine {
            file,
            at: record.at as u64,
            sequence: record.sequence,
            entry: None,
            kind: "header",
            bytes: (record.end - record.at) as u64,
            text: String::new(),
        };

        match record.kind {
            RecordKind::Header => {}
            RecordKind::SyncMark => line.kind = "mark",
            RecordKind::Chunk | RecordKind::List | RecordKind::Link => return None,
            RecordKind::Vote => {
                let vote = Vote::of(record, bytes)?;
                line.kind = "vote";
                line.text = vote.to_string();
                self.vote = Some(vote);
            }
            RecordKind::Snapshot | RecordKind::SnapshotOnLog => {
                let SnapshotRecord { vote, keep_log, snapshot, in_log } =
                    SnapshotRecord::of(record, bytes)?;
                line.kind = "snapshot";
                let log = if keep_log { "" } else { ", in place of the log" };
                let in_log = match in_log.len() {
                    0 => String::new(),
                    chunks => format!(", {chunks} of them in the log"),
                };
                line.text = format!("{}{in_log}{log}; {vote}", describe(&snapshot));
                if !keep_log {
                    self.entries.clear();
                    self.configurations.clear();
                    self.last_entry = None;
                }
                self.vote = Some(vote);
                self.snapshot = Some(snapshot);
            }
            RecordKind::Entries => {
                let (first, entries) = decode_entries(record, bytes)?;
                self.visit_entries(first, &entries, line, on_line);
                return Some(());
            }
        }

        on_line(&line);
        Some(())
    }

    /// Passes each entry of a record to `on_line`. `line` has the location and the number of the
    /// record.
    fn visit_entries(
        &mut self,
        first: Index,
        entries: &Entries,
        mut line: LogDumpLine,
        on_line: &mut impl FnMut(&LogDumpLine),
    ) {
        // The record's entries replace all others from `first` on.
        self.configurations.retain(|(index, _)| *index < first);

        let mut last = first.0.saturating_sub(1);
        for entry in entries.iter() {
            last += 1;
            line.entry = Some(Position::new(entry.term, Index(last)));
            self.last_entry = line.entry;

            line.kind = match &entry.payload {
                Payload::NoOp => "no-op",
                Payload::Command(_) => "command",
                Payload::Configuration(_) => "members",
            };
            line.bytes = match &entry.payload {
                Payload::Command(command) => command.len() as u64,
                Payload::NoOp | Payload::Configuration(_) => 0,
            };
            line.text = match &entry.payload {
                Payload::Configuration(members) => {
                    self.configurations.push((Index(last), members.members()));
                    members.to_string()
                }
                Payload::NoOp | Payload::Command(_) => String::new(),
            };
            on_line(&line);
        }

        // Merge the range of the new entries with the ranges that it touches or replaces.
        let mut start = first.0;
        while let Some(merged) =
            self.entries.pop_if(|range| range.end().saturating_add(1) >= first.0)
        {
            start = start.min(*merged.start());
        }
        self.entries.push(start..=last);
    }
}

/// Returns a line of text about a snapshot: its last entry, its number of chunks and its members.
fn describe(snapshot: &Snapshot) -> String {
    let Snapshot { meta, chunks } = snapshot;
    let list_count = chunks.iter().filter(|id| is_list(id)).count();
    let chunks = match (chunks.len(), list_count) {
        (1, 0) => "1 chunk".to_owned(),
        (1, _) => "1 list of chunks".to_owned(),
        (all, 0) => format!("{all} chunks"),
        (all, 1) => format!("{all} chunks, 1 of them a list of more"),
        (all, lists) => format!("{all} chunks, {lists} of them lists of more"),
    };
    match meta.last_included.index {
        // A snapshot at index 0 is the one that the log was formatted with, and holds only the
        // initial members. It has none on a server that joins, which learns them from the other
        // servers.
        Index(0) if meta.configuration.voters().is_empty() => "none".to_owned(),
        Index(0) => format!("none; founded with {}", meta.configuration),
        _ => format!("up to {}, {chunks}, {}", meta.last_included, meta.configuration),
    }
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {}", self.term)?;
        match self.voted_for {
            Some(server) => write!(f, ", voted for {server}")?,
            None if self.term > Term(0) => f.write_str(", no vote")?,
            None => {}
        }
        f.write_str(if self.recovering { ", recovering" } else { "" })
    }
}

/// Shows the file and the offset, then the record.
impl fmt::Display for LogDumpLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, at, sequence, entry, kind, bytes, text } = self;
        let place = format!("{file}:{at}");
        write!(f, "{place:<22} record {sequence:<8} {kind:<9}")?;
        match entry {
            Some(Position { term, index }) => write!(f, " index {index:<9} term {term:<5}")?,
            None => write!(f, " {:27}", "")?,
        }
        write!(f, " {bytes} bytes")?;
        if text.is_empty() { Ok(()) } else { write!(f, "; {text}") }
    }
}

/// Shows one item of the summary in each line.
impl fmt::Display for LogSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "log format  {FORMAT}")?;
        if let Some(vote) = &self.vote {
            writeln!(f, "state       {vote}")?;
        }
        if let Some(snapshot) = &self.snapshot {
            writeln!(f, "snapshot    {}", describe(snapshot))?;
        }

        for entries in &self.entries {
            writeln!(f, "entries     {} to {}", entries.start(), entries.end())?;
        }
        if self.entries.is_empty() {
            writeln!(f, "entries     none behind the snapshot")?;
        }
        writeln!(f, "records     {}", self.records)?;
        for Hole { file, at, first, last, .. } in &self.holes {
            if first == last {
                write!(f, "unreadable  record {first}")?;
            } else {
                write!(f, "unreadable  records {first} to {last}")?;
            }
            writeln!(f, ", from byte {at} of {file} on")?;
        }

        for (file, bytes, next) in &self.segments {
            match next {
                Some(next) => writeln!(f, "segment     {file}, {bytes} bytes; {next} follows")?,
                None => writeln!(f, "segment     {file}, {bytes} bytes")?,
            }
        }
        for number in &self.kept {
            writeln!(f, "content     {}, kept for its chunks", FileId::Log(*number))?;
        }
        write!(f, "packs       {}", self.packs)?;
        match &self.torn {
            Some(torn) => write!(f, "\ntorn        {torn}: truncated when a server starts"),
            None => Ok(()),
        }
    }
}
