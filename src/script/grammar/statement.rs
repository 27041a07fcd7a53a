//! A parsed line is a [`Statement`]. This module defines it and its parts, which the laboratory and
//! the console execute.
//!
//! A *lock holder* is a client that a script names when it takes a lock, as in `lock a as ada`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use jangada_engine::internal::Intervention;
use jangada_engine::{Consistency, Order, Servers};
use jangada_files::FeatureLevel;
use jangada_invariants::Property;
use jangada_raft::{Index, Position, ServerId};
use jangada_storage::DiskKind;
use uuid::Uuid;

use super::why::AnyInquiry;
use crate::grammar::files::FileCommand;
use crate::grammar::json::Json;
use crate::grammar::locks::Claim;

/// A parsed line of the language. Its `Display` is canonical text that parses back to an equal
/// statement.
#[derive(Clone, PartialEq, Debug)]
pub enum Statement {
    /// An order to the supervisor. The statement fails if it is refused.
    Order(Order),
    /// An order about links written with `<->`, which is given once for each direction.
    BothWays {
        /// The order for the links from left to right.
        there: Order,
        /// The order for the links from right to left.
        back: Order,
    },
    /// `create` with no server number, or with several. Which orders it gives depends on the
    /// cluster.
    Create {
        /// The new servers. Without any, one server gets the next free number.
        servers: Vec<ServerId>,
        /// Whether the new server is a learner. Only a single one can be.
        learner: bool,
    },
    /// `remove` with several servers, separated by spaces.
    Remove(Vec<ServerId>),
    /// An order that may be refused, in which case nothing happens.
    Try(Order),
    /// An order that only a sandbox can carry out.
    Intervene(Intervention),
    /// An order for a sandbox that may be refused, in which case nothing happens.
    TryIntervene(Intervention),
    /// Shows the messages in flight, or the one with this number.
    Messages(Option<u64>),
    /// A line that may fail, and that is given up after this time.
    TryFor {
        /// How long the line may take.
        time: Duration,
        /// The statement to try.
        line: Box<Statement>,
    },
    /// From here on, each line finishes as it would if it were typed at the prompt in virtual time.
    /// The scenario then does not wait for its background jobs at the end.
    AsTyped,
    /// Starts simulated clients in the background.
    Clients(Clients),
    /// A call to the state machine. The statement fails unless it is carried out.
    File {
        /// The command, and the server to ask.
        call: FileCall,
        /// `&`: the script continues while the command runs, until `wait jobs`.
        background: bool,
    },
    /// `& expect unknown`: a background command whose client must not learn whether it took effect.
    ExpectUnknownInBackground(FileCall),
    /// A `propose` or a `query` after `try`, which succeeds whatever the outcome of the call.
    TryCall {
        /// The command, and the server to ask.
        call: FileCall,
        /// Whether the script continues while the call runs.
        background: bool,
    },
    /// Names the state machine that a scenario is for. This is stored as the scenario's first step,
    /// and not as a setting, because a new field in the public `Scenario` would break programs.
    Machine(String),
    /// Restarts servers with the old or the new program of an upgrade.
    Install {
        /// The program that the servers run from now on.
        program: Program,
        /// The servers to restart.
        servers: Servers,
    },
    /// Activates the new version of a custom state machine, once all servers run it.
    Raise,
    /// Pauses the lock holder with this name.
    Stall(String),
    /// Resumes the stalled lock holder with this name.
    Wake(String),
    /// Raises the feature level. A scenario with this as its first step begins at that level.
    Level(FeatureLevel),
    /// Runs the scenario file at this path on the host.
    Submit(String),
    /// Shows the status of every server.
    Status,
    /// Shows the members of the cluster.
    Members,
    /// Shows the logs of these servers.
    Log(Servers),
    /// Shows the latest events: this many, or a default number.
    Events(Option<usize>),
    /// Switches the live notices on or off.
    Watch,
    /// Shows the changes of files as they are committed.
    WatchFiles(WatchFiles),
    /// Shows the help, for one keyword if it is given.
    Help(Option<String>),
    /// Saves the session so far as a scenario, at this path on the host.
    Save(String),
    /// Writes the history of file commands and their answers, to this path on the host.
    History(String),
    /// Ends the session or the scenario.
    Quit,
    /// Asks for the cause of something.
    Why(AnyInquiry),
    /// `why` alone, which is about whatever has gone wrong.
    WhyFailed,
    /// Moves the session in virtual time.
    TimeTravel(TimeTravel),
    /// Waits for some time, or until something has happened.
    Wait(Wait),
    /// Binds a variable.
    Let {
        /// The name of the variable, without the `$`.
        name: String,
        /// Where its value comes from.
        binding: Binding,
    },
    /// Fails unless the expectation holds.
    Expect(Expectation),
    /// Configures the cluster that a scenario runs on.
    Setting(Setting),
}

/// One of the two programs of an upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    /// The program that the cluster is upgraded from.
    Old,
    /// The program that the cluster is upgraded to.
    New,
}

/// Clients with sessions of their own. Their commands are drawn from the seed; the answers are part
/// of the history that `expect linearizable` checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Clients {
    /// How many clients there are.
    pub count: u64,
    /// How long they run.
    pub time: Duration,
    /// The average time that each waits before its next command.
    pub every: Duration,
    /// The only server that the clients contact, whether it leads or not. If this is set, every
    /// second client only reads. Without it, the clients ask any server that answers.
    pub at: Option<OneServer>,
    /// The consistency of their reads. Stale reads are not part of the history; instead, what they
    /// return is compared with the files at the index that they report, and `expect linearizable`
    /// fails on a mismatch.
    pub reading: Consistency,
    /// Which commands they use.
    pub workload: Workload,
}

/// What clients do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    /// They write, read, rename and delete a few files.
    Files,
    /// They take locks with this TTL, and use only the files that the locks guard.
    Locks(Duration),
    /// They use every command and query on files of their own, and a model predicts each answer.
    All,
}

/// Which file changes are shown: each once, in the order of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WatchFiles {
    /// Changes from this index on; without it, from now on.
    pub from: Option<Index>,
    /// For how long; without it, until interrupted.
    pub time: Option<Duration>,
}

/// A question, and the moment it is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inquiry {
    /// What to explain.
    pub question: Question,
    /// The time since the start; without it, now.
    pub at: Option<Duration>,
}

/// Something whose cause can be explained.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Question {
    /// Why there is no leader that a majority follows.
    NoLeader,
    /// Why this server last lost leadership.
    LostLeadership(ServerId),
    /// Why the entry at this index is not committed.
    NotCommitted(Index),
    /// Why this server last refused a candidate its vote or pre-vote.
    RefusedVote(ServerId),
}

/// How to move in virtual time, at the prompt.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum TimeTravel {
    /// Lets time pass: this much, or until interrupted.
    Play(Option<Duration>),
    /// Sets the virtual seconds per second of real time; `None` is as many as possible.
    Pace(Option<f64>),
    /// Lets time pass until this many messages between servers have arrived.
    Step(u64),
    /// Lets time pass until the next event worth a notice.
    StepEvent,
    /// Goes back by this much time.
    Rewind(Duration),
    /// Goes to this time since the start.
    Goto(Duration),
    /// Discards what is recorded after this moment.
    Fork,
    /// Shows the recorded steps.
    Timeline,
}

/// A file command, and the server to ask: only this one, or any that answers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileCall {
    /// The only server to ask, if the line has `at`.
    pub at: Option<OneServer>,
    /// What to ask for.
    pub command: FileCommand,
}

/// A single server, as a line names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OneServer {
    /// The leader at the time when the statement runs.
    Leader,
    /// The server with this id.
    Number(ServerId),
}

/// Which version or part of a file to read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum FileView {
    /// The whole current version.
    #[default]
    Whole,
    /// The whole version that was current when this entry had been applied.
    At(Index),
    /// A range of bytes of a single revision, by default the current one.
    Bytes {
        /// The offsets of the bytes.
        range: Range<u64>,
        /// The revision to read from.
        revision: Option<u64>,
    },
}

/// The arguments of `load`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Load {
    /// The path of the file on the host.
    pub path: String,
    /// The file's name; without one, the last component of the path.
    pub name: Option<String>,
    /// Whether to replace an existing file of this name; otherwise the command is refused.
    pub replace: bool,
    /// The revision that `if revision` requires.
    pub revision: Option<u64>,
}

/// Bytes, given inline or by a file on the host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// The bytes themselves.
    Text(Vec<u8>),
    /// The path of a host file that has the bytes.
    Path(String),
}

impl Content {
    /// Calls `visit` for the path that the content is read from, if it has one.
    pub fn for_each_reference(&mut self, visit: &mut dyn FnMut(Reference<'_>)) {
        if let Self::Path(path) = self {
            visit(Reference::Path(path));
        }
    }
}

/// Something that a statement refers to.
pub enum Reference<'a> {
    /// A replicated file: its name, its uuid or the beginning of it.
    File(&'a mut String),
    /// A path on the host.
    Path(&'a mut String),
    /// A path on the host that is written.
    Output(&'a mut String),
}

/// What a `wait` statement waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wait {
    /// This much time.
    Time(Duration),
    /// A leader that a majority follows, for at most this long.
    Leader(Option<Duration>),
    /// Exactly these voters, with no membership change in progress.
    Members {
        /// The voters that the cluster must have.
        voters: Vec<ServerId>,
        /// The longest time to wait, if it is not the default.
        within: Option<Duration>,
    },
    /// All commands and clients in the background.
    Jobs,
}

/// The value that `let` binds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Binding {
    /// The uuid of the file that this loads.
    Load(Load),
    /// The server that leads now.
    Leader,
    /// The follower that is up and has the lowest number.
    Follower,
}

/// What an `expect` statement asserts.
#[derive(Clone, PartialEq, Debug)]
pub enum Expectation {
    /// The cluster is in this state, or will be within some time; zero means now.
    State {
        /// The state to reach.
        state: ClusterState,
        /// The longest time to wait for it.
        within: Duration,
    },
    /// The cluster reaches this state within `within`, and then stays in it for `time`. If the
    /// state is about a leader, the leader must not change.
    Lasting {
        /// The state to stay in.
        state: ClusterState,
        /// The longest time to wait for it to begin.
        within: Duration,
        /// How long it must last.
        time: Duration,
    },
    /// This expectation, which is not about a state, does not hold.
    Not(Box<Expectation>),
    /// The order, a [`Statement::Order`] or the like, is refused for a reason that contains this
    /// text.
    RefusedOrder {
        /// A part of the reason. Without it, any reason will do.
        because: Option<String>,
        /// The order to give.
        order: Box<Statement>,
    },
    /// The history of the clients so far is linearizable.
    Linearizable,
    /// A new command is committed and applied, and a linearizable read is answered.
    Progress {
        /// The time limit for both together.
        within: Duration,
    },
    /// Within 5 s, no alarm of a custom state machine is overdue by the leader's clock.
    Woken,
    /// The command is refused, for a reason that contains this text.
    Refused {
        /// A part of the reason. Without it, any reason will do.
        because: Option<String>,
        /// The call to make.
        call: FileCall,
    },
    /// Whether the command took effect is unknown to the client.
    Unknown(FileCall),
    /// A `propose` has this reply, or a `query` this answer.
    Reply {
        /// The expected reply or answer.
        reply: Json,
        /// The call to make.
        call: FileCall,
    },
    /// A linearizable read of the file returns exactly these bytes.
    Content {
        /// The file to read.
        file: String,
        /// The expected bytes.
        content: Content,
    },
    /// There is no such file.
    NoFile(String),
}

/// A state of the cluster that may take time to reach.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClusterState {
    /// There is a leader that a majority follows: this one, if it is given.
    Leader(Option<ServerId>),
    /// There is no leader that a majority follows.
    NoLeader,
    /// Exactly these servers are voters, the leader knows this to be committed, and no membership
    /// change is in progress.
    Members(Vec<ServerId>),
    /// Exactly these members are learners, and the leader knows this to be committed.
    Learners(Vec<ServerId>),
    /// Each of these servers has a snapshot, or one whose last index is within this bound.
    Snapshot {
        /// The servers to check.
        servers: Servers,
        /// The bound on the snapshot's last index.
        index: Option<Bound>,
    },
    /// All servers that are up hold the same files with the same contents.
    FilesEqual,
    /// All servers that are up have the same state, whichever machine they run.
    StatesEqual,
    /// All servers that are up hold the same log.
    LogsEqual,
    /// Each of these servers has this role.
    Role {
        /// The servers to check.
        servers: Servers,
        /// The expected role.
        role: Role,
    },
    /// The `commit_index` of each of these servers is within this bound.
    Commit {
        /// The servers to check.
        servers: Servers,
        /// The bound on the commit index.
        index: Bound,
    },
    /// The term of each of these servers is within this bound.
    Term {
        /// The servers to check.
        servers: Servers,
        /// The bound on the current term.
        term: Bound,
    },
    /// This many servers believe that they lead.
    Leaders(Bound),
    /// Each of these servers has this entry.
    HasEntry {
        /// The servers to check.
        servers: Servers,
        /// The index and the term of the entry.
        entry: Position,
    },
    /// A server has considered this entry committed.
    Committed(Position),
    /// A server had this entry, and replaced it with its leader's entries.
    Overwritten(Position),
    /// A term with several candidates has ended without a leader.
    SplitVote,
    /// The votes of a term were so divided that no candidate could win it any more.
    TiedVote,
    /// A command was in the log twice, and was executed once.
    RepeatedCommand,
    /// A read has missed a change that was acknowledged before it began.
    StaleRead,
    /// This property was violated, or any.
    Violated(Option<Property>),
    /// The cluster is not in this state. If it is about several servers, none of them is.
    Not(Box<ClusterState>),
    /// Each of these servers has applied all that the leader has committed.
    CaughtUp(Servers),
    /// The lock has this holder, or is free.
    Holder {
        /// The name of the lock.
        lock: String,
        /// The name of the holder, or `None` if the lock must be free.
        holder: Option<String>,
    },
    /// A holder knows that it has lost a lock.
    Lost(Claim),
}

/// A comparison with a number, such as `<= 4`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bound {
    /// One of [`SIGNS`](Self::SIGNS).
    pub(crate) sign: &'static str,
    pub(crate) number: u64,
}

impl Bound {
    /// The comparison operators. Each comes before its own prefixes, so that `>=` is not read as
    /// `>`.
    pub(crate) const SIGNS: [&str; 6] = [">=", "<=", "!=", ">", "<", "="];

    /// Returns the bound `>= number`.
    pub fn at_least(number: u64) -> Self {
        Self { sign: ">=", number }
    }

    /// Whether this number is within the bound.
    pub fn admits(self, number: u64) -> bool {
        match number.cmp(&self.number) {
            Ordering::Less => self.sign.starts_with(['<', '!']),
            Ordering::Equal => matches!(self.sign, ">=" | "<=" | "="),
            Ordering::Greater => self.sign.starts_with(['>', '!']),
        }
    }
}

impl Statement {
    /// Whether the statement expects a safety property to be violated. A violation then does not
    /// fail the run.
    pub fn expects_violation(&self) -> bool {
        use Expectation::{Lasting, State};
        let Self::Expect(State { state, .. } | Lasting { state, .. }) = self else { return false };
        matches!(state, ClusterState::Violated(_))
    }

    /// Whether the statement works only in a sandbox, and not on a cluster of real processes.
    pub fn needs_sandbox(&self) -> bool {
        use Expectation::{Lasting, RefusedOrder, State};
        match self {
            Self::Intervene(_) | Self::TryIntervene(_) | Self::Messages(_) => true,
            Self::Clients(clients) => clients.workload == Workload::All,
            Self::Expect(RefusedOrder { order, .. }) => order.needs_sandbox(),
            Self::Expect(State { state, .. } | Lasting { state, .. }) => state.needs_monitor(),
            _ => false,
        }
    }
}

impl ClusterState {
    /// Returns the servers that must each be in this state, or `None` if the state names no set of
    /// servers.
    pub fn servers_mut(&mut self) -> Option<&mut Servers> {
        match self {
            Self::Snapshot { servers, .. }
            | Self::Role { servers, .. }
            | Self::Commit { servers, .. }
            | Self::Term { servers, .. }
            | Self::HasEntry { servers, .. }
            | Self::CaughtUp(servers) => Some(servers),
            _ => None,
        }
    }

    /// Whether the state is about past events that only the invariant monitor of a sandbox records.
    fn needs_monitor(&self) -> bool {
        match self {
            Self::Committed(_)
            | Self::Overwritten(_)
            | Self::SplitVote
            | Self::TiedVote
            | Self::RepeatedCommand
            | Self::Violated(_) => true,
            Self::Not(state) => state.needs_monitor(),
            _ => false,
        }
    }

    /// Expects this state within some time.
    pub fn within(self, within: Duration) -> Expectation {
        Expectation::State { state: self, within }
    }
}

/// The role or condition of a server, as expectations name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// It follows a leader, or waits to hear from one.
    Follower,
    /// It asks for pre-votes.
    PreCandidate,
    /// It asks for votes. A pre-candidate also satisfies an expectation of this role.
    Candidate,
    /// It leads, and no other server leads a later term.
    Leader,
    /// It believes that it leads, but another server leads a later term.
    Stale,
    /// It is down: crashed or stopped.
    Dead,
}

/// A setting of the cluster, allowed only at the top of a scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Setting {
    /// The number of initial members of the cluster.
    Servers(u64),
    /// The seed of all random draws.
    Seed(u64),
    /// The kind of disks that the servers have.
    Disks(DiskKind),
    /// When servers take snapshots on their own.
    Snapshots(Snapshots),
    /// Servers are notified when another server's process ends, and leaders have no leases.
    FastFailover,
}

/// When servers take snapshots on their own, and how much of their logs they keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Snapshots {
    /// How many entries the log must have grown by since the last snapshot.
    pub every: u64,
    /// How many entries covered by the snapshot are kept, for followers that lag slightly behind.
    pub keep: u64,
}

/// The value of a variable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Value {
    /// The uuid of a file that was loaded.
    File(Uuid),
    /// The server that led or followed when the variable was bound.
    Server(ServerId),
}

/// The variables by name. Each line of a scenario binds at most one, which bounds their number.
pub type Variables = BTreeMap<String, Value>;
