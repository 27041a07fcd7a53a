//! Chooses the hooks through which the actors call code that is specific to one state machine.
//!
//! The hooks are two traits of the [seam](crate::seam), which is the interface between the actors
//! and a state machine. `Admission` decides which commands enter the log, and `Upkeep` proposes
//! background work. There are three cases:
//!
//! - The file store implements both traits.
//! - A *typed machine*, which is a custom state machine built with `jangada-machine`, only rewrites
//!   its commands before they enter the log.
//! - Any other state machine gets the default `Admission`, and no `Upkeep`.

use std::sync::Arc;

use bytes::Bytes;

use super::admission::FileAdmission;
use super::corruption::stand_in_for;
use super::identity::Evidence;
use super::upkeep::FileUpkeep;
use crate::observe::record::Recorder;
use crate::runtime::clock::Timestamp;
use crate::seam::admission::Admission;
use crate::seam::controls::MachineControls;
use crate::seam::machine::StateMachine;
use crate::seam::owner::Owner;
use crate::seam::shared_status::SharedStatus;
use crate::seam::{Seam, Upkeep};

/// Returns the hooks that suit `machine`, the still empty state machine of a starting server.
/// `server` is the handle through which the hooks read that server's clocks and propose commands.
pub(crate) fn choose_seam(
    machine: &dyn StateMachine,
    server: &Owner,
    shared: &SharedStatus,
    recorder: &Recorder,
) -> Seam {
    let (admission, upkeep): (Box<dyn Admission>, Option<Box<dyn Upkeep>>) =
        match (machine.file_store(), machine.controls()) {
            (Some(store), _) => {
                let admission = FileAdmission::new(server.cluster, server.clock, shared.clone());
                let upkeep =
                    FileUpkeep::new(store, server.clone(), shared.clone(), recorder.clone());
                (Box::new(admission), Some(Box::new(upkeep)))
            }
            // A typed machine is recognised by its `controls`, through which it rewrites commands.
            (None, Some(controls)) => (Box::new(Typed(controls)), None),
            (None, None) => (Box::new(Plain), None),
        };

    // All three cases share the test for log entries that a different state machine has written.
    // Only the file store ever needs a stand-in.
    Seam { admission, upkeep, is_foreign: Evidence::speaks_against, stand_in: stand_in_for }
}

/// The default admission, for a state machine that has no hooks of its own.
struct Plain;

impl Admission for Plain {}

/// The admission of a typed machine of `jangada-machine`, which rewrites its commands itself.
struct Typed(Arc<dyn MachineControls>);

impl Admission for Typed {
    fn rewrite(&self, command: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        self.0.rewrite(command, date)
    }
}
