//! A status describes a cluster at one moment: the role, the log and the injected faults of every
//! server. The supervisor collects it, the prompt shows it as a table, and tests wait for
//! conditions on it.

use std::time::Duration;

use easy_ext::ext;
use jangada_net::LinkRule;
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    Configuration, Index, Position, RoleKind, ServerId, Status, Term, Time, Timing,
};
use jangada_storage::{DiskSpeed, DiskUsage, StorageError};

use crate::runtime::clock::ClockSkew;

/// The status of every server at one time.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    /// The time since the sandbox was started.
    pub at: Time,
    /// The current timings, if they are known: processes do not report theirs.
    pub timing: Option<Timing>,
    /// The servers, in order of their numbers.
    pub servers: Vec<ServerStatus>,
}

/// The status of one server.
#[derive(Clone, Debug)]
pub struct ServerStatus {
    /// Its number.
    pub id: ServerId,
    /// Whether it is running.
    pub condition: Condition,
    /// Its role, if it is running.
    pub role: Option<RoleKind>,
    /// Whether it believes that it leads, while another server leads a later term.
    pub stale: bool,
    /// The server's `current_term`. If the server is down, this field, `voted_for` and `last_log`
    /// show what its disk holds.
    pub term: Term,
    /// The candidate that the server has voted for in this term.
    pub voted_for: Option<ServerId>,
    /// The leader that it follows.
    pub leader: Option<ServerId>,
    /// The last entry of its log.
    pub last_log: Position,
    /// `commit_index`; 0 if it is down, because it is not persisted.
    pub commit_index: Index,
    /// `last_applied`; 0 if it is down.
    pub applied_index: Index,
    /// Latency added to every message that it handles.
    pub latency: Duration,
    /// The storage error that made it fail or, while it is down, that prevents it from starting.
    pub failure: Option<StorageError>,
    /// The speed of its disk.
    pub disk: DiskSpeed,
    /// The disk space taken by its log and its snapshots.
    pub sizes: DiskUsage,
    /// Whether its disk is full.
    pub disk_full: bool,
    /// How long its state machine takes to apply a batch; `None` while it is stalled.
    pub apply: Option<Duration>,
    /// How wrong its clock is; `None` if it is accurate.
    pub clock: Option<ClockSkew>,
    /// Its outgoing links that have an injected fault, by receiver, with their rules.
    pub links: Vec<(ServerId, LinkRule)>,
    /// The time until its timer fires, for an election or a leader's heartbeat; `None` while an
    /// order holds it.
    pub timer: Option<Duration>,
    /// What its Raft core reports, if it is running.
    pub raft: Option<Status>,
}

/// The membership of a server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Membership {
    /// It votes.
    Voter,
    /// It will vote once it has caught up.
    Joining,
    /// It votes until the change that is under way is complete.
    Leaving,
    /// It receives the log and does not vote.
    Learner,
    /// It is not a member.
    NonMember,
}

/// Whether a server is running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// It is running.
    Running,
    /// It is paused.
    Paused,
    /// It has crashed.
    Crashed,
    /// It was stopped gracefully.
    Stopped,
    /// It ended by itself, or cannot start, because of its disk.
    Failed,
}

/// An entry of a log, for people.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogLine {
    /// Its index.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// A short description of its payload.
    pub command: String,
}

impl ClusterStatus {
    /// Returns the leader of the latest term that has one.
    pub fn leader(&self) -> Option<&ServerStatus> {
        self.servers.iter().find(|server| server.leads() && !server.stale)
    }

    /// Returns the latest configuration in the leader's log; without a leader, the latest one that
    /// any running server has.
    pub fn configuration(&self) -> Option<&Configuration> {
        let known = |server: &'_ &ServerStatus| server.raft.is_some();
        let leader = self.leader().filter(known);
        let latest = |server: &&ServerStatus| {
            server.raft.as_ref().map(|raft| (raft.configured_at, server.term))
        };
        let server = leader.or_else(|| self.servers.iter().filter(known).max_by_key(latest))?;
        server.raft.as_ref().map(|raft| &raft.configuration)
    }

    /// Returns a server's membership in the current [`configuration`](Self::configuration). If no
    /// running server knows a configuration, every server counts as a voter.
    pub fn membership(&self, id: ServerId) -> Membership {
        let Some(known) = self.configuration() else { return Membership::Voter };
        let votes_now = known.is_voter(id);
        let will_vote = known.future_voters().contains(&id);
        match (votes_now, will_vote) {
            (true, true) => Membership::Voter,
            (true, false) => Membership::Leaving,
            (false, true) => Membership::Joining,
            (false, false) if known.is_member(id) => Membership::Learner,
            (false, false) => Membership::NonMember,
        }
    }

    /// Returns how many voters there are, how many of them are running and not paused, and whether
    /// these are a quorum.
    pub fn voters(&self) -> (usize, usize, bool) {
        let up = |id: ServerId| self.server(id).is_some_and(ServerStatus::is_up);
        match self.configuration() {
            Some(known) => {
                let voters = known.voters();
                let running = voters.iter().filter(|id| up(**id)).count();
                (voters.len(), running, known.reached_by_quorum(up))
            }
            None => (self.servers.len(), self.up(), self.up() > self.servers.len() / 2),
        }
    }

    /// Returns how many servers are running and not paused.
    pub fn up(&self) -> usize {
        self.servers.iter().filter(|server| server.is_up()).count()
    }

    /// Returns the server with this number.
    pub fn server(&self, id: ServerId) -> Option<&ServerStatus> {
        self.servers.iter().find(|server| server.id == id)
    }
}

/// The methods of [`ClusterStatus`] that are for the other crates, and not for programs.
#[ext(ClusterStatusExt)]
pub impl ClusterStatus {
    /// Combines the statuses of single servers into that of their cluster.
    fn new(at: Time, timing: Option<Timing>, mut servers: Vec<ServerStatus>) -> Self {
        let latest = servers.iter().filter(|server| server.leads()).map(|server| server.term).max();
        for server in &mut servers {
            server.stale = server.leads() && Some(server.term) < latest;
        }
        Self { at, timing, servers }
    }
}

impl ServerStatus {
    /// Whether it is running and not paused.
    pub fn is_up(&self) -> bool {
        self.condition == Condition::Running
    }

    /// Whether it is down. A paused server is not.
    pub fn is_down(&self) -> bool {
        !matches!(self.condition, Condition::Running | Condition::Paused)
    }

    /// Whether it believes that it leads.
    pub fn leads(&self) -> bool {
        self.role == Some(RoleKind::Leader)
    }
}

/// The methods of [`ServerStatus`] that are for the other crates, and not for programs.
#[ext(ServerStatusExt)]
pub impl ServerStatus {
    /// Returns the status of a server about which nothing else is known.
    fn new(id: ServerId, condition: Condition) -> Self {
        Self {
            id,
            condition,
            role: None,
            stale: false,
            term: Term::default(),
            voted_for: None,
            leader: None,
            last_log: Position::default(),
            commit_index: Index(0),
            applied_index: Index(0),
            latency: Duration::ZERO,
            failure: None,
            disk: DiskSpeed::default(),
            sizes: DiskUsage::default(),
            disk_full: false,
            apply: Some(Duration::ZERO),
            clock: None,
            links: Vec::new(),
            timer: None,
            raft: None,
        }
    }

    /// Returns the error that makes the server's log unreadable, if there is one. In that case
    /// `term`, `voted_for` and `last_log` are unknown, and their values are meaningless.
    fn lost_log(&self) -> Option<&StorageError> {
        let unread = self.last_log.index == Index(0);
        self.failure.as_ref().filter(|failure| unread && failure.must_join_again())
    }

    /// Adds what the running server reports, and the time until its timer fires, if that is known.
    fn update(&mut self, raft: Status, applied: Index, timer: Option<Duration>) {
        self.role = Some(raft.role);
        self.term = raft.term;
        self.voted_for = raft.voted_for;
        self.leader = raft.leader;
        self.last_log = raft.last_log;
        self.commit_index = raft.commit_index;
        self.applied_index = applied;
        self.timer = timer;
        self.raft = Some(raft);
    }
}

/// The methods of [`ServerStatus`] that are for the other crates, and not for programs.
#[cfg(any(test, feature = "testing"))]
#[ext(ServerStatusExampleExt)]
pub impl ServerStatus {
    /// A running server in a cluster of five voters, with all 14 entries of the log.
    fn example(id: u64, role: RoleKind) -> Self {
        let id = ServerId(id);
        let term = Term(2);
        let last_log = Position::new(term, Index(14));
        let raft = Status {
            id,
            role,
            term,
            voted_for: Some(ServerId(2)),
            leader: Some(ServerId(2)),
            last_log,
            log_base: Index(0),
            snapshot: Index(0),
            configuration: Configuration::new((1..=5).map(ServerId)),
            configured_at: Index(0),
            recovering: false,
            hands_over_to: None,
            durable_index: last_log.index,
            no_commit_before: None,
            commit_index: last_log.index,
            deadline: Time::default(),
            peers: Vec::new(),
        };
        let mut server = Self::new(id, Condition::Running);
        server.update(raft, Index(13), Some(Duration::from_micros(41_900)));
        server
    }

    /// Returns the status that the same server has when it is down.
    fn down(self, condition: Condition) -> Self {
        let commit_index = Index(0);
        let applied_index = Index(0);
        Self { condition, role: None, timer: None, raft: None, commit_index, applied_index, ..self }
    }
}
