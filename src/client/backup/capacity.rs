//! Adds up the files and bytes that a restore will write, so that a server can check whether they
//! fit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jangada_files::FileName;

use super::BackupEntry;
use crate::api::Growth;
use crate::rules::judge::bucket_of;

/// The most buckets that a request names, because its size is limited. The buckets that grow most
/// are named. The others count towards the limits of the store, but are not checked against their
/// quotas.
const MAX_BUCKETS: usize = 2000;

/// Returns how much the store grows when the `stored` files are written. `replaced` has the sizes
/// of the existing files that they overwrite, by name.
pub(super) fn growth_by(stored: &[&BackupEntry], replaced: &BTreeMap<&str, u64>) -> Growth {
    let mut growth = Growth::default();
    let mut bytes = BTreeMap::<&str, i128>::new();
    let mut contents = BTreeSet::new();
    for file in stored {
        let old_size = replaced.get(file.name.as_str()).copied();
        growth.files += u64::from(old_size.is_none());
        growth.largest = growth.largest.max(file.size);
        // Equal contents take disk space only once.
        if contents.insert(&file.hash) {
            growth.disk_bytes = growth.disk_bytes.saturating_add(file.size);
        }

        let added = i128::from(file.size) - i128::from(old_size.unwrap_or(0));
        *bytes.entry(bucket_of(&file.name).unwrap_or_default()).or_default() += added;
    }

    let mut bytes = Vec::from_iter(bytes);
    bytes.sort_by_key(|(_, added)| Reverse(*added));
    for (rank, (bucket, added)) in bytes.into_iter().enumerate() {
        // The empty name collects the growth of all buckets that the request does not name.
        let is_named = rank < MAX_BUCKETS && bucket.len() <= FileName::MAX_BUCKET_BYTES;
        let name = if is_named { bucket } else { "" };
        let sum = growth.bytes.entry(name.to_owned()).or_default();
        *sum = sum.saturating_add(added.clamp(0, u64::MAX.into()) as u64);
    }
    growth
}
