//! Derives the wall-clock time from a majority of the servers, so that a wrong clock on the leader
//! cannot destroy data.
//!
//! A clock that is ahead would expire files early. So would one that is behind, by making new files
//! look old. Therefore the servers exchange their wall-clock times (*dates*), and the leader
//! derives an [`AgreedDate`], which has two bounds:
//!
//! - `reached` is the latest date that a majority has reached. It decides expiry, and a minority of
//!   fast clocks cannot raise it.
//! - `not_passed` is the earliest date that a majority has not passed. It is used to date new
//!   files, and a minority of slow clocks cannot lower it.
//!
//! For example, if two of three voters have reported 10:00 and 10:05, then `reached` is 10:00 and
//! `not_passed` is 10:05.
//!
//! If a single server forms the majority, the [history of clocks](crate::runtime::clock_history)
//! protects the data instead.

use std::cmp::Reverse;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Configuration, RoleKind, ServerId, Time};

use super::Server;
use crate::runtime::clock::{AgreedDate, Timestamp};

/// How often a server broadcasts its date, and the leader recomputes the agreed date.
const INTERVAL: Duration = Duration::from_secs(1);

impl Server {
    /// Broadcasts this server's date when due, and adds the cluster's date to the history of
    /// clocks. On the leader, also updates the agreed date.
    pub(super) fn poll_dates(&mut self, now: Time) {
        let is_leader = self.node.role() == RoleKind::Leader;
        let is_due = now >= self.next_date;
        // Between broadcasts, act only if the role has changed: a leader needs an agreed date, and
        // no other server may keep one.
        if !is_due && is_leader == self.shared.agreed_date().is_some() {
            return;
        }

        // At an early feature level, peers might not report their dates, so use only this server's
        // clock. `next_date` is left unchanged, so that the first broadcast happens as soon as the
        // level is raised.
        if !self.admission.needs_dates() {
            if self.shared.clock_history().is_some() {
                self.record_date(now, Some(self.local.date(now)));
            }
            return;
        }

        let own_date = Duration::from_secs(self.local.date(now).seconds().try_into().unwrap_or(0));
        if is_due {
            self.next_date = now + INTERVAL;
            self.network.tell_date(self.id, own_date);
        }

        // `date_of` returns a server's last reported date, and the age of that report. A custom
        // transport might not carry dates, and then lacks even the date that this server has just
        // reported. In that case, this server's date stands in for every server.
        let carries_dates = self.network.date_of(self.id).is_some();
        let date_of = |server| {
            if carries_dates {
                self.network.date_of(server)
            } else {
                Some((own_date, Duration::ZERO))
            }
        };
        let agreed = agree(self.node.configuration(), date_of);
        if is_due {
            self.record_date(now, agreed.map(|it| it.not_passed));
        }

        // Only a leader publishes the agreed date.
        let agreed = if is_leader { agreed } else { None };
        self.shared.set_agreed_date(agreed);
        if is_on(Bug::ExpiresByOwnClock) {
            let by_own = |agreed| AgreedDate { reached: self.local.date(now), ..agreed };
            self.shared.set_agreed_date(agreed.map(by_own));
        }
    }

    /// Advances the running time of the clock history, and records the cluster's date in it, if
    /// that is known.
    fn record_date(&self, now: Time, date: Option<Timestamp>) {
        let Some(history) = self.shared.clock_history() else { return };
        history.tick(now);
        if let Some(date) = date {
            history.observe(date);
            // Once the log with which the server started is applied, the history knows the clocks
            // behind the timestamps of all applied entries.
            if self.shared.unapplied_start().is_none() {
                history.set_covered(self.shared.applied());
            }
        }
    }
}

/// Computes the agreed date from each server's reported date and the age of that report. Returns
/// `None` unless a majority has reported.
fn agree(
    members: &Configuration,
    date_of: impl Fn(ServerId) -> Option<(Duration, Duration)>,
) -> Option<AgreedDate> {
    // The lower bound is the latest date that a majority has reached. It decides expiry, so it
    // ignores the age of each report: only this server's clock measures that age, and that clock
    // alone must not make files expire sooner.
    let reached = members.reached_by_quorum(|server| date_of(server).map(|(date, _)| date))?;

    // The upper bound is the earliest date that a majority has not passed, and it includes the age
    // of each report. `reached_by_quorum` finds the highest value that a majority has reached, so
    // reversing the order makes it find this bound.
    let date_now = |server| date_of(server).map(|(date, age)| Reverse(date + age));
    let Reverse(not_passed) = members.reached_by_quorum(date_now)?;

    let timestamp = |date: Duration| Timestamp::from_seconds(date.as_secs().cast_signed());
    Some(AgreedDate { reached: timestamp(reached), not_passed: timestamp(not_passed) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of three servers, one has told nothing, so nobody knows which of the other two is wrong.
    #[test]
    fn two_clocks_that_differ_delay_expiry_and_leave_other_times_alone() {
        let members = Configuration::new([1, 2, 3].map(ServerId));
        let told =
            |ServerId(id)| (id < 3).then(|| (Duration::from_secs(id * 10_000), Duration::ZERO));
        let agreed = agree(&members, told).unwrap();
        let own = Timestamp::from_seconds(10_000);
        assert!(agreed.for_expiry() < own);
        assert_eq!([false, true].map(|it| agreed.for_change(own, it).seconds()), [10_000, 20_000]);
    }
}
