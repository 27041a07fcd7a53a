//! Items of `jangada-engine` for use within the jangada workspace. They are not a stable API, and
//! may change in any release.

pub use crate::background::Background;
pub use crate::caller::{check_outside_runtime, has_local_set, is_in_runtime};
pub use crate::chronicle::Chronicle;
#[cfg(feature = "tcp")]
pub use crate::client::connection::ConnectionExt;
pub use crate::client::state_machine::StateMachineClientExt;
pub use crate::clock::ClockExt;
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
pub use crate::files::client::write::ClientWriteExt;
pub use crate::files::{LockRequest, Renewal, Tenure, claim_disk, find_damage, recover_files};
pub use crate::foreign::{
    ForeignCore, ForeignInput, ForeignState, ForeignStep, check_kind_of_servers,
    has_foreign_servers, use_foreign_servers,
};
pub use crate::messages::StateSummary;
pub use crate::order::{
    Intervention, LinkSet, MESSAGE_KINDS, MeantExt, MessageAction, MessageChoice, MessageFilter,
    OrderExt, Rate, ServersExt, ServiceAction, ServiceCall, TimerAction, text,
};
pub use crate::panic::{Panic, catch_panics, panic_text};
pub use crate::record::RecorderExt;
#[cfg(feature = "tcp")]
pub use crate::replica::archive::ReplicaHandleArchiveExt;
#[cfg(feature = "tcp")]
pub use crate::replica::beside::ReplicaHandleBesideExt;
#[cfg(feature = "tcp")]
pub use crate::replica::room::ReplicaHandleRoomExt;
#[cfg(feature = "tcp")]
pub use crate::replica::{ReplicaExt, ReplicaHandleExt};
pub use crate::sandbox::{SandboxExt, VirtualTime};
pub use crate::state_machine::actor::polls::StateMachineActorExt;
pub use crate::state_machine::{
    Checkpoint, DetachedQuery, EXPORT_PAUSE, ExportedChunks, Gate, MachineControls, MachineOpener,
    OpenMachine, Rebuild, Spawner, TemporaryFile, spawn_thread,
};
#[cfg(any(test, feature = "testing"))]
pub use crate::status::ServerStatusExampleExt;
pub use crate::status::{ClusterStatusExt, ServerStatusExt};
pub use crate::traffic::TrafficExt;

pub mod watch {
    pub use crate::watch::{Receiver, Sender};
}
