//! Prepares the commands of the file store for the log.
//!
//! A state machine must not read a clock or a setting, because these differ between servers. So the
//! leader writes what the store needs into each command: the feature level, the time, and the
//! identity of the cluster.
//!
//! This module also holds back lock renewals and the chunks of uploads until it is time to propose
//! them. And it decides which commands may use the *reserve*, the disk space that is set aside so
//! that deletions still work on a full disk.
//!
//! The server handles the calls of clients in *batches*. It calls `begin_batch` once for each
//! batch, and then `rewrite` for each command in it.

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
        // `agreed` holds a lower and an upper bound on the time, derived from the voters' clocks.
        // `for_change` compares `own_time` with the upper bound if its second argument is `true`,
        // and otherwise with the lower bound. It returns that bound if `own_time` is more than a
        // minute behind it, and `own_time` if not.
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
        // Each of these two feature levels has also introduced an addition to commands.
        self.adds_time = level >= FeatureLevel::ATTRIBUTES;
        self.keeps_authors = level >= FeatureLevel::BUCKET_SETTINGS;
        self.founding = network.founding();

        self.bulk.hold_or_release(calls, node);
        // If renewals are held back, this may return a delay, after which the server begins another
        // batch.
        self.renewals.hold_or_release(calls, node.role())
    }

    /// Runs after the server has handled a message. Returns whether the queue of chunks has
    /// something to propose now, for which the server then begins another batch.
    fn end_turn(&mut self, node: &Node) -> bool {
        self.bulk.observe(node)
    }

    fn rewrite(&self, command: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        let command = if self.keeps_authors { command } else { without_author(command) };
        // Keep the command from raising the store's feature level above the level that is recorded
        // for the cluster. Do this before the time is added: `timed` wraps the command in an
        // envelope, and that envelope would count as raising the level.
        let mut command = self.shared.feature_level().impose_on(command);

        let time = if self.adds_time { Some(self.timestamp_for(&command, date())) } else { None };
        // Record the time in the history of clocks, which detects jumps of the wall clock so that
        // files do not expire early.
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

    /// Returns whether the servers must exchange their wall-clock times, to agree on a date.
    fn needs_dates(&self) -> bool {
        self.shared.feature_level().get() >= FeatureLevel::BUCKET_SETTINGS
    }

    /// Decides whether a command is still accepted once a full disk has used half of its reserve.
    fn reserve_claim(&self, command: &Bytes) -> ReserveClaim {
        if renews(command) {
            // Lock renewals keep arriving and free nothing, so they would use up the whole reserve.
            ReserveClaim::Never
        } else if without_scope(command) == open_session() {
            // A client needs a session in order to delete, so sessions get a small share.
            ReserveClaim::Session
        } else if without_scope(command) == close_session(0) {
            // Session 0 never exists. `Client::check_writable` sends this no-op to test whether the
            // cluster accepts writes, and such tests get a small share too.
            ReserveClaim::Probe
        } else {
            ReserveClaim::IfItRemoves
        }
    }

    /// Counts the consecutive *routine* entries at the end of `entries`: those that renew locks,
    /// report their ages, or expire them. A server with a full disk takes a snapshot after new
    /// entries, to free what they have deleted, but not after routine ones.
    fn routine_tail(&self, entries: &Entries) -> usize {
        entries.iter().fold(0, |tail, entry| match &entry.payload {
            Payload::Command(command) if keeps_time(command) => tail + 1,
            _ => 0,
        })
    }
}
