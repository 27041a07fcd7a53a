//! The JSON types, paths and ETags of the HTTP API. The client and the server both use these
//! definitions, so they cannot disagree, and the OpenAPI document is generated from them.

mod archive;
pub mod attributes;
mod author;
pub mod blocks;
pub(crate) mod buckets;
mod checkup;
mod cluster;
pub(crate) mod files;
mod incidents;
pub(crate) mod keys;
pub(crate) mod level;
mod limits;
pub(crate) mod locks;
pub(crate) mod machine;
mod missing_data;
mod percent_encoding;
mod plan;
mod recovery;
mod tokens;
pub(crate) mod uploads;

pub use archive::{ARCHIVE, ArchivePoint, ArchiveStatus, PointProgress, PointRequest};
pub use author::Author;
pub use buckets::{BUCKETS, BucketPage, NewTags};
pub use checkup::{
    CHECKUP, Checkup, CorruptedFiles, DiskHealth, PostponedExpiry, RecentIncidents, SERVERS,
};
pub use cluster::{
    ChangeMembers, Member, Membership, NewMember, Overview, Priority, Progress, Status,
};
pub(crate) use files::without_verbatim;
pub use files::{
    ATTRIBUTES, Appended, AttributedChange, COPY, ChangeEvent, DELETE, Deleted, FILES, File,
    FilePart, Names, Page, Renamed, Stat, VERIFIED_BYTES, Version, encode_path, etag,
    file_location, file_target,
};
pub use incidents::{DISMISS, Dismissal, Incident, IncidentKind};
pub use jangada_files::internal::is_bucket_name;
pub use keys::{
    AccessKey, AccessKeys, KEYS, KeyRequest, Link, LinkRequest, check_credential_name, is_bucket,
};
pub use level::{ClusterLevel, MemberLevel, NewLevel};
pub use limits::{LIMITS, NewLimits, StoreLimits};
pub(crate) use locks::RELEASE;
pub use locks::{Holder, HolderPage, IF_LOCK, LOCKS, MAX_VALUE_BYTES, RENEW};
pub use machine::{MACHINE, MachineVersions, MemberVersion, NewVersion, Restored};
pub(crate) use machine::{MACHINE_BACKUP, MACHINE_RESTORE, MACHINE_UPGRADE};
pub use missing_data::{DATA_MISSING, DATA_MISSING_REMEDY, NOT_RESTORED, RESTORE, RESTORE_MARKER};
pub use percent_encoding::encode;
pub use plan::{
    Expiry, Growth, MAX_PLAN_BYTES, PLAN, Plan, PlanRequest, PlannedFile, PlannedRefusal, Verdict,
};
pub use recovery::{
    OWNER, PROCEDURES, ProcedureList, ProcedureUpdate, RESTORE_PROCEDURE, RESTORES, REVOCATIONS,
    Revocations,
};
pub use tokens::{
    CREDENTIALS, Credentials, NewToken, PREFIX_ROLE, TOKENS, TokenInfo, TokenList, prefix_role,
};
pub(crate) use uploads::BEGIN;
pub use uploads::{Mark, Part, Parts, UPLOAD, UPLOADS, Upload, UploadPage};
