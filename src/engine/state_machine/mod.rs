//! Runs a server's copy of the replicated [`StateMachine`](crate::StateMachine).
//!
//! `actor/` has the [`StateMachineActor`], which applies committed entries and responds to clients.
//! `disk/` has the worker for state machines that may block, and `controls.rs` has what a server
//! can ask such a state machine without waiting for it.

pub(crate) mod actor;
mod controls;
mod disk;
pub(crate) mod progress;

pub(crate) use actor::Owner;
pub use actor::StateMachineActor;
pub use controls::{Gate, MachineControls};
pub use disk::{
    Checkpoint, DetachedQuery, EXPORT_PAUSE, ExportedChunks, MachineOpener, OpenMachine, Rebuild,
    Spawner, TemporaryFile, spawn_thread,
};
pub(crate) use disk::{MachineHome, SandboxHome};
