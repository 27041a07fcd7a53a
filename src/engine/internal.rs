//! The other crates of the workspace need these items of `jangada-engine`. They are not promised to
//! programs, and may change in any release.

pub use crate::background::Background;
pub use crate::caller::{check_outside_runtime, has_local_set, is_in_runtime};
pub use crate::chronicle::Chronicle;
pub use crate::files::{LockRequest, Renewal, Tenure, claim_disk, find_damage, recover_files};
pub use crate::order::{
    Intervention, LinkSet, MESSAGE_KINDS, MessageAction, MessageChoice, MessageFilter, Rate,
    TimerAction, text,
};
pub use crate::panic::{Panic, catch_panics, panic_text};
pub use crate::sandbox::VirtualTime;
pub use crate::state_machine::{
    Checkpoint, ExportedChunks, Gate, MachineControls, MachineOpener, OpenMachine, Spawner,
    TemporaryFile, spawn_thread,
};

pub mod watch {
    pub use crate::watch::{Receiver, Sender};
}
