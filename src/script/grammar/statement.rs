//! A parsed line is a [`Statement`]. This module defines it and its parts. The crates `jangada-lab`
//! and `jangada-console` execute them.
//!
//! The comments below use these terms:
//!
//! - A *scenario* is a file of statements. Its *settings* come first, and configure the cluster.
//!   Every other line is a *step*.
//! - An *order* acts on the cluster itself, such as `crash 2`. The *supervisor*, the actor that
//!   controls the servers, carries it out.
//! - A *sandbox* is a whole cluster in one process, with a simulated network and simulated disks.
//! - *Virtual time* is a simulated clock that jumps to the next timer whenever the cluster is idle.
//! - The *host* is the computer that runs the console. Its files are not those of the cluster.
//! - A *file command* is a call to the state machine, such as `append` or `propose`.
//! - A *job* is a command or a group of clients that runs in the background.
//! - A *lock holder* is a client that a script names when it takes a lock, as in `lock a as ada`.
//! - A *session* here is a run of the console, and not a client's session in the cluster.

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
    /// An order to the cluster's supervisor. The statement fails if the order is refused.
    Order(Order),
    /// An order about network links in both directions, as in `cut 1 <-> 2`. It consists of one
    /// order for each direction.
    BothWays {
        /// The order for the links from left to right.
        there: Order,
        /// The order for the links from right to left.
        back: Order,
    },
    /// `create` with no server number, or with several. It is not a plain `Order`, because the
    /// orders that it needs depend on the state of the cluster when it runs.
    Create {
        /// The new servers. If the list is empty, one server is created with the next free number.
        servers: Vec<ServerId>,
        /// Whether the new server is a learner. Always false if several servers are created.
        learner: bool,
    },
    /// `remove` with several servers, separated by spaces.
    Remove(Vec<ServerId>),
    /// An order after `try`. If the order is refused, nothing happens and the statement succeeds.
    Try(Order),
    /// An order that only a sandbox can carry out.
    Intervene(Intervention),
    /// Like `Try`, for an order that only a sandbox can carry out.
    TryIntervene(Intervention),
    /// Lists the messages in flight between servers, or shows only the message with this number.
    Messages(Option<u64>),
    /// `try for TIME LINE`: runs a statement for a limited time, and tolerates its failure.
    TryFor {
        /// How long the line may take.
        time: Duration,
        /// The statement to try.
        line: Box<Statement>,
    },
    /// `as-typed`: runs the remaining lines as if they were typed at the prompt in virtual time.
    /// This has two effects:
    ///
    /// - After each line, the servers finish all work that is due at the current virtual time.
    /// - The scenario does not wait for its background jobs at its end.
    AsTyped,
    /// Starts simulated clients in the background.
    Clients(Clients),
    /// A call to the state machine. The statement fails unless the call is carried out.
    File {
        /// The command, and the server to ask.
        call: FileCall,
        /// `&`: the script continues while the command runs, until `wait jobs`.
        background: bool,
    },
    /// `& expect unknown`: runs a file command in the background, and expects its outcome to be
    /// unknown, which means that the client cannot tell whether the command took effect.
    ExpectUnknownInBackground(FileCall),
    /// A `propose` or a `query` after `try`, which succeeds whatever the outcome of the call.
    TryCall {
        /// The command, and the server to ask.
        call: FileCall,
        /// Whether the script continues while the call runs.
        background: bool,
    },
    /// Names the state machine that a scenario is for. This is stored as the scenario's first step,
    /// and not as a setting. A setting would need a new field in the public struct `Scenario`,
    /// which would break the programs that construct it.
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
    /// Raises the feature level, which determines the features that the cluster can use. A scenario
    /// with this as its first step begins at that level.
    Level(FeatureLevel),
    /// Runs the scenario file at this path on the host.
    Submit(String),
    /// Shows the status of every server.
    Status,
    /// Shows the members of the cluster.
    Members,
    /// Shows the logs of these servers.
    Log(Servers),
    /// Shows this many of the latest events, or a default number of them for `None`.
    Events(Option<usize>),
    /// Toggles whether the console prints events as they happen.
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
    /// `why` without a question. Asks for the cause of a safety violation or of a failed call.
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

/// The old or the new version of a custom state machine, in a scenario that tests an upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    /// The program that the cluster is upgraded from.
    Old,
    /// The program that the cluster is upgraded to.
    New,
}

/// The arguments of `clients`, which starts simulated clients, each with its own session in the
/// cluster.
///
/// The clients choose random commands, based on the run's seed. The responses become part
/// of the history that `expect linearizable` checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Clients {
    /// How many clients there are.
    pub count: u64,
    /// How long they run.
    pub time: Duration,
    /// The average time that a client waits before its next command.
    pub every: Duration,
    /// The only server that the clients contact, whether it leads or not. If this is set, every
    /// second client only reads. Without it, the clients ask any server that answers.
    pub at: Option<OneServer>,
    /// The consistency of the clients' reads.
    ///
    /// Stale reads are not part of the history. Instead, each stale read reports the log index that
    /// it saw, and `expect linearizable` fails if the result of the read differs from the files at
    /// that index.
    pub reading: Consistency,
    /// Which commands they use.
    pub workload: Workload,
}

/// Which commands simulated clients send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Workload {
    /// The clients write, read, rename and delete a few files.
    Files,
    /// The clients take locks with this TTL, and use only the files that the locks guard.
    Locks(Duration),
    /// The clients use every command and query on files of their own. Each response is checked
    /// against the prediction of a model.
    All,
}

/// The arguments of `watch files`, which shows each change of a file once, in the order of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WatchFiles {
    /// The log index from which changes are shown. `None` shows only future changes.
    pub from: Option<Index>,
    /// How long to watch. `None` watches until the user interrupts.
    pub time: Option<Duration>,
}

/// A `why` question, and the moment of the run that it asks about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inquiry {
    /// What to explain.
    pub question: Question,
    /// The moment to explain, as the time since the start of the run. `None` means now.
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
    /// Lets this much time pass. With `None`, time passes until the user interrupts.
    Play(Option<Duration>),
    /// Sets how many virtual seconds pass per second of real time. `None` runs as fast as possible.
    Pace(Option<f64>),
    /// Lets time pass until this many messages between servers have arrived.
    Step(u64),
    /// Lets time pass until the next event that is important enough for the console to print.
    StepEvent,
    /// Goes back by this much time.
    Rewind(Duration),
    /// Goes to this time since the start.
    Goto(Duration),
    /// Discards the part of the recorded session that lies after the current virtual time.
    Fork,
    /// Shows the commands of the recorded session with their times, and the current time.
    Timeline,
}

/// A file command, and the server to send it to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileCall {
    /// The only server to ask, if the line has `at`. Otherwise any server may respond.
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
    /// The whole version that was current right after the entry at this index was applied.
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
    /// The name of the file in the file store. It defaults to the last component of `path`.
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

/// A file name or path inside a statement. It is borrowed mutably, so that a visitor can rewrite
/// it.
pub enum Reference<'a> {
    /// A file in the file store, given by its name, its UUID or a prefix of its UUID.
    File(&'a mut String),
    /// A path on the host.
    Path(&'a mut String),
    /// A path on the host that the statement writes to.
    Output(&'a mut String),
}

/// What a `wait` statement waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wait {
    /// Waits for this much time.
    Time(Duration),
    /// Waits until there is a leader that a majority follows. The field is the timeout, if it is
    /// not the default.
    Leader(Option<Duration>),
    /// Waits until exactly these servers are the voters, and no membership change is in progress.
    Members {
        /// The voters that the cluster must have.
        voters: Vec<ServerId>,
        /// The longest time to wait, if it is not the default.
        within: Option<Duration>,
    },
    /// Waits until all commands and clients that run in the background have finished.
    Jobs,
}

/// The value that `let` binds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Binding {
    /// Loads a host file into the file store, and binds the UUID of the stored file.
    Load(Load),
    /// The server that leads now.
    Leader,
    /// The lowest-numbered follower that is up.
    Follower,
}

/// What an `expect` statement asserts.
#[derive(Clone, PartialEq, Debug)]
pub enum Expectation {
    /// The cluster is in this state, or reaches it within a time limit.
    State {
        /// The state to reach.
        state: ClusterState,
        /// The longest time to wait for the state. If this is zero, the state must hold now.
        within: Duration,
    },
    /// The cluster reaches this state within `within`, and then stays in it for `time`. If the
    /// state is about a leader, the leader must not change.
    Lasting {
        /// The state to stay in.
        state: ClusterState,
        /// The longest time to wait for the state to begin.
        within: Duration,
        /// How long the state must last.
        time: Duration,
    },
    /// The inner expectation does not hold. Expectations about a state of the cluster are negated
    /// with `ClusterState::Not` instead.
    Not(Box<Expectation>),
    /// An order is refused. The order is a [`Statement::Order`], or another statement that gives
    /// orders, such as `BothWays` or `Intervene`.
    RefusedOrder {
        /// A text that the reason for the refusal must contain. With `None`, any reason will do.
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
    /// A custom state machine can set an alarm, to be woken at a given time. This expects that,
    /// within 5 s, no alarm is overdue according to the leader's clock.
    Woken,
    /// A file command is refused.
    Refused {
        /// A text that the reason for the refusal must contain. With `None`, any reason will do.
        because: Option<String>,
        /// The call to make.
        call: FileCall,
    },
    /// The client of this file command cannot tell whether the command took effect.
    Unknown(FileCall),
    /// A `propose` or a `query` returns the expected value.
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
    /// There is a leader that a majority follows. If a server is given, it must be that leader.
    Leader(Option<ServerId>),
    /// There is no leader that a majority follows.
    NoLeader,
    /// Exactly these servers are voters, the leader knows that this membership is committed, and no
    /// membership change is in progress.
    Members(Vec<ServerId>),
    /// Exactly these members are learners, and the leader knows that this membership is committed.
    Learners(Vec<ServerId>),
    /// Each of these servers has a snapshot.
    Snapshot {
        /// The servers to check.
        servers: Servers,
        /// The bound that the snapshot's last index must satisfy. With `None`, any snapshot will
        /// do.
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
    /// The number of servers that consider themselves leader is within this bound.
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
    /// This safety property was violated. With `None`, a violation of any property will do.
    Violated(Option<Property>),
    /// The cluster is not in the inner state. If that state names several servers, it must be false
    /// for each of them: `expect not role 1,2 leader` means that neither server leads.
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
    /// The comparison operators. The parser tries them in this order, so the two-character
    /// operators come first. Otherwise `>=` would be read as `>`.
    pub(crate) const SIGNS: [&str; 6] = [">=", "<=", "!=", ">", "<", "="];

    /// Returns the bound `>= number`.
    pub fn at_least(number: u64) -> Self {
        Self { sign: ">=", number }
    }

    /// Returns whether `number` satisfies the comparison.
    pub fn admits(self, number: u64) -> bool {
        match number.cmp(&self.number) {
            Ordering::Less => matches!(self.sign, "<" | "<=" | "!="),
            Ordering::Equal => matches!(self.sign, ">=" | "<=" | "="),
            Ordering::Greater => matches!(self.sign, ">" | ">=" | "!="),
        }
    }
}

impl Statement {
    /// Returns whether the statement expects a safety property to be violated. A violation then
    /// does not fail the run.
    pub fn expects_violation(&self) -> bool {
        use Expectation::{Lasting, State};
        let Self::Expect(State { state, .. } | Lasting { state, .. }) = self else { return false };
        matches!(state, ClusterState::Violated(_))
    }

    /// Returns whether the statement works only in a sandbox, and not on a cluster of real
    /// processes.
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

    /// Returns whether the state is about past events. Only a sandbox records those, in the monitor
    /// that checks Raft's safety properties.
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

    /// Returns the expectation that the cluster reaches this state within the given time.
    pub fn within(self, within: Duration) -> Expectation {
        Expectation::State { state: self, within }
    }
}

/// The role or condition of a server, as expectations name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The server follows a leader, or waits to hear from one.
    Follower,
    /// The server asks for pre-votes.
    PreCandidate,
    /// The server asks for votes. A pre-candidate also satisfies an expectation of this role.
    Candidate,
    /// The server leads, and no other server leads a later term.
    Leader,
    /// The server believes that it leads, but another server leads a later term.
    Stale,
    /// The server is down: crashed or stopped.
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
    /// `failover fast`: servers are notified when another server's process ends. If the leader
    /// ends, the others then do not wait for an election timeout. This setting also switches off
    /// the leaders' leases.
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

/// The variables by name. The map needs no size limit of its own, because each line of a scenario
/// adds at most one variable.
pub type Variables = BTreeMap<String, Value>;
