//! Compaction removes the segments that a snapshot has made unnecessary. [`Segments`] tracks which
//! files the log still needs, and when the others can be removed safely.
//!
//! The log's *base* is the last entry that was compacted. A segment is unnecessary when it holds
//! neither an entry after the base nor the record of the latest snapshot. That record repeats
//! everything else that recovery needs, such as the vote.
//!
//! Recovery must be able to tell a removed segment from a lost one. So each segment's header states
//! the *beginning* of the log, which is the first segment that is needed. A removal has three
//! steps:
//!
//! 1. A later beginning is *planned*. It relies on the records written so far, such as the
//!    snapshot's, which may not be durable yet.
//! 2. Once those records are durable, the header of the next new segment *states* that beginning.
//! 3. When that header is durable, the segments before the beginning are removed.
//!
//! If a crash interrupts step 3, the last readable header shows that the leftover segments are not
//! needed.
//!
//! Step 2 normally waits until the current segment is full. The log starts a new segment early only
//! if that frees two or more segments, or a corrupted one. Further rules apply if the disk can tell
//! how much free space it has (`free_space.rs`).
//!
//! Records are identified by their sequence numbers. In this file, `synced` is always the sequence
//! number of the last durable record.

use std::collections::VecDeque;

use jangada_raft::Position;

use super::record::{self, Beginning, CrcSeed, LINK_BYTES, RecordKind};
use super::recovery::LogFile;
use crate::FileId;
use crate::disk::Change;

/// One segment of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentFile {
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// The sequence number of its header; `None` if the file was torn when it was created.
    pub(super) header: Option<u64>,
    /// Whether the segment has space for a link, but no link yet. A *link* is a record at the end
    /// of a segment that names the next segment.
    pub(super) wants_link: bool,
}

impl SegmentFile {
    pub(super) fn of(file: &LogFile) -> Self {
        let wants_link = file.link().is_none();
        Self { number: file.number, bytes: file.size(), header: None, wants_link }
    }
}

/// The segments of the log, and which of them are needed.
pub(super) struct Segments {
    /// The segment that contains the record of the latest snapshot.
    pub(super) snapshot: u64,
    /// All segments that exist, or are about to be created.
    files: VecDeque<SegmentFile>,
    /// The beginning according to the last header.
    stated: Beginning,
    /// The planned beginning, and the sequence number of the record that must be synced before a
    /// header may state that beginning.
    planned: Option<(Beginning, u64)>,
    /// The sequence number of the first header that states [`stated`](Self::stated). When it is
    /// synced, the segments before that beginning may be removed.
    stating_header: u64,
    /// The last segment in which a corrupted chunk has been found.
    corrupted: Option<u64>,
}

impl Segments {
    pub(super) fn new(files: Vec<SegmentFile>, stated: Beginning, snapshot: u64) -> Self {
        Self {
            snapshot,
            files: files.into(),
            stated,
            planned: None,
            stating_header: 0,
            corrupted: None,
        }
    }

    pub(super) fn numbers(&self) -> Vec<u64> {
        self.files.iter().map(|file| file.number).collect()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &SegmentFile> {
        self.files.iter()
    }

    /// Returns the total size of the segments whose headers are not synced, so that their files may
    /// not exist yet.
    pub(super) fn bytes_to_create(&self, synced: u64) -> u64 {
        let is_new = |file: &&SegmentFile| file.header.is_some_and(|header| header > synced);
        self.files.iter().rev().take_while(is_new).map(|file| file.bytes).sum()
    }

    /// Adds a new segment, whose header has the sequence number `header`. Returns the beginning of
    /// the log that the header has to state.
    pub(super) fn create(
        &mut self,
        number: u64,
        bytes: u64,
        header: u64,
        synced: u64,
    ) -> Beginning {
        let file = SegmentFile { number, bytes, header: Some(header), wants_link: true };
        self.files.push_back(file);

        if let Some((beginning, required_sequence)) = self.planned
            && required_sequence <= synced
        {
            self.planned = None;
            self.stated = beginning;
            self.stating_header = header;
        }
        self.stated
    }

    /// Returns the writes that link each segment to its successor, once the successor's header is
    /// synced. Each link is returned once. A link reveals the loss of the successor even if no
    /// other segment follows it.
    pub(super) fn link(
        &mut self,
        synced: u64,
        crc_seed_of: impl Fn(u64) -> CrcSeed,
    ) -> Vec<Change> {
        let mut links = Vec::new();
        // Walk backwards, so that `next` holds the successor's number and the sequence number of
        // its header.
        let mut next: Option<(u64, u64)> = None;
        for file in self.files.iter_mut().rev() {
            let Some(header) = file.header else { continue };
            if let Some((number, next_header)) = next
                && next_header <= synced
                && file.wants_link
            {
                file.wants_link = false;

                // The link occupies the last bytes of the segment.
                let crc_seed = crc_seed_of(file.number);
                let at = file.bytes - LINK_BYTES as u64;
                let mut bytes = Vec::with_capacity(LINK_BYTES);
                // A link has no sequence number of its own. It repeats the number of the record
                // before the successor's header. Every record also names the last synced record,
                // and is valid only if that number is lower than its own. So if the successor's
                // header is record 50, the link has the number 49, and names 48 as synced.
                let numbers = (RecordKind::Link, next_header - 1, next_header - 2);
                record::write(&mut bytes, crc_seed, at, numbers, |out| {
                    out.extend(number.to_le_bytes());
                });
                links.push(Change::Write {
                    file: FileId::Log(file.number),
                    at,
                    bytes: bytes.into(),
                });
            }

            next = Some((file.number, header));
        }
        links
    }

    /// Changes the size of a segment whose file is yet to be created.
    pub(super) fn shorten(&mut self, number: u64, bytes: u64) {
        if let Some(file) = self.files.iter_mut().rfind(|file| file.number == number) {
            file.bytes = bytes;
        }
    }

    /// Plans a later beginning, given that only the snapshot and the entries after `base` are
    /// needed. `first_entry_segment` contains the first of these entries, and is `None` if there
    /// are none. `written` is the sequence number of the last record written.
    pub(super) fn set_needed(
        &mut self,
        base: Position,
        first_entry_segment: Option<u64>,
        written: u64,
    ) {
        let first_needed = match first_entry_segment {
            Some(segment) => segment.min(self.snapshot),
            None => self.snapshot,
        };
        let place = self.files.partition_point(|segment| segment.number < first_needed);
        let header = self.files.get(place).and_then(|segment| segment.header);
        // A beginning includes the sequence number of its segment's header, so the log cannot begin
        // at a segment whose header was torn.
        let Some(sequence) = header else { return };

        let is_after_planned = self.planned.is_none_or(|(planned, _)| planned.file < first_needed);
        if is_after_planned && first_needed > self.stated.file {
            self.planned = Some((Beginning { file: first_needed, sequence, base }, written));
        }
    }

    /// Returns the sequence number up to which the log has to be synced before a new segment can
    /// state the planned beginning. Returns `None` if no later beginning is planned.
    pub(super) fn awaited_for_new_segment(&self) -> Option<u64> {
        self.planned.map(|(_, required_sequence)| required_sequence)
    }

    /// Returns whether the planned beginning of the log would free two segments or more.
    pub(super) fn frees_several(&self) -> bool {
        self.planned.is_some_and(|(beginning, _)| beginning.file >= self.stated.file + 2)
    }

    /// Notes that a segment contains a corrupted record. Until the log begins after that segment,
    /// the server may be unable to restart.
    pub(super) fn note_corruption(&mut self, number: u64) {
        self.corrupted = self.corrupted.max(Some(number));
    }

    /// Returns the last corrupted segment, if a recovery would still read it.
    pub(super) fn corrupted(&self) -> Option<u64> {
        self.corrupted.filter(|number| *number >= self.stated.file)
    }

    /// Returns the segments that the planned beginning of the log would free.
    pub(super) fn unneeded(&self) -> impl Iterator<Item = &SegmentFile> {
        let unneeded = self.stated.file..self.planned.map_or(0, |(beginning, _)| beginning.file);
        self.files.iter().filter(move |file| unneeded.contains(&file.number))
    }

    /// Forgets the segments before the stated beginning, once the header that states it is durable.
    /// Returns the number and the size of each, so that the caller can remove their files.
    pub(super) fn take_obsolete(&mut self, synced: u64) -> Vec<(u64, u64)> {
        let obsolete = if self.stating_header <= synced {
            self.files.partition_point(|segment| segment.number < self.stated.file)
        } else {
            0
        };
        self.files.drain(..obsolete).map(|segment| (segment.number, segment.bytes)).collect()
    }
}
