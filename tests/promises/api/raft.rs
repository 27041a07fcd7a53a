//! `jangada::raft` of release 0.1.0. Never edit this file to make it compile.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::{Add, Range, Sub};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada::raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Change, ChangeRefusal, ChangeRequest,
    ChunkId, Configuration, DEFAULT_PRIORITY, Effect, Entries, Entry, EntryMeta, Fetched, ForcedBy,
    HandoverReason, HandoverRefusal, Index, Input, InstallSnapshot, InstallSnapshotReply, Limits,
    Message, Node, Options, Payload, PeerStatus, PersistentState, Position, RandomSource,
    ReadIndex, ReadIndexReply, Refusal, Rejoin, RejoinReply, RequestVote, RequestVoteReply,
    RoleChangeReason, RoleKind, Round, ServerId, SnapshotMeta, SnapshotPart, Status, Term, Ticket,
    Time, TimeoutNow, Timing, TimingError, VoteRefusal,
};

use super::{Auto, Local, Serde, Value};

constants! {
    DEFAULT_PRIORITY: u8;
}

structs! {
    AppendEntries {
        term: Term, prev_log: Position, last: Index, leader_commit: Index, round: Round,
    };
    AppendEntriesReply {
        term: Term, round: Round, outcome: AppendOutcome, applied: Index, recovering: bool,
    };
    ChangeRequest { change: Change, expected: Option<Index> };
    ChunkId([u8; 32]);
    Entry { term: Term, payload: Payload };
    EntryMeta { term: Term, bytes: u32, configuration: Option<Arc<Configuration>> };
    Fetched { chunks: u64, of: u64 };
    Index(u64);
    InstallSnapshot {
        term: Term, last_included: Position, round: Round, part: Option<SnapshotPart>,
    };
    InstallSnapshotReply {
        term: Term, round: Round, last_included: Position, want: Option<SnapshotPart>,
        have: Fetched, recovering: bool,
    };
    Limits {
        message_entries: u64, message_bytes: u64, window_messages: usize, window_bytes: u64,
        uncommitted_entries: u64, uncommitted_bytes: u64, pending_reads: usize, kept_entries: u64,
        kept_bytes: u64,
    };
    Options { timing: Timing, pre_vote: bool, check_quorum: bool, leases: bool, limits: Limits };
    PeerStatus {
        id: ServerId, next_index: Index, match_index: Index, fetched: Option<Fetched>, alive: bool,
    };
    PersistentState {
        current_term: Term, voted_for: Option<ServerId>, snapshot: SnapshotMeta, base: Position,
        log: Vec<EntryMeta>, recovering: bool,
    };
    Position { term: Term, index: Index };
    ReadIndex { term: Term, ticket: Ticket, lease: bool };
    ReadIndexReply { term: Term, ticket: Ticket, index: Option<Index> };
    Rejoin { term: Term, life: Ticket };
    RejoinReply { term: Term, life: Ticket, entry: Position };
    RequestVote { term: Term, last_log: Position, pre_vote: bool, forced: Option<ForcedBy> };
    RequestVoteReply { term: Term, pre_vote: bool, vote: Result<(), VoteRefusal>, early: bool };
    Round(u64);
    ServerId(u64);
    SnapshotMeta { last_included: Position, configuration: Configuration, configured_at: Index };
    Status {
        id: ServerId, role: RoleKind, term: Term, voted_for: Option<ServerId>,
        leader: Option<ServerId>, last_log: Position, log_base: Index, snapshot: Index,
        configuration: Configuration, configured_at: Index, recovering: bool,
        hands_over_to: Option<ServerId>, no_commit_before: Option<Time>, durable_index: Index,
        commit_index: Index, deadline: Time, peers: Vec<PeerStatus>,
    };
    Term(u64);
    Ticket(u64);
    TimeoutNow { term: Term, last_log: Position, round: Round };
    Timing { election_timeout_min: Duration, election_timeout_max: Duration, heartbeat: Duration };
}

enums! {
    AppendOutcome { Matched(Index), Rejected { prev: Index, hint: Position } }
    Change {
        Add(ServerId), AddLearner(ServerId), Remove(ServerId), Voters(Vec<ServerId>),
        Priority(ServerId, u8),
    }
    Effect {
        SaveVote { term: Term, voted_for: Option<ServerId> },
        Append { first: Index, entries: Range<usize> }, AppendNoOp { position: Position },
        AppendConfiguration { position: Position, configuration: Arc<Configuration> },
        SaveRecovered, Install(Box<SnapshotMeta>), Compact(Index),
        SnapshotOffered { last_included: Position },
        SnapshotPartArrived { last_included: Position, part: SnapshotPart },
        Send { to: ServerId, message: Message }, Commit(Index),
        Accepted { first: Index, count: usize }, Refused(Refusal),
        ReadReady { ticket: Ticket, index: Index }, ReadRefused { ticket: Ticket, reason: Refusal },
        ChangeAccepted(Index), ChangeRefused(ChangeRefusal),
        Configured { at: Index, configuration: Arc<Configuration> },
        HandingOver { to: ServerId, why: HandoverReason }, HandoverRefused(HandoverRefusal),
        HandoverAborted { to: ServerId },
        Became { role: RoleKind, term: Term, leader: Option<ServerId>, why: RoleChangeReason },
        RolledBack { peer: ServerId, first: Index, last: Index },
    }
    ForcedBy { Operator, Leader(Round) }
    HandoverReason { Ordered, Priority, Removed, DiskStalled, ApplyStalled }
    Input<'static> {
        Message { from: ServerId, message: Message, entries: &'static [EntryMeta] },
        Propose { sizes: &'static [u32] }, Read { ticket: Ticket, lease: bool },
        Persisted { term: Term, last: Index }, Deadline, Campaign, PeerGone(ServerId),
        SetTiming(Timing), Change(&'static ChangeRequest), HandOver { to: Option<ServerId> },
        Applied(Index), Snapshotted(&'static SnapshotMeta),
        SnapshotFetching { last_included: Position, want: &'static [SnapshotPart], have: Fetched },
        SnapshotFetched(&'static SnapshotMeta),
    }
    Message {
        RequestVote(RequestVote), RequestVoteReply(RequestVoteReply), AppendEntries(AppendEntries),
        AppendEntriesReply(AppendEntriesReply), ReadIndex(ReadIndex),
        ReadIndexReply(ReadIndexReply), InstallSnapshot(InstallSnapshot),
        InstallSnapshotReply(InstallSnapshotReply), TimeoutNow(TimeoutNow), Rejoin(Rejoin),
        RejoinReply(RejoinReply),
    }
    Payload { NoOp, Configuration(Arc<Configuration>), Command(Bytes) }
    RoleChangeReason {
        ElectionTimeout, LeaderEnded, Forced, PreVotesWon, VotesWon, HigherTerm(ServerId),
        HeardLeader, QuorumLost, Voted(ServerId), HandedOver(ServerId), Removed,
        Stalled(HandoverReason), MadeWay(ServerId),
    }
    RoleKind { Follower, PreCandidate, Candidate, Leader }
    SnapshotPart { List(u32), Chunk(ChunkId) }
    VoteRefusal {
        StaleTerm, LeaderAlive(ServerId), AlreadyVoted(ServerId), LogBehind, Recovering,
        JustStarted,
    }
}

variants! {
    ChangeRefusal {
        NotLeader(Refusal), UnderWay, TooEarly, Changed { expected: Index, found: Index }, NoVoters,
        NobodyLeads, TooMany(usize), NotMember(ServerId), Member(ServerId),
        LosesMajority { voters: Vec<ServerId>, alive: Vec<ServerId>, needed: usize },
    }
    HandoverRefusal {
        NotLeader(Refusal), Leads(ServerId), NotVoter(ServerId), NeverLeads(ServerId),
        Silent(ServerId), Nobody, UnderWay(ServerId),
    }
    Refusal {
        NotLeader(ServerId), ElectionRunning, NoQuorum { heard: usize, voters: usize }, Busy,
        HandingOver(ServerId), DiskFull, TooLarge,
    }
    TimingError { ElectionTimeouts, Heartbeat }
}

implements! {
    for AppendEntries { Value + Copy + Display + Hash + Serde }
    for Message { From<AppendEntries> }
    for AppendEntriesReply { Value + Copy + Display + Hash + Serde }
    for Message { From<AppendEntriesReply> }
    for AppendOutcome { Value + Copy + Hash + Serde }
    for Change { Value + Hash + Serde }
    for ChangeRefusal { Value + Error + Hash }
    for ChangeRequest { Value + Hash + Serde }
    for ChunkId { Value + Copy + Display + Hash + Ord + Serde }
    for Configuration { Value + Default + Display + Hash + Serde }
    for Effect { Value + Hash }
    for Entries { Value + Default + From<Vec<Entry>> + FromIterator<Entry> }
    for Entry { Value + Hash }
    for EntryMeta { Value }
    for Fetched { Value + Copy + Default + Hash + Serde }
    for ForcedBy { Value + Copy + Hash + Serde }
    for HandoverReason { Value + Copy + Display + Hash + Serde }
    for HandoverRefusal { Value + Copy + Error + Hash }
    for Index { Value + Copy + Default + Display + Hash + Ord + Serde + Sub<Output = u64> }
    for Input<'static> { Auto + Clone + Copy + Debug }
    for InstallSnapshot { Value + Copy + Display + Hash + Serde }
    for Message { From<InstallSnapshot> }
    for InstallSnapshotReply { Value + Copy + Display + Hash + Serde }
    for Message { From<InstallSnapshotReply> }
    for Limits { Value + Default + Hash + Serde }
    for Message { Value + Copy + Display + From<ReadIndex> + From<ReadIndexReply> + From<Rejoin>
        + From<RejoinReply> + From<RequestVote> + From<RequestVoteReply> + From<TimeoutNow> + Hash
        + Serde }
    for Node { Value + Hash + Serde }
    for Options { Value + Default + Hash + Serde }
    for Payload { Value + Hash }
    for PeerStatus { Value }
    for PersistentState { Value + Default }
    for Position { Value + Copy + Default + Display + Hash + Ord + Serde }
    impl[F: FnMut() -> u64] for F { RandomSource }
    for ReadIndex { Value + Copy + Display + Hash + Serde }
    for ReadIndexReply { Value + Copy + Display + Hash + Serde }
    for Refusal { Value + Copy + Display + Hash + Serde }
    for Rejoin { Value + Copy + Display + Hash + Serde }
    for RejoinReply { Value + Copy + Display + Hash + Serde }
    for RequestVote { Value + Copy + Display + Hash + Serde }
    for RequestVoteReply { Value + Copy + Display + Hash + Serde }
    for RoleChangeReason { Value + Copy + Display + Hash }
    for RoleKind { Value + Copy + Display + Hash + Ord + Serde }
    for Round { Value + Copy + Default + Display + Hash + Ord + Serde }
    for ServerId { Value + Copy + Display + Hash + Ord + Serde }
    for SnapshotMeta { Value + Default + Hash + Serde }
    for SnapshotPart { Value + Copy + Display + Hash + Ord + Serde }
    for Status { Value }
    for Term { Value + Copy + Default + Display + Hash + Ord + Serde }
    for Ticket { Value + Copy + Default + Hash + Ord + Serde }
    for Time { Value + Add<Duration, Output = Time> + Copy + Default + Display + Hash + Ord
        + Serde }
    for TimeoutNow { Value + Copy + Display + Hash + Serde }
    for Timing { Value + Copy + Default + Hash + Serde }
    for TimingError { Value + Copy + Error }
    for VoteRefusal { Value + Copy + Display + Hash + Serde }
}

functions! { Configuration:
    fn new(voters: impl IntoIterator<Item = ServerId>) -> Configuration;
    fn joint(outgoing: impl IntoIterator<Item = ServerId>,
        voters: impl IntoIterator<Item = ServerId>, learners: impl IntoIterator<Item = ServerId>)
        -> Configuration;
    fn is_voter(it: &Configuration, server: ServerId) -> bool;
    fn is_changing(it: &Configuration) -> bool;
    fn is_member(it: &Configuration, server: ServerId) -> bool;
    fn members(it: &Configuration) -> Vec<ServerId>;
    fn voters(it: &Configuration) -> Vec<ServerId>;
    fn incoming(it: &Configuration) -> &[ServerId];
    fn outgoing(it: &Configuration) -> &[ServerId];
    fn learners(it: &Configuration) -> &[ServerId];
    fn target(it: &Configuration) -> &[ServerId];
    fn priority(it: &Configuration, server: ServerId) -> u8;
    fn reached_by_quorum[T: Ord + Copy + Default](it: &Configuration, value: impl Fn(ServerId) -> T)
        -> T;
}

functions! { Entries:
    fn len(it: &Entries) -> usize;
    fn is_empty(it: &Entries) -> bool;
    fn iter(it: &Entries) -> impl Iterator<Item = &Entry>;
    fn bytes(it: &Entries) -> u64;
    fn last(it: &Entries) -> Option<&Entry>;
    fn slice(it: &Entries, start: usize, end: usize) -> Entries;
    fn extend(it: &mut Entries, other: Entries);
}

functions! { Entry:
    fn meta(it: &Entry) -> EntryMeta;
    fn bytes(it: &Entry) -> u64;
}

functions! { EntryMeta:
    fn new(term: Term, bytes: u32) -> EntryMeta;
}

functions! { Index:
    fn next(it: Index) -> Index;
    fn previous(it: Index) -> Index;
}

functions! { Message:
    fn term(it: &Message) -> Term;
}

functions! { Node:
    fn role(it: &Node) -> RoleKind;
    fn term(it: &Node) -> Term;
    fn commit_index(it: &Node) -> Index;
    fn limits(it: &Node) -> &Limits;
    fn configuration(it: &Node) -> &Configuration;
    fn snapshot_at(it: &Node, index: Index) -> Option<SnapshotMeta>;
    fn log_since_snapshot(it: &Node, index: Index) -> (u64, u64);
    fn new(id: ServerId, options: Options, persistent: PersistentState, now: Time,
        rng: &mut dyn RandomSource) -> Node;
    fn step(it: &mut Node, now: Time, input: Input<'_>, rng: &mut dyn RandomSource,
        effects: &mut Vec<Effect>);
    fn leader(it: &Node) -> Option<ServerId>;
    fn status(it: &Node, now: Time) -> Status;
    fn deadline(it: &Node) -> Time;
}

functions! { PersistentState:
    fn founding(configuration: Configuration) -> PersistentState;
    fn joining() -> PersistentState;
}

functions! { Position:
    fn new(term: Term, index: Index) -> Position;
}

functions! { SnapshotMeta:
    fn founding(configuration: Configuration) -> SnapshotMeta;
}

functions! { Time:
    fn from_nanos(nanoseconds: u64) -> Time;
    fn as_nanos(it: Time) -> u64;
    fn since(it: Time, earlier: Time) -> Duration;
}

functions! { Timing:
    fn check(it: &Timing) -> Result<(), TimingError>;
    fn lease(it: &Timing) -> Duration;
}

impl RandomSource for Local {
    fn next_u64(&mut self) -> u64 {
        unreachable!()
    }
}

const _: Option<&dyn RandomSource> = None;
