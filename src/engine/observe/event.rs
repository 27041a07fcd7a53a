//! Events are the notable things that happen in a cluster, such as elections, crashes and
//! snapshots.
//!
//! The actors give them to the [`Recorder`](crate::Recorder), where programs can watch them.
//! `trace/` turns them into text.

use std::sync::Arc;

use jangada_invariants::Violation;
use jangada_raft::{
    ChunkId, Configuration, HandoverReason, Index, Position, RoleChangeReason, RoleKind, ServerId,
    Term, Time,
};
use jangada_storage::{Salvage, StorageError, TornTail};

use crate::messages::order::{Order, OrderError};

/// Something that happened, and when.
#[derive(Clone, PartialEq, Debug)]
pub struct Event {
    /// The time since the sandbox, or the server in its own process, was started.
    pub at: Time,
    /// What happened.
    pub kind: EventKind,
}

/// What happened.
#[derive(Clone, PartialEq, Debug)]
pub enum EventKind {
    /// The supervisor was given an order. An [`OrderRefused`](Self::OrderRefused) follows if the
    /// order was not carried out.
    OrderIssued(Order),
    /// The supervisor did not carry out the preceding order.
    OrderRefused(OrderError),
    /// A server has started from what its disk holds.
    Started(ServerId),
    /// A server has crashed, or was stopped gracefully.
    Ended {
        /// The server.
        server: ServerId,
        /// Whether it had time to sync its disk.
        orderly: bool,
    },
    /// A server ended by itself, or cannot start: its disk failed, or is corrupted.
    Failed {
        /// The server.
        server: ServerId,
        /// What is wrong.
        error: StorageError,
    },
    /// A starting server has truncated a torn write that a crash left at the end of its log.
    Torn {
        /// The server.
        server: ServerId,
        /// The data that was truncated.
        tail: TornTail,
    },
    /// A server has changed its role, its term or its leader.
    Became {
        /// The server.
        server: ServerId,
        /// Its role now.
        role: RoleKind,
        /// Its term now.
        term: Term,
        /// The leader it follows.
        leader: Option<ServerId>,
        /// The reason.
        why: RoleChangeReason,
    },
    /// A server learned that a configuration is committed.
    Configured {
        /// The server.
        server: ServerId,
        /// The log index of the configuration's entry.
        at: Index,
        /// The configuration.
        configuration: Arc<Configuration>,
    },
    /// A leader begins to hand over.
    HandingOver {
        /// The leader.
        server: ServerId,
        /// The server that is to take over.
        to: ServerId,
        /// The reason.
        why: HandoverReason,
    },
    /// A leader could not hand over.
    HandoverAborted {
        /// The leader.
        server: ServerId,
        /// The server that was to take over.
        to: ServerId,
    },
    /// A server has taken a snapshot of its own state, which is durable.
    Snapshotted {
        /// The server.
        server: ServerId,
        /// The last entry that the snapshot covers.
        last_included: Position,
    },
    /// A server has replaced its log with the leader's snapshot.
    Installed {
        /// The server.
        server: ServerId,
        /// The last entry that the snapshot covers.
        last_included: Position,
        /// The number of chunks that had to be sent, and the total number of chunks.
        chunks: (u64, u64),
    },
    /// A server's disk had lost a chunk of its snapshot, and the server has fetched a copy.
    Repaired {
        /// The server.
        server: ServerId,
        /// The chunk.
        chunk: ChunkId,
        /// The peer that supplied the chunk. This equals `server` if the copy came from somewhere
        /// other than a peer, such as the archive.
        from: ServerId,
    },
    /// A server has replaced its snapshot with another server's, because its disk had lost a chunk
    /// that no other server had.
    Replaced {
        /// The server.
        server: ServerId,
        /// The last entry that the new snapshot covers.
        last_included: Position,
        /// The other server.
        from: ServerId,
    },
    /// A server with a new disk takes part in bootstrapping the cluster.
    Founded {
        /// The server.
        server: ServerId,
    },
    /// A server with a new disk has recovered its state from a quorum of the other servers. From
    /// now on, it counts towards quorums itself.
    Recovered {
        /// The server.
        server: ServerId,
    },
    /// A leader has found that another server's disk was rolled back to an older copy.
    RolledBack {
        /// The leader.
        server: ServerId,
        /// The other server.
        peer: ServerId,
        /// The first entry that the other server had acknowledged and no longer has.
        first: Index,
        /// The last such entry.
        last: Index,
    },
    /// A new cluster was created from the disk of one server, which is its only member.
    Salvaged {
        /// The server.
        server: ServerId,
        /// What its disk held.
        salvage: Salvage,
    },
    /// A server's state differs from that of the others, and it was taken out of service.
    Diverged {
        /// The server.
        server: ServerId,
        /// The first entry after which the states differ.
        index: Index,
    },
    /// The leader has applied a committed command. A command can be reported twice, if a lagging
    /// server becomes the leader before it has applied that command.
    Applied {
        /// The leader.
        server: ServerId,
        /// The command's index in the log.
        index: Index,
        /// A description of the command, which says if the state machine refused it.
        command: String,
    },
    /// An invariant was violated. Only the first violation is recorded.
    Violated(Violation),
}

impl EventKind {
    /// Returns the server whose data this event shows to be lost or wrong, if there is one.
    pub(crate) fn server_with_loss(&self) -> Option<ServerId> {
        match self {
            // `Backlog` only means that the server gave up waiting for a slow disk.
            Self::Failed { error: StorageError::Backlog { .. }, .. } => None,
            Self::Failed { server, .. }
            | Self::Repaired { server, .. }
            | Self::Replaced { server, .. }
            | Self::Diverged { server, .. }
            | Self::RolledBack { peer: server, .. } => Some(*server),
            _ => None,
        }
    }
}
