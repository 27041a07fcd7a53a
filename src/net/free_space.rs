//! Each server reports its [`FreeSpace`] to all others, so that a write that would not fit on their
//! disks can be refused in advance.

use serde::{Deserialize, Serialize};

/// The space that a server's disk has left for large writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FreeSpace {
    /// The bytes that fit now.
    pub bytes: u64,
    /// An upper bound on the additional bytes that will fit within seconds, once the space of
    /// deleted data has been reclaimed.
    pub freeing: u64,
}
