//! The seam is the interface between the three actors and a state machine. A state machine
//! implements [`StateMachine`], or the traits of `disk/` if it may block.
//!
//! To Raft, commands are opaque bytes. The file store needs more of its server: a leader must put
//! the time into commands, expire locks, and let deletions through when the disks are full. The
//! actors leave all that to two traits, and never look into a command themselves:
//!
//! | trait | called by | decides |
//! |---|---|---|
//! | [`Admission`] | the `Server` | what enters the log, when, and in which form |
//! | [`Upkeep`] | the `StateMachineActor` | what follows from applied entries as time passes |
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

use jangada_raft::{Entries, Index, MachineName};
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
    pub(crate) is_foreign: IsForeign,
}

/// Chooses the seam for the empty machine with which a server starts.
pub(crate) type ChooseSeam = fn(&dyn StateMachine, &Owner, &SharedStatus, &Recorder) -> Seam;

/// Returns whether appending the entries after the given index would show that the log belongs to a
/// state machine other than the named one. Only the commands of the file store can be recognised.
pub(crate) type IsForeign = fn(MachineName, &dyn Storage, (Index, &Entries)) -> bool;
