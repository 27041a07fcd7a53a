//! Prepares the commands of the file store for the log.
//!
//! A state machine must not read a clock or a setting, because these differ between servers. So the
//! leader writes what the store needs into each command: the feature level, the time, and the
//! identity of the cluster. This module also decides which commands may use the reserved space when
//! the disks are full.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use jangada_files::internal::{
    keeps_time, may_date_in, renews, timed, with_cluster, without_author, without_scope,
};
use jangada_files::{FeatureLevel, Timestamp, close_session, open_session};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Entries, Node, Payload};
use uuid::Uuid;

use super::bulk::BulkQueue;
use super::locks::Renewals;
use crate::messages::call::Call;
use crate::messages::links::Links;
use crate::runtime::clock::Clock;
use crate::seam::shared_status::SharedStatus;
use crate::seam::{Admission, ReserveClaim};

/// The [`Admission`] of a file server.
pub(crate) struct FileAdmission {
    cluster: Uuid,
    shared: SharedStatus,
    renewals: Renewals,
    bulk: BulkQueue,
    /// The bootstrap ID, if it was known when the current batch began.
    founding: Option<Uuid>,
    /// Whether all servers understood commands with a time when the current batch began.
    adds_time: bool,
    /// Whether all servers understood commands with an author when the current batch began.
    keeps_authors: bool,
    /// Whether the clocks of other servers were far ahead at the last command.
    is_clock_behind: Cell<bool>,
}

impl FileAdmission {
    pub(crate) fn new(cluster: Uuid, clock: Clock, shared: SharedStatus) -> Self {
        Self {
            cluster,
            shared,
            renewals: Renewals::new(clock),
            bulk: BulkQueue::new(clock),
            founding: None,
            adds_time: false,
            keeps_authors: false,
            is_clock_behind: Cell::new(false),
        }
    }

    /// Returns the timestamp for a command. That is `own`, the time of this server's clock, unless
    /// the other servers' clocks are far ahead.
    fn corrected(&self, command: &Bytes, own: Timestamp) -> Timestamp {
        if is_on(Bug::DatesByOwnClock) {
            return own;
        }
        let Some(agreed) = self.shared.agreed_date() else { return own };

        // Warn once when this server's clock falls behind.
        let latest = agreed.for_change(own, true);
        let is_behind = latest != own;
        let was_behind = self.is_clock_behind.replace(is_behind);
        if is_behind && !was_behind {
            let seconds = latest.seconds() - own.seconds();
            // Finding: clock_apart
            log::warn!(seconds; "other servers' clocks are ahead of this server's, so new files \
                may get their timestamps from those clocks: synchronize the clocks of all hosts, \
                for example with NTP");
        }

        // A timestamp from a slow clock could make the new file expire too early.
        let may_expire = is_behind && self.shared.may_expire(|it| may_date_in(command, it));
        agreed.for_change(own, may_expire)
    }
}

impl Admission for FileAdmission {
    fn begin_batch(
        &mut self,
        calls: &mut Vec<Call>,
        node: &Node,
        network: &dyn Links,
    ) -> Option<Duration> {
        let level = self.shared.feature_level().get();
        self.adds_time = level >= FeatureLevel::ATTRIBUTES;
        self.keeps_authors = level >= FeatureLevel::BUCKET_SETTINGS;
        self.founding = network.founding();
        self.bulk.hold_or_release(calls, node);
        self.renewals.hold_or_release(calls, node.role())
    }

    fn end_turn(&mut self, node: &Node) -> bool {
        self.bulk.observe(node)
    }

    fn rewrite(&self, command: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        let command = if self.keeps_authors { command } else { without_author(command) };
        // Impose the level first, because the envelope that carries the time would count as raising
        // the level.
        let mut command = self.shared.feature_level().impose_on(command);

        let time = if self.adds_time { Some(self.corrected(&command, date())) } else { None };
        if let Some(history) = self.shared.clock_history()
            && let Some(time) = time
        {
            history.observe(time);
        }
        if let Some(time) = time {
            command = timed(command, time);
        }
        if is_on(Bug::TokensIgnoreFounding) {
            return with_cluster(command, self.cluster);
        }
        // Lock tokens carry the bootstrap ID, because a cluster that is bootstrapped again keeps
        // its UUID.
        with_cluster(command, self.founding.unwrap_or(self.cluster))
    }

    fn needs_dates(&self) -> bool {
        self.shared.feature_level().get() >= FeatureLevel::BUCKET_SETTINGS
    }

    fn reserve_claim(&self, command: &Bytes) -> ReserveClaim {
        if renews(command) {
            // Renewals never end and free nothing, so they would use up the whole reserve.
            ReserveClaim::Never
        } else if without_scope(command) == open_session() {
            ReserveClaim::Session
        } else if without_scope(command) == close_session(0) {
            // This is what `Client::check_writable` sends.
            ReserveClaim::Probe
        } else {
            ReserveClaim::IfItRemoves
        }
    }

    /// Counts the routine entries at the end of `entries`: those that renew, age or expire locks.
    fn routine_tail(&self, entries: &Entries) -> usize {
        entries.iter().fold(0, |tail, entry| match &entry.payload {
            Payload::Command(command) if keeps_time(command) => tail + 1,
            _ => 0,
        })
    }
}
