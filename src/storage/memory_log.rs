//! [`MemoryLog`] holds log entries in memory. The memory disk of a sandbox keeps its whole log in
//! one, and the segment log uses one as a cache of its latest entries.
//!
//! Entries are stored in *runs*, the batches in which they were appended. Short runs are later
//! *packed* into longer ones, to save memory.

use std::collections::VecDeque;

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Entries, Entry, Index, Payload, Position, Term};

/// Payloads of at least this many bytes are not copied when runs are packed, because the content of
/// a file may be a slice of them. Lower in tests, whose segments are small.
pub(super) const LARGE_PAYLOAD_BYTES: usize = if cfg!(test) { 32 } else { 16 << 10 };
/// At least this many runs at the end are kept as they were appended: they are still on their way
/// to other servers and to the state machine.
const UNPACKED_RUNS: usize = 64;
/// Older runs are packed if they have fewer entries than this on average: an entry in a run of its
/// own takes twice the memory.
const SHORT_RUN_ENTRIES: u64 = 8;
/// [`MemoryLog::pack`] ends a packed run once it has this many entries.
const PACKED_RUN_ENTRIES: usize = 256;
/// [`MemoryLog::pack`] ends a packed run once it has this many bytes of payload.
const PACKED_RUN_BYTES: u64 = 64 << 10;

/// The entries after the position `base`. The latest are in the runs in which they were appended,
/// older ones are [packed](packed), and the oldest may be [evicted](MemoryLog::evict_entries).
#[derive(Clone, Default)]
pub(super) struct MemoryLog {
    /// Each run with the index of its first entry, ascending and without gaps.
    runs: VecDeque<(Index, Entries)>,
    /// Where each term after that of the base begins, ascending.
    terms: VecDeque<Position>,
    /// How many runs at the end have not been considered for packing yet.
    unpacked: usize,
    /// The position before the first entry.
    pub(super) base: Position,
    /// The position of the last entry, or `base` if there is none.
    pub(super) last: Position,
    /// The payload bytes of the entries in memory.
    bytes: u64,
}

impl MemoryLog {
    pub(super) fn starting_after(base: Position) -> Self {
        Self { base, last: base, ..Self::default() }
    }

    pub(super) fn append(&mut self, first: Index, entries: Entries) {
        assert_eq!(first, self.last.index.next(), "invariant: a log has no gap");
        if entries.is_empty() {
            return;
        }
        for entry in entries.iter() {
            self.last.index = self.last.index.next();
            self.bytes += entry.bytes();
            if entry.term != self.last.term {
                self.last.term = entry.term;
                self.terms.push_back(self.last);
            }
        }
        self.runs.push_back((first, entries));
        self.unpacked += 1;
        if self.unpacked == 2 * UNPACKED_RUNS {
            self.pack_older_runs();
        }
    }

    /// Packs the older half of the runs that have not been considered yet, if they are short.
    fn pack_older_runs(&mut self) {
        self.unpacked = UNPACKED_RUNS;
        let start = self.runs.len() - 2 * UNPACKED_RUNS;
        let end = self.runs.len() - UNPACKED_RUNS;
        let entries = self.runs[end].0 - self.runs[start].0;
        if entries < UNPACKED_RUNS as u64 * SHORT_RUN_ENTRIES {
            let old: Vec<_> = self.runs.drain(start..end).collect();
            self.runs.insert(start, packed(&old));
        }
    }

    /// Packs every run, so that the buffers from which the entries were read can be freed.
    pub(super) fn pack(&mut self) {
        let mut group = Vec::new();
        let mut entries = 0;
        let mut bytes = 0;
        let count = self.runs.len();
        for place in 0..count {
            let (first, run) = self.runs.pop_front().expect("invariant: they were counted");
            entries += run.len();
            bytes += run.bytes();
            group.push((first, run));
            let is_last = place + 1 == count;
            if entries >= PACKED_RUN_ENTRIES || bytes >= PACKED_RUN_BYTES || is_last {
                self.runs.push_back(packed(&group));
                group.clear();
                entries = 0;
                bytes = 0;
            }
        }
        self.unpacked = 0;
    }

    /// Returns the first entry that is in memory, or the next index if there is none.
    pub(super) fn first(&self) -> Index {
        self.runs.front().map_or(self.last.index.next(), |(first, _)| *first)
    }

    /// Evicts the oldest entries while those in memory take more than `bytes`. Only entries up to
    /// `to` are evicted, which the caller can read from elsewhere.
    pub(super) fn evict_entries(&mut self, to: Index, bytes: u64) {
        while let Some((first, run)) = self.runs.front() {
            let ends_after_to = first.0 + run.len() as u64 > to.0 + 1;
            if ends_after_to {
                break;
            }
            let entries_in_memory = self.last.index.next() - *first;
            let memory_bytes = self.bytes + entries_in_memory * size_of::<Entry>() as u64;
            if memory_bytes <= bytes {
                break;
            }
            self.bytes -= run.bytes();
            self.runs.pop_front();
        }
        self.unpacked = self.unpacked.min(self.runs.len());
    }

    /// Removes every entry up to `to`, which must be in the log or be its base.
    pub(super) fn compact(&mut self, to: Index) {
        self.base = Position::new(self.term_at(to), to);

        // Drop the runs that end at or before `to`, and then cut the run that straddles it.
        let whole =
            self.runs.partition_point(|(first, run)| first.0 + run.len() as u64 <= to.0 + 1);
        self.bytes -= self.runs.drain(..whole).map(|(_, run)| run.bytes()).sum::<u64>();
        if let Some((first, run)) = self.runs.front_mut()
            && *first <= to
        {
            let cut = (to.next() - *first) as usize;
            self.bytes -= run.slice(0, cut).bytes();
            *first = to.next();
            *run = run.slice(cut, run.len());
        }
        self.unpacked = self.unpacked.min(self.runs.len());
        let later = self.terms.partition_point(|start| start.index <= to);
        self.terms.drain(..later);
    }

    /// Returns whether the log survives saving a snapshot that covers its beginning.
    pub(super) fn survives_snapshot(&self, last_included: Position, keep_log: bool) -> bool {
        if is_on(Bug::KeepsLogBehindInstall)
            && (self.base.index..self.last.index).contains(&last_included.index)
        {
            return true;
        }
        keep_log
    }

    /// Returns the term of an entry that must be in the log or be its base.
    fn term_at(&self, index: Index) -> Term {
        assert!(
            (self.base.index..=self.last.index).contains(&index),
            "invariant: entry {index} is in the log from {} to {}",
            self.base,
            self.last
        );
        let later = self.terms.partition_point(|start| start.index <= index);
        later.checked_sub(1).map_or(self.base.term, |place| self.terms[place].term)
    }

    /// Removes every entry from `first` on, which must be after the base, and returns those that
    /// were in memory.
    pub(super) fn truncate(&mut self, first: Index) -> Entries {
        assert!(first > self.base.index, "invariant: what a snapshot covers is never replaced");
        let mut removed = Entries::default();
        if first > self.last.index {
            return removed;
        }
        let place = self.run_index(first);
        self.unpacked = self.unpacked.saturating_sub(self.runs.len() - place);
        for (run_first, entries) in self.runs.split_off(place) {
            let keep = (first - run_first) as usize;
            if keep > 0 {
                self.runs.push_back((run_first, entries.slice(0, keep)));
            }
            removed.extend(entries.slice(keep, entries.len()));
        }
        let earlier = self.terms.partition_point(|start| start.index < first);
        self.terms.truncate(earlier);
        self.last = Position::new(self.term_at(first.previous()), first.previous());
        self.bytes -= removed.bytes();
        removed
    }

    /// Reads entries like [`Storage::read`](super::Storage::read). The first of them must be in
    /// memory.
    pub(super) fn read(&self, after: Index, last: Index, max_bytes: u64) -> Entries {
        let last = last.min(self.last.index);
        let mut result = Entries::default();
        if after >= last || after < self.base.index {
            return result;
        }
        let mut next = after.next();
        let mut bytes = 0;
        // Take the entries `start..fitting` of each run, where `fitting` is at most `end`.
        for (first, run) in self.runs.range(self.run_index(next)..) {
            let start = (next - *first) as usize;
            let end = run.len().min((last.next() - *first) as usize);
            // Without a limit, no entry has to be looked at.
            let mut fitting = if max_bytes == u64::MAX { end } else { start };
            for entry in run.iter().skip(start).take(end - fitting) {
                bytes += entry.bytes();
                // The very first entry is returned even if it exceeds the limit.
                let has_entry = fitting > start || !result.is_empty();
                if bytes > max_bytes && has_entry {
                    break;
                }
                fitting += 1;
            }
            result.extend(run.slice(start, fitting));
            next = Index(first.0 + fitting as u64);
            if fitting < end || next > last || bytes >= max_bytes {
                break;
            }
        }
        result
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the position of the run that contains `index`, or 0 if that entry was evicted.
    fn run_index(&self, index: Index) -> usize {
        let begun = |(first, _): &(Index, Entries)| *first <= index;
        // Most reads are of the latest runs, so scan those first. A binary search of all runs would
        // miss the CPU cache at each step.
        match self.runs.iter().rev().take(UNPACKED_RUNS).position(begun) {
            Some(later) => self.runs.len() - 1 - later,
            None => self.runs.partition_point(begun).saturating_sub(1),
        }
    }
}

/// Merges runs into one. Small payloads are copied into one new buffer, so that their old buffers
/// can be freed. Large payloads stay shared.
fn packed(runs: &[(Index, Entries)]) -> (Index, Entries) {
    fn small(entry: &Entry) -> Option<&Bytes> {
        match &entry.payload {
            Payload::Command(bytes) if bytes.len() < LARGE_PAYLOAD_BYTES => Some(bytes),
            _ => None,
        }
    }
    let entries = || runs.iter().flat_map(|(_, run)| run.iter());
    let mut buffer = Vec::with_capacity(entries().filter_map(small).map(Bytes::len).sum());
    for bytes in entries().filter_map(small) {
        buffer.extend_from_slice(bytes);
    }
    let mut rest = Bytes::from(buffer);
    let mut repack = |entry: &Entry| match small(entry) {
        Some(bytes) => {
            let payload = Payload::Command(rest.split_to(bytes.len()));
            Entry { term: entry.term, payload }
        }
        None => entry.clone(),
    };
    (runs[0].0, entries().map(&mut repack).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(sizes: &[usize]) -> Entries {
        let payload = |size: &usize| Payload::Command(Bytes::from(vec![0; *size]));
        sizes.iter().map(|size| Entry { term: Term(1), payload: payload(size) }).collect()
    }

    #[test]
    fn byte_count_follows_truncate_and_compact() {
        let mut log = MemoryLog::starting_after(Position::default());
        log.append(Index(1), run(&[1, 10, 100]));
        log.append(Index(4), run(&[1000, 10_000]));
        assert_eq!(log.bytes(), 11_111);
        log.truncate(Index(5));
        assert_eq!(log.bytes(), 1111);
        log.compact(Index(2));
        assert_eq!(log.bytes(), 1100);
        log.truncate(Index(4));
        assert_eq!(log.bytes(), 100);
        log.append(Index(4), run(&[5]));
        log.compact(Index(3));
        assert_eq!(log.bytes(), 5);
    }

    /// Appends `count` entries in runs of one, as a single client does, with payloads of up to
    /// `most` bytes.
    fn single(log: &mut MemoryLog, count: usize, most: usize) -> Vec<Entry> {
        let mut entries = Vec::new();
        for number in 0..count {
            let payload = Payload::Command(vec![number as u8; number % (most + 1)].into());
            let entry = Entry { term: Term(1), payload };
            log.append(log.last.index.next(), vec![entry.clone()].into());
            entries.push(entry);
        }
        entries
    }

    fn all(log: &MemoryLog) -> Vec<Entry> {
        log.read(log.base.index, log.last.index, u64::MAX).iter().cloned().collect()
    }

    #[test]
    fn packing_preserves_entries() {
        let mut log = MemoryLog::starting_after(Position::default());
        let mut expected = single(&mut log, 1000, LARGE_PAYLOAD_BYTES + 5);
        assert!(
            log.runs.len() < 2 * UNPACKED_RUNS + 1000 / UNPACKED_RUNS,
            "{} runs",
            log.runs.len()
        );
        assert_eq!(all(&log), expected);
        let bytes = log.bytes();
        log.pack();
        assert_eq!((log.runs.len(), log.bytes()), (4, bytes));
        assert_eq!(all(&log), expected);

        // Truncate and compact within packed runs, then append more.
        log.truncate(Index(901));
        log.compact(Index(100));
        expected = expected[100..900].to_vec();
        expected.extend(single(&mut log, 500, 3));
        assert_eq!(all(&log), expected);
        log.truncate(Index(1390));
        expected.truncate(1389 - 100);
        expected.extend(single(&mut log, 500, 3));
        assert_eq!(all(&log), expected);
    }

    #[test]
    fn packing_does_not_copy_large_payloads() {
        let mut log = MemoryLog::starting_after(Position::default());
        log.append(Index(1), run(&[LARGE_PAYLOAD_BYTES, LARGE_PAYLOAD_BYTES - 1]));
        let places = |log: &MemoryLog| {
            let place = |entry: &Entry| match &entry.payload {
                Payload::Command(bytes) => bytes.as_ptr() as usize,
                _ => 0,
            };
            all(log).iter().map(place).collect::<Vec<_>>()
        };
        let before = places(&log);
        log.pack();
        let after = places(&log);
        assert_eq!(before[0], after[0]);
        assert_ne!(before[1], after[1]);
    }
}
