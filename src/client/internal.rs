//! Items of `jangada-client` that the other crates of the workspace need. They are not part of the
//! stable API, and may change in any release.

pub use crate::api::files::{DeletedExt, StatExt};
pub use crate::api::keys::{AccessKeyExt, KeyRequestExt};
pub use crate::api::level::{ClusterLevelExt, MemberLevelExt};
pub use crate::api::locks::HolderExt;
pub use crate::api::machine::{MachineVersionsExt, RestoredExt};
pub use crate::api::uploads::UploadExt;
pub use crate::archive::ClientArchiveExt;
pub use crate::backup::folder::{BackupSourceFolderExt, ClientFolderExt, VerificationExt};
pub use crate::backup::machine_file::{MachineBackupExt, MachineSourceExt};
pub use crate::backup::plan::{ClientRestoreExt, Expired, RestoreOptions, RestorePlan};
pub use crate::backup::remote::{StoreSettings, remote_backup, spooled_content};
pub use crate::backup::source::RemoteContents;
pub use crate::backup::tar::BackupSourceArchiveExt;
pub use crate::backup::{FrameReader, FrameWriter, Names, ReadFolder, WriteFolder};
pub use crate::bucket_rules::{BucketEffects, FileFacts, RuleEffects};
pub use crate::call::{ClientTuningExt, client_in};
pub use crate::doctor::exposure::record_exposure;
pub use crate::doctor::layout_warnings;
pub use crate::environment::{Environment, Socket};
pub use crate::error::{FailureKind, RefusalExt};
pub use crate::forward::{ClientForwardExt, Forwarded};
pub use crate::guard::LockExt;
pub use crate::members::{ClientMembersExt, host_of};
pub use crate::procedure::Procedure;
pub use crate::transport::connection::{Connection as HttpConnection, ResponseBody};
pub use crate::transport::exchange::OtherServer;

pub mod api {
    pub use crate::api::*;
}
