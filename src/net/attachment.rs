//! This module defines what servers send each other besides the messages of the Raft core.
//!
//! A Raft message refers to log entries or snapshot data, but does not contain them. They travel
//! with the message as an [`Attachment`]. [`Audit`] messages are not part of Raft: they compare the
//! servers' states, report full disks, and repair lost snapshot chunks.

use std::sync::Arc;

use bytes::Bytes;
use jangada_raft::{ChunkId, Entries, Index, Position};
use serde::{Deserialize, Serialize};

/// The payload that travels with a Raft message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Attachment {
    /// The message has no payload.
    Empty,
    /// The entries of an `AppendEntries`.
    Entries(Entries),
    /// The part of a snapshot that an `InstallSnapshot` names.
    SnapshotData(Bytes),
}

/// Messages with which servers compare their states, report full disks, and repair what a disk has
/// lost. Any of them may be lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Audit {
    /// The hash of the sender's state after an entry. The leader sends it to compare the servers'
    /// states. A server that has no hash for the leader's entry responds with a `State` for its own
    /// last applied entry.
    State {
        /// The index of the entry.
        index: Index,
        /// The hash of the state.
        hash: u64,
        /// Whether the receiver must answer even if it has the same state. The answer is its vote
        /// on which state is correct, and is unrelated to Raft's elections.
        vote: bool,
    },
    /// Answers `State`: after the entry at this index, the sender's state has the same hash.
    Same(Index),
    /// Answers `State`: the sender's state has a different hash. The fields are an index, and the
    /// sender's state hashes after consecutive recent entries, beginning at that index.
    Differs(Index, Arc<[u64]>),
    /// The leader tells the receiver that, from this entry on, the receiver's state differs from
    /// the state of a majority.
    Outvoted(Index),
    /// The sender's disk is full, except for the space that it keeps in reserve.
    DiskFull,
    /// A majority of the disks is full, so the leader allows the receiver to use its reserved disk
    /// space for the log entries up to this index.
    SpendReserve(Index),
    /// Asks for a chunk of the sender's snapshot, which the sender's disk has lost.
    ChunkWanted(ChunkId),
    /// The bytes of a chunk that the receiver's disk has lost.
    Chunk(Bytes),
    /// The sender does not have the chunk that the receiver's disk has lost.
    NoChunk(ChunkId),
    /// Asks for the list of chunks in the receiver's latest snapshot. The sender must replace its
    /// own snapshot, because its disk has lost a chunk that no other server has.
    SnapshotWanted {
        /// The receiver's snapshot must include the entry at this index.
        covers: Index,
        /// The number of the requested page of the list.
        page: u32,
    },
    /// A page of the list of the chunks of the sender's latest snapshot.
    SnapshotList {
        /// The last entry that the snapshot covers.
        last_included: Position,
        /// The number of the page.
        page: u32,
        /// The contents of the page.
        list: Bytes,
    },
}
