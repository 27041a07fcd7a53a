//! Keeps the size of every bucket (top-level folder) up to date, so that a quota can be set and
//! checked without visiting the bucket's files.

use std::collections::BTreeMap;

use smol_str::SmolStr;

use crate::protocol::name::FileName;

/// The number of files and their total bytes, for each non-empty bucket. Folder markers, whose
/// names end with `/`, do not count as files.
#[derive(Debug, Default)]
pub(crate) struct BucketSizes(BTreeMap<SmolStr, (u64, u64)>);

impl BucketSizes {
    /// Returns the number of files in a bucket, and their bytes.
    pub(crate) fn of(&self, bucket: &str) -> (u64, u64) {
        self.0.get(bucket).copied().unwrap_or_default()
    }

    /// Accounts for a change in a file's size. `None` means that the file does not exist.
    pub(crate) fn update(&mut self, name: &FileName, before: Option<u64>, after: Option<u64>) {
        let Some(bucket) = bucket_of(name) else { return };
        let count = |size: Option<u64>| u64::from(size.is_some() && !name.as_str().ends_with('/'));
        let (files, bytes) = match self.0.get_mut(bucket) {
            Some(known) => known,
            None => self.0.entry(bucket.into()).or_default(),
        };
        *files = *files - count(before) + count(after);
        *bytes = *bytes - before.unwrap_or(0) + after.unwrap_or(0);
        if (*files, *bytes) == (0, 0) {
            self.0.remove(bucket);
        }
    }
}

/// Returns the bucket (top-level folder) of a file, if it is in one.
pub(crate) fn bucket_of(name: &FileName) -> Option<&str> {
    let name = name.as_str();
    name.bytes().position(|byte| byte == b'/').map(|end| &name[..end])
}
