//! Items of `jangada-engine` for use within the jangada workspace. They are not a stable API, and
//! may change in any release.

#[cfg(feature = "tcp")]
pub use crate::client::connection::ConnectionExt;
pub use crate::client::state_machine::StateMachineClientExt;
pub use crate::files::client::ClientExt;
pub use crate::files::client::acquire::ClientAcquireExt;
pub use crate::files::client::answers::ClientAnswersExt;
pub use crate::files::client::buckets::ClientBucketsExt;
pub use crate::files::client::download::{ContentSource, Download};
pub use crate::files::client::guard::ClientGuardExt;
pub use crate::files::client::locks::ClientLocksExt;
pub use crate::files::client::read::ClientReadExt;
pub use crate::files::client::session::ClientSessionExt;
pub use crate::files::client::settings::ClientSettingsExt;
pub use crate::files::client::staged::ClientStagedExt;
pub use crate::files::{LockRequest, Renewal, Tenure, claim_disk, find_damage, recover_files};
pub use crate::messages::StateSummary;
pub use crate::messages::order::{
    Intervention, LinkSet, MESSAGE_KINDS, MeantExt, MessageAction, MessageChoice, MessageFilter,
    OrderExt, Rate, ServersExt, ServiceAction, ServiceCall, TimerAction, text,
};
pub use crate::observe::chronicle::Chronicle;
pub use crate::observe::record::RecorderExt;
#[cfg(any(test, feature = "testing"))]
pub use crate::observe::status::ServerStatusExampleExt;
pub use crate::observe::status::{ClusterStatusExt, ServerStatusExt};
pub use crate::observe::traffic::TrafficExt;
#[cfg(feature = "tcp")]
pub use crate::replica::archive::ReplicaHandleArchiveExt;
#[cfg(feature = "tcp")]
pub use crate::replica::free_space::ReplicaHandleRoomExt;
#[cfg(feature = "tcp")]
pub use crate::replica::on_thread::ReplicaHandleBesideExt;
#[cfg(feature = "tcp")]
pub use crate::replica::{ReplicaExt, ReplicaHandleExt};
pub use crate::runtime::background::Background;
pub use crate::runtime::clock::ClockExt;
pub use crate::runtime::current_thread::{check_outside_runtime, is_in_runtime};
pub use crate::runtime::panic::{Panic, catch_panics, panic_text};
pub use crate::runtime::system::has_local_set;
pub use crate::runtime::virtual_time::VirtualTime;
pub use crate::sandbox::SandboxExt;
pub use crate::seam::controls::{Gate, MachineControls};
pub use crate::seam::disk::{
    Checkpoint, DetachedQuery, EXPORT_PAUSE, ExportedChunks, MachineOpener, OpenMachine, Rebuild,
    Spawner, TemporaryFile, spawn_thread,
};
pub use crate::server::student::{
    StudentCore, StudentInput, StudentState, StudentStep, check_kind_of_servers,
    has_student_servers, use_student_servers,
};
pub use crate::state_machine::base::polls::StateMachineActorExt;

pub mod watch {
    pub use crate::runtime::watch::{Receiver, Sender};
}
