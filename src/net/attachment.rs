//! Servers send each other more than the messages of the Raft core. An [`Attachment`] carries the
//! entries or the snapshot data that such a message only names. [`Audit`] messages compare states,
//! report full disks, and repair lost chunks.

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
    /// The hash of the sender's state after an entry.
    State {
        /// The entry.
        index: Index,
        /// The hash of the state.
        hash: u64,
        /// Whether the receiver must answer even if it has the same state.
        vote: bool,
    },
    /// The sender has the same state after this entry.
    Same(Index),
    /// The sender has another state. The message has the hashes of its state after each of its
    /// latest entries, and the index of the first of these.
    Differs(Index, Arc<[u64]>),
    /// From this entry on, a majority has another state than the receiver.
    Outvoted(Index),
    /// The sender's disk is full, except for the space that it keeps in reserve.
    DiskFull,
    /// A majority of the disks is full, so the log may use the reserved space up to this entry.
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
        /// The snapshot has to cover this entry.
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
