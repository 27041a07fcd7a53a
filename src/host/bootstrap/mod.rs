//! Bootstrapping is how a set of empty servers becomes a cluster. This module keeps it safe for
//! servers that create their missing data directory without an operator, because of
//! the setting `founders` or with `jangada init --if-missing`.
//!
//! Such a server cannot distinguish its first start from a start after losing its disk: only the
//! other servers know. The Raft core bootstraps a cluster if a majority of the initial members have
//! empty logs and the rest do not respond. That is right when an operator has declared the cluster
//! new. Here no operator has, and a member that does not respond may hold the data. So this module
//! waits for all initial members, however long that takes.
//!
//! The waiting is done with *pre-votes*. These are trial votes: a candidate starts a real election
//! only after a majority has granted it a pre-vote. `PreVoteGate` hides the granted pre-votes from
//! the Raft core until all initial members have granted theirs, so no election starts before that.
//!
//! This module uses the following terms:
//!
//! - A *founder* is an initial member.
//! - A bootstrap is *unanimous* if it needs all founders, and not only a majority.
//! - A *later replica* is a peer that is not a founder, because it was added after the bootstrap.
//! - A server is *recovering* if it may have lost its disk, and with it the record of its votes. It
//!   then votes only to bootstrap a cluster.
//! - The *charter* is a record in the data directory. A cluster can be bootstrapped again with the
//!   same UUID, and the charter says which of these bootstraps the server belongs to. The
//!   *bootstrap ID* is derived from it.

pub(crate) mod data_directory;
pub(crate) mod level;
mod standalone;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_net::internal::prelude::*;
use jangada_net::internal::{Bootstrap, CharterError, lock};
use jangada_net::{Attachment, Delivery, Peers};
use jangada_raft::{
    Configuration, Index, Message, PersistentState, Position, RequestVote, ServerId, Timing,
    VoteRefusal,
};
use jangada_storage::internal::prelude::*;
use jangada_storage::internal::{DataPath, NEWEST_FORMAT};
use jangada_storage::{DataDir, DataDirError, ExpectedIdentity, Identity};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::config::{Config, ConfigError, Settings};
use crate::environment::{Environment, FileSystem};
use crate::error::ServerError;

/// How often to check whether the server has bootstrapped the cluster, or recovered.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between the warnings that say what an empty server is waiting for.
const REMINDER: Duration = Duration::from_secs(30);
/// The delay before the first such warning.
const FIRST_REMINDER: Duration = Duration::from_secs(2);

/// Creates a missing data directory, if the settings allow that, as `founders` does. The directory
/// prepares the server either to bootstrap a new cluster, or to join the cluster of its peers.
pub(crate) fn create_if_missing(
    files: &dyn FileSystem,
    config: &Config,
) -> Result<(), ServerError> {
    let Config { settings, founders, .. } = config;
    let Settings { id, data, peers, .. } = settings;
    let data = files.locate(data);
    if !config.creates_directory() || existing(&data, *id, settings.cluster)?.is_some() {
        return Ok(());
    }
    let identity = Identity { cluster: cluster_of(settings)?, server: *id };

    // A sole founder would bootstrap without asking anybody. If it has peers, the cluster exists
    // and has grown since, so the founder must join instead.
    let has_grown = founders.len() == 1 && peers.0.keys().any(|peer| peer != id);
    if founders.contains(id) && !has_grown {
        log::info!(server = id.0; "{id} has no data: it will bootstrap a new cluster if no other \
                                   initial member has data");
        let unanimous = true;
        create_founder(&data, &identity, founders, NEWEST_FORMAT, unanimous)?;
    } else {
        log::info!(server = id.0; "{id} has no data: it will join the cluster of its peers");
        data.create(&identity, &PersistentState::joining())?;
    }
    Ok(())
}

/// Returns the identity of a data directory, which must belong to this server. Returns `None` if
/// the directory is missing, or its creation was not finished.
pub(crate) fn existing(
    data: &DataPath,
    server: ServerId,
    cluster: Option<Uuid>,
) -> Result<Option<Identity>, DataDirError> {
    match data.identify(ExpectedIdentity { cluster, server: Some(server) }) {
        Err(DataDirError::NotFound { .. }) => Ok(None),
        found => {
            let identity = found?;
            Ok(if data.is_unfinished() { None } else { Some(identity) })
        }
    }
}

/// Creates the data directory of one of the `voters` of a new cluster, which starts at the feature
/// level `level`. If `unanimous`, the bootstrap needs all voters instead of a majority.
pub(crate) fn create_founder(
    data: &DataPath,
    identity: &Identity,
    voters: &[ServerId],
    level: u32,
    unanimous: bool,
) -> Result<(), DataDirError> {
    // Start as recovering, because this server may have lost its disk, and cannot know that.
    let state = PersistentState {
        recovering: true,
        ..PersistentState::founding(Configuration::new(voters.iter().copied()))
    };
    data.create_founder(identity, &state, level, unanimous)
}

/// Returns the cluster UUID for a server that has no data directory: from the setting `cluster`, or
/// else from the TLS certificates.
pub(crate) fn cluster_of(settings: &Settings) -> Result<Uuid, ServerError> {
    let cluster = match (settings.cluster, &settings.tls) {
        (None, Some(files)) => files.cluster()?,
        (cluster, _) => cluster,
    };
    let why =
        "`founders` needs the UUID of the cluster: set `cluster` to the same value on all servers";
    Ok(cluster.ok_or_else(|| ConfigError(why.to_owned()))?)
}

/// Returns whether a server has neither a log entry nor a snapshot.
pub(crate) fn is_empty(directory: &DataDir) -> bool {
    let storage = directory.storage();
    // `read` asks for the first log entry, without a limit on its size.
    storage.snapshot().is_none() && storage.read(Index(0), Index(1), u64::MAX).is_empty()
}

/// Reads from the charter which bootstrap of its cluster a server belongs to. This runs before the
/// server starts.
pub(crate) fn of_directory(
    environment: &Environment,
    directory: &DataDir,
) -> Result<Arc<Bootstrap>, ServerError> {
    let id = directory.identity().server;
    let write_charter = directory.charter_writer();
    let save_charter = move |record: &str| write_charter(record).map_err(|error| error.to_string());
    let storage = directory.storage();
    let state_if_empty = is_empty(directory).then(|| storage.load().persistent);

    // A salvage creates a new cluster from this server's data. It writes the text `salvaged TERM`
    // in place of a charter, where `TERM` is the server's term at that time. There are two cases:
    //
    // - The server is still in that term, so the new cluster has not started yet. The record
    //   `salvaged` makes the server choose a new bootstrap ID.
    // - The term has changed, so an older release has run on the directory, without updating the
    //   charter. That release has started the cluster without a bootstrap ID, and the other servers
    //   know none. Ignore the record, so that this server has none either.
    let is_current = |term: &str| term.parse() == Ok(storage.load().persistent.current_term.0);
    let record = match directory.charter().and_then(|record| record.strip_prefix("salvaged ")) {
        Some(term) => is_current(term).then_some("salvaged"),
        None => directory.charter(),
    };

    let new_uuid = || environment.new_uuid();
    Bootstrap::of_server(id, state_if_empty.as_ref(), record, new_uuid, save_charter).map_err(
        |error| match error {
            CharterError::Unreadable => {
                let path = directory.path().join("identity");
                DataDirError::Unreadable { path, what: "charter" }.into()
            }
            CharterError::Unrecorded(why) => ServerError::System {
                what: "to store the bootstrap ID",
                error: io::Error::other(why),
            },
        },
    )
}

/// Returns the bootstrap ID in the charter of a server that has data, if the charter has one.
pub fn bootstrap_id_in(server: ServerId, charter: Option<&str>) -> Option<Uuid> {
    // Only parse the charter. `None` says that the server is not empty, and the two functions are
    // stubs, because nothing is to be generated or saved.
    Bootstrap::of_server(server, None, charter, Uuid::nil, |_| Ok(())).ok()?.id()
}

/// Returns the peers that are not founders. If all founders have lost their disks, these peers may
/// still have the data, so a unanimous bootstrap must ask them too.
///
/// The list is empty unless the setting `replicas-file` is set and the bootstrap is unanimous.
pub(crate) fn later_replicas(config: &Config, directory: &DataDir) -> Vec<ServerId> {
    let founders = directory.founders();
    if config.replicas_file.is_none() || !directory.is_unanimous() {
        return Vec::new();
    }
    config.settings.peers.0.keys().copied().filter(|id| !founders.contains(id)).collect()
}

/// Finds out whether the `later` replicas have data, by asking them for pre-votes while this server
/// is recovering and knows no leader. This task is needed because the Raft core asks only the
/// founders.
///
/// The request only serves as a probe, and the answer is in the reason for which a replica refuses
/// it. The reason is `Recovering` only if the replica is waiting to join and has an empty log. The
/// replies arrive at `PreVoteGate`, which evaluates them.
pub(crate) async fn ask_whether_empty(
    later: Vec<ServerId>,
    server: ReplicaHandle,
    peers: Peers,
    timing: Timing,
) {
    while let Some(observation) = server.observe().await
        && observation.raft.recovering
    {
        // Ask as a candidate with an empty log would.
        let term = observation.raft.term.next();
        let last_log = Position::default();
        if observation.raft.leader.is_none() {
            for id in &later {
                let request = RequestVote { term, last_log, pre_vote: true, forced: None };
                peers.send(*id, request.into(), Attachment::Empty);
            }
        }
        sleep(timing.election_timeout_min / 2).await;
    }
}

/// Makes a bootstrap unanimous. It holds back the pre-votes that a founder is granted, until all
/// other founders have granted theirs.
///
/// A server with log entries never grants a pre-vote to an empty log, so a full set of pre-votes
/// shows that no founder has data. To the Raft core, the delay looks like a slow network.
pub(crate) struct PreVoteGate {
    /// The other founders. The list is cleared once the server has bootstrapped or recovered.
    others: Vec<ServerId>,
    /// The latest pre-vote that each other founder has granted, and when it arrived.
    granted: BTreeMap<ServerId, (Instant, Delivery)>,
    /// For each of the [`later_replicas`], when it reported an empty log. The time is `None` if the
    /// replica has not replied, or if its latest reply said anything else.
    later: BTreeMap<ServerId, Option<Instant>>,
    /// For how long a reply counts as evidence that its sender's log is empty.
    validity: Duration,
    /// Whether any server, founder or not, has asked for a vote with a non-empty log. The cluster
    /// exists in that case, so the held pre-votes are never released.
    is_bootstrapped: bool,
}

impl PreVoteGate {
    /// Returns a function that takes each delivery from the network, and passes it through a gate
    /// on to `server`. Only vote requests and their replies are examined.
    pub(crate) fn guard(
        server: ReplicaHandle,
        directory: &DataDir,
        later: &[ServerId],
        timing: Timing,
    ) -> impl Fn(Delivery) + Send + Sync + use<> {
        // Unless the bootstrap is unanimous, the list is empty, and the gate lets everything pass.
        let mut others = directory.founders();
        others.retain(|other| directory.is_unanimous() && *other != server.id());
        let gate = Arc::new(Mutex::new(Self::new(others, later, timing.election_timeout_max)));
        actix_rt::spawn(Self::open_after_recovery(Arc::downgrade(&gate), server.clone()));

        move |delivery| match delivery {
            Delivery::Message {
                message: Message::RequestVote(_) | Message::RequestVoteReply(_),
                ..
            } => {
                let passed = lock(&gate).pass(delivery, Instant::now());
                for delivery in passed {
                    server.deliver(delivery);
                }
            }
            _ => server.deliver(delivery),
        }
    }

    fn new(others: Vec<ServerId>, later: &[ServerId], validity: Duration) -> Self {
        let later = later.iter().map(|id| (*id, None)).collect();
        Self { others, granted: BTreeMap::new(), later, validity, is_bootstrapped: false }
    }

    /// Takes a delivery, and returns the deliveries that the server should get now.
    fn pass(&mut self, delivery: Delivery, now: Instant) -> Vec<Delivery> {
        let Delivery::Message { from, message, .. } = &delivery else { return vec![delivery] };
        match message {
            // The candidate has log entries, so the cluster exists already.
            Message::RequestVote(request) if request.last_log > Position::default() => {
                self.is_bootstrapped = true;
            }
            // Hold back a founder's pre-vote, and release them all once the set is complete.
            Message::RequestVoteReply(reply)
                if reply.pre_vote && reply.vote.is_ok() && self.others.contains(from) =>
            {
                self.granted.insert(*from, (now, delivery));
                if self.is_bootstrapped || !self.have_all_granted(now) {
                    return Vec::new();
                }
                let granted = std::mem::take(&mut self.granted);
                return granted.into_values().map(|(_, delivery)| delivery).collect();
            }
            // A later replica's reply only shows whether its log is empty. Do not pass it to the
            // Raft core, because the request came from `ask_whether_empty`.
            Message::RequestVoteReply(reply) if !self.others.is_empty() => {
                if let Some(empty_at) = self.later.get_mut(from) {
                    let has_empty_log = reply.vote == Err(VoteRefusal::Recovering);
                    *empty_at = has_empty_log.then_some(now);
                    return Vec::new();
                }
            }
            _ => {}
        }
        vec![delivery]
    }

    /// Returns whether every other founder and every later replica has recently shown an empty log.
    fn have_all_granted(&self, now: Instant) -> bool {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + self.validity);
        let founders = self.others.iter().map(|other| self.granted.get(other).map(|(at, _)| *at));
        founders.chain(self.later.values().copied()).all(is_recent)
    }

    /// Opens the gate once the server has recovered. Until then, periodically logs what the server
    /// is waiting for.
    async fn open_after_recovery(weak_gate: Weak<Mutex<Self>>, server: ReplicaHandle) {
        let mut next_reminder = Instant::now() + FIRST_REMINDER;
        while let Some(observation) = server.observe().await
            && let Some(gate) = weak_gate.upgrade()
        {
            if !observation.raft.recovering || lock(&gate).others.is_empty() {
                // A gate that waits for no founder lets everything pass.
                lock(&gate).others.clear();
                return;
            }

            if Instant::now() >= next_reminder && observation.raft.leader.is_none() {
                next_reminder = Instant::now() + REMINDER;
                let id = server.id();
                let gate = lock(&gate);
                let others = gate.others.iter().chain(gate.later.keys());
                let others: Vec<_> = others.map(ToString::to_string).collect();
                // Finding: no_leader
                log::warn!(
                    server = id.0;
                    "{id} has an empty data directory, and is waiting for a leader. It bootstraps \
                     a new cluster only if the other servers ({}) are all running, and no server \
                     has data",
                    others.join(", ")
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the identity that distinguishes this cluster's series in the archive from all others.
pub fn series_identity(cluster: Uuid, bootstrap_id: Option<Uuid>) -> String {
    format!("{cluster} {}", bootstrap_id.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use jangada_raft::{RequestVoteReply, Term};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn from(server: u64, message: impl Into<Message>) -> Delivery {
        let from = ServerId(server);
        let message = message.into();
        Delivery::Message { from, message, attachment: Attachment::Empty }
    }

    fn pre_vote(server: u64) -> Delivery {
        from(server, RequestVoteReply { term: Term(1), pre_vote: true, vote: Ok(()), early: false })
    }

    #[test]
    fn pre_votes_pass_together_unless_one_is_old() {
        let mut unanimity = PreVoteGate::new(vec![ServerId(2), ServerId(3)], &[], SECOND);
        let began = Instant::now();
        assert_eq!(unanimity.pass(pre_vote(2), began).len(), 0);
        assert_eq!(unanimity.pass(pre_vote(3), began + SECOND).len(), 0);
        assert_eq!(unanimity.pass(pre_vote(2), began + SECOND).len(), 2);
    }

    #[test]
    fn later_replicas_must_have_said_that_they_are_empty() {
        let mut unanimity = PreVoteGate::new(vec![ServerId(2)], &[ServerId(4)], SECOND);
        let now = Instant::now();
        assert_eq!(unanimity.pass(pre_vote(2), now).len(), 0);
        for (why, passed) in [(VoteRefusal::LogBehind, 0), (VoteRefusal::Recovering, 1)] {
            let reply =
                RequestVoteReply { term: Term(0), pre_vote: true, vote: Err(why), early: false };
            assert_eq!(unanimity.pass(from(4, reply), now).len(), 0);
            assert_eq!(unanimity.pass(pre_vote(2), now).len(), passed);
        }
    }

    #[test]
    fn nothing_is_founded_after_a_later_member_has_shown_a_log() {
        let mut unanimity = PreVoteGate::new(vec![ServerId(2)], &[], SECOND);
        let now = Instant::now();
        let last_log = Position::new(Term(1), Index(1));
        let request = RequestVote { term: Term(2), last_log, pre_vote: true, forced: None };
        assert_eq!(unanimity.pass(from(4, request), now).len(), 1);
        assert_eq!(unanimity.pass(pre_vote(2), now).len(), 0);
    }
}
