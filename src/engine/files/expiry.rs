//! Schedules the leader's *sweep*: a scan for the files and unfinished uploads that have expired
//! under the lifecycle rules of their buckets. A sweep starts every hour, and whenever the rules or
//! the leader change. It proceeds in small steps, each of which may propose one log entry.
//!
//! A wall clock that jumps forward makes data look older than it is. The server's [`ClockHistory`]
//! therefore keeps a *former clock* for each jump: the time as it would be without that jump. If
//! data has expired by the current clock but not by a former clock, the leader *postpones* its
//! deletion.
//!
//! For example, suppose that a rule keeps files for 30 days, and the clock jumps a year ahead. A
//! file from yesterday has then expired by the current clock, but is one day old by the former
//! clock, so it is kept.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{Sweep, expire_by_rules};
use jangada_files::{FileStore, Timestamp};
use jangada_raft::{Term, Time};

use crate::runtime::clock_history::{ClockHistory, Postponed, Search};

/// The pause between two steps, each of which looks at a thousand files.
const STEP_INTERVAL: Duration = Duration::from_millis(50);
/// How often an idle leader checks whether a sweep is due.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// An hour, in seconds.
const HOUR: i64 = 60 * 60;
/// A day, in seconds.
const DAY: u64 = 24 * 60 * 60;

/// The progress of one server's sweeps.
#[derive(Default)]
pub(super) struct Sweeper {
    /// The term, the checksum of the rules and the hour when the last sweep began. A change of any
    /// of them triggers the next sweep.
    last_trigger: Option<(Term, Option<u64>, i64)>,
    /// Where the current sweep continues; `None` between sweeps.
    cursor: Option<Sweep>,
    /// The deletions that the current sweep has postponed so far.
    postponed: Postponed,
    /// When to take the next step, by the runtime's monotonic clock.
    pub(super) next_step: Time,
}

impl Sweeper {
    /// Takes one step of the sweep if it is due, and returns an entry that deletes what the step
    /// has found. If that entry is lost, the next sweep finds the same data again.
    ///
    /// `now` is the monotonic time. `date` is the wall-clock time on which the voters agree, and no
    /// step is taken while it is `None`.
    pub(super) fn step(
        &mut self,
        store: &FileStore,
        term: Term,
        now: Time,
        date: Option<Timestamp>,
        history: Option<&ClockHistory>,
    ) -> Option<Bytes> {
        if now < self.next_step {
            return None;
        }
        self.next_step = now + IDLE_INTERVAL;
        let date = date?;

        // Start a sweep when the term, the rules or the hour have changed.
        let hour = date.seconds().div_euclid(HOUR);
        let trigger = (term, store.rules_checksum(), hour);
        // A running sweep is never restarted, or frequent changes would keep it from reaching the
        // last buckets.
        if self.cursor.is_none() && self.last_trigger != Some(trigger) {
            self.last_trigger = Some(trigger);
            // A sweep begins at the first unfinished upload, and goes on to the files of each
            // bucket.
            self.cursor = Some(Sweep::Uploads(None));
        }
        let sweep = self.cursor.take()?;

        let things = match &sweep {
            Sweep::Uploads(_) => "unfinished uploads".to_owned(),
            Sweep::Files { bucket, .. } => format!("files of the bucket `{bucket}`"),
        };

        // The store calls `may_delete` for each file or upload that has expired by `date`. Delete
        // only what has expired by the former clocks too, and count the rest as postponed.
        let mut may_delete = |lifetimes: &[Range<Timestamp>]| {
            let reason = history.and_then(|history| reason_to_wait(history, lifetimes, date));
            // Without a reason to wait, this adds `Postponed::default()`, which counts nothing.
            self.postponed.add(reason.unwrap_or_default());
            reason.is_none()
        };
        let (due, next_cursor) = store.sweep(sweep, date, &mut may_delete);
        // If this step has completed the sweep, publish what the sweep has postponed.
        if next_cursor.is_none()
            && let Some(history) = history
        {
            report(history, std::mem::take(&mut self.postponed));
        }

        if !due.is_empty() {
            log::info!(count = due.len(); "expiry rules delete {things}");
        }
        self.cursor = next_cursor;
        self.next_step = now + STEP_INTERVAL;
        if due.is_empty() { None } else { Some(expire_by_rules(date, due)) }
    }
}

/// Returns why the deletion of a file or an upload is postponed, or `None` if it may be deleted.
///
/// A *lifetime* is the span of time for which a rule keeps the file or upload, and there is one for
/// each rule that deletes it. The item may be deleted as soon as one lifetime has ended by all
/// clocks, so the shortest wait decides.
fn reason_to_wait(
    history: &ClockHistory,
    lifetimes: &[Range<Timestamp>],
    date: Timestamp,
) -> Option<Postponed> {
    let reasons = lifetimes.iter().map(|lifetime| history.postpones(lifetime, date));
    // Each reason is an `Option`, and `None` sorts first. So a single lifetime without a reason to
    // wait makes the result `None`.
    reasons.min_by_key(|reason| reason.map(|it| it.wait_seconds))?
}

/// Publishes what a whole sweep has postponed, and warns if the cause is a jump of a day or more.
fn report(history: &ClockHistory, postponed: Postponed) {
    history.set_postponed(Search::LifecycleRules, postponed);
    if postponed.jump_seconds >= DAY {
        let count = postponed.count;
        let jump_days = postponed.jump_seconds / DAY;
        let wait_hours = postponed.wait_seconds.div_ceil(HOUR.unsigned_abs());
        // Finding: expiry_waits
        log::warn!(count, jump_days, wait_hours; "lifecycle rules wait, because the clock has \
            jumped forward or the server was off: check the clock \
            (docs/buckets.md#wrong-clocks-and-downtime)");
    }
}

/// Returns the date for the log entry that expires abandoned multipart uploads. An upload counts as
/// *abandoned* a week after its last part, regardless of lifecycle rules.
///
/// That entry carries only a date, and removes every upload that counts as abandoned at that date.
/// It cannot exempt a single upload. So if the expiry of an upload is postponed, the date is moved
/// back from `present` to one second before that upload would expire.
pub(super) fn date_for_uploads(
    store: &FileStore,
    history: &ClockHistory,
    present: Timestamp,
) -> Timestamp {
    let mut date = present;
    let mut postponed = Postponed::default();
    for lifetime in store.idle_lifetimes().filter(|lifetime| lifetime.end <= present) {
        if let Some(reason) = history.postpones(&lifetime, present) {
            date = date.min(Timestamp::from_seconds(lifetime.end.seconds() - 1));
            postponed.add(reason);
        }
    }
    history.set_postponed(Search::AbandonedUploads, postponed);
    date
}
