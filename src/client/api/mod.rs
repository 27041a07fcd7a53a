//! What the HTTP client and the HTTP server agree on: the JSON types, ETags and paths.

mod cluster;
mod files;
mod keys;
mod level;
mod locks;

pub use cluster::{ChangeMembers, Member, Membership, NewMember, Priority, Progress, Status};
pub use files::{
    Appended, ChangeEvent, FILES, File, Page, Renamed, Stat, Version, encode, encode_path, etag,
    file_location, file_target, without_verbatim,
};
pub use keys::{AccessKey, AccessKeys, KEYS, KeyRequest};
pub use level::{ClusterLevel, MemberLevel, NewLevel};
pub use locks::{Holder, IF_LOCK, LOCKS, MAX_VALUE_BYTES, RELEASE, RENEW};
