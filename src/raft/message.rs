//! Servers talk to each other with the messages of this module, which include the RPCs of figure 2.
//! Requests and replies are separate one-way messages, because no server blocks on a reply. Any of
//! them may be lost, duplicated, delayed or reordered.
//!
//! Figures and sections are those of the Raft paper, and "thesis" is Ongaro's. A *round* is one
//! numbered broadcast of heartbeats by the leader. An *incarnation* of a server lasts until its
//! disk is lost. A leader's *lease* is a short time in which no other leader can be elected, so
//! that it may answer reads without a round.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ChunkId, Index, Position, Round, ServerId, Term};

/// Requests a vote (section 5.2), or asks whether one would be granted (pre-vote, thesis 9.6).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RequestVote {
    /// The candidate's term; for a pre-vote, the term that its election would have.
    pub term: Term,
    /// The candidate's last entry (section 5.4.1).
    pub last_log: Position,
    /// A pre-vote changes neither the term nor the vote of any server.
    pub pre_vote: bool,
    /// Set if an operator or the leader told the candidate to start this election. Servers may then
    /// vote for it even though they hear from a current leader (thesis 4.2.3).
    pub forced: Option<ForcedBy>,
}

/// Who told a server to start an election.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ForcedBy {
    /// An operator.
    Operator,
    /// The leader of the previous term, in a leadership transfer (thesis 3.10). The value is that
    /// leader's latest heartbeat round. A server that has seen a later round knows that the
    /// transfer was aborted.
    Leader(Round),
}

/// The reply to [`RequestVote`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RequestVoteReply {
    /// The voter's term; for a granted pre-vote, the requested term.
    pub term: Term,
    /// Whether this is the reply to a pre-vote.
    pub pre_vote: bool,
    /// Granted, or the reason for the refusal.
    pub vote: Result<(), VoteRefusal>,
    /// Whether the vote was granted although the voter still hears from a leader, because an
    /// operator forced the election. That leader may rely on its lease for a while longer.
    pub early: bool,
}

/// Why a server refuses its vote.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum VoteRefusal {
    /// The candidate's term is out of date.
    StaleTerm,
    /// The voter has recently heard from this leader.
    LeaderAlive(ServerId),
    /// The voter has voted for another candidate in this term.
    AlreadyVoted(ServerId),
    /// The candidate's log lacks entries that the voter has (section 5.4.1).
    LogBehind,
    /// The voter is recovering: it does not know what it voted for before its disk was formatted.
    Recovering,
    /// Like `LeaderAlive`, but the voter cannot name the leader. A server that hears from a leader
    /// promises to elect no other for the minimum election timeout. This refusal has two causes:
    ///
    /// - The voter started less than that timeout ago, and may have made a promise just before.
    /// - The voter has unexpired promises to more than one leader.
    JustStarted,
}

/// Replicates entries; without entries it is a heartbeat (section 5.3).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AppendEntries {
    /// The leader's term.
    pub term: Term,
    /// The entry before the first one sent (`prev_log_index`, `prev_log_term`).
    pub prev_log: Position,
    /// The index of the last entry sent: the message carries the entries
    /// `prev_log.index + 1..=last`.
    pub last: Index,
    /// The leader's `commit_index`.
    pub leader_commit: Index,
    /// The heartbeat round that the message belongs to.
    pub round: Round,
}

/// The reply to [`AppendEntries`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AppendEntriesReply {
    /// The follower's term.
    pub term: Term,
    /// The latest round that the follower has heard from this leader.
    pub round: Round,
    /// How the logs compare.
    pub outcome: AppendOutcome,
    /// The last index that the follower's state machine has applied.
    pub applied: Index,
    /// The follower is recovering: it does not know what it voted for or acknowledged before its
    /// disk was formatted, and its replies do not count towards a quorum.
    pub recovering: bool,
}

/// How a follower's log compares to its leader's.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// All entries up to this index agree with the leader's and are on the follower's disk.
    Matched(Index),
    /// The follower's log does not hold `prev_log`.
    Rejected {
        /// The index of the rejected `prev_log`.
        prev: Index,
        /// The follower's last entry that may agree with the leader's log: the last entry whose
        /// index and term are at most those of `prev_log`. The leader skips back to it at once,
        /// instead of one entry at a time (end of section 5.3).
        hint: Position,
    },
}

/// Asks the leader for the index that a linearizable read must wait for (thesis 6.4).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ReadIndex {
    /// The requesting server's term.
    pub term: Term,
    /// Identifies the read on the requesting server.
    pub ticket: Ticket,
    /// Whether the leader may answer under its lease (thesis 6.4.1).
    pub lease: bool,
}

/// The reply to [`ReadIndex`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ReadIndexReply {
    /// The replying server's term.
    pub term: Term,
    /// The read that this answers.
    pub ticket: Ticket,
    /// A state machine that has applied this index has everything that was committed when the read
    /// began. `None` if the replying server does not lead and cannot tell.
    pub index: Option<Index>,
}

/// Offers a snapshot to a follower that needs entries which the leader has compacted, or carries a
/// part of it (section 7). The data travels separately. Offers are repeated like heartbeats; parts
/// are sent when the follower requests them, so that it never receives what it already has.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct InstallSnapshot {
    /// The leader's term.
    pub term: Term,
    /// The last entry that the snapshot covers.
    pub last_included: Position,
    /// The heartbeat round that the message belongs to.
    pub round: Round,
    /// The part that the message carries; `None` for an offer.
    pub part: Option<SnapshotPart>,
}

/// A part of a snapshot in transfer, at most 1 MiB.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum SnapshotPart {
    /// A page of the snapshot's list of chunks, from 0.
    List(u32),
    /// A chunk.
    Chunk(ChunkId),
}

/// The reply to [`InstallSnapshot`]. Once the snapshot is on the follower's disk, it replies with
/// an [`AppendEntriesReply`] instead.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct InstallSnapshotReply {
    /// The follower's term.
    pub term: Term,
    /// The latest round that the follower has heard from this leader.
    pub round: Round,
    /// The last entry that the offered snapshot covers.
    pub last_included: Position,
    /// A part that the follower requests.
    pub want: Option<SnapshotPart>,
    /// How much of the snapshot the follower has.
    pub have: Fetched,
    /// Whether the follower is [recovering](AppendEntriesReply::recovering).
    pub recovering: bool,
}

/// How much of a snapshot has been received, in chunks.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Fetched {
    /// Chunks received.
    pub chunks: u64,
    /// Chunks in total; 0 if not known yet.
    pub of: u64,
}

/// Tells the target of a leadership transfer to start an election immediately (thesis 3.10).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct TimeoutNow {
    /// The leader's term.
    pub term: Term,
    /// The leader's last entry. A target that lacks it ignores the message, because it would not
    /// win the election.
    pub last_log: Position,
    /// The leader's latest round.
    pub round: Round,
}

/// Asks the leader to append an entry for a recovering server, whose disk was formatted after the
/// cluster was bootstrapped. The server may vote again once that entry is committed and on its
/// disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Rejoin {
    /// The requesting server's term.
    pub term: Term,
    /// Identifies this incarnation of the server; never used before.
    pub life: Ticket,
}

/// The reply to [`Rejoin`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RejoinReply {
    /// The leader's term.
    pub term: Term,
    /// The incarnation that asked.
    pub life: Ticket,
    /// The entry that the leader has appended after receiving the request. The other servers commit
    /// it without counting the requesting server. From then on, no vote or acknowledgement that the
    /// server gave before it lost its disk can elect a leader or commit an entry.
    pub entry: Position,
}

/// A number that a server uses only once, even across restarts: for a read, or for an
/// [incarnation](Rejoin::life).
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Ticket(pub u64);

/// Any message between servers. The entries of an `AppendEntries` travel separately.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// See [`RequestVote`].
    RequestVote(RequestVote),
    /// See [`RequestVoteReply`].
    RequestVoteReply(RequestVoteReply),
    /// See [`AppendEntries`].
    AppendEntries(AppendEntries),
    /// See [`AppendEntriesReply`].
    AppendEntriesReply(AppendEntriesReply),
    /// See [`ReadIndex`].
    ReadIndex(ReadIndex),
    /// See [`ReadIndexReply`].
    ReadIndexReply(ReadIndexReply),
    /// See [`InstallSnapshot`].
    InstallSnapshot(InstallSnapshot),
    /// See [`InstallSnapshotReply`].
    InstallSnapshotReply(InstallSnapshotReply),
    /// See [`TimeoutNow`].
    TimeoutNow(TimeoutNow),
    /// See [`Rejoin`].
    Rejoin(Rejoin),
    /// See [`RejoinReply`].
    RejoinReply(RejoinReply),
}

/// Implements `term` and `Display` for `Message`, and `From` for each kind of message.
macro_rules! every_kind {
    ($($kind:ident)*) => {
        impl Message {
            /// The term that every message carries (section 5.1).
            pub fn term(&self) -> Term {
                match self {
                    $(Message::$kind(message) => message.term,)*
                }
            }
        }

        impl fmt::Display for Message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Message::$kind(message) => message.fmt(f),)*
                }
            }
        }

        $(impl From<$kind> for Message {
            fn from(message: $kind) -> Self {
                Message::$kind(message)
            }
        })*
    };
}

every_kind! {
    RequestVote RequestVoteReply AppendEntries AppendEntriesReply ReadIndex ReadIndexReply
    InstallSnapshot InstallSnapshotReply TimeoutNow Rejoin RejoinReply
}

impl fmt::Display for RequestVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.pre_vote { "RequestPreVote" } else { "RequestVote" };
        write!(f, "{name} term={} last={}", self.term, self.last_log)?;
        match self.forced {
            None => Ok(()),
            Some(ForcedBy::Operator) => f.write_str(" forced"),
            Some(ForcedBy::Leader(round)) => write!(f, " handed over in round={round}"),
        }
    }
}

impl fmt::Display for RequestVoteReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.pre_vote { "RequestPreVoteReply" } else { "RequestVoteReply" };
        write!(f, "{name} term={} ", self.term)?;
        match self.vote {
            Ok(()) if self.early => f.write_str("granted early"),
            Ok(()) => f.write_str("granted"),
            Err(refusal) => write!(f, "refused: {refusal}"),
        }
    }
}

impl fmt::Display for VoteRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VoteRefusal::StaleTerm => f.write_str("stale term"),
            VoteRefusal::LeaderAlive(leader) => write!(f, "{leader} leads"),
            VoteRefusal::AlreadyVoted(candidate) => write!(f, "voted for {candidate}"),
            VoteRefusal::LogBehind => f.write_str("candidate's log is behind"),
            VoteRefusal::JustStarted => f.write_str("a leader may still rely on it"),
            VoteRefusal::Recovering => f.write_str("recovering: its earlier votes are unknown"),
        }
    }
}

impl fmt::Display for AppendEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AppendEntries term={} prev={}", self.term, self.prev_log)?;
        if self.last > self.prev_log.index {
            write!(f, " entries={}..{}", self.prev_log.index.next(), self.last)?;
        }
        write!(f, " commit={} round={}", self.leader_commit, self.round)
    }
}

impl fmt::Display for AppendEntriesReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AppendEntriesReply term={} ", self.term)?;
        match self.outcome {
            AppendOutcome::Matched(index) => write!(f, "matched={index}")?,
            AppendOutcome::Rejected { prev, hint } => write!(f, "rejected={prev} hint={hint}")?,
        }
        write!(f, " round={}", self.round)?;
        if self.recovering { f.write_str(" recovering") } else { Ok(()) }
    }
}

impl fmt::Display for ReadIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReadIndex term={} read={}", self.term, self.ticket.0)?;
        if self.lease { f.write_str(" lease") } else { Ok(()) }
    }
}

impl fmt::Display for ReadIndexReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReadIndexReply term={} read={} ", self.term, self.ticket.0)?;
        match self.index {
            Some(index) => write!(f, "index={index}"),
            None => f.write_str("refused"),
        }
    }
}

impl fmt::Display for InstallSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InstallSnapshot term={} last={}", self.term, self.last_included)?;
        if let Some(part) = self.part {
            write!(f, " {part}")?;
        }
        write!(f, " round={}", self.round)
    }
}

impl fmt::Display for InstallSnapshotReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InstallSnapshotReply term={} last={}", self.term, self.last_included)?;
        if let Some(part) = self.want {
            write!(f, " wants {part}")?;
        }
        write!(f, " has={}/{} round={}", self.have.chunks, self.have.of, self.round)?;
        if self.recovering { f.write_str(" recovering") } else { Ok(()) }
    }
}

impl fmt::Display for SnapshotPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotPart::List(page) => write!(f, "list={page}"),
            SnapshotPart::Chunk(id) => write!(f, "chunk={id}"),
        }
    }
}

impl fmt::Display for TimeoutNow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TimeoutNow term={} last={} round={}", self.term, self.last_log, self.round)
    }
}

impl fmt::Display for Rejoin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Rejoin term={} life={}", self.term, self.life.0)
    }
}

impl fmt::Display for RejoinReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RejoinReply term={} life={} entry={}", self.term, self.life.0, self.entry)
    }
}
