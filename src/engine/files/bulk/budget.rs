//! Estimates the *budget*: how many uncommitted bytes a small write may have to wait behind. The
//! leader's `BulkQueue` holds the chunks of uploads back while the log exceeds the budget.
//!
//! A small write should be committed within a *target* latency, so the budget is what the cluster
//! commits in that time. For example, if a write takes 2 ms without queueing, the target is 10 ms.
//! A cluster that commits 100 MB per second then gets a budget of about 1 MB.
//!
//! Only commit latencies are measured, so it does not matter whether a link, a disk or the
//! processor is the limit. A link with a long round trip gets a long target. The budget then
//! exceeds what uploads have in flight, and delays no chunk.
//!
//! The target is the higher of two values:
//!
//! - Five times the *shortest* latency, which is the lowest commit latency seen so far.
//! - Twice the *recent* latency, which is what a write has lately taken with no chunk in flight.
//!
//! Between uploads, ordinary writes show the recent latency. During an upload, the leader must
//! *probe* for it: it holds chunks back until the log has drained, and times a write that changes
//! nothing.

use std::collections::VecDeque;
use std::time::Duration;

use jangada_files::CHUNK_BYTES;
use jangada_raft::{Index, Time};

/// The target as a multiple of the shortest commit latency.
const TIMES_SHORTEST: u32 = 5;
/// The target is also at least this multiple of the recent latency without chunks in flight.
///
/// If a nearby server fails, for example, commits may have to wait for a distant one. A target
/// based only on the shortest latency would then be too low to keep the link busy.
const TIMES_RECENT: u32 = 2;
/// The minimum time between two rounds of probes.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// Probes leave the link idle, so their interval is also at least this multiple of the recent
/// latency.
const PROBE_INTERVAL_FACTOR: u32 = 60;
/// Once no chunk has been in flight for this long, ordinary writes measure the recent latency.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// The number of probes in a row, of which the fastest counts. The first one is slow because the
/// servers still apply the chunks before it.
const PROBES: usize = 2;
/// The smallest budget. It admits two chunks of `CHUNK_BYTES`, so that a slow link carries one
/// while the other is acknowledged. (A chunk is admitted while the bytes *before* it are within the
/// budget.) Larger chunks need no allowance, because they are only sent over fast links.
const MIN_BYTES: u64 = 3 * CHUNK_BYTES as u64 / 2;

/// The limit on uncommitted bytes, and the measurements that it is derived from.
#[derive(Default)]
pub(super) struct Budget {
    /// The budget in bytes. It is unlimited (`None`) until a chunk has missed the target latency.
    limit: Option<u64>,
    /// The *proposals*, or batches of appended entries, that are not committed yet, oldest first.
    /// The Raft node limits their number.
    proposals: VecDeque<Proposal>,
    /// The number of chunks in `proposals`.
    chunks: usize,
    /// The number of chunks in the proposal that is being made.
    new_chunks: usize,
    /// Whether the proposal that is being made has a probe.
    has_new_probe: bool,
    /// The time of the last commit at which chunks were in flight.
    chunks_until: Option<Time>,
    /// No chunk is admitted until the proposals up to this index are committed. This keeps chunks
    /// from delaying a probe, or small writes that are late already.
    barrier: Index,
    /// The shortest commit latency.
    shortest: Option<Duration>,
    /// The last samples of the recent latency, oldest first. They come from probes, or from writes
    /// while there was no upload.
    latest: [Duration; PROBES],
    /// When the recent latency was last measured, or a probe was last sent.
    measured_at: Option<Time>,
    /// The number of probes that are still to be sent. Each waits until all chunks and the previous
    /// probe are committed.
    due_probes: usize,
}

/// The entries that the leader has appended in one batch.
struct Proposal {
    /// The index of the last entry.
    last: Index,
    /// When the entries were appended.
    at: Time,
    chunks: usize,
    has_probe: bool,
    /// The uncommitted bytes in the log when the proposal was made, including the proposal itself.
    bytes: u64,
}

impl Budget {
    /// Returns whether a chunk may be proposed while the log has `uncommitted_bytes`.
    pub(super) fn admits(&self, uncommitted_bytes: u64) -> bool {
        if self.due_probes > 0 || !self.is_past_barrier() {
            return false;
        }
        // One chunk at a time is admitted regardless of the limit, so that uploads cannot starve.
        self.has_no_chunks() || self.limit.is_none_or(|limit| uncommitted_bytes < limit)
    }

    /// Returns whether the leader should propose a probe now.
    pub(super) fn needs_probe(&self) -> bool {
        self.due_probes > 0 && self.has_no_chunks() && self.is_past_barrier()
    }

    /// Returns whether all proposals up to `barrier` are committed.
    fn is_past_barrier(&self) -> bool {
        self.proposals.front().is_none_or(|it| it.last > self.barrier)
    }

    fn has_no_chunks(&self) -> bool {
        self.chunks + self.new_chunks == 0
    }

    /// Begins the next proposal, whose contents `add_chunk` and `add_probe` then record.
    ///
    /// `observe` takes over that record when the proposal appears in the log. If a record is still
    /// left here, the Raft node has refused the previous proposal, so the record is discarded.
    pub(super) fn begin_proposal(&mut self) {
        self.new_chunks = 0;
        self.has_new_probe = false;
    }

    /// Records that the next proposal has a chunk.
    pub(super) fn add_chunk(&mut self) {
        self.new_chunks += 1;
    }

    /// Records that the next proposal has a probe.
    pub(super) fn add_probe(&mut self, now: Time) {
        self.due_probes -= 1;
        self.has_new_probe = true;
        self.measured_at = Some(now);
    }

    /// Schedules probes if the recent latency is out of date and matters: either a chunk is waiting
    /// (`is_delayed`), or the recent latency has raised the target.
    pub(super) fn schedule_probes(&mut self, is_delayed: bool, now: Time) {
        let interval = MIN_PROBE_INTERVAL.max(self.recent() * PROBE_INTERVAL_FACTOR);
        let is_outdated = self.measured_at.is_none_or(|at| now.since(at) >= interval);
        if is_outdated && (is_delayed || self.is_target_raised()) {
            self.due_probes = PROBES;
        }
    }

    /// Updates the shortest latency while no upload is in progress. If writes take more than
    /// `TIMES_SHORTEST` times as long even then, the cluster has become slower, and the recent
    /// latency replaces the shortest one.
    pub(super) fn note_idle(&mut self) {
        let recent = self.recent();
        if let Some(shortest) = self.shortest
            && recent > shortest * TIMES_SHORTEST
        {
            self.shortest = Some(recent);
        }
    }

    /// Returns the recent latency without chunks in flight. It is the lower of the last two
    /// samples, so that a single stall does not raise it.
    fn recent(&self) -> Duration {
        self.latest[0].min(self.latest[1])
    }

    /// Returns the commit latency that a small write should not exceed.
    fn target(&self) -> Duration {
        (self.shortest.unwrap_or_default() * TIMES_SHORTEST).max(self.recent() * TIMES_RECENT)
    }

    /// Returns whether the recent latency has raised the target above what the shortest latency
    /// alone would give.
    fn is_target_raised(&self) -> bool {
        self.shortest.is_some_and(|it| self.target() > it * TIMES_SHORTEST)
    }

    /// Records the state of the leader's log: its commit index, its last index, and the number of
    /// uncommitted `bytes`.
    pub(super) fn observe(&mut self, commit: Index, last: Index, bytes: u64, now: Time) {
        // Measure the proposals that have been committed.
        while self.proposals.front().is_some_and(|it| it.last <= commit)
            && let Some(proposal) = self.proposals.pop_front()
        {
            if self.chunks > 0 {
                self.chunks_until = Some(now);
            }
            self.chunks -= proposal.chunks;
            self.measure(&proposal, now);

            // If the last chunk in flight exceeded the budget, the small writes behind it are
            // already late. Let them commit before another chunk is admitted. A new chunk would
            // delay them further, because it would compete for the processor and share their fsync.
            let is_over_budget = self.limit.is_some_and(|limit| proposal.bytes > limit);
            if proposal.chunks > 0 && self.chunks == 0 && is_over_budget {
                self.barrier = last;
            }
        }

        // Record the entries that were appended since the last call as a new proposal.
        let last_recorded = self.proposals.back().map_or(commit, |it| it.last);
        if last > last_recorded {
            let chunks = std::mem::take(&mut self.new_chunks);
            let has_probe = std::mem::take(&mut self.has_new_probe);
            self.chunks += chunks;
            self.proposals.push_back(Proposal { last, at: now, chunks, has_probe, bytes });
            if has_probe {
                self.barrier = last;
            }
        }
    }

    /// Adjusts the limit to a proposal that was just committed.
    fn measure(&mut self, proposal: &Proposal, now: Time) {
        let took = now.since(proposal.at);
        self.shortest = Some(self.shortest.map_or(took, |it| it.min(took)));

        // Only a proposal that did not queue behind chunks is a sample of the recent latency.
        let is_idle =
            self.chunks == 0 && self.chunks_until.is_none_or(|until| now.since(until) >= IDLE_TIME);
        if proposal.has_probe || is_idle {
            self.latest = [self.latest[1], took];
            self.measured_at = Some(now);
        } else if self.is_target_raised() && took * 3 / 2 < self.recent() {
            // This proposal took less than two thirds of the time of the probes, although it may
            // have queued behind chunks. So the probes hit a temporary stall, and the target is too
            // high. Discard their results before the budget grows to that target, and probe again.
            self.latest = [took; PROBES];
            self.measured_at = None;
        }

        // Only a proposal with chunks, and with a measurable latency, shows the cluster's rate.
        if proposal.chunks == 0 || took.is_zero() {
            return;
        }

        // Estimate how many bytes would just meet the target at this proposal's rate. For example,
        // if 8 MiB took twice the target, the estimate is 4 MiB.
        let target = self.target();
        let estimate =
            MIN_BYTES.max((proposal.bytes as f64 * target.div_duration_f64(took)) as u64);
        if took <= target {
            // Never lower the limit after a success. The estimate may be low only because few bytes
            // were queued.
            self.limit = self.limit.map(|limit| limit.max(estimate));
        } else {
            // Move the limit halfway to the estimate, or set the first limit.
            self.limit = Some(self.limit.map_or(estimate, |limit| limit.midpoint(estimate)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A leader that commits each proposal before it makes the next.
    #[derive(Default)]
    struct Leader {
        budget: Budget,
        last: Index,
        now: Time,
    }

    impl Leader {
        fn commit(&mut self, bytes: u64, millis: u64) {
            self.budget.observe(self.last, self.last.next(), bytes, self.now);
            self.last = self.last.next();
            self.now = self.now + Duration::from_millis(millis);
            self.budget.observe(self.last, self.last, 0, self.now);
        }

        fn commit_chunk(&mut self, millis: u64) {
            self.budget.add_chunk();
            self.commit(MIB, millis);
        }

        /// Commits the probes that are due, and returns their number.
        fn probe(&mut self, is_delayed: bool, millis: u64) -> usize {
            self.budget.schedule_probes(is_delayed, self.now);
            let mut count = 0;
            while self.budget.needs_probe() {
                self.budget.add_probe(self.now);
                self.commit(0, millis);
                count += 1;
            }
            count
        }
    }

    /// Returns a leader whose latency was 1 ms, and whose probes have just taken 50 ms.
    fn after_slow_probes() -> Leader {
        let mut leader = Leader::default();
        leader.commit(100, 1);
        for _ in 0..50 {
            leader.commit_chunk(10);
        }
        assert_eq!(leader.probe(true, 50), PROBES);
        leader
    }

    #[test]
    fn stall_during_the_probes_does_not_raise_the_limit() {
        let mut leader = after_slow_probes();
        leader.commit_chunk(10);
        assert_eq!(leader.probe(false, 1), PROBES);
        for _ in 0..5 {
            leader.commit_chunk(10);
        }
        assert!(leader.budget.limit.unwrap() < MIB, "{:?}", leader.budget.limit);
    }

    #[test]
    fn jitter_does_not_repeat_the_probes() {
        let mut leader = after_slow_probes();
        leader.commit_chunk(40);
        assert_eq!(leader.probe(true, 50), 0);
        assert!(leader.budget.limit.unwrap() > 2 * MIB, "{:?}", leader.budget.limit);
    }
}
