//! The capacity of a store limits the size of one file, the size of all files, and their number.
//! Unlike the other limits, it is part of the replicated state, and an operator can change it.

use serde::{Deserialize, Serialize};

use super::limits::Limits;

/// How much a store may hold.
///
/// A store has a capacity from the feature level [`ATTRIBUTES`](crate::FeatureLevel::ATTRIBUTES)
/// on, and a [command](crate::Command::SetCapacity) can then change it. Below that level, the
/// fields with the same names in the store's fixed [`Limits`] apply instead.
///
/// When the store reaches the level, those fields become its first capacity. A field that still has
/// the default of `Limits` rises to the higher default of this type. For example, a `file_bytes` of
/// 1 GiB becomes 1 TiB, whereas any other value stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Capacity {
    /// The maximum size of one file, in bytes. Default 1 TiB.
    pub file_bytes: u64,
    /// The maximum total size of all files, uploads and parts, in bytes. Default 16 TiB.
    pub store_bytes: u64,
    /// The maximum number of files. Default ten million.
    pub files: u64,
}

/// How much a store may hold, and how much it holds now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    /// The limits.
    pub capacity: Capacity,
    /// How many files there are.
    pub files: u64,
    /// The total size of all files, uploads and parts, in bytes. A copy counts in full, although it
    /// shares its content with the original.
    pub bytes: u64,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { file_bytes: 1 << 40, store_bytes: 16 << 40, files: 10_000_000 }
    }
}

impl Limits {
    pub(crate) fn capacity(&self) -> Capacity {
        let Self { file_bytes, store_bytes, files, .. } = *self;
        Capacity { file_bytes, store_bytes, files: files as u64 }
    }

    pub(crate) fn set_capacity(&mut self, Capacity { file_bytes, store_bytes, files }: Capacity) {
        self.file_bytes = file_bytes;
        self.store_bytes = store_bytes;
        self.files = usize::try_from(files).unwrap_or(usize::MAX);
    }

    /// Raises each limit that still has its default value to the default of [`Capacity`].
    pub(crate) fn raise_defaults(&mut self) {
        let current = self.capacity();
        let old_default = Self::default().capacity();
        let new_default = Capacity::default();
        let raised = |field: fn(Capacity) -> u64| {
            if field(current) == field(old_default) { field(new_default) } else { field(current) }
        };
        self.set_capacity(Capacity {
            file_bytes: raised(|it| it.file_bytes),
            store_bytes: raised(|it| it.store_bytes),
            files: raised(|it| it.files),
        });
    }
}
