//! Items of `jangada-archive` that the other crates of the workspace need. They are not part of the
//! stable API, and may change in any release.

pub use crate::format::{Archive, Key};
#[cfg(feature = "fuzzing")]
pub use crate::fuzzing::objects;
pub use crate::predecessors::{Predecessors, is_most_of};
pub use crate::read::{Chunks, Files, Point, Points, batches, intact_extents};
pub use crate::store::{
    Bucket, Credentials, Listing, Location, MemoryBucket, Pending, RetryTimeouts, Retrying,
    SILENCE, open_bucket,
};
pub use crate::write::{Archiver, BLOB_BYTES, Export, Plan, Progress, Retention};
