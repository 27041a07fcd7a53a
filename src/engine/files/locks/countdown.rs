//! Decides when locks expire.
//!
//! A lock's *age* is the time since its last renewal, and the lock expires when its age reaches its
//! TTL. Every server notes on its own clock when it applied the last renewal of each lock. That is
//! always after the lock's holder sent the renewal, so no server's countdown ends early.
//!
//! When a countdown ends, the leader proposes an *expiry*: a command that removes the lock. The
//! other servers propose nothing, but they count too, so that the next leader can carry on.
//!
//! A server that restarts forgets these times. The leader therefore regularly logs a *report* of
//! the ages. For each lock, a later leader uses the greater of the reported age and the age that it
//! has measured itself.
//!
//! A lock is identified by its *token index*: the log index at which it was acquired, which is part
//! of its fencing token.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use jangada_files::internal::{MAX_AGES, MAX_EXPIRED, expire_locks, report_ages};
use jangada_files::{LockInfo, MAX_TTL};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Term, Time};

/// The grace period: how long a new leader expires no lock, so that holders can find the leader and
/// renew.
const GRACE: Duration = Duration::from_millis(500);
/// The longest that grace periods can delay an expiry. Without a limit, repeated elections could
/// keep a lock alive for ever.
const MAX_GRACE: Duration = Duration::from_secs(1);
/// How often the leader repeats an expiry that was not applied. Also the shortest time between two
/// reports.
const INTERVAL: Duration = Duration::from_millis(500);
/// How many reports the leader logs within the shortest TTL of any lock.
///
/// If all servers restart, they forget the time since the last report, and locks live that much
/// longer. Frequent reports keep this loss small: with a TTL of 60 s, there is one every 3 s.
/// However long the TTLs are, the leader reports at least once in [`MAX_REPORT_INTERVAL`].
const REPORTS_PER_TTL: u32 = 20;
/// The longest time between two reports.
const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Locks whose ages differ by less than this are reported together, with the lowest of their ages.
const AGE_STEP: Duration = Duration::from_millis(100);

/// The time that each lock has left, on the server's own clock.
#[derive(Default)]
pub(crate) struct Countdown {
    /// The countdown of each lock, by its token index. There are at most
    /// [`jangada_files::MAX_LOCKS`].
    counts: BTreeMap<u64, Count>,
    /// The same locks in the order of their expiry: each lock's `Count::due` and token index.
    due: BTreeSet<(Time, u64)>,
    /// When this server applied the latest report; `None` once `merge_report` has adjusted `counts`
    /// to the ages in that report.
    reported_at: Option<Time>,
    /// The last term in which this server was the leader, and the end of that term's grace period.
    grace: Option<(Term, Time)>,
    /// When the leader proposes its next report of ages.
    next_report: Time,
    /// The time between two reports. It starts at [`INTERVAL`] in each term and then doubles, so
    /// that even a leader that lasts only briefly logs a report.
    report_interval: Duration,
}

/// The countdown of one lock.
#[derive(Clone, Copy)]
struct Count {
    lock: LockInfo,
    /// When the countdown began. The lock's last renewal was applied no later than this.
    since: Time,
    /// When to propose the lock's expiry.
    due: Time,
}

/// Returns the longest time between two reports while this lock exists.
fn longest_interval(lock: &LockInfo) -> Duration {
    (lock.ttl / REPORTS_PER_TTL).clamp(INTERVAL, MAX_REPORT_INTERVAL)
}

impl Countdown {
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Records the new state of the lock with the token index `index`. `lock` is `None` if the lock
    /// no longer exists. A new or renewed lock is counted down from `now`.
    pub(crate) fn note(&mut self, index: u64, lock: Option<LockInfo>, now: Time) {
        let before = self.counts.remove(&index);
        if let Some(before) = before {
            self.due.remove(&(before.due, index));
        }
        if let Some(lock) = lock {
            // A lock that has not changed keeps its countdown.
            let unchanged = before.filter(|before| before.lock == lock);
            self.schedule(lock, unchanged.map_or(now, |before| before.since));
        }
    }

    /// Records that the store has a new report of ages.
    pub(crate) fn note_report(&mut self, now: Time) {
        self.reported_at = Some(now);
    }

    /// Replaces all locks with `locks`, which come from a restored snapshot. A lock that has not
    /// changed keeps its countdown, and any other lock is counted down from `now`.
    pub(crate) fn restore(&mut self, locks: impl Iterator<Item = LockInfo>, now: Time) {
        let before = mem::take(&mut self.counts);
        self.due.clear();
        for lock in locks {
            let unchanged = before.get(&lock.token.index()).filter(|before| before.lock == lock);
            self.schedule(lock, unchanged.map_or(now, |before| before.since));
        }

        // The snapshot also contains the last report of ages, which has yet to be merged.
        self.note_report(now);
    }

    /// Appends to `proposals` the expiries and the report that this server, as the leader of
    /// `term`, must propose now. Returns when to call this method again.
    ///
    /// `ages` is the last report that the store has applied: the log indexes of renewals, each with
    /// its age in milliseconds.
    pub(crate) fn collect_due(
        &mut self,
        term: Term,
        ages: &[(u64, u64)],
        now: Time,
        proposals: &mut Vec<Bytes>,
    ) -> Time {
        let grace_ends = match self.grace {
            Some((grace_term, grace_ends)) if grace_term == term => grace_ends,
            _ => self.begin_grace(term, now),
        };
        if let Some(reported_at) = self.reported_at.take() {
            self.merge_report(ages, reported_at);
        }

        // `with_grace` postpones an expiry that falls before the end of the grace period to that
        // end, but by no more than `MAX_GRACE`. A later expiry keeps its time.
        let with_grace = |due: Time| due.max(grace_ends.min(due + MAX_GRACE));

        // Propose the expiry of each lock that is due. The lock stays scheduled, so that the
        // proposal is repeated if it is not applied. An expiry includes `renewed`, the log index of
        // the lock's last renewal, so that it has no effect if another renewal is logged first.
        let mut expired = Vec::new();
        while let Some(&(due, index)) = self.due.first()
            && with_grace(due) <= now
            && let Some(count) = self.counts.get_mut(&index)
        {
            expired.push((count.lock.uuid, count.lock.renewed));
            count.due = now + INTERVAL;
            self.due.pop_first();
            self.due.insert((count.due, index));
        }
        proposals.extend(expired.chunks(MAX_EXPIRED).map(|batch| expire_locks(batch.to_vec())));

        // Propose a report of the locks' ages if one is due. The report is brought forward if the
        // clock was set back, or if a new lock with a short TTL has lowered `report_interval`.
        self.next_report = self.next_report.min(now + self.report_interval);
        if self.next_report <= now {
            // Double the interval, up to the longest one that every lock allows.
            let limits = self.counts.values().map(|count| longest_interval(&count.lock));
            let doubled = self.report_interval * 2;
            self.report_interval = limits.fold(doubled, Duration::min).max(INTERVAL);
            self.next_report = now + self.report_interval;

            let current_ages = self.ages(now);
            if !current_ages.is_empty() {
                proposals.push(report_ages(current_ages));
            }
        }

        // Ask to be called at the next expiry or report, and after `INTERVAL` at the latest.
        let next_expiry = self.due.first().map(|&(due, _)| with_grace(due));
        let next_call = self.next_report.min(now + INTERVAL);
        next_expiry.map_or(next_call, |expiry| expiry.min(next_call))
    }

    /// Begins the grace period of a new leader, and returns when it ends.
    fn begin_grace(&mut self, term: Term, now: Time) -> Time {
        // A deliberate bug for lessons and tests: each new leader counts every TTL from the start.
        if is_on(Bug::ElectionRestartsTtl) {
            let counts = mem::take(&mut self.counts);
            self.restore(counts.into_values().map(|count| count.lock), now);
            self.reported_at = None;
        }

        // Log the term's first report at once. `collect_due` then raises the interval from zero to
        // `INTERVAL`.
        self.grace = Some((term, now + GRACE));
        self.next_report = now;
        self.report_interval = Duration::ZERO;
        now + GRACE
    }

    /// Counts a lock's TTL down from `since`, replacing any earlier countdown of that lock.
    fn schedule(&mut self, lock: LockInfo, since: Time) {
        let index = lock.token.index();
        let due = since + lock.ttl;
        self.report_interval = self.report_interval.min(longest_interval(&lock));
        if let Some(before) = self.counts.insert(index, Count { lock, since, due }) {
            self.due.remove(&(before.due, index));
        }
        self.due.insert((due, index));
    }

    /// Advances the countdown of each lock that is older according to the report than according to
    /// this server's own clock.
    ///
    /// To stay small, a report lists the ages of only some renewals. A renewal is at least as old
    /// as any later one, so each lock takes the age of the first reported renewal at or after its
    /// own. For example, if the report says that entry 10 is 9 s old and entry 20 is 4 s old, then
    /// a lock that was renewed at entry 15 is at least 4 s old.
    fn merge_report(&mut self, ages: &[(u64, u64)], reported_at: Time) {
        let older_locks = self.counts.values().filter_map(|count| {
            let position = ages.partition_point(|&(index, _)| index < count.lock.renewed);
            let &(_, age_millis) = ages.get(position)?;
            let age = Duration::from_millis(age_millis).min(MAX_TTL);
            // This is `reported_at - age`, but no earlier than time zero.
            let since = Time::default() + reported_at.since(Time::default() + age);
            (since < count.since).then_some((count.lock, since))
        });
        for (lock, since) in older_locks.collect::<Vec<_>>() {
            self.schedule(lock, since);
        }
    }

    /// Returns a report for [`report_ages`]: the log indexes of renewals, ascending, each with its
    /// age in milliseconds.
    fn ages(&self, now: Time) -> Vec<(u64, u64)> {
        let mut renewals: Vec<_> = self
            .counts
            .values()
            .map(|count| (count.lock.renewed, now.since(count.since)))
            .collect();
        renewals.sort_unstable_by_key(|&(index, _)| Reverse(index));

        // Go from the newest renewal to the oldest, and keep a renewal only if it is at least
        // `step` older than the last one kept. Double the step until the report is short enough.
        let mut step = AGE_STEP;
        loop {
            let mut ages = Vec::new();
            let mut last_kept_age = Duration::ZERO;
            for &(index, age) in &renewals {
                if age >= last_kept_age + step {
                    ages.push((index, age.as_millis() as u64));
                    last_kept_age = age;
                }
            }
            if ages.len() <= MAX_AGES {
                ages.reverse();
                return ages;
            }
            step *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use jangada_files::internal::prelude::*;
    use jangada_files::{Answer, Command, FeatureLevel, FileStore, Request, open_session};
    use uuid::Uuid;

    use super::*;

    /// Returns the seconds at which a leader reports in its first five minutes with such a lock.
    fn reports_with(ttl: Duration) -> Vec<f64> {
        let mut store = FileStore::default().with_level(FeatureLevel::NEWEST);
        store.apply(1, &open_session());
        let command =
            Command::Acquire { uuid: Uuid::max(), name: "lock".to_owned(), ttl, replace: false };
        let request = Request { session: 1, serial: 1, acknowledged: 1, command };
        Answer::decode(&store.apply(2, &request.encode(b""))).unwrap();
        let mut countdown = Countdown::default();
        let mut now = Time::default();
        let mut reports = Vec::new();
        countdown.restore(store.locks(), now);
        while now.since(Time::default()) < ttl.min(Duration::from_secs(300)) {
            let mut proposals = Vec::new();
            let next = countdown.collect_due(Term(1), &[], now, &mut proposals);
            reports.extend(proposals.iter().map(|_| now.since(Time::default()).as_secs_f64()));
            now = next;
        }
        reports
    }

    #[test]
    fn a_long_lock_is_reported_rarely_and_a_short_one_often() {
        let rarely = [0.5, 1.5, 3.5, 7.5, 15.5, 31.5, 63.5, 123.5, 183.5, 243.5];
        assert_eq!(reports_with(Duration::from_secs(23 * 3600)), rarely);
        assert_eq!(reports_with(Duration::from_secs(2)), [0.5, 1.0, 1.5]);
    }
}
