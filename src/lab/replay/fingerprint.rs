//! Time travel works by replaying a run, so every replay must have the same *trace* (the list of
//! messages and events) as the original run. This module checks that with running hashes, so that
//! no trace has to be kept.

use std::collections::BTreeMap;

use jangada_raft::Time;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The fingerprint of a trace so far: the number of its lines, and a hash of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprint {
    /// The number of lines in the trace.
    pub lines: u64,
    /// The hash of the last line, seeded with the hash of the lines before it.
    pub hash: u64,
}

/// Fingerprints from earlier runs of a timeline, with which replays are compared. They take 8 bytes
/// for every 64 lines of the trace, plus a fingerprint for each time at which a run stopped.
#[derive(Clone, Default, Debug)]
pub(super) struct TraceCheckpoints {
    /// The hash after every [`DISTANCE`] lines.
    hashes: Vec<u64>,
    /// The fingerprint at each time at which a run stopped, for the latest [`MAX_STOPS`] such
    /// times.
    stops: BTreeMap<Time, Fingerprint>,
    /// The number of the line at which a difference between two runs was first detected.
    differs: Option<u64>,
}

/// The number of lines from one hash to the next.
const DISTANCE: u64 = 64;
/// The maximum number of entries in `TraceCheckpoints::stops`.
const MAX_STOPS: usize = 1000;

impl Fingerprint {
    /// Adds a line, given without its newline.
    pub(crate) fn add(&mut self, line: &[u8]) {
        self.hash = xxh3_64_with_seed(line, self.hash);
        self.lines += 1;
    }
}

impl TraceCheckpoints {
    /// Takes the fingerprint after each new line of the trace. Every [`DISTANCE`] lines, compares
    /// the hash with the one from an earlier run, or records it if no run has come this far.
    pub(super) fn pass(&mut self, trace: Fingerprint) {
        if !trace.lines.is_multiple_of(DISTANCE) {
            return;
        }
        let index = (trace.lines / DISTANCE - 1) as usize;
        match self.hashes.get(index) {
            Some(known) => self.compare(*known == trace.hash, trace),
            None => self.hashes.push(trace.hash),
        }
    }

    /// Takes the fingerprint of a run that stops at the time `at`. If an earlier run stopped at the
    /// same time, compares the two fingerprints. Otherwise, records this one.
    pub(super) fn stop(&mut self, at: Time, trace: Fingerprint) {
        match self.stops.get(&at) {
            Some(known) => self.compare(*known == trace, trace),
            None => {
                self.stops.insert(at, trace);
                if self.stops.len() > MAX_STOPS {
                    self.stops.pop_first();
                }
            }
        }
    }

    /// Forgets the checkpoints from the time `at` on, where the run has the fingerprint `trace`.
    /// Call this when the user changes the run, so that it continues differently than before.
    pub(super) fn fork(&mut self, at: Time, trace: Fingerprint) {
        self.hashes.truncate((trace.lines / DISTANCE) as usize);
        self.stops.split_off(&at);
    }

    /// Returns and clears the number of the line at which a difference was detected, if any.
    pub(super) fn take_difference(&mut self) -> Option<u64> {
        self.differs.take()
    }

    /// Records the result of a comparison. Only the first difference is kept.
    fn compare(&mut self, is_equal: bool, trace: Fingerprint) {
        if !is_equal {
            self.differs.get_or_insert(trace.lines);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(lines: u64, word: &str) -> Fingerprint {
        let mut trace = Fingerprint::default();
        for _ in 0..lines {
            trace.add(word.as_bytes());
        }
        trace
    }

    fn follow(checkpoints: &mut TraceCheckpoints, lines: u64, word: &str) {
        for line in 1..=lines {
            checkpoints.pass(trace(line, word));
        }
        checkpoints.stop(Time::from_nanos(lines), trace(lines, word));
    }

    #[test]
    fn reports_difference_once() {
        let mut checkpoints = TraceCheckpoints::default();
        follow(&mut checkpoints, 200, "same");
        follow(&mut checkpoints, 200, "same");
        assert_eq!(checkpoints.take_difference(), None);
        follow(&mut checkpoints, 200, "other");
        assert_eq!(checkpoints.take_difference(), Some(64));
        assert_eq!(checkpoints.take_difference(), None);
    }

    #[test]
    fn stop_detects_divergence_between_checkpoints() {
        let mut checkpoints = TraceCheckpoints::default();
        follow(&mut checkpoints, 10, "same");
        follow(&mut checkpoints, 10, "other");
        assert_eq!(checkpoints.take_difference(), Some(10));
    }

    #[test]
    fn fork_discards_later_checkpoints() {
        let mut checkpoints = TraceCheckpoints::default();
        follow(&mut checkpoints, 200, "same");
        checkpoints.fork(Time::from_nanos(0), trace(0, "same"));
        follow(&mut checkpoints, 200, "other");
        assert_eq!(checkpoints.take_difference(), None);
    }
}
