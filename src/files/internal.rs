//! The other crates of the workspace need these items of `jangada-files`. They are not part of the
//! public API, and may change in any release.

pub use crate::content::checksum;
pub use crate::protocol::attributes::is_playable;
pub use crate::protocol::author::Author;
pub use crate::protocol::bucket::{DELETED, is_bucket_name};
pub use crate::protocol::corruption::{
    Dependency, UnreadableTail, appends, dependencies, joined_parts, queries_before_append,
    reuses_bytes,
};
pub use crate::protocol::envelope::{timed, without_author, without_scope};
pub use crate::protocol::escape::is_control;
pub use crate::protocol::limits::{LARGE_CHUNK_BYTES, MAX_AGES, MAX_EXPIRED};
pub use crate::protocol::logged::{
    LoggedRequest, Sample, expiry_by_rules_of, expiry_of, request_of, sample_of,
};
pub use crate::protocol::operation::{
    command_of, expire_by_rules, expire_locks, expire_multiparts, keeps_time, may_date_in,
    open_session_at, raise_level, raised_level, renews, repair_tail, report_ages, reports_ages,
    with_cluster, with_stand_in,
};
pub use crate::protocol::page::PageQuery;
pub use crate::protocol::query::{awaited_turn, reads_tokens};
pub use crate::protocol::reply::encode as encode_reply;
pub use crate::protocol::scope::Scope;
pub use crate::protocol::tags::{MAX_BUCKET_TAGS, MAX_TAGS, check_tags};
pub use crate::protocol::tokens::{MAX_ROLES_BYTES, TokenId};
pub use crate::protocol::traffic::{SessionSerial, Traffic};
#[cfg(any(test, feature = "fuzzing"))]
pub use crate::snapshot::snapshot;
pub use crate::snapshot::{
    Corruption, DescribedPieces, Losses, begins_snapshot, block_without_contents, files_of_block,
    files_with_tail, pieces_of_large_contents, stand_in_for_block, tails_of_block,
};
pub use crate::store::FileStoreExt;
pub use crate::store::archived::ArchivedFile;
pub use crate::store::expiry::Sweep;
pub use crate::tables::session;

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::protocol::declined::RefusalExt as _;
    pub use crate::protocol::listing::FolderExt as _;
    pub use crate::protocol::public_access::BucketSettingsExt as _;
    pub use crate::protocol::reply::AnswerExt as _;
    pub use crate::snapshot::FileStoreSnapshotExt as _;
    pub use crate::snapshot::restore::RestoreExt as _;
    pub use crate::store::FileStoreExt as _;
    pub use crate::store::archived::FileStoreArchiveExt as _;
    pub use crate::store::cleanup::FileStoreCleanupExt as _;
    pub use crate::store::corruption::FileStoreCorruptionExt as _;
    pub use crate::store::expiry::FileStoreExpiryExt as _;
}
