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
    /// Holds back the renewals of locks, to propose them in batches.
    renewals: Renewals,
    /// Holds back the chunks of uploads, so that small requests can overtake them.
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

    /// Returns the timestamp for a command. That is `own_time`, the time of this server's clock,
    /// unless the other servers' clocks are far ahead.
    fn timestamp_for(&self, command: &Bytes, own_time: Timestamp) -> Timestamp {
        if is_on(Bug::DatesByOwnClock) {
            return own_time;
        }
        // `agreed` is a lower and an upper bound on the time, derived from the voters' clocks.
        // `for_change` replaces `own_time` by a bound that is far ahead of it. It uses the upper
        // bound if its second argument is `true`, and the lower bound otherwise.
        let Some(agreed) = self.shared.agreed_date() else { return own_time };

        // Warn once when this server's clock falls behind.
        let latest = agreed.for_change(own_time, true);
        let is_behind = latest != own_time;
        let was_behind = self.is_clock_behind.replace(is_behind);
        if is_behind && !was_behind {
            let seconds = latest.seconds() - own_time.seconds();
            // Finding: clock_apart
            log::warn!(seconds; "other servers' clocks are ahead of this server's, so new files \
                may get their timestamps from those clocks: synchronize the clocks of all hosts, \
                for example with NTP");
        }

        // If the command writes to a bucket with lifecycle rules, use the upper bound. A timestamp
        // from a slow clock could make the new file expire too early.
        let may_expire =
            is_behind && self.shared.may_expire(|buckets| may_date_in(command, buckets));
        agreed.for_change(own_time, may_expire)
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
        // Keep the command from raising the feature level above the recorded one. Do this before
        // the time is added, because the envelope that carries the time would count as raising the
        // level.
        let mut command = self.shared.feature_level().impose_on(command);

        let time = if self.adds_time { Some(self.timestamp_for(&command, date())) } else { None };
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
        // Lock tokens name the cluster that issued them. Identify it by its bootstrap ID if
        // possible: a cluster that is bootstrapped again keeps its UUID, but must not accept the
        // old tokens.
        with_cluster(command, self.founding.unwrap_or(self.cluster))
    }

    fn needs_dates(&self) -> bool {
        self.shared.feature_level().get() >= FeatureLevel::BUCKET_SETTINGS
    }

    /// Decides whether a command may use the disk space that a full disk reserves for deletions.
    fn reserve_claim(&self, command: &Bytes) -> ReserveClaim {
        if renews(command) {
            // Lock renewals keep arriving and free nothing, so they would use up the whole reserve.
            ReserveClaim::Never
        } else if without_scope(command) == open_session() {
            ReserveClaim::Session
        } else if without_scope(command) == close_session(0) {
            // `Client::check_writable` sends this no-op to test whether the cluster accepts writes.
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
