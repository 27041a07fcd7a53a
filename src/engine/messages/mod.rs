//! This module defines the messages that the actors send each other. Raft tolerates the loss of a
//! message between servers, but those within one process must arrive.
//!
//! | message | from | to | losing it is |
//! |---|---|---|---|
//! | [`Rpc`], [`PeerAudit`] | server | server | part of the model |
//! | [`TakeOver`] | server | itself | part of the model |
//! | [`PeerGone`] | connections | server | part of the model |
//! | [`CallsQueued`] | call queue | server | a bug: calls wait |
//! | [`Tick`] | the server's timer | server | a bug |
//! | [`Synced`] | the disk's thread | server | a bug |
//! | [`Wake`], [`Campaign`], [`SetTiming`] | supervisor | server | a bug |
//! | [`ByHand`], [`BacksLease`] | supervisor | server | a bug |
//! | [`Observe`], [`AdminCall`], [`TakeSnapshot`], [`End`] | supervisor | server | a bug |
//! | [`Apply`], [`Query`], [`Wake`], [`End`] | server | state machine | a bug |
//! | [`Inspect`], [`SetApplyDelay`] | supervisor | state machine | a bug |
//! | [`Peek`] | sandbox | state machine | a bug |
//! | [`End`] | sandbox | supervisor | a bug |
//! | [`SnapshotRequest`], [`WouldRemove`] | server | state machine | a bug |
//! | [`Applied`], [`SnapshotReply`], [`End`] | state machine | server | a bug |
//! | [`CheckState`] | the handle of a replica | state machine | harmless: it is repeated |
//! | `Report` | the thread of an on-disk state machine | state machine | a bug |

pub(crate) mod call;
pub(crate) mod call_queue;
pub(crate) mod links;
pub(crate) mod order;
pub(crate) mod peer_transport;
pub(crate) mod pending_calls;
pub(crate) mod query_probe;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::Message;
use bytes::Bytes;
use jangada_net::{Attachment, Audit};
use jangada_raft::{
    ChangeRequest, ChunkId, Entries, Index, Options, ServerId, Status, Time, TimeoutNow, Timing,
};
use tokio::sync::oneshot;

use call::Reply;
use order::OrderError;

/// A Raft message from another server. `M` is `RequestVote`, `AppendEntries` or the reply to one;
/// the rarer ones come as a `Message`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Rpc<M> {
    pub(crate) from: ServerId,
    pub(crate) message: M,
    /// The entries of an `AppendEntries`, or a part of a snapshot.
    pub(crate) attachment: Attachment,
}

/// A leader's order to campaign, to be handled after everything else that has arrived. It may have
/// waited while the server was suspended, and a later message may show that the leader has resumed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TakeOver {
    pub(crate) from: ServerId,
    pub(crate) order: TimeoutNow,
}

/// A message from another server about its state or its disk.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PeerAudit {
    pub(crate) from: ServerId,
    pub(crate) audit: Audit,
}

/// An operator's request to the leader. Always answered.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AdminCall {
    pub(crate) request: AdminRequest,
    pub(crate) reply: oneshot::Sender<Result<(), OrderError>>,
}

/// What an [`AdminCall`] asks for.
pub(crate) enum AdminRequest {
    /// Change the members. Answered when the change has begun.
    Change(ChangeRequest),
    /// Hand over to this server, or to the best one. Answered when the handover has begun.
    HandOver(Option<ServerId>),
    /// Hand over before this server ends. Answered when it no longer leads, or could not hand over.
    StepDown,
}

/// Take a snapshot now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TakeSnapshot;

/// What a server asks of its state machine in order to take or restore a snapshot.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum SnapshotRequest {
    /// Begin a snapshot of the current state, at this time.
    Take(Time),
    /// Return the next chunks of it.
    Next,
    /// The snapshot is durable. What it contains need not stay in memory, and neither does what was
    /// removed up to `outdated`.
    Saved {
        /// The last entry of the previous snapshot, if there is one.
        outdated: Option<Index>,
    },
    /// Return the chunks that must be kept at this time even if no snapshot contains them.
    ChunksInUse(Time),
    /// Begin to restore a snapshot that ends with this entry and consists of these chunks.
    Restore(Index, Arc<[ChunkId]>),
    /// The requested chunk to restore; `None` after the last.
    Feed(Option<(ChunkId, Bytes)>),
    /// Discard the state: the disk has lost this chunk of it. The answer is the same as if the
    /// state machine had failed to read the chunk.
    Discard(ChunkId),
    /// The disk has this chunk again, or the server has stopped looking for it.
    Retry(ChunkId),
    /// The server has found no copy of this chunk. Go on without it, until a `Retry` names it.
    GoWithout(ChunkId),
    /// Go on with the state that was `Suspended`, instead of restoring it.
    Resume,
}

/// A state machine's answer to a [`SnapshotRequest`].
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum SnapshotReply {
    /// It has begun a snapshot.
    Began {
        /// The last entry that the snapshot covers; `None` if the state machine has no snapshots.
        index: Option<Index>,
        /// Chunks that must be kept even if no snapshot contains them.
        in_use: BTreeSet<ChunkId>,
    },
    /// The chunks that must be kept even if no snapshot contains them.
    ChunksInUse(BTreeSet<ChunkId>),
    /// The next chunks, if any are ready.
    Chunks {
        /// The bytes of one are missing if it was stored before. A list with bytes takes
        /// the place of the chunks before it that are in it.
        chunks: Vec<(ChunkId, Option<Bytes>)>,
        /// Whether there are no more.
        is_complete: bool,
    },
    /// It needs this chunk to restore the snapshot that ends with this entry; `None` after the
    /// last.
    WantsChunk(Index, Option<ChunkId>),
    /// It has restored the snapshot that ends with this entry.
    Restored(Index),
    /// It cannot complete the snapshot, but keeps running.
    Refused,
    /// The chunks are not a valid snapshot, for this reason.
    Invalid(String),
    /// A chunk of the state cannot be read any more. Nothing is applied or answered until the state
    /// has been restored.
    Lost(ChunkId),
    /// Like `Lost`, but the state remains usable if the chunk cannot be repaired.
    Suspended(ChunkId),
    /// It goes on with the suspended state. It has dropped the entries that it had not applied.
    Resumed,
    /// A query has failed to read this chunk, and waits. The state is intact.
    Unreadable(ChunkId),
    /// It has given up the snapshot, because it could not read this chunk. The state is intact.
    Abandoned(ChunkId),
    /// The disk has lost the chunk with these bytes, but the state machine had them elsewhere.
    Found(Bytes),
    /// A machine that keeps its state on disk has failed for this reason, whatever it was doing.
    Failed(String),
}

/// Client calls wait in the queue.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CallsQueued;

/// Something that timers depend on has changed: a clock, the disk, or the end of a pause.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Wake;

/// The disk has made progress.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Synced;

/// The server's timer has fired.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Tick;

/// Start an election now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Campaign;

/// A change to the Raft core that only a sandbox makes.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub(crate) enum ByHand {
    SetOptions(Options),
    RestartTimer,
    ExpireTimer,
}

/// Asks whether a leader's lease may rely on the server not standing for election.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct BacksLease;

/// The process of this server has ended. If this message is lost, the election comes later.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PeerGone(pub(crate) ServerId);

/// End now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct End;

/// Use these timings from now on.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SetTiming(pub(crate) Timing);

/// Asks a server for an [`Observation`].
#[derive(Message)]
#[rtype(result = "Observation")]
pub(crate) struct Observe;

/// What a server reports about itself.
#[derive(Clone, Debug)]
pub struct Observation {
    /// Its view of the cluster.
    pub raft: Status,
    /// `last_applied`.
    pub applied: Index,
    /// Whether it is getting a snapshot that is newer than its state, from the leader or its own
    /// disk.
    pub catching_up: bool,
}

/// Has a machine on its own thread check its state, and makes the actor look at its gate again.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CheckState;

/// Asks for a summary of the state as it is now, if the machine has one.
#[derive(Message)]
#[rtype(result = "Option<StateSummary>")]
pub(crate) struct Summarize;

/// What an archive needs to know of a state.
#[derive(Clone, Copy, Debug)]
pub struct StateSummary {
    /// The last entry that it includes.
    pub index: Index,
    /// The number of its items.
    pub items: u64,
    /// Their size.
    pub bytes: u64,
    /// A checksum of all that a restore brings back.
    pub checksum: u64,
}

/// Whether a command would remove anything from the state as it is now.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct WouldRemove(pub(crate) Bytes);

/// Apply these committed entries, of which the first has the index `first`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Apply {
    pub(crate) first: Index,
    pub(crate) entries: Entries,
    /// Replies to those who wait for an entry, with its index, ascending.
    pub(crate) replies: Vec<(Index, Reply)>,
    /// Whether the server waits for these entries to be applied.
    /// [`SharedStatus`](crate::seam::shared_status::SharedStatus) shows the progress anyway, and a
    /// message that nobody needs costs the server a turn.
    pub(crate) report: bool,
}

/// The entries that the server waited for have been applied.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Applied;

/// Answer this query as soon as the entry at `index` has been applied.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Query {
    pub(crate) query: Bytes,
    pub(crate) index: Index,
    pub(crate) reply: Reply,
}

/// Asks a state machine for an [`Inspection`].
#[derive(Message)]
#[rtype(result = "Inspection")]
pub(crate) struct Inspect;

/// Asks a state machine a query at once, even if it is paused. The answer has `last_applied`.
#[derive(Message)]
#[rtype(result = "(Index, Bytes)")]
pub(crate) struct Peek(pub(crate) Bytes);

/// What a state machine reports about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Inspection {
    pub(crate) applied: Index,
    pub(crate) digest: [u8; 32],
}

/// How long each batch of entries takes to apply; `None` stalls the state machine.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SetApplyDelay(pub(crate) Option<Duration>);
