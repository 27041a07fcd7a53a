//! Adds up what a restore writes, so that a server can judge whether that fits.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jangada_files::FileName;

use super::BackupEntry;
use crate::api::Growth;
use crate::rules::judge::bucket_of;

/// A request has a size limit, so it names only the top folders that grow the most. The others count
/// towards the limits of the store, but not towards their quotas.
const MAX_BUCKETS: usize = 2000;

/// Returns by how much the store grows with these files. `replaced` has the sizes of the files that
/// the cluster has under their names.
pub(super) fn growth_by(stored: &[&BackupEntry], replaced: &BTreeMap<&str, u64>) -> Growth {
    let mut growth = Growth::default();
    let mut bytes = BTreeMap::<&str, i128>::new();
    let mut contents = BTreeSet::new();
    for file in stored {
        let old_size = replaced.get(file.name.as_str()).copied();
        growth.files += u64::from(old_size.is_none());
        growth.largest = growth.largest.max(file.size);
        if contents.insert(&file.hash) {
            growth.disk_bytes = growth.disk_bytes.saturating_add(file.size);
        }

        let added = i128::from(file.size) - i128::from(old_size.unwrap_or(0));
        *bytes.entry(bucket_of(&file.name).unwrap_or_default()).or_default() += added;
    }

    let mut bytes = Vec::from_iter(bytes);
    bytes.sort_by_key(|(_, added)| Reverse(*added));
    for (place, (bucket, added)) in bytes.into_iter().enumerate() {
        let is_named = place < MAX_BUCKETS && bucket.len() <= FileName::MAX_BUCKET_BYTES;
        let sum = growth.bytes.entry(if is_named { bucket } else { "" }.to_owned()).or_default();
        *sum = sum.saturating_add(added.clamp(0, u64::MAX.into()) as u64);
    }
    growth
}
