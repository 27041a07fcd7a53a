//! Each server reports its [`FreeSpace`] to all others, so that a write that would not fit on their
//! disks can be refused in advance.

use serde::{Deserialize, Serialize};

/// How many bytes of large writes fit on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FreeSpace {
    /// The bytes that fit now.
    pub bytes: u64,
    /// At most this many more bytes will fit within seconds, when the space of deleted data is
    /// freed.
    pub freeing: u64,
}
