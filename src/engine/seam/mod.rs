//! The seam is the interface between the three actors, which work with any state machine, and the
//! file store.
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
//! [`Seam::choose`] picks the implementations when a server is launched. A test in
//! `tests/architecture` fails if one of the actors accesses the file store in another way.

pub(crate) mod admission;
pub(crate) mod controls;
pub(crate) mod disk;
pub(crate) mod feature_level;
pub(crate) mod machine;
pub(crate) mod owner;
pub(crate) mod shared_status;
mod upkeep;

pub(crate) use admission::{Admission, ReserveClaim};
pub(crate) use upkeep::{Treatment, Upkeep};

/// What the two actors of one server do for its kind of state machine.
pub(crate) struct Seam {
    pub(crate) admission: Box<dyn Admission>,
    /// `None` for a machine that needs no upkeep, so that applying an entry costs it no call.
    pub(crate) upkeep: Option<Box<dyn Upkeep>>,
}
