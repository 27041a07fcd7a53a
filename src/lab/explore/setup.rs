//! The servers of one exploration share their initial members, the options of the Raft core, and
//! the membership change that an operator may request.

use std::time::Duration;

use jangada_raft::{
    Change, ChangeRequest, Configuration, Effect, Limits, Options, ServerId, Timing,
};

use super::disk::{Disk, Recovery};
use super::report::{Bounds, ExtraBounds};

/// The settings that all servers of an exploration share.
#[derive(Clone)]
pub(crate) struct Setup {
    /// The total number of servers, including those that join.
    pub(crate) servers: u64,
    /// The initial configuration.
    pub(crate) founding: Configuration,
    pre_vote: bool,
    /// Whether the initial members begin as recovering.
    pub(super) bootstrap: bool,
    /// Whether every write is durable at once.
    pub(super) instant_disks: bool,
    /// The membership change that the operator requests in `Action::Change`.
    pub(super) request: ChangeRequest,
    /// Whether an effect is carried out: always true, except in the explorer's own tests.
    pub(super) effect_filter: fn(&Effect) -> bool,
}

impl Setup {
    pub(crate) fn new(
        bounds: &Bounds,
        extra: ExtraBounds,
        effect_filter: fn(&Effect) -> bool,
    ) -> Self {
        Self {
            servers: bounds.all_servers(),
            founding: Configuration::new((1..=bounds.servers).map(ServerId)),
            pre_vote: bounds.pre_vote,
            bootstrap: extra.bootstrap,
            instant_disks: extra.instant_disks,
            request: ChangeRequest {
                change: Change::Voters(bounds.members.clone()),
                expected: None,
            },
            effect_filter,
        }
    }

    /// Returns a number, the *kind*, for each server in order of ID. The explorer treats two states
    /// as equal if they differ only by swapping servers of the same kind.
    pub(crate) fn kinds(&self) -> Vec<u8> {
        let Change::Voters(new_voters) = &self.request.change else { return Vec::new() };
        let is_initial = |id: &ServerId| self.founding.is_voter(*id);
        let is_removed = |id: &ServerId| is_initial(id) && !new_voters.contains(id);
        let change_removes_server =
            !new_voters.is_empty() && (1..=self.servers).map(ServerId).any(|id| is_removed(&id));

        let kind = |id: u64| {
            if change_removes_server {
                // A removed leader breaks ties by ID when it picks a successor, so every ID
                // matters.
                id as u8
            } else {
                // One bit for being a voter initially, and one for being a voter after the change.
                u8::from(is_initial(&ServerId(id)))
                    + 2 * u8::from(new_voters.contains(&ServerId(id)))
            }
        };
        (1..=self.servers).map(kind).collect()
    }

    /// Returns the first disk of the server with this ID.
    pub(super) fn first_disk(&self, id: ServerId) -> Disk {
        if self.founding.is_voter(id) {
            Disk::formatted(self.founding.clone(), self.bootstrap.then_some(Recovery::NewServer))
        } else {
            Disk::formatted(Configuration::default(), Some(Recovery::NewServer))
        }
    }

    /// Returns the options of the core. Timeouts are zero, so that any timer may fire at any time.
    /// A message carries at most one entry, so that each entry is replicated separately. The log
    /// keeps no entry that a snapshot covers, so that a slow follower soon needs the snapshot.
    pub(super) fn options(&self) -> Options {
        let timing = Timing {
            election_timeout_min: Duration::ZERO,
            election_timeout_max: Duration::ZERO,
            heartbeat: Duration::ZERO,
        };
        let limits =
            Limits { message_entries: 1, window_messages: 1, kept_entries: 0, ..Limits::default() };
        Options { timing, pre_vote: self.pre_vote, check_quorum: false, leases: false, limits }
    }
}
