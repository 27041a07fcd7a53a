//! Items of `jangada-engine` for use within the jangada workspace. They are not a stable API, and
//! may change in any release.

pub use crate::files::client::confine;
pub use crate::files::client::download::{ContentSource, Download};
pub use crate::files::client::memory::ChunkMemory;
pub use crate::files::{LockRequest, Renewal, Tenure, claim_disk, find_corruption, recover_files};
pub use crate::messages::StateSummary;
pub use crate::messages::order::{
    Intervention, LinkSet, MESSAGE_KINDS, MessageAction, MessageChoice, MessageFilter, Rate,
    ServiceAction, ServiceCall, TimerAction, text,
};
pub use crate::observe::chronicle::Chronicle;
pub use crate::runtime::background::Background;
pub use crate::runtime::clock_history::ClockHistory;
pub use crate::runtime::current_thread::{check_outside_runtime, is_in_runtime};
pub use crate::runtime::offload::{OffloadedHasher, RunBlocking};
pub use crate::runtime::panic::{Panic, catch_panics, panic_text};
pub use crate::runtime::system::has_local_set;
pub use crate::runtime::virtual_time::VirtualTime;
pub use crate::sandbox::SandboxExt;
pub use crate::seam::controls::{Gate, MachineControls};
pub use crate::seam::disk::{
    Checkpoint, DetachedQuery, EXPORT_PAUSE, ExportedChunks, MachineOpener, OpenMachine, Rebuild,
    Spawner, TemporaryFile, spawn_thread,
};
#[cfg(feature = "tcp")]
pub use crate::server::lend::OUTDATED_SNAPSHOT;
pub use crate::server::student::{
    StudentCore, StudentInput, StudentState, StudentStep, check_kind_of_servers,
    has_student_servers, use_student_servers,
};

pub mod watch {
    pub use crate::runtime::watch::{Receiver, Sender};
}

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    #[cfg(feature = "tcp")]
    pub use crate::client::connection::ConnectionExt as _;
    pub use crate::client::state_machine::StateMachineClientExt as _;
    pub use crate::files::client::ClientExt as _;
    pub use crate::files::client::acquire::ClientAcquireExt as _;
    pub use crate::files::client::answers::ClientAnswersExt as _;
    pub use crate::files::client::buckets::ClientBucketsExt as _;
    pub use crate::files::client::corruption::ClientCorruptionExt as _;
    pub use crate::files::client::guard::ClientGuardExt as _;
    pub use crate::files::client::locks::ClientLocksExt as _;
    pub use crate::files::client::read::ClientReadExt as _;
    pub use crate::files::client::session::ClientSessionExt as _;
    pub use crate::files::client::settings::ClientSettingsExt as _;
    pub use crate::files::client::staged::ClientStagedExt as _;
    pub use crate::messages::order::{MeantExt as _, OrderExt as _, ServersExt as _};
    pub use crate::observe::record::RecorderExt as _;
    #[cfg(any(test, feature = "testing"))]
    pub use crate::observe::status::ServerStatusExampleExt as _;
    pub use crate::observe::status::{ClusterStatusExt as _, ServerStatusExt as _};
    pub use crate::observe::traffic::TrafficExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::replica::archive::ReplicaHandleArchiveExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::replica::free_space::ReplicaHandleFreeSpaceExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::replica::on_thread::ReplicaHandleBesideExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::replica::{ReplicaExt as _, ReplicaHandleExt as _};
    pub use crate::runtime::clock::ClockExt as _;
    pub use crate::sandbox::SandboxExt as _;
    pub use crate::state_machine::base::polls::StateMachineActorExt as _;
}
