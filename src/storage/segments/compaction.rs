//! Compaction removes the segments that a snapshot has made unnecessary. [`Segments`] tracks which
//! files the log still needs, and when the others can be removed safely.
//!
//! A segment is unnecessary when it holds neither an entry after the log's base nor the record of
//! the latest snapshot. That record repeats everything else that recovery needs, such as the vote.
//!
//! Recovery must be able to tell a removed segment from a lost one. So each segment's header states
//! the *beginning* of the log, which is the first segment that is needed. A removal has three
//! steps:
//!
//! 1. A later beginning is *planned*.
//! 2. The header of the next new segment *states* that beginning, provided that the records that
//!    justify it are durable by then.
//! 3. When that header is durable, the segments before the beginning are removed.
//!
//! Whatever a crash leaves of those segments, the last readable header shows that they are not
//! needed.
//!
//! A new segment is created only for step 2 if that frees two or more segments, or a corrupted one.
//! A disk that can tell how much free space it has follows further rules (`free_space.rs`).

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
    /// Whether the segment has space for a link to its successor, but no link yet.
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
    /// The planned beginning, and the record that must be synced before a header may state it.
    planned: Option<(Beginning, u64)>,
    /// The sequence number of the first header that states [`stated`](Self::stated). When it is
    /// synced, the segments before that beginning may be removed.
    header: u64,
    /// The last segment in which a corrupted chunk has been found.
    corrupted: Option<u64>,
}

impl Segments {
    pub(super) fn new(files: Vec<SegmentFile>, stated: Beginning, snapshot: u64) -> Self {
        Self { snapshot, files: files.into(), stated, planned: None, header: 0, corrupted: None }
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

    /// Returns the size of the segments whose files may not exist yet.
    pub(super) fn bytes_to_create(&self, synced: u64) -> u64 {
        let is_new = |file: &&SegmentFile| file.header.is_some_and(|header| header > synced);
        self.files.iter().rev().take_while(is_new).map(|file| file.bytes).sum()
    }

    /// Adds a new segment, whose header is record `header`. Returns the beginning that the header
    /// has to state.
    pub(super) fn create(
        &mut self,
        number: u64,
        bytes: u64,
        header: u64,
        synced: u64,
    ) -> Beginning {
        let file = SegmentFile { number, bytes, header: Some(header), wants_link: true };
        self.files.push_back(file);
        if let Some((beginning, _)) = self.planned.take_if(|(_, needs)| *needs <= synced) {
            self.stated = beginning;
            self.header = header;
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
                && std::mem::take(&mut file.wants_link)
            {
                // The link occupies the last bytes of the segment.
                let crc_seed = crc_seed_of(file.number);
                let at = file.bytes - LINK_BYTES as u64;
                let mut bytes = Vec::with_capacity(LINK_BYTES);
                // The link takes the sequence number of the record before the successor's header.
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
    /// needed. `first` is the segment that contains the first of these entries, if there is one,
    /// and `written` is the last record written.
    pub(super) fn set_needed(&mut self, base: Position, first: Option<u64>, written: u64) {
        let file = first.map_or(self.snapshot, |segment| segment.min(self.snapshot));
        let place = self.files.partition_point(|segment| segment.number < file);
        let header = self.files.get(place).and_then(|segment| segment.header);
        let Some(sequence) = header else { return };
        let is_later = self.planned.is_none_or(|(planned, _)| planned.file < file);
        if is_later && file > self.stated.file {
            self.planned = Some((Beginning { file, sequence, base }, written));
        }
    }

    /// Returns the record that has to be synced before a new segment can state a later beginning of
    /// the log, if there is one.
    pub(super) fn awaited_for_new_segment(&self) -> Option<u64> {
        self.planned.map(|(_, needs)| needs)
    }

    /// Returns whether the planned beginning of the log would free two segments or more.
    pub(super) fn frees_several(&self) -> bool {
        self.planned.is_some_and(|(beginning, _)| beginning.file >= self.stated.file + 2)
    }

    /// Records that a segment has a corrupted record. Recovery may refuse the log for as long as it
    /// needs that segment.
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
        let obsolete = if self.header <= synced {
            self.files.partition_point(|segment| segment.number < self.stated.file)
        } else {
            0
        };
        self.files.drain(..obsolete).map(|segment| (segment.number, segment.bytes)).collect()
    }
}
