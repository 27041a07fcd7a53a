//! [`AdminService`] handles administrative queries and commands, such as a membership change. The
//! HTTP workers call it from their threads, and it consults the actors and the connections of the
//! server.

pub(crate) mod control;
pub(crate) mod jobs;
pub(crate) mod why;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jangada_archive::internal::{Archive, Progress as ArchiveProgress};
use jangada_client::internal::api::{
    ArchivePoint, ChangeMembers, Checkup, ClusterLevel, Incident, IncidentKind, Member, Membership,
    Progress, Status,
};
use jangada_engine::internal::prelude::*;
use jangada_engine::{
    ClusterView, Observation, Order, OrderError, Replica, ReplicaHandle, TraceEvent,
};
use jangada_net::Peers;
use jangada_net::internal::NEWEST_LEVEL;
use jangada_net::internal::prelude::*;
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    Change, ChangeRefusal, ChangeRequest, HandoverRefusal, Index, MachineName, ServerId,
};
use jangada_script::internal::{Statement, Variables, parse};
use jobs::{Job, run_job};
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use uuid::Uuid;

use crate::bootstrap::level;
use crate::bootstrap::series_identity;
use crate::hosted::Services;
use crate::http::admin::{Admin, AdminFuture, HealthResult, MachineAdmin};
use crate::http::problem::{Code, Leader, Problem, unanswered};
use crate::members::relay::{Declined, Relay};
use crate::members::{peer_call, peer_state};
use crate::monitoring::audit::AuditLog;
use crate::monitoring::health::HealthMonitor;
use crate::monitoring::incidents::Incidents;
use crate::monitoring::metrics::encode;
use crate::monitoring::open_incidents::OpenIncidents;

/// Administers the server. Shared by all workers of the HTTP server.
pub(crate) struct AdminService {
    pub(crate) cluster: Uuid,
    pub(crate) handle: ReplicaHandle,
    /// The name of the state machine, unless it is the file store.
    pub(crate) machine: Option<MachineName>,
    /// Manages the versions and backups of a custom state machine.
    pub(crate) machine_admin: Option<Arc<dyn MachineAdmin>>,
    /// Forwards administrative commands to the leader, on a node with a custom state machine. A
    /// file server has no relay, and forwards them by HTTP.
    pub(crate) relay: Option<Relay>,
    pub(crate) links: Links,
    pub(crate) health: HealthMonitor,
    /// The server's recent elections, disk repairs and S3 errors. They are kept only in memory.
    pub(crate) incidents: Incidents,
    /// The incidents that are stored on disk, and reported until an administrator dismisses them.
    pub(crate) open_incidents: OpenIncidents,
    /// The Prometheus metrics.
    pub(crate) registry: Registry,
    pub(crate) audit_log: Option<AuditLog>,
    pub(crate) archive: Option<ArchiveProgress>,
    /// Reads the restore points from the archive when there is no leader, because only a leader
    /// keeps track of them.
    pub(crate) archive_reader: Option<Archive>,
    /// What the state machine adds to the process: routes, metrics and background tasks.
    pub(crate) services: Arc<dyn Services>,
    /// Returns the part of a checkup that follows from the settings, the credentials and the clock
    /// alone. A checkup is the server's health report for `jangada doctor`.
    pub(crate) examine_setup: Box<dyn Fn() -> Checkup + Send + Sync>,
    /// When the server started.
    pub(crate) began: Instant,
    /// Whether clients may inject faults.
    pub(crate) chaos: bool,
    pub(crate) is_standalone: bool,
    /// Sends work to the server's thread, which alone can use the [`Replica`].
    pub(crate) jobs: mpsc::Sender<Job>,
    /// The members that the server knew when it started, as a trace event for `why` questions.
    pub(crate) initial_members: Option<TraceEvent>,
    /// Becomes true when the server begins to stop.
    pub(crate) stopping: watch::Receiver<bool>,
}

/// The server's connections to its peers, and its own addresses.
#[derive(Clone)]
pub(crate) struct Links {
    pub(crate) peers: Peers,
    /// The address for HTTP clients.
    pub(crate) http: String,
    /// The address for other servers.
    pub(crate) peer: String,
}

/// A server that has been unresponsive for this long counts as dead.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(10);
/// A server with more committed entries to apply than this is not ready.
const MAX_APPLY_LAG: u64 = 10_000;
/// The longest that a checkup waits for the archive.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(2);

impl AdminService {
    /// If there is no leader, reads the last restore point from the archive. An operator needs to
    /// know that point after the loss of a quorum.
    async fn last_point_without_leader(&self, status: &Status) -> Option<ArchivePoint> {
        if status.leader.is_some() {
            return None;
        }
        let archive = self.archive_reader.as_ref()?;

        // An archive can hold the restore points of several clusters, and the identity selects
        // those of this cluster. It contains the bootstrap ID, which `founding` returns. A
        // recovering server has started with an empty data directory, and does not know that ID.
        let identity = if status.recovering {
            None
        } else {
            Some(series_identity(self.cluster, self.founding()))
        };
        let lookup = archive.last_point(identity.as_deref());
        match tokio::time::timeout(ARCHIVE_TIMEOUT, lookup).await {
            Ok(Ok(Some(point))) => Some(point.summary),
            // The lookup has timed out, failed, or found no restore point.
            _ => None,
        }
    }

    /// Returns the HTTP address of a server, if it is known.
    fn http_of(&self, id: ServerId) -> Option<String> {
        if id == self.handle.id() {
            Some(self.links.http.clone())
        } else {
            let (_, advertised) = self.links.peers.address(id)?;
            advertised.http
        }
    }

    /// Describes a member of the cluster, as this server sees it.
    fn member(&self, id: ServerId, observation: &Observation) -> Member {
        let is_self = id == self.handle.id();
        let Links { peers, peer: own_address, .. } = &self.links;
        let stats = peers.stats(id);
        let peer_address = if is_self {
            Some(own_address.clone()).filter(|address| !address.is_empty())
        } else {
            peers.address(id).map(|(address, _)| address)
        };

        let replication = observation.raft.peers.iter().find(|peer| peer.id == id);
        // A peer has `fetched` only while it is being sent a snapshot.
        let progress = replication.map(|peer| Progress {
            match_index: peer.match_index.0,
            alive: peer.alive,
            snapshot: peer.fetched.is_some(),
        });

        let round_trip = stats.as_ref().and_then(|stats| stats.round_trip);
        let connected = is_self || stats.is_some_and(|stats| stats.connected.is_some());
        // Find out why this server refuses the member, if it does. A connected member can only be
        // refused for running another state machine.
        let refusal = if connected { peers.machines().mismatch(id) } else { peers.refusal(id) };

        Member {
            id: id.0,
            membership: membership(id, observation),
            priority: observation.raft.configuration.priority(id),
            http: self.http_of(id),
            peer: peer_address,
            connected,
            refusal,
            round_trip_micros: round_trip.map(|it| it.as_micros() as u64),
            progress,
        }
    }

    /// Converts a failed membership change or leadership transfer into an HTTP error.
    fn refusal(&self, error: &OrderError) -> Problem {
        match error {
            OrderError::Change(ChangeRefusal::NotLeader(_))
            | OrderError::Handover(HandoverRefusal::NotLeader(_)) => {
                Problem::not_leader(self.leader())
            }
            OrderError::Unknown | OrderError::Ended => outcome_unknown(),
            error => Problem::new(Code::Refused, error.to_string()),
        }
    }

    /// Adds to `reasons` everything in the Raft state that makes the server unready. It uses the
    /// latest health sample, so that a readiness check never waits for an actor.
    fn add_raft_reasons(&self, reasons: &mut Vec<String>) {
        let Some(sample) = self.health.latest() else {
            reasons.push("the server has just started".to_owned());
            return;
        };
        let raft = &sample.seen.raft;
        let behind = raft.commit_index - sample.seen.applied;
        let members = raft.configuration.members();

        if !members.is_empty() && !members.contains(&raft.id) {
            reasons.push("the server is not a member of the cluster".to_owned());
        } else if raft.leader.is_none() {
            reasons.push("the server knows no leader".to_owned());
        }
        if raft.recovering {
            reasons.push(
                "the server started with an empty data directory, and is waiting for a \
                 majority to bring it up to date"
                    .to_owned(),
            );
        }
        if sample.seen.catching_up {
            reasons.push("the server is fetching or restoring a snapshot".to_owned());
        }
        if behind > MAX_APPLY_LAG {
            reasons.push(format!("the server still has {behind} log entries to apply"));
        }
    }

    /// Adds the peers that this server refuses to work with to `reasons`, the list of reasons why
    /// the server is not ready.
    ///
    /// Any entry in that list makes the server unready, and a refused peer usually should not. So,
    /// apart from the two cases below, such peers are added only if the list is not empty anyway.
    fn add_refused_peers(&self, reasons: &mut Vec<String>) {
        let ClusterView { leader, members } = self.handle.cluster_view();

        // A peer that runs another state machine makes this server unready only if it is the
        // leader.
        let mut other_machine = self.links.peers.machines().mismatches();
        other_machine.retain(|(id, _)| members.is_empty() || members.contains(id));
        let is_leader_refused = other_machine.iter().any(|(id, _)| Some(*id) == leader);
        if !reasons.is_empty() || is_leader_refused {
            reasons.extend(other_machine.iter().map(|(id, why)| format!("{id} is refused: {why}")));
        }

        // Peers with another bootstrap ID make this server unready only if they outnumber the
        // members. This server has then probably bootstrapped the cluster again by mistake, and
        // clients should avoid it.
        let other_bootstrap = self.links.peers.bootstrap().refused_servers();
        if !reasons.is_empty() || other_bootstrap.len() > members.len() {
            reasons
                .extend(other_bootstrap.iter().map(|(id, why)| format!("{id} is refused: {why}")));
        }
    }
}

impl Admin for AdminService {
    fn status(&self) -> AdminFuture<'_, Status> {
        Box::pin(async {
            let observation = self.handle.observe().await.ok_or_else(unanswered)?;
            let raft = &observation.raft;
            let members = raft.configuration.members();

            // A server is *recovering* if it has started with an empty data directory, and has not
            // caught up yet. The Raft core of an initial member leaves that state as soon as it has
            // voted, but its disk may not record that before the first entry. So report the server
            // as recovering until it has data on its disk, even if the core says otherwise.
            //
            // A snapshot counts as such data, because the core reports no durable entry while a
            // snapshot is being written.
            let has_durable_data = raft.durable_index.max(raft.snapshot) != Index(0);

            Ok(Status {
                id: raft.id.0,
                cluster: self.cluster.to_string(),
                role: raft.role.to_string(),
                term: raft.term.0,
                leader: raft.leader.map(|leader| leader.0),
                leader_address: raft.leader.and_then(|leader| self.http_of(leader)),
                last_log_index: raft.last_log.index.0,
                last_log_term: raft.last_log.term.0,
                log_base_index: raft.log_base.0,
                commit_index: raft.commit_index.0,
                last_applied: observation.applied.0,
                snapshot_index: raft.snapshot.0,
                recovering: raft.recovering || !has_durable_data,
                disk_full: self.health.latest().is_some_and(|sample| sample.full)
                    || self.handle.is_disk_full(),
                configuration_index: raft.configured_at.0,
                changing: raft.configuration.is_changing(),
                members: members.into_iter().map(|id| self.member(id, &observation)).collect(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                uptime_seconds: self.began.elapsed().as_secs(),
            })
        })
    }

    fn change_members(&self, change: ChangeMembers) -> AdminFuture<'_, ()> {
        Box::pin(async move {
            let request = change_request(change)?;
            if self.is_standalone {
                let why = "a standalone server is the only member of its cluster: to add servers, \
                           first run `jangada cluster create HOST --from DATA`";
                return Err(Problem::new(Code::Refused, why));
            }
            match &self.relay {
                // The `None` says that the request has no address for a new member.
                Some(relay) => relayed(relay, peer_call::Order::Change(request, None)).await,
                None => self.handle.change(request).await.map_err(|error| self.refusal(&error)),
            }
        })
    }

    fn transfer(&self, to: Option<u64>) -> AdminFuture<'_, ()> {
        Box::pin(async move {
            let to = to.map(server_id).transpose()?;
            match &self.relay {
                Some(relay) => relayed(relay, peer_call::Order::HandOver(to)).await,
                None => self.handle.hand_over(to).await.map_err(|error| self.refusal(&error)),
            }
        })
    }

    fn level(&self) -> AdminFuture<'_, ClusterLevel> {
        Box::pin(async {
            let observation = self.handle.observe().await.ok_or_else(unanswered)?;
            let mut level = level::report(&observation, &self.links.peers);
            level.machine = self.machine.map(|name| name.to_string());
            Ok(level)
        })
    }

    fn raise_level(&self, to: u32) -> AdminFuture<'_, ()> {
        Box::pin(async move {
            let observation = self.handle.observe().await.ok_or_else(unanswered)?;
            let levels = self.links.peers.levels();
            let own_id = observation.raft.id;
            let check_result = level::check(&level::report(&observation, &self.links.peers), to);
            let is_too_old = |id| levels.understood_by(id).is_some_and(|supported| supported < to);

            match observation.raft.leader {
                Some(leader) if leader == own_id => {
                    check_result?;
                    level::raise(&self.handle, levels, to).await
                }
                // A leader that does not support the level may not even understand this request. So
                // return the refusal here, instead of referring the client to that leader.
                Some(leader) if is_too_old(leader) && check_result.is_err() => check_result,
                _ => Err(Problem::not_leader(self.leader())),
            }
        })
    }

    /// Returns a message if no majority of the servers has `bytes` of free space. If `hopeful` is
    /// true, space that the servers are about to free counts as free.
    fn lack_of_space(&self, bytes: u64, hopeful: bool) -> AdminFuture<'_, Option<String>> {
        Box::pin(async move { Ok(self.handle.lack_of_space(bytes, hopeful).await) })
    }

    fn free_bytes(&self) -> BTreeMap<u64, u64> {
        self.handle.free_bytes().into_iter().map(|(server, bytes)| (server.0, bytes)).collect()
    }

    fn checkup(&self) -> AdminFuture<'_, Checkup> {
        Box::pin(async {
            self.services.refresh().await;
            let status = self.status().await?;
            let peers = &self.links.peers;

            // Add the errors of the running services to the warnings about the setup.
            let mut setup = (self.examine_setup)();
            if let Some(error) = self.audit_log.as_ref().and_then(AuditLog::error) {
                setup.warnings.push(error);
            }
            if let Some(error) = self.archive.as_ref().and_then(ArchiveProgress::follower_error) {
                setup.warnings.push(format!("this server cannot use the archive: {error}"));
            }
            if let Some(error) = self.services.error() {
                setup.warnings.push(error);
            }

            Ok(Checkup {
                last_point: self.last_point_without_leader(&status).await,
                open_incidents: self.open_incidents.all(),
                snapshot_error: self.handle.snapshot_error(),
                status,
                unready: self.ready().err().unwrap_or_default(),
                disk: self.health.latest().map(|sample| sample.disk).unwrap_or_default(),
                incidents: self.incidents.recent(),
                corrupted_files: self.services.corrupted_files(&self.handle).await,
                room: self.free_bytes(),
                level: self.machine.is_none().then(|| peers.levels().current()),
                understands: NEWEST_LEVEL,
                archive: self.archive.as_ref().and_then(ArchiveProgress::status),
                connected: self.connected_servers().into_iter().map(|id| id.0).collect(),
                ..setup
            })
        })
    }

    fn open_incidents(&self) -> Option<&OpenIncidents> {
        Some(&self.open_incidents)
    }

    fn dismiss(&self, name: String) -> AdminFuture<'_, ()> {
        Box::pin(async move {
            // This server's disk loss is also remembered in `incidents`, as its last repair. Forget
            // it there too.
            if name == Incident::new(IncidentKind::DiskLosesData, self.handle.id().0).name() {
                self.incidents.forget_repair();
            }
            self.open_incidents.dismiss(&name).await.map_err(|error| {
                let detail = format!("the finding will return after a restart: {error}");
                Problem::new(Code::Refused, detail)
            })
        })
    }

    fn http_addresses(&self) -> Vec<String> {
        self.handle.cluster_view().members.into_iter().filter_map(|id| self.http_of(id)).collect()
    }

    fn connected_servers(&self) -> Vec<ServerId> {
        let peers = &self.links.peers;
        peers.known().into_iter().filter(|id| peers.is_connected(*id)).collect()
    }

    fn has_peer_with_data(&self) -> AdminFuture<'_, bool> {
        Box::pin(async {
            let mut peers = self.handle.cluster_view().members;
            peers.retain(|peer| self.links.peers.is_connected(*peer));
            for peer in peers {
                let state = peer_state::ask(&self.handle, peer).await;
                if state.is_some_and(|state| state.has_its_data) {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    fn keeps_authors(&self) -> bool {
        level::has_authors(self.links.peers.levels().current())
    }

    fn audit_log(&self) -> Option<&AuditLog> {
        self.audit_log.as_ref()
    }

    fn archive(&self) -> Option<&ArchiveProgress> {
        self.archive.as_ref()
    }

    fn snapshot(&self) {
        self.handle.take_snapshot();
    }

    fn chaos(&self, order: String) -> AdminFuture<'_, ()> {
        Box::pin(async move {
            if !self.chaos {
                let reason =
                    "fault injection is off, because the server was started without --chaos";
                return Err(Problem::new(Code::Forbidden, reason));
            }
            let orders = faults(&order)?;
            let disturb =
                move |server: &Replica| orders.iter().try_for_each(|order| server.disturb(order));
            let result = run_job(&self.jobs, disturb).await.ok_or_else(outcome_unknown)?;
            result.map_err(|error| Problem::new(Code::Refused, error.to_string()))
        })
    }

    fn why(&self, question: String) -> AdminFuture<'_, String> {
        Box::pin(async move {
            let members = self.initial_members.as_ref();
            why::answer(&self.jobs, &self.handle, members, &question).await
        })
    }

    fn node(&self) -> Option<(&dyn MachineAdmin, &ReplicaHandle)> {
        Some((self.machine_admin.as_deref()?, &self.handle))
    }

    /// Returns the bootstrap ID, if this server knows it.
    fn founding(&self) -> Option<Uuid> {
        self.links.peers.bootstrap().id()
    }

    fn leader(&self) -> Option<Leader> {
        let leader = self.handle.cluster_view().leader?;
        Some(Leader { id: leader.0, address: self.http_of(leader) })
    }

    fn live(&self) -> HealthResult {
        let since_last_response = match self.health.latest() {
            Some(sample) => sample.at.elapsed(),
            None => self.began.elapsed(),
        };
        if since_last_response > LIVENESS_TIMEOUT {
            Err(vec![format!(
                "the server has not responded for {} s",
                since_last_response.as_secs()
            )])
        } else {
            Ok(())
        }
    }

    fn ready(&self) -> HealthResult {
        let mut reasons = self.live().err().unwrap_or_default();
        if self.is_stopping() {
            reasons.push("the server is shutting down".to_owned());
        }
        reasons.extend(self.handle.unready_because());
        reasons.extend(self.services.unready_reason());
        self.add_raft_reasons(&mut reasons);
        self.add_refused_peers(&mut reasons);

        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }

    fn metrics(&self) -> String {
        encode(&self.registry)
    }

    fn is_stopping(&self) -> bool {
        // The value changes only once, to `true`, so any change means that the server is stopping.
        // An error means that the server has already stopped, and dropped the sender.
        self.stopping.has_changed().unwrap_or(true)
    }
}

/// Forwards `order` to the leader for execution, and converts a failure into an HTTP error.
async fn relayed(relay: &Relay, order: peer_call::Order) -> Result<(), Problem> {
    relay.at_leader(order).await.map(drop).map_err(|declined| match declined {
        Declined::NoLeader => Problem::not_leader(None),
        Declined::NotNow(why) | Declined::Impossible(why) => Problem::new(Code::Refused, why),
        Declined::Unknown => {
            let detail = "contact with the leader was lost before it responded; check with \
                          `jangada status` whether the operation took effect";
            Problem::new(Code::OutcomeUnknown, detail)
        }
    })
}

/// Returns whether a member is a voter or a learner, or is on its way into or out of the voters.
fn membership(id: ServerId, observation: &Observation) -> Membership {
    let configuration = &observation.raft.configuration;
    let is_voter = configuration.is_voter(id);
    let will_be_voter = configuration.future_voters().contains(&id);
    match (is_voter, will_be_voter) {
        (true, true) => Membership::Voter,
        (true, false) => Membership::Leaving,
        (false, true) => Membership::Joining,
        (false, false) => Membership::Learner,
    }
}

/// Returns the HTTP error for a command whose server stopped before it reported the outcome.
fn outcome_unknown() -> Problem {
    let detail =
        "the server is shutting down; check on another server whether the operation took effect";
    Problem::new(Code::OutcomeUnknown, detail)
}

fn bad_body(detail: impl Into<String>) -> Problem {
    Problem::new(Code::BadBody, detail)
}

fn server_id(number: u64) -> Result<ServerId, Problem> {
    ServerId::from_number(number).ok_or_else(|| {
        bad_body(format!("the number of a server must be from 1 to {}", ServerId::MAX_NUMBER))
    })
}

/// Parses the voters. A repeated number is an error: it may be a typo for another server.
fn unique_server_ids(numbers: Vec<u64>) -> Result<Vec<ServerId>, Problem> {
    let mut servers = Vec::new();
    for id in numbers {
        let id = server_id(id)?;
        if servers.contains(&id) {
            return Err(bad_body(format!("{id} is named twice among `voters`")));
        }
        servers.push(id);
    }
    Ok(servers)
}

/// Converts the body of an HTTP request into a membership change for the Raft core.
fn change_request(change: ChangeMembers) -> Result<ChangeRequest, Problem> {
    let ChangeMembers { voters, add, remove, priority, expected } = change;
    let change = match (voters, add, remove, priority) {
        (Some(voters), None, None, None) => Change::Voters(unique_server_ids(voters)?),
        (None, Some(new), None, None) if new.learner => Change::AddLearner(server_id(new.id)?),
        (None, Some(new), None, None) => Change::Add(server_id(new.id)?),
        (None, None, Some(id), None) => Change::Remove(server_id(id)?),
        (None, None, None, Some(wanted)) => {
            Change::Priority(server_id(wanted.id)?, wanted.priority)
        }
        _ => {
            let wanted = "expected exactly one of `voters`, `add`, `remove` and `priority`";
            return Err(bad_body(wanted));
        }
    };
    Ok(ChangeRequest { change, expected: expected.map(Index) })
}

/// Parses a console command that injects faults. Returns one order, or two for a fault in both
/// directions of a link. The caller executes the orders in sequence, until one is refused.
fn faults(line: &str) -> Result<Vec<Order>, Problem> {
    match parse(line, &Variables::default()) {
        Ok(Some(Statement::Order(order) | Statement::Try(order))) => Ok(vec![order]),
        Ok(Some(Statement::BothWays { there, back })) => Ok(vec![there, back]),
        Ok(_) => Err(bad_body(format!("`{line}` is not a fault that can be injected"))),
        Err(error) => Err(bad_body(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Environment;
    use jangada_engine::{ClockKind, ReplicaOptions, run};
    use jangada_net::{PeersConfig, Role, Security};
    use jangada_raft::{Configuration, PersistentState};
    use jangada_storage::{Identity, MemoryDisk};

    /// A client that is told that nothing was changed would retry, and could have it done twice.
    #[test]
    fn only_changes_have_an_unknown_outcome_when_the_server_ends() {
        run(ClockKind::Virtual, async {
            let cluster = Uuid::from_u128(7);
            let id = ServerId(1);
            let founding = PersistentState::founding(Configuration::new([id]));
            let disk = Box::new(MemoryDisk::new(&founding));
            let identity = Identity { cluster, server: id };
            let server = Replica::start(ReplicaOptions::new(identity, 1, disk)).unwrap();
            let config = PeersConfig::new(cluster, Role::Server(id), Security::Insecure);
            let peers = Peers::start(config, |_| {}).await.unwrap();
            let admin = AdminService {
                incidents: Incidents::default(),
                open_incidents: OpenIncidents::open(
                    &Environment::system(),
                    "/nonexistent".as_ref(),
                ),
                archive: None,
                archive_reader: None,
                audit_log: None,
                services: Arc::new(crate::hosted::NoServices),
                examine_setup: Box::new(Checkup::default),
                cluster,
                handle: server.handle(),
                machine: None,
                machine_admin: None,
                relay: None,
                links: Links { peers, http: String::new(), peer: String::new() },
                health: HealthMonitor::default(),
                registry: Registry::default(),
                began: Instant::now(),
                chaos: true,
                is_standalone: false,
                jobs: mpsc::channel(1).0,
                initial_members: None,
                stopping: watch::channel(true).1,
            };
            server.end(Duration::ZERO).await;
            let why = admin.why("why no-leader".to_owned()).await.unwrap_err();
            let queries = [admin.status().await.unwrap_err().code, why.code];
            assert_eq!(queries, [Code::Unavailable; 2]);
            let fault = admin.chaos("heal".to_owned()).await.unwrap_err();
            let changes = [admin.transfer(None).await.unwrap_err().code, fault.code];
            assert_eq!(changes, [Code::OutcomeUnknown; 2]);
        })
        .unwrap();
    }
}
