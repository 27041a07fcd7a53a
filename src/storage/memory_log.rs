//! [`MemoryLog`] holds log entries in memory. The memory disk of a sandbox keeps its whole log in
//! one, and the segment log uses one as a cache of its latest entries.
//!
//! Entries are stored in *runs*, the batches in which they were appended. Short runs are later
//! *packed*, which means merged into longer runs, to save memory. This has nothing to do with the
//! pack files on a disk.
//!
//! The oldest entries can leave memory in two ways. *Compaction* removes entries from the log,
//! because a snapshot covers them. *Eviction* only frees their memory: they remain part of the log,
//! and the segment log reads them from its disk.

use std::collections::VecDeque;

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Entries, Entry, Index, Payload, Position, Term};

/// Packing copies small payloads into one buffer, so that their old buffers can be freed. Payloads
/// of at least this many bytes are not copied. The file store may keep a file's content as a slice
/// of such a payload, so a copy would not free the old buffer. The limit is lower in tests, whose
/// segments are small.
pub(super) const LARGE_PAYLOAD_BYTES: usize = if cfg!(test) { 32 } else { 16 << 10 };
/// At least this many of the latest runs are not packed, because their entries are still being sent
/// to other servers and to the state machine.
const UNPACKED_RUNS: usize = 64;
/// Older runs are packed if they have fewer entries than this on average: an entry in a run of its
/// own takes twice the memory.
const SHORT_RUN_ENTRIES: u64 = 8;
/// [`MemoryLog::pack`] ends a packed run once it has this many entries.
const PACKED_RUN_ENTRIES: usize = 256;
/// [`MemoryLog::pack`] ends a packed run once it has this many bytes of payload.
const PACKED_RUN_BYTES: u64 = 64 << 10;

/// The entries of a log after the position `base`. The latest entries are in the runs in which they
/// were appended, older ones are [packed](packed), and the oldest may be
/// [evicted](MemoryLog::evict_entries).
#[derive(Clone, Default)]
pub(super) struct MemoryLog {
    /// Each run with the index of its first entry, ascending and without gaps.
    runs: VecDeque<(Index, Entries)>,
    /// The position of the first entry of each term that begins after `base`, ascending.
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

        // Every entry passes here. `for_each` runs over the nested slices faster than `for` does.
        entries.iter().for_each(|entry| {
            self.last.index = self.last.index.next();
            self.bytes += entry.bytes();
            if entry.term != self.last.term {
                self.last.term = entry.term;
                self.terms.push_back(self.last);
            }
        });

        self.runs.push_back((first, entries));
        self.unpacked += 1;
        if self.unpacked == 2 * UNPACKED_RUNS {
            self.pack_older_runs();
        }
    }

    /// Merges the older half of the last `2 * UNPACKED_RUNS` runs into one run, if those runs are
    /// short on average. Either way, they no longer count as `unpacked`.
    fn pack_older_runs(&mut self) {
        self.unpacked = UNPACKED_RUNS;
        let start = self.runs.len() - 2 * UNPACKED_RUNS;
        let end = self.runs.len() - UNPACKED_RUNS;
        // Each run is stored with its first index, so the difference counts the entries between.
        let entry_count = self.runs[end].0 - self.runs[start].0;
        if entry_count < UNPACKED_RUNS as u64 * SHORT_RUN_ENTRIES {
            let short_runs: Vec<_> = self.runs.drain(start..end).collect();
            self.runs.insert(start, packed(&short_runs));
        }
    }

    /// Packs every run, so that the buffers from which the entries were read can be freed.
    pub(super) fn pack(&mut self) {
        let mut group = Vec::new();
        let mut group_entries = 0;
        let mut group_bytes = 0;

        // Take the old runs from the front of the queue in groups, and push each group to the back
        // as one packed run. In the end, only the packed runs are left, in the original order.
        let run_count = self.runs.len();
        for run_number in 0..run_count {
            let (first, run) = self.runs.pop_front().expect("invariant: they were counted");
            group_entries += run.len();
            group_bytes += run.bytes();
            group.push((first, run));

            let is_full = group_entries >= PACKED_RUN_ENTRIES || group_bytes >= PACKED_RUN_BYTES;
            let is_last_run = run_number + 1 == run_count;
            if is_full || is_last_run {
                self.runs.push_back(packed(&group));
                group.clear();
                group_entries = 0;
                group_bytes = 0;
            }
        }
        self.unpacked = 0;
    }

    /// Returns the index of the first entry that is in memory. If no entry is in memory, returns
    /// the index after the end of the log.
    pub(super) fn first(&self) -> Index {
        self.runs.front().map_or(self.last.index.next(), |(first, _)| *first)
    }

    /// Evicts the oldest runs until the entries in memory take at most `max_bytes`. Entries after
    /// `to` are never evicted. The caller must be able to read the entries up to `to` from its
    /// disk.
    pub(super) fn evict_entries(&mut self, to: Index, max_bytes: u64) {
        while let Some((first, run)) = self.runs.front() {
            let ends_after_to = first.0 + run.len() as u64 > to.0 + 1;
            if ends_after_to {
                break;
            }
            let entries_in_memory = self.last.index.next() - *first;
            let memory_bytes = self.bytes + entries_in_memory * size_of::<Entry>() as u64;
            if memory_bytes <= max_bytes {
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
        let covered_runs =
            self.runs.partition_point(|(first, run)| first.0 + run.len() as u64 <= to.0 + 1);
        self.bytes -= self.runs.drain(..covered_runs).map(|(_, run)| run.bytes()).sum::<u64>();
        if let Some((first, run)) = self.runs.front_mut()
            && *first <= to
        {
            let cut = (to.next() - *first) as usize;
            self.bytes -= run.slice(0, cut).bytes();
            *first = to.next();
            *run = run.slice(cut, run.len());
        }
        self.unpacked = self.unpacked.min(self.runs.len());

        let covered_terms = self.terms.partition_point(|start| start.index <= to);
        self.terms.drain(..covered_terms);
    }

    /// Returns whether the entries are kept when a snapshot that ends at `last_included` is saved.
    /// The result is `keep_log`, unless a known bug is switched on for testing.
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
        let begun_terms = self.terms.partition_point(|start| start.index <= index);
        if begun_terms == 0 { self.base.term } else { self.terms[begun_terms - 1].term }
    }

    /// Removes every entry from `first` on, which must be after the base, and returns those that
    /// were in memory.
    pub(super) fn truncate(&mut self, first: Index) -> Entries {
        assert!(first > self.base.index, "invariant: what a snapshot covers is never replaced");
        let mut removed = Entries::default();
        if first > self.last.index {
            return removed;
        }

        // Remove the runs from the one that contains `first` on, and put back the entries of that
        // run that precede `first`.
        let cut_run = self.run_index(first);
        self.unpacked = self.unpacked.saturating_sub(self.runs.len() - cut_run);
        for (run_first, entries) in self.runs.split_off(cut_run) {
            let keep = (first - run_first) as usize;
            if keep > 0 {
                self.runs.push_back((run_first, entries.slice(0, keep)));
            }
            removed.extend(entries.slice(keep, entries.len()));
        }

        let kept_terms = self.terms.partition_point(|start| start.index < first);
        self.terms.truncate(kept_terms);
        self.last = Position::new(self.term_at(first.previous()), first.previous());
        self.bytes -= removed.bytes();
        removed
    }

    /// Returns the entries after `after`, up to and including `last`, like
    /// [`Storage::read`](super::Storage::read): as many as fit into `max_bytes` of payload, but at
    /// least one if there is any. The first of them must not have been evicted.
    pub(super) fn read(&self, after: Index, last: Index, max_bytes: u64) -> Entries {
        let last = last.min(self.last.index);
        let mut result = Entries::default();
        if after >= last || after < self.base.index {
            return result;
        }

        let mut next = after.next();
        let mut bytes = 0;
        for (first, run) in self.runs.range(self.run_index(next)..) {
            // The caller has asked for the entries `start..end` of this run.
            let start = (next - *first) as usize;
            let end = run.len().min((last.next() - *first) as usize);

            // Advance `fitting` until `start..fitting` are the entries that fit into `max_bytes`.
            // Without a limit they all fit, and the loop has no iterations.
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

    /// Returns where in `runs` the entry at `index` is, or 0 if that entry was evicted.
    fn run_index(&self, index: Index) -> usize {
        let starts_at_or_before = |(first, _): &(Index, Entries)| *first <= index;
        // Most reads are of the latest runs, so scan those first. A binary search of all runs would
        // miss the CPU cache at each step.
        match self.runs.iter().rev().take(UNPACKED_RUNS).position(starts_at_or_before) {
            Some(from_end) => self.runs.len() - 1 - from_end,
            None => self.runs.partition_point(starts_at_or_before).saturating_sub(1),
        }
    }
}

/// Merges runs into one. Small payloads are copied into one new buffer, so that their old buffers
/// can be freed. Large payloads stay shared.
fn packed(runs: &[(Index, Entries)]) -> (Index, Entries) {
    fn small_payload(entry: &Entry) -> Option<&Bytes> {
        match &entry.payload {
            Payload::Command(bytes) if bytes.len() < LARGE_PAYLOAD_BYTES => Some(bytes),
            _ => None,
        }
    }

    let entries = || runs.iter().flat_map(|(_, run)| run.iter());
    let mut buffer = Vec::with_capacity(entries().filter_map(small_payload).map(Bytes::len).sum());
    for bytes in entries().filter_map(small_payload) {
        buffer.extend_from_slice(bytes);
    }

    // Rebuild the entries, and give each one with a small payload its slice of the new buffer.
    let mut rest = Bytes::from(buffer);
    let mut repack = |entry: &Entry| match small_payload(entry) {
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
