//! The types of parsed statements.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use jangada_actors::{Consistency, Intervention, Order, Servers};
use jangada_files::FeatureLevel;
use jangada_invariants::Property;
use jangada_raft::{Index, Position, ServerId};
use jangada_storage::DiskKind;
use uuid::Uuid;

use super::{AnyInquiry, Claim, Json, Take};

/// A parsed line of the language. Its `Display` is canonical text that parses back to an equal
/// statement.
#[derive(Clone, PartialEq, Debug)]
#[doc(hidden)]
pub enum Statement {
    Order(Order),
    /// An order about links written with `<->`, which is given once for each direction.
    BothWays {
        there: Order,
        back: Order,
    },
    /// An order that may be refused, in which case nothing happens.
    Try(Order),
    /// An order that only a sandbox can carry out.
    Intervene(Intervention),
    /// The same after `try`.
    TryIntervene(Intervention),
    /// Shows the messages in flight, or the one with this number.
    Messages(Option<u64>),
    /// A line that may fail, and that is given up after this time.
    TryFor {
        time: Duration,
        line: Box<Statement>,
    },
    /// From here on, lines end as at the prompt in virtual time.
    AsTyped,
    Clients(Clients),
    File {
        call: FileCall,
        /// `&`: the script continues while the command runs, until `wait jobs`.
        background: bool,
    },
    /// `& expect unknown`: a background command whose client must not learn whether it took effect.
    ExpectUnknownInBackground(FileCall),
    /// A `propose` or a `query` after `try`: any outcome will do.
    TryCall {
        call: FileCall,
        background: bool,
    },
    /// Names the state machine that a scenario is for. It is its first step, and not a setting,
    /// because a scenario cannot get another field.
    Machine(String),
    /// Gives servers one of the two programs of an upgrade.
    Install {
        program: Program,
        servers: Servers,
    },
    /// Raises the version of a user's own state machine to that of its program.
    Raise,
    /// Pauses the holder of locks that has this name.
    Stall(String),
    Wake(String),
    /// Raises the feature level. A scenario with this as its first step begins at that level.
    Level(FeatureLevel),
    /// Runs the scenario file at this path on the host.
    Submit(String),
    Status,
    Members,
    Log(Servers),
    /// Shows the latest events: this many, or a default number.
    Events(Option<usize>),
    /// Switches the live notices on or off.
    Watch,
    WatchFiles(WatchFiles),
    /// Shows the help, for one keyword if it is given.
    Help(Option<String>),
    /// Saves the session so far as a scenario, at this path on the host.
    Save(String),
    /// Writes the history of file commands and their answers, to this path on the host.
    History(String),
    Quit,
    Why(AnyInquiry),
    /// `why` alone, which is about whatever has gone wrong.
    WhyFailed,
    TimeTravel(TimeTravel),
    Wait(Wait),
    Let {
        name: String,
        binding: Binding,
    },
    Expect(Expectation),
    Setting(Setting),
}

/// One of the two programs of an upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Program {
    Old,
    New,
}

/// Clients with sessions of their own. Their commands are drawn from the seed; the answers are part
/// of the history that `expect linearizable` checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Clients {
    pub count: u64,
    pub time: Duration,
    /// The average time that each waits before its next command.
    pub every: Duration,
    /// The only server that they contact, whether it leads or not; every other client then only
    /// reads. Without it, they ask any server that answers.
    pub at: Option<OneServer>,
    /// The consistency of their reads. Stale reads are not part of the history; instead, what they
    /// return is compared with the files at the index that they report, and `expect linearizable`
    /// fails on a mismatch.
    pub reading: Consistency,
    pub workload: Workload,
}

/// What clients do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Workload {
    /// They write, read, rename and delete a few files.
    Files,
    /// They take locks with this time to live, and use only the files that these guard.
    Locks(Duration),
    /// They use every command and query on files of their own, and a model predicts each answer.
    All,
}

/// Which file changes are shown: each once, in the order of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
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
#[doc(hidden)]
pub enum TimeTravel {
    /// Lets time pass: this much, or until interrupted.
    Play(Option<Duration>),
    /// Sets the virtual seconds per second of real time; `None` is as many as possible.
    Pace(Option<f64>),
    /// Lets time pass until this many messages between servers have arrived.
    Step(u64),
    /// Lets time pass until the next event worth a notice.
    StepEvent,
    Rewind(Duration),
    /// Goes to this time since the start.
    Goto(Duration),
    /// Discards what is recorded after this moment.
    Fork,
    Timeline,
}

/// A file command, and the server to ask: only this one, or any that answers.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct FileCall {
    pub at: Option<OneServer>,
    pub command: FileCommand,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum OneServer {
    /// The leader at the time when the statement runs.
    Leader,
    Number(ServerId),
}

/// A command on the replicated files, or on the state machine that takes their place. A `file` is a
/// uuid, a unique prefix of one, or a name; one to rename may be a folder, and then ends with `/`. A
/// `path` is a path on the host. With a `revision`, a change applies only if the file has this
/// revision, or does not exist if it is 0.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum FileCommand {
    Load(Load),
    /// Creates a file, or replaces it.
    Write {
        name: String,
        content: Content,
        revision: Option<u64>,
    },
    List(Consistency),
    Get {
        file: String,
        path: String,
        view: FileView,
        consistency: Consistency,
    },
    Cat {
        file: String,
        view: FileView,
        consistency: Consistency,
    },
    Append {
        file: String,
        content: Content,
        revision: Option<u64>,
    },
    Delete {
        file: String,
        revision: Option<u64>,
    },
    Rename {
        file: String,
        name: String,
        /// Whether a file that has the name is replaced; otherwise the command is refused.
        replace: bool,
        revision: Option<u64>,
    },
    /// Creates or replaces a file, with the content and the attributes of another.
    Copy {
        file: String,
        name: String,
        revision: Option<u64>,
    },
    /// Sets one attribute, and keeps the others. An empty value removes it.
    Attribute {
        file: String,
        key: String,
        value: String,
    },
    /// Changes the limits of the store that are given, and shows all.
    Limits {
        file_bytes: Option<u64>,
        store_bytes: Option<u64>,
        files: Option<u64>,
    },
    Stat {
        file: String,
        at: Option<Index>,
        consistency: Consistency,
    },
    Batch(Vec<FileCommand>),
    Take(Take),
    Unlock(Claim),
    /// A change that is fenced with the token of this claim.
    IfLock(Claim, Box<FileCommand>),
    Locks,
    /// A command of a user's own state machine.
    Propose(Json),
    Query(Json, Consistency),
}

/// Which version or part of a file to read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[doc(hidden)]
pub enum FileView {
    /// The whole current version.
    #[default]
    Whole,
    /// The whole version that was current when this entry had been applied.
    At(Index),
    /// A range of bytes of a single revision, by default the current one.
    Bytes { range: Range<u64>, revision: Option<u64> },
}

impl FileCommand {
    /// Whether it is for a user's own state machine.
    pub fn is_for_machine(&self) -> bool {
        matches!(self, Self::Propose(_) | Self::Query(..))
    }

    /// Whether it only reads, and prints the result.
    pub fn prints_result(&self) -> bool {
        matches!(
            self,
            Self::List(_)
                | Self::Cat { .. }
                | Self::Stat { .. }
                | Self::Locks
                | Self::Query(..)
                | Self::Limits { file_bytes: None, store_bytes: None, files: None }
        )
    }

    /// Whether it changes files.
    pub fn is_write(&self) -> bool {
        !self.prints_result() && !matches!(self, Self::Get { .. })
    }

    /// The consistency of the read, if it is one.
    pub fn read_consistency(&self) -> Option<Consistency> {
        match self {
            Self::List(consistency)
            | Self::Query(_, consistency)
            | Self::Get { consistency, .. }
            | Self::Cat { consistency, .. }
            | Self::Stat { consistency, .. } => Some(*consistency),
            _ => None,
        }
    }
}

/// The arguments of `load`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Load {
    pub path: String,
    /// The file's name; without one, the last component of the path.
    pub name: Option<String>,
    /// Whether to replace an existing file of this name; otherwise the command is refused.
    pub replace: bool,
    pub revision: Option<u64>,
}

/// Bytes, given inline or by a file on the host.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Content {
    Text(Vec<u8>),
    Path(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Wait {
    /// This much time.
    Time(Duration),
    /// A leader that a majority follows, for at most this long.
    Leader(Option<Duration>),
    /// Exactly these voters, with no membership change in progress.
    Members { voters: Vec<ServerId>, within: Option<Duration> },
    /// All commands and clients in the background.
    Jobs,
}

/// The value that `let` binds.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Binding {
    /// The uuid of the file that this loads.
    Load(Load),
    /// The server that leads now.
    Leader,
    /// The follower that is up and has the lowest number.
    Follower,
}

#[derive(Clone, PartialEq, Debug)]
#[doc(hidden)]
pub enum Expectation {
    /// The cluster is in this state, or will be within some time; zero means now.
    State { state: ClusterState, within: Duration },
    /// The cluster stays in this state for `time`, from a moment `within` this long. A leader must
    /// stay the same.
    Lasting { state: ClusterState, within: Duration, time: Duration },
    /// This expectation, which is not about a state, does not hold.
    Not(Box<Expectation>),
    /// The order, a [`Statement::Order`] or the like, is refused for a reason that contains this text.
    RefusedOrder { because: Option<String>, order: Box<Statement> },
    /// The history of the clients so far is linearizable.
    Linearizable,
    /// A new command is committed and applied, and a linearizable read is answered.
    Progress { within: Duration },
    /// No alarm of a user's own state machine is overdue, or none will be soon.
    Woken,
    /// The command is refused, for a reason that contains this text.
    Refused { because: Option<String>, call: FileCall },
    /// Whether the command took effect is unknown to the client.
    Unknown(FileCall),
    /// A `propose` has this reply, or a `query` this answer.
    Reply { reply: Json, call: FileCall },
    /// A linearizable read of the file returns exactly these bytes.
    Content { file: String, content: Content },
    /// There is no such file.
    NoFile(String),
}

/// A state of the cluster that may take time to reach.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(hidden)]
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
    Snapshot { servers: Servers, index: Option<Bound> },
    /// All servers that are up hold the same files with the same contents.
    FilesEqual,
    /// The same, in words that fit any state machine.
    StatesEqual,
    /// All servers that are up hold the same log.
    LogsEqual,
    /// Each of these servers has this role.
    Role { servers: Servers, role: Role },
    /// The `commit_index` of each of these servers is within this bound.
    Commit { servers: Servers, index: Bound },
    /// The term of each of these servers is within this bound.
    Term { servers: Servers, term: Bound },
    /// This many servers believe that they lead.
    Leaders(Bound),
    /// Each of these servers has this entry.
    HasEntry { servers: Servers, entry: Position },
    /// A server has taken this entry for committed.
    Committed(Position),
    /// A server has had this entry, and has given it up for its leader's log.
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
    /// The cluster has this holder of a lock, or none.
    Holder { lock: String, holder: Option<String> },
    /// A holder knows that it has lost a lock.
    Lost(Claim),
}

/// A comparison with a number, such as `<= 4`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct Bound {
    /// One of [`SIGNS`](Self::SIGNS).
    pub(crate) sign: &'static str,
    pub(crate) number: u64,
}

impl Bound {
    /// Each comes before those that it begins with.
    pub(crate) const SIGNS: [&str; 6] = [">=", "<=", "!=", ">", "<", "="];

    pub fn at_least(number: u64) -> Self {
        Self { sign: ">=", number }
    }

    pub fn admits(self, number: u64) -> bool {
        match number.cmp(&self.number) {
            Ordering::Less => self.sign.starts_with(['<', '!']),
            Ordering::Equal => matches!(self.sign, ">=" | "<=" | "="),
            Ordering::Greater => self.sign.starts_with(['>', '!']),
        }
    }
}

impl Statement {
    /// Whether it asks for a violation, which is then no failure of its run.
    pub fn expects_violation(&self) -> bool {
        use Expectation::{Lasting, State};
        let Self::Expect(State { state, .. } | Lasting { state, .. }) = self else { return false };
        matches!(state, ClusterState::Violated(_))
    }

    /// Whether a cluster of processes cannot carry it out, because only a sandbox has what it needs.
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
    /// Returns the servers of which each must be in this state, if it is about servers.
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
#[doc(hidden)]
pub enum Role {
    Follower,
    PreCandidate,
    /// A pre-candidate meets an expectation of it, too.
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
#[doc(hidden)]
pub enum Setting {
    Servers(u64),
    Seed(u64),
    Disks(DiskKind),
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Value {
    File(Uuid),
    Server(ServerId),
}

/// The variables by name. At most one per line of a scenario.
#[doc(hidden)]
pub type Variables = BTreeMap<String, Value>;
