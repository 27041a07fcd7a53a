//! Schedules the leader's *sweep*: a scan for the files and unfinished uploads that have expired
//! under the lifecycle rules of their buckets. A sweep starts every hour, and whenever the rules or
//! the leader change. It proceeds in small steps, each of which may propose one log entry.
//!
//! A wall clock that jumps forward makes data look older than it is. The server's [`ClockHistory`]
//! therefore remembers the clocks from before each jump. If data has expired by the current clock
//! but not by one of those former clocks, the leader *postpones* its deletion.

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
const HOUR: i64 = 60 * 60;
const DAY: u64 = 24 * 60 * 60;

/// The progress of one server's sweeps.
#[derive(Default)]
pub(super) struct Sweeper {
    /// The term, the checksum of the rules and the hour when the last sweep began. A change of any
    /// of them triggers the next sweep.
    last_trigger: Option<(Term, Option<u64>, i64)>,
    /// The remainder of the current sweep; `None` between sweeps.
    rest: Option<Sweep>,
    /// The deletions that the current sweep has postponed so far.
    postponed: Postponed,
    /// When to take the next step, by the runtime's monotonic clock.
    pub(super) next_step: Time,
}

impl Sweeper {
    /// Takes one step of the sweep if it is due, and returns an entry that deletes what the step
    /// has found. If that entry is lost, the next sweep finds the same data again.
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
        if self.rest.is_none() && self.last_trigger != Some(trigger) {
            self.last_trigger = Some(trigger);
            self.rest = Some(Sweep::Uploads(None));
        }
        let sweep = self.rest.take()?;

        let things = match &sweep {
            Sweep::Uploads(_) => "unfinished uploads".to_owned(),
            Sweep::Files { bucket, .. } => format!("files of the bucket `{bucket}`"),
        };

        // Delete only what has expired by the former clocks too, and count the rest as postponed.
        let mut confirms = |lifetimes: &[Range<Timestamp>]| {
            let reason = history.and_then(|history| reason_to_wait(history, lifetimes, date));
            self.postponed.add(reason.unwrap_or_default());
            reason.is_none()
        };
        let (due, rest) = store.sweep(sweep, date, &mut confirms);
        if rest.is_none()
            && let Some(history) = history
        {
            report(history, std::mem::take(&mut self.postponed));
        }

        if !due.is_empty() {
            log::info!(count = due.len(); "expiry rules delete {things}");
        }
        self.rest = rest;
        self.next_step = now + STEP_INTERVAL;
        (!due.is_empty()).then(|| expire_by_rules(date, due))
    }
}

/// Returns why the deletion of a file or an upload is postponed, or `None` if it may be deleted.
///
/// The item has one lifetime for each rule that deletes it. It may be deleted as soon as one
/// lifetime has ended by all clocks, so the shortest wait decides.
fn reason_to_wait(
    history: &ClockHistory,
    lifetimes: &[Range<Timestamp>],
    date: Timestamp,
) -> Option<Postponed> {
    let reasons = lifetimes.iter().map(|lifetime| history.postpones(lifetime, date));
    // `None` sorts before any wait.
    reasons.min_by_key(|reason| reason.map(|it| it.wait_seconds))?
}

/// Publishes what a whole sweep has postponed.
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

/// Returns the date for the log entry that expires abandoned multipart uploads.
///
/// That entry carries only a date, and removes every upload that is abandoned by then. If the
/// expiry of an upload is postponed, the date is therefore moved back to just before that upload's
/// lifetime ends.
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
