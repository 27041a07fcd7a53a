//! Every replay must have the same trace as the original run. This module checks that with running
//! hashes, so that no trace has to be kept.

use std::collections::BTreeMap;

use jangada_raft::Time;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A trace so far: its lines, and a hash of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprint {
    /// How many lines there are.
    pub lines: u64,
    /// The hash of the last one, with that of those before it as the seed.
    pub hash: u64,
}

/// What is known about the trace of a timeline: 8 bytes for every 64 of its lines, and where it was
/// stopped.
#[derive(Clone, Default, Debug)]
pub(super) struct TraceCheckpoints {
    /// The hash after every [`DISTANCE`] lines.
    hashes: Vec<u64>,
    /// The fingerprints at the latest [`MAX_STOPS`] stops.
    stops: BTreeMap<Time, Fingerprint>,
    /// A line of the trace before which another run differed.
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
    /// Records that a run has come this far, or compares it with an earlier run.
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

    /// Forgets what comes later, because it will be different.
    pub(super) fn fork(&mut self, at: Time, trace: Fingerprint) {
        self.hashes.truncate((trace.lines / DISTANCE) as usize);
        self.stops.split_off(&at);
    }

    /// Returns a line of the trace before which two runs differed, if they did, only once.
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
