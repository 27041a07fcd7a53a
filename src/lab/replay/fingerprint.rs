//! Every replay must have the same trace as the original run. This module checks that with running
//! hashes, so that no trace has to be kept.

use std::collections::BTreeMap;

use jangada_raft::Time;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The fingerprint of a trace so far: the number of its lines, and a hash of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprint {
    /// How many lines there are.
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
    /// The fingerprints at the latest [`MAX_STOPS`] stops.
    stops: BTreeMap<Time, Fingerprint>,
    /// The number of the line at which a difference between two runs was first detected.
    differs: Option<u64>,
}

/// The number of lines from one hash to the next.
const DISTANCE: u64 = 64;
/// The most stops that are remembered.
const MAX_STOPS: usize = 1000;

impl Fingerprint {
    /// Adds a line, given without its newline.
    pub(crate) fn add(&mut self, line: &[u8]) {
        self.hash = xxh3_64_with_seed(line, self.hash);
        self.lines += 1;
    }
}

impl TraceCheckpoints {
    /// Call this after each line. Every [`DISTANCE`] lines, it records the hash, or compares it
    /// with that of an earlier run.
    pub(super) fn pass(&mut self, trace: Fingerprint) {
        if !trace.lines.is_multiple_of(DISTANCE) {
            return;
        }
        let place = (trace.lines / DISTANCE - 1) as usize;
        match self.hashes.get(place) {
            Some(known) => self.compare(*known == trace.hash, trace),
            None => self.hashes.push(trace.hash),
        }
    }

    /// Records that a run stops here, or compares it with an earlier run.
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

    /// Forgets the checkpoints after this point, because the run continues differently.
    pub(super) fn fork(&mut self, at: Time, trace: Fingerprint) {
        self.hashes.truncate((trace.lines / DISTANCE) as usize);
        self.stops.split_off(&at);
    }

    /// Returns and clears the number of the line at which a difference was detected, if any.
    pub(super) fn take_difference(&mut self) -> Option<u64> {
        self.differs.take()
    }

    fn compare(&mut self, same: bool, trace: Fingerprint) {
        if !same {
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
