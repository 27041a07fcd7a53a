//! Adds up the files and bytes that a restore will write, so that a server can check whether they
//! fit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jangada_files::FileName;

use super::BackupEntry;
use crate::api::Growth;
use crate::rules::judge::bucket_of;

/// The most buckets whose growth is reported separately, because the request to the server has a
/// size limit. The buckets that grow most are chosen. The growth of the remaining buckets still
/// counts towards the limits of the store, but is not checked against their quotas.
const MAX_BUCKETS: usize = 2000;

/// Returns how much the store grows when the `stored` files are written. `replaced` has the sizes
/// of the existing files that they overwrite, by name.
pub(super) fn growth_by(stored: &[&BackupEntry], replaced: &BTreeMap<&str, u64>) -> Growth {
    let mut growth = Growth::default();
    // The sums are signed, because a file may replace a larger one.
    let mut added_by_bucket = BTreeMap::<&str, i128>::new();
    let mut seen_hashes = BTreeSet::new();
    for file in stored {
        let old_size = replaced.get(file.name.as_str()).copied();
        if old_size.is_none() {
            growth.files += 1;
        }
        growth.largest = growth.largest.max(file.size);
        // Equal contents take disk space only once.
        let is_new_content = seen_hashes.insert(&file.hash);
        if is_new_content {
            growth.disk_bytes = growth.disk_bytes.saturating_add(file.size);
        }

        let added = i128::from(file.size) - i128::from(old_size.unwrap_or(0));
        let bucket = bucket_of(&file.name).unwrap_or_default();
        *added_by_bucket.entry(bucket).or_default() += added;
    }

    // Report the buckets that grow most under their own names, and the sum of all the rest under
    // the empty name. A bucket that shrinks counts as 0.
    let mut ranking = Vec::from_iter(added_by_bucket);
    ranking.sort_by_key(|(_, added)| Reverse(*added));
    for (rank, (bucket, added)) in ranking.into_iter().enumerate() {
        // A top-level folder whose name is too long for a bucket cannot have a quota.
        let is_named = rank < MAX_BUCKETS && bucket.len() <= FileName::MAX_BUCKET_BYTES;
        let name = if is_named { bucket } else { "" };
        let sum = growth.bytes.entry(name.to_owned()).or_default();
        *sum = sum.saturating_add(added.clamp(0, u64::MAX.into()) as u64);
    }
    growth
}
