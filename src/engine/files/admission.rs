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
    /// The bootstrap of the cluster, if it had one when the current batch began.
    founding: Option<Uuid>,
    /// Whether all servers understood commands with a time when the current batch began.
    adds_time: bool,
    /// Whether they understood commands with an author.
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

    /// Returns the time for a command when this server's clock shows `own`.
    fn corrected(&self, command: &Bytes, own: Timestamp) -> Timestamp {
        if is_on(Bug::DatesByOwnClock) {
            return own;
        }
        let Some(agreed) = self.shared.agreed_date() else { return own };
        let latest = agreed.for_change(own, true);
        if !self.is_clock_behind.replace(latest != own) && latest != own {
            let seconds = latest.seconds() - own.seconds();
            // Finding: clock_apart
            log::warn!(seconds; "other servers' clocks are ahead of this server's, so new files \
                may get their timestamps from those clocks: synchronize the clocks of all hosts, \
                for example with NTP");
        }
        let may_expire = latest != own && self.shared.may_expire(|it| may_date_in(command, it));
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
        // The level comes first, because the envelope with the time would count as raising it.
        let command = self.shared.feature_level().impose_on(command);
        let time = self.adds_time.then(|| self.corrected(&command, date()));
        if let Some((history, time)) = self.shared.clock_history().zip(time) {
            history.observe(time);
        }
        let command = if let Some(time) = time { timed(command, time) } else { command };
        if is_on(Bug::TokensIgnoreFounding) {
            return with_cluster(command, self.cluster);
        }
        // Lock tokens name the bootstrap, because a cluster that is bootstrapped again has the same
        // uuid.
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

    /// The routine entries of the file store are those that renew, age or expire locks.
    fn routine_tail(&self, entries: &Entries) -> usize {
        entries.iter().fold(0, |tail, entry| match &entry.payload {
            Payload::Command(command) if keeps_time(command) => tail + 1,
            _ => 0,
        })
    }
}
