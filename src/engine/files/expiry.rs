//! Schedules the leader's scan for data that the expiry rules of buckets delete. A scan starts
//! every hour, and whenever the settings or the leader change. It proceeds in small steps.
//!
//! A leader proposes only the deletions that its [`ClockHistory`] does not postpone.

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

/// The sweeps of one server.
#[derive(Default)]
pub(super) struct Sweeper {
    /// The term, the checksum of the settings and the hour with which the last sweep began.
    occasion: Option<(Term, Option<u64>, i64)>,
    /// What is left of that sweep.
    rest: Option<Sweep>,
    /// What that sweep has postponed so far.
    postponed: Postponed,
    /// When to take the next step, by the sandbox's clock.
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
        let occasion = (term, store.rules_checksum(), date.seconds().div_euclid(HOUR));
        // A running sweep is never restarted, or frequent changes would keep it from reaching the
        // last buckets.
        if self.rest.is_none() && self.occasion.replace(occasion) != Some(occasion) {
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
        if let Some(history) = history.filter(|_| rest.is_none()) {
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

/// Returns why a file or an upload must stay, unless one of its lifetimes has ended by all clocks.
fn reason_to_wait(
    history: &ClockHistory,
    lifetimes: &[Range<Timestamp>],
    date: Timestamp,
) -> Option<Postponed> {
    let reasons = lifetimes.iter().map(|lifetime| history.postpones(lifetime, date));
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

/// Returns the date as of which abandoned uploads may expire. The entry that expires them has only
/// a date, so that must come before the end of each upload that is postponed.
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
