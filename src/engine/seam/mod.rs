//! The *seam* is the interface between the engine's actors and a state machine. A state machine
//! implements [`StateMachine`], or the traits of `disk/` if it may block.
//!
//! To Raft, commands are opaque bytes. The file store needs more of its server: a leader must put
//! the time into commands, expire locks, and let deletions through when the disks are full. The
//! actors leave all that to two traits, and never look into a command themselves:
//!
//! | trait | called by | decides |
//! |---|---|---|
//! | [`Admission`] | the `Server` | what enters the log, when, and in which form |
//! | [`Upkeep`] | the `StateMachineActor` | which background work is due, such as expiring locks |
//!
//! A sandbox or a replica passes the implementations in, so the actors do not depend on `files/`.

pub(crate) mod admission;
pub(crate) mod controls;
pub(crate) mod disk;
pub(crate) mod feature_level;
pub(crate) mod machine;
pub(crate) mod owner;
pub(crate) mod shared_status;
mod upkeep;

use bytes::Bytes;
use jangada_raft::{ChunkId, Entries, Index, MachineName};
use jangada_storage::Storage;

use crate::observe::record::Recorder;
pub(crate) use admission::{Admission, ReserveClaim};
use machine::StateMachine;
use owner::Owner;
use shared_status::SharedStatus;
pub(crate) use upkeep::{Treatment, Upkeep};

/// The hooks that a server and its state machine actor use for one kind of state machine.
pub(crate) struct Seam {
    pub(crate) admission: Box<dyn Admission>,
    /// `None` for a machine that needs no upkeep, so that applying an entry costs it no call.
    pub(crate) upkeep: Option<Box<dyn Upkeep>>,
    /// Detects entries that were written for a different state machine.
    pub(crate) is_foreign: IsForeign,
    pub(crate) stand_in: StandIn,
}

/// A function that builds the right hooks for a starting server, given its empty state machine.
pub(crate) type ChooseSeam = fn(&dyn StateMachine, &Owner, &SharedStatus, &Recorder) -> Seam;

/// A function that detects entries of a different state machine. It takes the name of this server's
/// machine, the storage with the log, and new entries along with the index that they follow.
///
/// It returns `true` if the log, with those entries appended, would belong to a machine other than
/// the named one. It can only tell whether or not commands are those of the file store.
pub(crate) type IsForeign = fn(MachineName, &dyn Storage, (Index, &Entries)) -> bool;

/// A function that returns what a restore can use in place of a corrupted chunk, if enough of that
/// chunk is intact.
pub(crate) type StandIn = fn(&dyn Storage, ChunkId) -> Option<Bytes>;
