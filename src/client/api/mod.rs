//! What the HTTP client and the HTTP server agree on: the JSON types, ETags and paths.

mod cluster;
mod files;
mod level;

pub use cluster::{ChangeMembers, Member, Membership, NewMember, Priority, Progress, Status};
pub use files::{
    Appended, ChangeEvent, FILES, File, Page, Renamed, Version, encode, etag, file_location,
    file_target, without_verbatim,
};
pub use level::{ClusterLevel, MemberLevel, NewLevel};
