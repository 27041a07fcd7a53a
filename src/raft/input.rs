//! A [`Node`](super::Node) and its driver talk through the types of this module. An [`Input`] tells
//! the node what has happened, and each [`Effect`] asks the driver to do something, such as writing
//! an entry or sending a message.
//!
//! The *driver* is the code that runs a node, and provides its clock, disk and network. "Thesis"
//! refers to Ongaro's "Consensus: Bridging Theory and Practice".

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Configuration, EntryMeta, Fetched, Index, Message, Position, RoleKind, ServerId, SnapshotMeta,
    SnapshotPart, Term, Ticket, Timing,
};
use crate::configuration::Change;
use crate::refusal::{ChangeRefusal, HandoverRefusal, Refusal};

/// An event that a server reacts to, passed to [`Node::step`](super::Node::step).
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// A message arrived.
    Message {
        /// The sender.
        from: ServerId,
        /// The message.
        message: Message,
        /// The entries that an `AppendEntries` carries; empty for other messages.
        entries: &'a [EntryMeta],
    },
    /// Clients propose these commands, in this order. Answered by [`Effect::Accepted`] for the
    /// leading commands that fit the limits, and [`Effect::Refused`] for the rest, if any.
    Propose {
        /// The size of each command in bytes.
        sizes: &'a [u32],
    },
    /// A client wants to read. Answered by [`Effect::ReadReady`] or [`Effect::ReadRefused`].
    Read {
        /// Identifies the read; never used before by this server, even before a restart.
        ticket: Ticket,
        /// Lets a leader that holds a lease answer without contacting a quorum (thesis 6.4.1). The
        /// read is linearizable as long as no two servers' clock rates differ by more than 10%
        /// ([`Timing::lease`]).
        lease: bool,
    },
    /// A write of log entries has reached the disk. Writes complete in the order in which they were
    /// requested, so all earlier writes have reached it too.
    Persisted {
        /// The server's term when the write was requested; not the entry's.
        term: Term,
        /// The last entry of the write.
        last: Index,
    },
    /// The time that [`Node::deadline`](super::Node::deadline) returned has come. A call that is
    /// too early or too late does no harm.
    Deadline,
    /// An operator tells the server to start an election now.
    Campaign,
    /// The process of another server is gone: its connections were closed, and its host reports
    /// that nothing listens on its port. This is only a hint, and may be wrong. A follower of that
    /// server starts an election sooner. A leader treats that server as unresponsive until its next
    /// message arrives.
    PeerGone(ServerId),
    /// New timings, effective immediately. With [leases](super::Options::leases), all servers must
    /// get them at the same time: a leader with longer timeouts than the others could serve stale
    /// reads.
    SetTiming(Timing),
    /// An operator requests a membership change. Answered by [`Effect::ChangeAccepted`] or
    /// [`Effect::ChangeRefused`].
    Change(&'a ChangeRequest),
    /// An operator requests a leadership transfer.
    /// Answered by [`Effect::HandingOver`] or [`Effect::HandoverRefused`].
    HandOver {
        /// The new leader, or `None` to let the current leader choose the most suitable voter.
        to: Option<ServerId>,
    },
    /// The state machine has applied all entries up to this index.
    Applied(Index),
    /// A snapshot of this server's own state is durable, so the log is no longer needed up to the
    /// snapshot's last entry. The node still keeps the newest of the covered entries, so that slow
    /// followers can catch up without the snapshot.
    ///
    /// The driver reports the same snapshot again to compact further, for example when it stops
    /// sending earlier snapshots. The log then keeps only the covered entries that a live follower
    /// lacks.
    Snapshotted(&'a SnapshotMeta),
    /// Reports how much of the leader's snapshot the server has, and which parts to request next.
    /// Sent after each [`Effect::SnapshotOffered`], and whenever there is something to request.
    SnapshotFetching {
        /// The last entry that the snapshot covers.
        last_included: Position,
        /// The parts to request now.
        want: &'a [SnapshotPart],
        /// How much has been received.
        have: Fetched,
    },
    /// All parts of the leader's snapshot are on disk.
    SnapshotFetched(&'a SnapshotMeta),
}

/// A membership change, and the configuration that it applies to.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The change.
    pub change: Change,
    /// Compare-and-set: the change is refused unless the latest configuration is the entry at this
    /// index.
    pub expected: Option<Index>,
}

/// A request to the driver. The order of effects is the durability contract: a message that follows
/// a [`SaveVote`](Effect::SaveVote) may be sent only once that is on disk. Appended entries do not
/// delay messages: a follower acknowledges them, and a leader counts its own copy, when
/// [`Input::Persisted`] reports them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Write `current_term` and `voted_for` to disk.
    SaveVote {
        /// The new `current_term`.
        term: Term,
        /// The new `voted_for`.
        voted_for: Option<ServerId>,
    },
    /// Drop all entries from `first` on and append those of this step's input in their place, as
    /// one write: a crash leaves either the old entries or the new ones, never a gap.
    Append {
        /// The index of the first appended entry.
        first: Index,
        /// The entries to append, as a range of the input's entries.
        entries: Range<usize>,
    },
    /// Append a [`Payload::NoOp`](super::Payload::NoOp).
    ///
    /// If an initial member may start as [`recovering`](super::PersistentState::recovering), the
    /// messages that follow the no-op at index 1 must wait until that entry is on disk.
    AppendNoOp {
        /// The entry's term and index.
        position: Position,
    },
    /// Append a [`Payload::Configuration`](super::Payload::Configuration).
    AppendConfiguration {
        /// The entry's term and index.
        position: Position,
        /// The configuration.
        configuration: Arc<Configuration>,
    },
    /// Record on disk that the server has recovered from the loss of its previous disk, and may
    /// vote and acknowledge entries again. As with [`SaveVote`](Effect::SaveVote), messages that
    /// follow may be sent only once that is done.
    SaveRecovered,
    /// Replace the log and the state with the fetched snapshot, as one write. [`Input::Persisted`]
    /// reports it.
    Install(Box<SnapshotMeta>),
    /// The log up to this index is no longer needed, because the snapshot covers it. Snapshots that
    /// end here or later may still be in transfer to another server.
    Compact(Index),
    /// The leader offers a snapshot: answer with an [`Input::SnapshotFetching`] that names the
    /// missing parts. The offer is repeated until the snapshot is installed.
    SnapshotOffered {
        /// The last entry that the snapshot covers.
        last_included: Position,
    },
    /// The input's message carried a part of the snapshot that is being fetched.
    SnapshotPartArrived {
        /// The last entry that the snapshot covers.
        last_included: Position,
        /// The part.
        part: SnapshotPart,
    },
    /// Send a message. The driver must attach the data that the message refers to: the entries of
    /// an `AppendEntries`, or the snapshot part of an `InstallSnapshot`.
    Send {
        /// The receiver.
        to: ServerId,
        /// The message.
        message: Message,
    },
    /// All entries up to this index are committed: apply them in order.
    Commit(Index),
    /// The proposed commands were appended in the current term. Their outcome is known once they
    /// are applied; if leadership is lost first, it is unknown.
    Accepted {
        /// The index of the first command.
        first: Index,
        /// How many commands were accepted.
        count: usize,
    },
    /// The commands of the proposal that were not accepted are refused: they will never be applied.
    Refused(Refusal),
    /// The read may be answered by a state machine that has applied this index.
    ReadReady {
        /// The read.
        ticket: Ticket,
        /// The index to wait for.
        index: Index,
    },
    /// The read was not confirmed; it may be retried.
    ReadRefused {
        /// The read.
        ticket: Ticket,
        /// Why the read was refused.
        reason: Refusal,
    },
    /// The membership change has begun, with the entry at this index. The change is complete once a
    /// [`Configured`](Effect::Configured) effect reports, at this index or later, a configuration
    /// that is no longer [changing](Configuration::is_changing).
    ChangeAccepted(Index),
    /// The membership change was refused; nothing has changed.
    ChangeRefused(ChangeRefusal),
    /// A configuration is committed.
    Configured {
        /// The index of its entry.
        at: Index,
        /// The configuration.
        configuration: Arc<Configuration>,
    },
    /// The leader has begun to transfer leadership.
    HandingOver {
        /// The new leader.
        to: ServerId,
        /// Why the leader transfers leadership.
        why: HandoverReason,
    },
    /// The requested leadership transfer was refused.
    HandoverRefused(HandoverRefusal),
    /// The other server did not take over in time; the leader remains.
    HandoverAborted {
        /// The server that was to take over.
        to: ServerId,
    },
    /// The role, the term or the known leader has changed.
    Became {
        /// The new role.
        role: RoleKind,
        /// The current term.
        term: Term,
        /// The leader that it now follows, if known.
        leader: Option<ServerId>,
        /// The reason.
        why: RoleChangeReason,
    },
    /// The disk of a peer was rolled back to an older copy: the peer lacks entries that it had
    /// acknowledged to this leader. They are sent again.
    RolledBack {
        /// The peer.
        peer: ServerId,
        /// The first entry that the peer has lost.
        first: Index,
        /// The last entry that the peer has lost.
        last: Index,
    },
}

/// Why a server changed its role, its term or its leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum RoleChangeReason {
    /// The server heard from no leader for an election timeout.
    ElectionTimeout,
    /// The leader's process has exited ([`Input::PeerGone`]).
    LeaderEnded,
    /// An operator ordered the server to start an election.
    Forced,
    /// A majority would vote for the server.
    PreVotesWon,
    /// A majority voted for the server.
    VotesWon,
    /// The given peer has a higher term.
    HigherTerm(ServerId),
    /// The server heard from the leader of its term.
    HeardLeader,
    /// The leader received no replies from a quorum in time (check-quorum).
    QuorumLost,
    /// The server voted for the given candidate.
    Voted(ServerId),
    /// The given leader transferred leadership to the server.
    HandedOver(ServerId),
    /// The server is no longer a voter.
    Removed,
    /// The leader's disk or state machine stalled, and no successor took over in time.
    Stalled(HandoverReason),
    /// The server lets the given peer start an election first, to avoid a split vote.
    MadeWay(ServerId),
}

/// Why a leader transfers leadership.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum HandoverReason {
    /// An operator requested it.
    Ordered,
    /// The other server has a higher priority.
    Priority,
    /// The leader is no longer a voter.
    Removed,
    /// The leader's disk has written nothing for an election timeout, while the successor's has.
    DiskStalled,
    /// The leader's state machine has applied nothing for an election timeout, while the
    /// successor's has.
    ApplyStalled,
}

impl std::fmt::Display for RoleChangeReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RoleChangeReason::ElectionTimeout => {
                f.write_str("heard no leader for an election timeout")
            }
            RoleChangeReason::LeaderEnded => f.write_str("the process of its leader has ended"),
            RoleChangeReason::Forced => f.write_str("was told to start an election"),
            RoleChangeReason::PreVotesWon => f.write_str("a majority would vote for it"),
            RoleChangeReason::VotesWon => f.write_str("a majority voted for it"),
            RoleChangeReason::HigherTerm(server) => write!(f, "{server} has a higher term"),
            RoleChangeReason::HeardLeader => f.write_str("heard from the leader"),
            RoleChangeReason::QuorumLost => f.write_str("no quorum answered in time"),
            RoleChangeReason::Voted(candidate) => write!(f, "voted for {candidate}"),
            RoleChangeReason::HandedOver(leader) => write!(f, "{leader} handed over to it"),
            RoleChangeReason::Removed => f.write_str("is no voter any more"),
            RoleChangeReason::Stalled(reason) => write!(f, "{reason}, and nobody took over"),
            RoleChangeReason::MadeWay(candidate) => write!(f, "made way for {candidate}"),
        }
    }
}

impl std::fmt::Display for HandoverReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            HandoverReason::Ordered => "on request",
            HandoverReason::Priority => "a higher priority",
            HandoverReason::Removed => "no voter any more",
            HandoverReason::DiskStalled => "its disk has stalled",
            HandoverReason::ApplyStalled => "its state machine has stalled",
        })
    }
}
