//! Finds large files by their content hash, so that an identical file need not be stored again. The
//! disk already stores equal chunks only once, but that is not enough. Where an upload is cut into
//! chunks depends on the speed of its connection, so two uploads of the same bytes may have no
//! chunk in common.
//!
//! The index is not part of a snapshot. Its results depend only on the files, so all servers agree.

use std::collections::BTreeSet;
use std::mem;

use uuid::Uuid;

use super::file::File;
use super::shards::Shards;
use crate::protocol::limits::CHUNK_BYTES;
use crate::protocol::metadata::ContentHash;

/// An index of the files that are larger than one chunk.
#[derive(Debug, Default)]
pub(crate) struct ContentIndex {
    /// The content hash and the uuid of each indexed file that is not in `changed`.
    by_hash: BTreeSet<(ContentHash, Uuid)>,
    /// The files that have changed since the last search. The next search hashes them, because
    /// hashing a file after every change would slow down appends.
    changed: BTreeSet<Uuid>,
}

impl ContentIndex {
    pub(crate) fn add(&mut self, uuid: Uuid, file: &File) {
        if let Some(hash) = key(file) {
            self.by_hash.insert((hash, uuid));
        }
    }

    /// Adds a file that has just changed. It may soon change again, so its hashing is deferred if
    /// possible.
    pub(crate) fn add_changed(&mut self, uuid: Uuid, file: &File) {
        /// The maximum number of files whose hashing is deferred to the next search.
        const MAX_CHANGED: usize = 256;
        if is_large(file) && self.changed.len() < MAX_CHANGED {
            self.changed.insert(uuid);
        } else {
            self.add(uuid, file);
        }
    }

    pub(crate) fn remove(&mut self, uuid: Uuid, file: &File) {
        if !is_large(file) {
            return;
        }
        let was_deferred = self.changed.remove(&uuid);
        if !was_deferred {
            self.by_hash.remove(&(file.content().hash(), uuid));
        }
    }

    /// Returns the first of the indexed `files` that has the same bytes as `file`.
    pub(crate) fn find<'a>(&mut self, file: &File, files: &'a Shards) -> Option<&'a File> {
        let hash = key(file)?;

        // Index the files whose hashing was deferred.
        for uuid in mem::take(&mut self.changed) {
            self.add(uuid, files.get(uuid).expect("invariant: a removed file leaves the index"));
        }

        let (_, uuid) = self.by_hash.range((hash, Uuid::nil())..=(hash, Uuid::max())).next()?;
        files.get(*uuid).map(|equal| &**equal)
    }
}

fn is_large(file: &File) -> bool {
    file.size() > CHUNK_BYTES as u64
}

/// Returns the hash under which a file is indexed. Returns `None` if the file is small, or if its
/// hash is unknown, as it is when the hash depends on corrupted bytes.
fn key(file: &File) -> Option<ContentHash> {
    if !is_large(file) {
        return None;
    }
    let hash = file.content().hash();
    hash.is_known().then_some(hash)
}

#[cfg(test)]
mod tests {
    use crate::FeatureLevel;
    use crate::internal::prelude::*;
    use crate::testing::objects::complete;
    use crate::testing::{Harness, MemoryChunkStore, create_from, pattern, uuid};

    fn at(level: FeatureLevel) -> Harness {
        let harness = Harness::new();
        Harness { store: harness.store.with_level(level).with_max_rehash(0), ..harness }
    }

    /// Uploads a file in chunks of this length. Returns how many pieces the file has.
    fn upload(harness: &mut Harness, number: u128, content: &[u8], length: usize) -> u64 {
        for (chunk, offset) in content.chunks(length).zip((0..).step_by(length)) {
            harness.stage(99, offset, chunk).unwrap();
        }
        let name = number.to_string();
        harness.run(create_from(number, &name, content.len() as u64, 99), b"").unwrap();
        assert!(harness.cat(&name).unwrap() == content);
        harness.store.files.catalogue.get(uuid(number)).unwrap().content().frozen().0
    }

    #[test]
    fn an_equal_upload_shares_the_stored_pieces_from_level_4_on() {
        let content = pattern(400_000, 1);
        for (level, expected) in
            [(FeatureLevel::ATTRIBUTES, (4, 0)), (FeatureLevel::BUCKET_SETTINGS, (2, 400_000))]
        {
            let mut harness = at(level);
            upload(&mut harness, 1, &content, 200_000);
            let pieces = upload(&mut harness, 2, &content, 100_000);
            assert_eq!((pieces, harness.store.freed_bytes()), expected);
            assert_eq!(upload(&mut harness, 3, &pattern(400_000, 2), 100_000), 4);
        }
    }

    #[test]
    fn a_restored_store_finds_the_same_files_after_appends_and_deletions() {
        let content = pattern(400_010, 1);
        let state_hash = |restarts| {
            let mut harness = at(FeatureLevel::NEWEST);
            let disk = MemoryChunkStore::default();
            harness.store.set_chunk_store(Box::new(disk.clone()));
            for number in 1..=3 {
                upload(&mut harness, number, &content[..400_000], 200_000);
            }
            harness.delete("1").unwrap();
            harness.append("2", &content[400_000..]).unwrap();
            if restarts {
                disk.take_snapshot(&mut harness.store);
                harness.store = disk.restored(&harness.store, harness.log.len() as u64);
            }
            assert_eq!(upload(&mut harness, 4, &content[..400_000], 100_000), 2);
            assert_eq!(upload(&mut harness, 5, &content, 100_000), 2);
            harness.delete("2").unwrap();
            disk.take_snapshot(&mut harness.store);
            assert!(harness.cat("5").unwrap() == content);
            harness.store.state_hash()
        };
        assert_eq!(state_hash(true), state_hash(false));
    }

    #[test]
    fn files_without_a_hash_are_not_taken_for_equal() {
        let mut harness = at(FeatureLevel::NEWEST);
        for (name, part) in [("a", pattern(200_000, 1)), ("b", pattern(200_000, 2))] {
            let upload = harness.begin(name);
            for number in [1, 2] {
                harness.part(&upload, number, 0, &part).unwrap();
            }
            harness.run_timed(complete(&upload, [1, 2]), b"").unwrap();
            assert!(!harness.stat(name).unwrap().hash.is_known());
            assert!(harness.cat(name).unwrap() == part.repeat(2));
        }
    }
}
