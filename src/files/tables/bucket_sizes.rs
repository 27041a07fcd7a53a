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
    /// Returns the number of files in a bucket, and their total size in bytes.
    pub(crate) fn of(&self, bucket: &str) -> (u64, u64) {
        self.0.get(bucket).copied().unwrap_or_default()
    }

    /// Accounts for a change in a file's size, from `before` to `after`. A size of `None` means
    /// that the file does not exist, so `before` is `None` for a creation, and `after` for a
    /// deletion.
    pub(crate) fn update(&mut self, name: &FileName, before: Option<u64>, after: Option<u64>) {
        let Some(bucket) = bucket_of(name) else { return };
        let is_folder_marker = name.as_str().ends_with('/');
        let file_count = |size: Option<u64>| u64::from(size.is_some() && !is_folder_marker);

        // Try `get_mut` first, because `entry` needs an owned copy of the bucket's name.
        let (files, bytes) = match self.0.get_mut(bucket) {
            Some(totals) => totals,
            None => self.0.entry(bucket.into()).or_default(),
        };
        *files = *files - file_count(before) + file_count(after);
        *bytes = *bytes - before.unwrap_or(0) + after.unwrap_or(0);

        if *files == 0 && *bytes == 0 {
            self.0.remove(bucket);
        }
    }
}

/// Returns the bucket (top-level folder) of a file, if it is in one.
pub(crate) fn bucket_of(name: &FileName) -> Option<&str> {
    let name = name.as_str();
    name.bytes().position(|byte| byte == b'/').map(|end| &name[..end])
}
