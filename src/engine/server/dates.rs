//! Lets a leader go by the clocks of a majority, where its own could destroy data.
//!
//! A clock that is ahead would expire files early. So would one that is behind, by making new files
//! look old. Therefore the servers tell each other their dates, and the leader derives an
//! [`AgreedDate`] that no minority of wrong clocks can move in the dangerous direction.

use std::cmp::Reverse;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Configuration, RoleKind, ServerId, Time};

use super::Server;
use crate::clock::{AgreedDate, Timestamp};

/// How often a server tells its date, and a leader looks at those of the others.
const INTERVAL: Duration = Duration::from_secs(1);

impl Server {
    /// Tells this server's date if it is time, and keeps the agreed date of a leader current.
    pub(super) fn poll_dates(&mut self, now: Time) {
        let leads = self.node.role() == RoleKind::Leader;
        let is_due = now >= self.next_date || leads != self.shared.agreed_date().is_some();
        if !is_due || !self.admission.needs_dates() {
            return;
        }
        let own = Duration::from_secs(self.local.date(now).seconds().try_into().unwrap_or(0));
        if now >= self.next_date {
            self.next_date = now + INTERVAL;
            self.network.tell_date(self.id, own);
        }
        // A program's own transport may carry no dates.
        let date_of = |server| match self.network.date_of(self.id) {
            Some(_) => self.network.date_of(server),
            None => Some((own, Duration::ZERO)),
        };
        let agreed = leads.then(|| agree(self.node.configuration(), date_of));
        self.shared.set_agreed_date(agreed.flatten());
        if is_on(Bug::ExpiresByOwnClock) {
            let by_own = |agreed| AgreedDate { reached: self.local.date(now), ..agreed };
            self.shared.set_agreed_date(agreed.flatten().map(by_own));
        }
    }
}

/// Derives the agreed date from what servers have told, and how long ago; `None` unless a majority
/// has told anything.
fn agree(
    members: &Configuration,
    date_of: impl Fn(ServerId) -> Option<(Duration, Duration)>,
) -> Option<AgreedDate> {
    // The age of a report is measured by this server alone, so it must not bring an expiry forward.
    let reached = members.reached_by_quorum(|server| date_of(server).map(|(date, _)| date))?;
    let by_now = |server| date_of(server).map(|(date, age)| Reverse(date + age));
    let Reverse(not_passed) = members.reached_by_quorum(by_now)?;
    let [reached, not_passed] =
        [reached, not_passed].map(|date| Timestamp::from_seconds(date.as_secs().cast_signed()));
    Some(AgreedDate { reached, not_passed })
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
        let (agreed, own) = (agree(&members, told).unwrap(), Timestamp::from_seconds(10_000));
        assert!(agreed.for_expiry() < own);
        assert_eq!([false, true].map(|it| agreed.for_change(own, it).seconds()), [10_000, 20_000]);
    }
}
