//! This module defines the messages that the actors send each other. Raft tolerates the loss of a
//! message between servers, but messages within one process must arrive.
//!
//! | message | from | to | losing it is |
//! |---|---|---|---|
//! | [`Rpc`], [`PeerAudit`] | server | server | tolerated by design |
//! | [`TakeOver`] | server | itself | tolerated by design |
//! | [`PeerGone`] | connections | server | tolerated by design |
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
//!
//! In the table, "state machine" is the actor that applies a server's committed entries. The
//! *supervisor* is the actor that controls the servers of a *sandbox*, a whole cluster in one
//! process. A *replica* is a server in its own process.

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

/// A Raft message from another server. `M` is `RequestVote`, `AppendEntries` or one of their
/// replies. For the rarer kinds, `M` is the Raft core's enum `Message`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Rpc<M> {
    pub(crate) from: ServerId,
    pub(crate) message: M,
    /// The entries of an `AppendEntries`, or a part of a snapshot.
    pub(crate) attachment: Attachment,
}

/// A `TimeoutNow`, with which a leader asks this server to take over the leadership.
///
/// A `TimeoutNow` may be stale, for example if it waited while the server was suspended. A later
/// message in the mailbox may then show that the leader has given up the handover, and leads on. So
/// the server does not act on a `TimeoutNow` at once. It resends it to itself as a `TakeOver`,
/// which it handles after everything else in its mailbox.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TakeOver {
    pub(crate) from: ServerId,
    pub(crate) order: TimeoutNow,
}

/// An *audit* from another server: a message outside Raft, with which servers compare their states,
/// report full disks and repair lost data.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PeerAudit {
    pub(crate) from: ServerId,
    pub(crate) audit: Audit,
}

/// An operator's request to the leader. The server always sends a response to `reply`.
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
    /// Hand the leadership over to the given server, or with `None` to the most suitable server.
    /// Answered when the handover has begun.
    HandOver(Option<ServerId>),
    /// Hand over before this server shuts down. Answered when the server is no longer the leader,
    /// or the handover has failed.
    StepDown,
}

/// Take a snapshot now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TakeSnapshot;

/// What a server asks of its state machine in order to take or restore a snapshot.
///
/// A snapshot is a sequence of *chunks*, each identified by its hash. The state machine produces
/// and consumes the chunks, and the server stores them. The state machine responds with a
/// `SnapshotReply`. There are three conversations:
///
/// - **Taking a snapshot.** The server sends `Take`, and gets `Began`. It then sends `Next`, and
///   gets `Chunks`, until the snapshot is complete. Once the snapshot is durable, it sends `Saved`.
/// - **Restoring a snapshot.** The server sends `Restore`. The state machine asks for one chunk at
///   a time with `WantsChunk`, and the server supplies it with `Feed`. The last reply is
///   `Restored`.
/// - **Repairing a chunk.** A state machine may leave large data in its snapshot, and read it from
///   the disk on demand. If such a read fails, it reports `Lost`, `Suspended`, `Unreadable` or
///   `Abandoned`, depending on what needed the chunk. The server then searches for a copy.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum SnapshotRequest {
    /// Begin a snapshot of the current state. The field is the current time.
    Take(Time),
    /// Return the next chunks of the snapshot that is being taken.
    Next,
    /// The snapshot is durable. The state machine may evict the snapshot's contents from memory,
    /// and forget any data that was deleted by the entries up to `outdated`.
    Saved {
        /// The last entry of the previous snapshot, if there is one.
        outdated: Option<Index>,
    },
    /// Return the chunks that must be kept even if no snapshot contains them: those of deleted data
    /// that is still being read. The field is the current time.
    ChunksInUse(Time),
    /// Begin to restore a snapshot. The fields are the index of the last entry that it covers, and
    /// its chunks.
    Restore(Index, Arc<[ChunkId]>),
    /// Restore this chunk, which the state machine asked for with `SnapshotReply::WantsChunk`.
    /// `None` means that all chunks have been fed.
    Feed(Option<(ChunkId, Bytes)>),
    /// Discard the state, because the disk has lost this chunk of it. The state machine replies
    /// with `SnapshotReply::Lost`, as if it had failed to read the chunk itself.
    Discard(ChunkId),
    /// Try again to read this chunk. Either the disk has it again, or the server has stopped
    /// looking for a copy.
    Retry(ChunkId),
    /// The server has found no copy of this chunk. Go on without it, until a `Retry` names it.
    GoWithout(ChunkId),
    /// Continue with the state that was reported as [`SnapshotReply::Suspended`], instead of
    /// restoring a snapshot.
    Resume,
}

/// A state machine's answer to a [`SnapshotRequest`].
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum SnapshotReply {
    /// The state machine has begun a snapshot.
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
        /// The ID and the bytes of each chunk. The bytes are `None` if the chunk is already stored.
        ///
        /// A large snapshot groups its chunks under *lists*, which are chunks that hold the IDs of
        /// other chunks. A new list comes with its bytes, right after the chunks that it refers to,
        /// and takes their place in the snapshot's sequence of IDs.
        chunks: Vec<(ChunkId, Option<Bytes>)>,
        /// Whether these are the last chunks of the snapshot.
        is_complete: bool,
    },
    /// The state machine needs the next chunk of the snapshot that it is restoring. The fields are
    /// the snapshot's last index, and the chunk's ID. The ID is `None` after the last chunk, and
    /// the server then responds with `Feed(None)`.
    WantsChunk(Index, Option<ChunkId>),
    /// The state machine has restored the snapshot that ends with this entry.
    Restored(Index),
    /// The state machine cannot complete the snapshot, but keeps running.
    Refused,
    /// The chunks are not a valid snapshot, for this reason.
    Invalid(String),
    /// A chunk of the state cannot be read any more. Nothing is applied or answered until the state
    /// has been restored.
    Lost(ChunkId),
    /// Like `Lost`, but the state machine keeps its state. If the chunk cannot be repaired, the
    /// server can send `SnapshotRequest::Resume` to continue with that state.
    Suspended(ChunkId),
    /// The state machine continues with the suspended state, and has dropped the entries that it
    /// had not applied.
    Resumed,
    /// A query has failed to read this chunk, and waits. The state is intact.
    Unreadable(ChunkId),
    /// The state machine has abandoned the snapshot, because it could not read this chunk. The
    /// state is intact.
    Abandoned(ChunkId),
    /// The bytes of a chunk that the disk has lost, and of which the state machine had a copy.
    Found(Bytes),
    /// An on-disk state machine has failed for this reason. This reply can arrive at any time.
    Failed(String),
}

/// Tells a server that client calls are waiting in its `CallQueue`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CallsQueued;

/// Tells an actor to check its timers, because a clock or the disk has changed, or a pause has
/// ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Wake;

/// Tells a server that its disk has made progress, so that more writes may be durable.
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

/// A manual change to a server's Raft core, which only the orders of a sandbox make.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub(crate) enum ByHand {
    /// Replace the options of the Raft core.
    SetOptions(Options),
    /// Restart the election timer, with a new random timeout.
    RestartTimer,
    /// Make the election timer expire now.
    ExpireTimer,
}

/// Asks whether this server must not start an election yet, because of a leader's *lease*. During a
/// lease, the leader serves reads without asking its followers, and relies on them to elect no
/// other leader.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct BacksLease;

/// Tells a server that the process of the given peer has ended. If the peer was the leader, an
/// election can then start early. Losing this message only delays that election.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PeerGone(pub(crate) ServerId);

/// Tells an actor to stop now.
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
    /// The server's view of the cluster.
    pub raft: Status,
    /// The index of the last entry that its state machine has applied (`last_applied`).
    pub applied: Index,
    /// Whether the server is loading a snapshot that is newer than its state, from the leader or
    /// from its own disk.
    pub catching_up: bool,
}

/// Makes an on-disk state machine, which runs on its own thread, verify its state for its `Gate`.
///
/// The gate holds back entries and clients until the state is known to be right, because the
/// program may have changed since the last start. On this message, the actor also resumes any work
/// that the gate no longer holds back.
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
    /// The last entry that the state includes.
    pub index: Index,
    /// The number of items in the state.
    pub items: u64,
    /// The total size of those items.
    pub bytes: u64,
    /// A checksum of everything that a restore would bring back.
    pub checksum: u64,
}

/// Asks a state machine whether this command would remove anything from the state as it is now.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct WouldRemove(pub(crate) Bytes);

/// Apply these committed entries, of which the first has the index `first`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Apply {
    pub(crate) first: Index,
    pub(crate) entries: Entries,
    /// The clients that wait for the results of these entries, each with its entry's index, in
    /// ascending order.
    pub(crate) replies: Vec<(Index, Reply)>,
    /// Whether the server wants an [`Applied`] message after these entries.
    /// [`SharedStatus`](crate::seam::shared_status::SharedStatus) shows the progress anyway, so an
    /// unneeded message would only wake the server for nothing.
    pub(crate) report: bool,
}

/// Tells a server that the entries of an `Apply` with `report` set have been applied.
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

/// Runs a query at once, even if the state machine is paused. The result includes the index of the
/// last applied entry.
#[derive(Message)]
#[rtype(result = "(Index, Bytes)")]
pub(crate) struct Peek(pub(crate) Bytes);

/// What a state machine reports about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Inspection {
    pub(crate) applied: Index,
    pub(crate) digest: [u8; 32],
}

/// Sets how long each batch of entries takes to apply; `None` stalls the state machine.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SetApplyDelay(pub(crate) Option<Duration>);
