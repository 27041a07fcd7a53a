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
    /// The current election timeouts and heartbeat interval. `None` for a cluster of real server
    /// processes, which do not report them.
    pub timing: Option<Timing>,
    /// The servers, in order of their numbers.
    pub servers: Vec<ServerStatus>,
}

/// The status of one server.
#[derive(Clone, Debug)]
pub struct ServerStatus {
    /// The server's ID.
    pub id: ServerId,
    /// Whether the server is running, paused or down.
    pub condition: Condition,
    /// The server's role, if it is running.
    pub role: Option<RoleKind>,
    /// Whether the server believes that it leads, while another server leads a later term.
    pub stale: bool,
    /// The server's `current_term`. If the server is down, this field, `voted_for` and `last_log`
    /// show what its disk holds.
    pub term: Term,
    /// The candidate that the server has voted for in this term.
    pub voted_for: Option<ServerId>,
    /// The leader that the server follows.
    pub leader: Option<ServerId>,
    /// The last entry of the server's log.
    pub last_log: Position,
    /// The server's `commit_index`. This is 0 while the server is down, because Raft does not
    /// persist the commit index.
    pub commit_index: Index,
    /// The server's `last_applied`. This is 0 while the server is down.
    pub applied_index: Index,
    /// The latency that is added to every message that the server handles.
    pub latency: Duration,
    /// The storage error that made the server fail, or that prevents it from starting.
    pub failure: Option<StorageError>,
    /// The speed of the server's disk.
    pub disk: DiskSpeed,
    /// The disk space taken by the server's log and snapshots.
    pub sizes: DiskUsage,
    /// Whether the server's disk is full.
    pub disk_full: bool,
    /// How long the state machine takes to apply a batch of entries; `None` while it is stalled.
    pub apply: Option<Duration>,
    /// How wrong the server's clock is; `None` if the clock is accurate.
    pub clock: Option<ClockSkew>,
    /// The server's outgoing links that have an injected fault, each as its receiver and its rule.
    pub links: Vec<(ServerId, LinkRule)>,
    /// The time until the server's election timer fires, or for a leader its heartbeat timer.
    /// `None` while an order such as `timer 1 hold` has stopped the timer.
    pub timer: Option<Duration>,
    /// The status of the server's Raft core, if the server is running.
    pub raft: Option<Status>,
}

/// The membership of a server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Membership {
    /// The server votes.
    Voter,
    /// The server will vote once it has caught up.
    Joining,
    /// The server votes only until the current membership change is complete.
    Leaving,
    /// The server receives the log and does not vote.
    Learner,
    /// The server is not a member.
    NonMember,
}

/// Whether a server is running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// The server is running.
    Running,
    /// The server is paused.
    Paused,
    /// The server has crashed.
    Crashed,
    /// The server was stopped gracefully.
    Stopped,
    /// The server ended by itself, or cannot start, because of its disk.
    Failed,
}

/// A log entry in human-readable form.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogLine {
    /// The entry's index.
    pub index: Index,
    /// The entry's term.
    pub term: Term,
    /// A short description of the entry's payload.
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
        let has_raft_status = |server: &'_ &ServerStatus| server.raft.is_some();
        // Orders servers by the log index of their configuration, and then by their term.
        let recency = |server: &&ServerStatus| {
            server.raft.as_ref().map(|raft| (raft.configured_at, server.term))
        };

        let server = match self.leader().filter(has_raft_status) {
            Some(leader) => leader,
            None => self.servers.iter().filter(has_raft_status).max_by_key(recency)?,
        };
        server.raft.as_ref().map(|raft| &raft.configuration)
    }

    /// Returns a server's membership in the current [`configuration`](Self::configuration). If no
    /// running server knows a configuration, every server counts as a voter.
    pub fn membership(&self, id: ServerId) -> Membership {
        let Some(configuration) = self.configuration() else { return Membership::Voter };
        let votes_now = configuration.is_voter(id);
        let will_vote = configuration.future_voters().contains(&id);
        match (votes_now, will_vote) {
            (true, true) => Membership::Voter,
            (true, false) => Membership::Leaving,
            (false, true) => Membership::Joining,
            (false, false) if configuration.is_member(id) => Membership::Learner,
            (false, false) => Membership::NonMember,
        }
    }

    /// Returns how many voters there are, how many of them are running and not paused, and whether
    /// those running voters form a quorum. Without a known configuration, every server counts as a
    /// voter.
    pub fn voters(&self) -> (usize, usize, bool) {
        let is_up = |id: ServerId| self.server(id).is_some_and(ServerStatus::is_up);
        match self.configuration() {
            Some(configuration) => {
                let voters = configuration.voters();
                let running = voters.iter().filter(|id| is_up(**id)).count();
                (voters.len(), running, configuration.reached_by_quorum(is_up))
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

/// The methods of [`ClusterStatus`] that only jangada's own crates use. They are not a stable API.
#[ext(ClusterStatusExt)]
pub impl ClusterStatus {
    /// Combines the statuses of single servers into the status of their cluster. A leader is marked
    /// as `stale` if another server leads a later term.
    fn new(at: Time, timing: Option<Timing>, mut servers: Vec<ServerStatus>) -> Self {
        let leaders = servers.iter().filter(|server| server.leads());
        let latest_term = leaders.map(|leader| leader.term).max();
        for server in &mut servers {
            server.stale = server.leads() && Some(server.term) < latest_term;
        }
        Self { at, timing, servers }
    }
}

impl ServerStatus {
    /// Returns whether the server is running and not paused.
    pub fn is_up(&self) -> bool {
        self.condition == Condition::Running
    }

    /// Returns whether the server has crashed, stopped or failed. A paused server is neither up nor
    /// down.
    pub fn is_down(&self) -> bool {
        !matches!(self.condition, Condition::Running | Condition::Paused)
    }

    /// Returns whether the server believes that it leads.
    pub fn leads(&self) -> bool {
        self.role == Some(RoleKind::Leader)
    }
}

/// The methods of [`ServerStatus`] that only jangada's own crates use. They are not a stable API.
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
        // `last_log` keeps its default value if the log could not be read. `must_join_again` means
        // that the error is permanent: the server can serve again only with a new, empty log.
        let is_log_unread = self.last_log.index == Index(0);
        self.failure.as_ref().filter(|failure| is_log_unread && failure.must_join_again())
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

/// Builds example values of [`ServerStatus`] for tests.
#[cfg(any(test, feature = "testing"))]
#[ext(ServerStatusExampleExt)]
pub impl ServerStatus {
    /// Returns the status of a running server in a cluster of five voters, which S2 leads in term
    /// 2. The server has all 14 entries of the log, and has applied 13 of them.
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
        Self {
            condition,
            role: None,
            timer: None,
            raft: None,
            commit_index: Index(0),
            applied_index: Index(0),
            ..self
        }
    }
}
