//! Items of `jangada-client` that the other crates of the workspace need. They are not part of the
//! stable API, and may change in any release.

pub use crate::backup::later_state::LaterState;
pub use crate::backup::plan::{Expired, RestoreOptions, RestorePlan};
pub use crate::backup::remote::{StoreSettings, remote_backup, spooled_content};
pub use crate::backup::source::RemoteContents;
pub use crate::backup::{FrameReader, FrameWriter, Names, ReadFolder, WriteFolder};
pub use crate::call::client_in;
pub use crate::doctor::exposure::record_exposure;
pub use crate::doctor::{finding_of, layout_warnings};
pub use crate::environment::{Environment, Socket};
pub use crate::error::FailureKind;
pub use crate::forward::Forwarded;
pub use crate::members::host_of;
pub use crate::procedure::{MARKER_PREFIX, Procedure};
pub use crate::rules::effects::{BucketEffects, RuleEffects};
pub use crate::rules::in_batches;
pub use crate::rules::judge::{Facts, apply_rules};
pub use crate::rules::planned;
pub use crate::transport::connection::{Connection as HttpConnection, ResponseBody};
pub use crate::transport::exchange::OtherServer;

pub mod api {
    pub use crate::api::*;
}

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::api::files::{DeletedExt as _, StatExt as _};
    pub use crate::api::keys::{AccessKeyExt as _, KeyRequestExt as _};
    pub use crate::api::level::{ClusterLevelExt as _, MemberLevelExt as _};
    pub use crate::api::locks::HolderExt as _;
    pub use crate::api::machine::{MachineVersionsExt as _, RestoredExt as _};
    pub use crate::api::uploads::UploadExt as _;
    pub use crate::archive::ClientArchiveExt as _;
    pub use crate::backup::corrupted::BackupCorruptionExt as _;
    pub use crate::backup::folder::{
        BackupSourceFolderExt as _, ClientFolderExt as _, VerificationExt as _,
    };
    pub use crate::backup::machine_file::{MachineBackupExt as _, MachineSourceExt as _};
    pub use crate::backup::plan::ClientRestoreExt as _;
    pub use crate::backup::tar::BackupSourceArchiveExt as _;
    pub use crate::call::ClientTuningExt as _;
    pub use crate::cluster::ClientHealthExt as _;
    pub use crate::corruption::ClientCorruptionExt as _;
    pub use crate::doctor::dismissal::ClientDismissalExt as _;
    pub use crate::error::RefusalExt as _;
    pub use crate::forward::ClientForwardExt as _;
    pub use crate::guard::LockExt as _;
    pub use crate::members::ClientMembersExt as _;
    pub use crate::procedure::ClientProcedureExt as _;
    pub use crate::rules::ClientRulesExt as _;
    pub use crate::tokens::ClientScopeExt as _;
}
