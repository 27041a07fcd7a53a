//! Schedules the leader's scan for data that the expiry rules of buckets delete. A scan starts
//! every hour, and whenever the settings or the leader change. It proceeds in small steps.

use std::time::Duration;

use bytes::Bytes;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{Sweep, expire_by_rules};
use jangada_files::{FileStore, Timestamp};
use jangada_raft::{Term, Time};

/// The pause between two steps, each of which looks at a thousand files.
const STEP_INTERVAL: Duration = Duration::from_millis(50);
/// How often an idle leader checks whether a sweep is due.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const HOUR: i64 = 60 * 60;

/// The sweeps of one server.
#[derive(Default)]
pub(super) struct Sweeper {
    /// The term, the checksum of the settings and the hour with which the last sweep began.
    occasion: Option<(Term, Option<u64>, i64)>,
    /// What is left of that sweep.
    rest: Option<Sweep>,
    /// When to take the next step, by the sandbox's clock.
    pub(super) next_step: Time,
}

impl Sweeper {
    /// Takes a step if it is time, and returns the entry that deletes what it has found. If that
    /// entry is lost, the next sweep finds the same again.
    pub(super) fn step(
        &mut self,
        store: &FileStore,
        term: Term,
        now: Time,
        date: Option<Timestamp>,
    ) -> Option<Bytes> {
        if now < self.next_step {
            return None;
        }
        self.next_step = now + IDLE_INTERVAL;
        let date = date?;
        let occasion = (term, store.rules_checksum(), date.seconds().div_euclid(HOUR));
        // A sweep is never begun anew, or frequent changes would keep it from the last buckets.
        if self.rest.is_none() && self.occasion.replace(occasion) != Some(occasion) {
            self.rest = Some(Sweep::Uploads(None));
        }
        let sweep = self.rest.take()?;
        let things = match &sweep {
            Sweep::Uploads(_) => "unfinished uploads".to_owned(),
            Sweep::Files { bucket, .. } => format!("files of the bucket `{bucket}`"),
        };
        let (due, rest) = store.sweep(sweep, date);
        if !due.is_empty() {
            log::info!(count = due.len(); "expiry rules delete {things}");
        }
        (self.rest, self.next_step) = (rest, now + STEP_INTERVAL);
        (!due.is_empty()).then(|| expire_by_rules(date, due))
    }
}
