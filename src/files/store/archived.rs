//! Tells the archive two things about a store: whether it has changed since the last restore point,
//! and which chunks of a snapshot hold the content of each file.

use std::ops::{Bound, Range};

use easy_ext::ext;

use super::FileStore;
use crate::content::checksum;
use crate::protocol::attributes::FileDetails;
use crate::protocol::capacity::Capacity;
use crate::protocol::metadata::ContentHash;
use crate::protocol::multipart::JoinedPart;

/// A file of a restored snapshot, whose content has not been read.
#[derive(Clone, Debug)]
pub struct ArchivedFile {
    /// Its name, size and attributes.
    pub details: FileDetails,
    /// The parts that it was assembled from, if it came from a multipart upload.
    pub layout: Vec<JoinedPart>,
    /// Where its content is stored: a sequence of chunk IDs, each with a byte range of that chunk.
    pub extents: Vec<(ContentHash, Range<usize>)>,
}

/// The methods of [`FileStore`] that are for the other crates, and not for programs.
#[ext(FileStoreArchiveExt)]
pub impl FileStore {
    /// Returns the number of files, their total size, and a checksum of everything that a restore
    /// brings back. Locks, sessions and unfinished uploads do not count.
    fn restorable(&self) -> (u64, u64, u64) {
        let tables = &self.files;
        let catalogue = &self.files.catalogue;
        let mut count = catalogue.len() as u64;
        let mut bytes = catalogue.bytes();
        let mut sum = catalogue.checksum();

        // Each lock is also a file in the catalogue, the store's table of files, so subtract those
        // files. The catalogue's checksum is the sum of the checksums of its files.
        for lock_file in tables.locks.iter().filter_map(|lock| catalogue.get(lock.info.uuid)) {
            count -= 1;
            bytes -= lock_file.size();
            sum = sum.wrapping_sub(lock_file.checksum());
        }

        // Mix in the settings and the limits.
        let Capacity { file_bytes, store_bytes, files } = tables.limits.capacity();
        let keys = tables.access_keys.checksum().wrapping_add(tables.revocations.checksum());
        let settings = [keys, tables.buckets.checksum(), tables.tokens.checksum()];
        let sum = checksum::with_words(sum, &settings);
        (count, bytes, checksum::with_words(sum, &[file_bytes, store_bytes, files]))
    }

    /// Returns the files with this prefix, sorted by name.
    ///
    /// The extents cover only content that is in the snapshot's chunks, and not what is only in
    /// memory. So the store must have a chunk store, from which it reads those chunks on demand,
    /// and must not have changed since it was restored.
    fn archived_files(&self, prefix: &str) -> impl Iterator<Item = ArchivedFile> {
        let files = self.files.catalogue.from(Bound::Included(prefix));
        let matching = files.take_while(move |(_, file)| file.name.as_str().starts_with(prefix));
        matching.map(|(uuid, file)| ArchivedFile {
            details: self.files.details(uuid, file),
            layout: file.attributes.layout(),
            extents: file.content().extents(),
        })
    }
}
