//! The limits that are part of the replicated state, and that an operator can change.

use serde::{Deserialize, Serialize};

use super::execute::Files;
use super::limits::Limits;
use super::refusal::Refusal;
use super::reply::{Answer, Reply};

/// The highest limit: sums of a few of them do not overflow.
const HIGHEST: u64 = 1 << 60;

/// How much a store may hold. Below [`ATTRIBUTES`](super::FeatureLevel::ATTRIBUTES), that is what
/// its [`Limits`] say. At that level, those that were left at their defaults rise to the defaults
/// here, and a [command](super::Command::SetCapacity) changes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Capacity {
    /// Bytes of one file. Default 1 TiB.
    pub file_bytes: u64,
    /// Bytes of all files, uploads and parts. Default 16 TiB.
    pub store_bytes: u64,
    /// Files. Default ten million.
    pub files: u64,
}

/// How much a store may hold, and how much it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    /// The limits.
    pub capacity: Capacity,
    /// How many files there are.
    pub files: u64,
    /// Bytes of all files, uploads and parts. A copy counts in full.
    pub bytes: u64,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { file_bytes: 1 << 40, store_bytes: 16 << 40, files: 10_000_000 }
    }
}

impl Limits {
    pub(super) fn capacity(&self) -> Capacity {
        let Self { file_bytes, store_bytes, files, .. } = *self;
        Capacity { file_bytes, store_bytes, files: files as u64 }
    }

    pub(super) fn set_capacity(&mut self, Capacity { file_bytes, store_bytes, files }: Capacity) {
        (self.file_bytes, self.store_bytes) = (file_bytes, store_bytes);
        self.files = usize::try_from(files).unwrap_or(usize::MAX);
    }

    /// Raises what was left at its default to that of a [`Capacity`].
    pub(super) fn raise_defaults(&mut self) {
        let (own, old, new) = (self.capacity(), Self::default().capacity(), Capacity::default());
        let raised = |of: fn(Capacity) -> u64| if of(own) == of(old) { of(new) } else { of(own) };
        self.set_capacity(Capacity {
            file_bytes: raised(|it| it.file_bytes),
            store_bytes: raised(|it| it.store_bytes),
            files: raised(|it| it.files),
        });
    }
}

impl Files {
    pub(super) fn usage(&self) -> Usage {
        let bytes = self.catalogue.bytes() + self.uploads.bytes() + self.multiparts.bytes();
        Usage { capacity: self.limits.capacity(), files: self.catalogue.len() as u64, bytes }
    }

    pub(super) fn set_capacity(
        &mut self,
        file_bytes: Option<u64>,
        store_bytes: Option<u64>,
        files: Option<u64>,
    ) -> Reply {
        let mut given = [file_bytes, store_bytes, files].into_iter().flatten();
        if let Some(limit) = given.find(|limit| !(1..=HIGHEST).contains(limit)) {
            let reason = format!("{limit} is not a limit: choose one from 1 to {HIGHEST}");
            return Err(Refusal::BadValue { reason });
        }
        let old = self.limits.capacity();
        self.limits.set_capacity(Capacity {
            file_bytes: file_bytes.unwrap_or(old.file_bytes),
            store_bytes: store_bytes.unwrap_or(old.store_bytes),
            files: files.unwrap_or(old.files),
        });
        Ok(Answer::Usage(self.usage()))
    }
}
