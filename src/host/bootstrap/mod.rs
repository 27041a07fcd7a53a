//! Bootstrapping is how a set of empty servers becomes a cluster. This module keeps it safe for
//! servers that create their missing data directory without an operator, because of
//! the setting `founders` or with `jangada init --if-missing`.
//!
//! Such a server cannot distinguish its first start from a start after losing its disk: only the
//! other servers know. The Raft core bootstraps a cluster if a majority of the initial members have
//! empty logs and the rest do not respond. That is right when an operator has declared the cluster
//! new. Here no operator has, and a member that does not respond may hold the data. So this module
//! waits for all initial members, however long that takes.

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

/// How often it is checked whether the server has bootstrapped the cluster, or recovered.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a server says what it waits for, and after how long at first.
const REMINDER: Duration = Duration::from_secs(30);
const FIRST_REMINDER: Duration = Duration::from_secs(2);

/// Creates the data directory of a server with the setting `founders`, unless it has one.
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
    // A sole founder asks nobody. But if there are other servers, then the cluster has grown.
    let has_grown = founders.len() == 1 && peers.0.keys().any(|peer| peer != id);
    if founders.contains(id) && !has_grown {
        log::info!(server = id.0; "{id} has no data: it will bootstrap a new cluster if no other \
                                   initial member has data");
        create_founder(&data, &identity, founders, NEWEST_FORMAT, true)?;
    } else {
        log::info!(server = id.0; "{id} has no data: it will join the cluster of its peers");
        data.create(&identity, &PersistentState::joining())?;
    }
    Ok(())
}

/// The identity of a data directory, which must be this server's; `None` if there is none yet.
pub(crate) fn existing(
    data: &DataPath,
    server: ServerId,
    cluster: Option<Uuid>,
) -> Result<Option<Identity>, DataDirError> {
    match data.identify(ExpectedIdentity { cluster, server: Some(server) }) {
        Err(DataDirError::NotFound { .. }) => Ok(None),
        found => Ok(Some(found?).filter(|_| !data.is_unfinished())),
    }
}

/// Creates the data directory of one of the voters of a cluster that begins at feature level
/// `level`. If the bootstrap is to be `unanimous`, it takes all of them.
pub(crate) fn create_founder(
    data: &DataPath,
    identity: &Identity,
    voters: &[ServerId],
    level: u32,
    unanimous: bool,
) -> Result<(), DataDirError> {
    // This may be a repetition after the disk was lost, and nothing here can tell.
    let founding = PersistentState {
        recovering: true,
        ..PersistentState::founding(Configuration::new(voters.iter().copied()))
    };
    data.create_founder(identity, &founding, level, unanimous)
}

/// The cluster of a server that has no data directory.
pub(crate) fn cluster_of(settings: &Settings) -> Result<Uuid, ServerError> {
    let cluster = match (settings.cluster, &settings.tls) {
        (None, Some(files)) => files.cluster()?,
        (cluster, _) => cluster,
    };
    let why =
        "`founders` needs the UUID of the cluster: set `cluster` to the same value on all servers";
    Ok(cluster.ok_or_else(|| ConfigError(why.to_owned()))?)
}

/// Whether a server has yet to get its first entry.
pub(crate) fn is_empty(directory: &DataDir) -> bool {
    let storage = directory.storage();
    storage.snapshot().is_none() && storage.read(Index(0), Index(1), u64::MAX).is_empty()
}

/// Reads which bootstrap of its cluster a server belongs to, before the server starts.
pub(crate) fn of_directory(
    environment: &Environment,
    directory: &DataDir,
) -> Result<Arc<Bootstrap>, ServerError> {
    let id = directory.identity().server;
    let write = directory.charter_writer();
    let keep = move |record: &str| write(record).map_err(|error| error.to_string());
    let storage = directory.storage();
    let empty = is_empty(directory).then(|| storage.load().persistent);
    // An older release may have served a salvaged directory since, and left the record as it was.
    // That cluster has been bootstrapped without an id, and its other servers know none.
    let is_current = |term: &str| term.parse() == Ok(storage.load().persistent.current_term.0);
    let record = match directory.charter().and_then(|record| record.strip_prefix("salvaged ")) {
        Some(term) => is_current(term).then_some("salvaged"),
        None => directory.charter(),
    };
    let new_uuid = || environment.new_uuid();
    Bootstrap::of_server(id, empty.as_ref(), record, new_uuid, keep).map_err(|error| match error {
        CharterError::Unreadable => {
            let path = directory.path().join("identity");
            DataDirError::Unreadable { path, what: "charter" }.into()
        }
        CharterError::Unrecorded(why) => {
            ServerError::System { what: "to store the bootstrap ID", error: io::Error::other(why) }
        }
    })
}

/// Returns the bootstrap ID in the charter of a server that has data, if the charter has one.
pub fn bootstrap_id_in(server: ServerId, charter: Option<&str>) -> Option<Uuid> {
    Bootstrap::of_server(server, None, charter, Uuid::nil, |_| Ok(())).ok()?.id()
}

/// Returns the replicas that are not founders. They may be the only ones that still have the data.
pub(crate) fn later_replicas(config: &Config, directory: &DataDir) -> Vec<ServerId> {
    let founders = directory.founders();
    let applies = config.replicas_file.is_some() && directory.is_unanimous();
    config.settings.peers.0.keys().copied().filter(|id| applies && !founders.contains(id)).collect()
}

/// Asks these servers for pre-votes while this one recovers and knows no leader. The core asks only
/// the founders. One that is to join refuses as `Recovering` only if its log is empty.
pub(crate) async fn ask_whether_empty(
    later: Vec<ServerId>,
    server: ReplicaHandle,
    peers: Peers,
    timing: Timing,
) {
    while let Some(seen) = server.observe().await
        && seen.raft.recovering
    {
        let term = seen.raft.term.next();
        let last_log = Position::default();
        for id in later.iter().filter(|_| seen.raft.leader.is_none()) {
            let request = RequestVote { term, last_log, pre_vote: true, forced: None };
            peers.send(*id, request.into(), Attachment::Empty);
        }
        sleep(timing.election_timeout_min / 2).await;
    }
}

/// Holds back the pre-votes that a founder gets, until it has those of all other founders. None
/// grants one to an empty log if it has entries itself. To the core, this is a slow network.
pub(crate) struct PreVoteGate {
    /// The other founders; none once the server has bootstrapped the cluster, or has recovered.
    others: Vec<ServerId>,
    /// The latest pre-vote of each, and when it came.
    granted: BTreeMap<ServerId, (Instant, Delivery)>,
    /// The [`later_replicas`], and when each has last said that its log is empty.
    later: BTreeMap<ServerId, Option<Instant>>,
    /// For how long a pre-vote says that the log of its sender is empty.
    validity: Duration,
    /// Whether a server has shown that the cluster exists. It need not be a founder.
    is_bootstrapped: bool,
}

impl PreVoteGate {
    /// Returns what passes deliveries on to the server of this directory.
    pub(crate) fn guard(
        server: ReplicaHandle,
        directory: &DataDir,
        later: &[ServerId],
        timing: Timing,
    ) -> impl Fn(Delivery) + Send + Sync + use<> {
        let mut others = directory.founders();
        others.retain(|other| directory.is_unanimous() && *other != server.id());
        let this = Arc::new(Mutex::new(Self::new(others, later, timing.election_timeout_max)));
        actix_rt::spawn(Self::end_with_recovery(Arc::downgrade(&this), server.clone()));
        move |delivery| match delivery {
            Delivery::Message {
                message: Message::RequestVote(_) | Message::RequestVoteReply(_),
                ..
            } => {
                let passed = lock(&this).pass(delivery, Instant::now());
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

    /// Takes a delivery, and returns those that the server is to get now.
    fn pass(&mut self, delivery: Delivery, now: Instant) -> Vec<Delivery> {
        let Delivery::Message { from, message, .. } = &delivery else { return vec![delivery] };
        match message {
            Message::RequestVote(request) if request.last_log > Position::default() => {
                self.is_bootstrapped = true;
            }
            Message::RequestVoteReply(reply)
                if reply.pre_vote && reply.vote.is_ok() && self.others.contains(from) =>
            {
                self.granted.insert(*from, (now, delivery));
                if self.is_bootstrapped || !self.have_all_granted(now) {
                    return Vec::new();
                }
                return std::mem::take(&mut self.granted).into_values().map(|it| it.1).collect();
            }
            Message::RequestVoteReply(reply) if !self.others.is_empty() => {
                if let Some(empty_at) = self.later.get_mut(from) {
                    *empty_at = (reply.vote == Err(VoteRefusal::Recovering)).then_some(now);
                    return Vec::new();
                }
            }
            _ => {}
        }
        vec![delivery]
    }

    fn have_all_granted(&self, now: Instant) -> bool {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now < at + self.validity);
        let founders = self.others.iter().map(|other| self.granted.get(other).map(|it| it.0));
        founders.chain(self.later.values().copied()).all(is_recent)
    }

    /// Lets everything pass once the server votes. Until then, says now and then what it waits for.
    async fn end_with_recovery(this: Weak<Mutex<Self>>, server: ReplicaHandle) {
        let mut reminder = Instant::now() + FIRST_REMINDER;
        while let Some(seen) = server.observe().await
            && let Some(this) = this.upgrade()
        {
            if !seen.raft.recovering || lock(&this).others.is_empty() {
                return lock(&this).others.clear();
            }
            if Instant::now() >= reminder && seen.raft.leader.is_none() {
                reminder = Instant::now() + REMINDER;
                let id = server.id();
                let this = lock(&this);
                let others = this.others.iter().chain(this.later.keys());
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

/// Returns what tells the archive's series of the cluster with this uuid and bootstrap ID from all others.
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
