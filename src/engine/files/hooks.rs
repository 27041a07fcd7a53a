//! Chooses the hooks of the [seam](crate::seam) for a state machine.

use std::sync::Arc;

use bytes::Bytes;

use crate::files::{FileAdmission, FileUpkeep};
use crate::observe::record::Recorder;
use crate::runtime::clock::Timestamp;
use crate::seam::Seam;
use crate::seam::admission::Admission;
use crate::seam::controls::MachineControls;
use crate::seam::machine::StateMachine;
use crate::seam::owner::Owner;
use crate::seam::shared_status::SharedStatus;

impl Seam {
    /// Chooses the implementations for the empty machine with which a server starts.
    pub(crate) fn choose(
        machine: &dyn StateMachine,
        server: &Owner,
        shared: &SharedStatus,
        recorder: &Recorder,
    ) -> Self {
        if let Some(store) = machine.file_store() {
            let admission = FileAdmission::new(server.cluster, server.clock, shared.clone());
            let upkeep = FileUpkeep::new(store, server.clone(), shared.clone(), recorder.clone());
            return Self { admission: Box::new(admission), upkeep: Some(Box::new(upkeep)) };
        }
        match machine.controls() {
            Some(controls) => Self { admission: Box::new(Typed(controls)), upkeep: None },
            None => Self { admission: Box::new(Plain), upkeep: None },
        }
    }
}

/// The admission of a machine that asks for nothing.
pub(crate) struct Plain;

impl Admission for Plain {}

/// The admission of a typed machine of `jangada-machine`, which rewrites its commands itself.
pub(crate) struct Typed(pub(super) Arc<dyn MachineControls>);

impl Admission for Typed {
    fn rewrite(&self, command: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        self.0.rewrite(command, date)
    }
}
