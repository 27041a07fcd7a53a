//! Each pack has a *metadata copy*: a second object with everything in the pack except file
//! contents. The copy holds the pack's index, its *lists* (chunks that refer to other chunks) and
//! its *blocks* (chunks with the records of files). Many restore points share one list or block, so
//! without the copy one flipped bit could make all of those points unreadable.
//!
//! A copy lives exactly as long as its pack, and is read only if the pack cannot be read.

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_client::Error;
use jangada_files::internal::block_without_contents;
use jangada_raft::ChunkId;
use jangada_storage::internal::is_list;
use serde::{Deserialize, Serialize};

use super::Archive;
use super::key::SALT_BYTES;
use super::pack_id::PackId;
use super::splice::is_blob;
use crate::Result;

/// The version of the format of metadata copies, which each copy stores as its first field.
const VERSION: u32 = 1;

/// The content of a metadata copy. It is encoded by postcard.
#[derive(Serialize, Deserialize)]
pub(crate) struct MetadataCopy {
    version: u32,
    /// The bytes of the pack up to the end of its index.
    pub(crate) front: Vec<u8>,
    /// The lists and blocks of the pack, by their IDs. The contents of small files are stripped
    /// from the blocks. An ID is the hash of the original chunk, so a block from which something
    /// was stripped does not match its ID.
    chunks: BTreeMap<[u8; 32], Vec<u8>>,
}

impl MetadataCopy {
    /// Builds the copy of a pack from all of the pack's `chunks`, and from its `front`: the bytes
    /// up to the end of its index.
    pub(crate) fn new<'a>(
        front: &[u8],
        chunks: impl IntoIterator<Item = (&'a ChunkId, &'a Bytes)>,
    ) -> Self {
        let metadata_in = |(id, chunk): (&ChunkId, &Bytes)| {
            if is_blob(id) {
                // A blob is a piece of deduplicated content, so it holds no metadata.
                None
            } else if is_list(id) {
                Some((id.0, chunk.to_vec()))
            } else {
                // This is `None` for a chunk that is not a block.
                block_without_contents(chunk).map(|stripped| (id.0, stripped))
            }
        };
        let chunks = chunks.into_iter().filter_map(metadata_in).collect();
        Self { version: VERSION, front: front.to_vec(), chunks }
    }

    /// Returns the list or the stripped block with this ID, if the copy has it.
    pub(crate) fn chunk(&self, id: &ChunkId) -> Option<&[u8]> {
        self.chunks.get(&id.0).map(Vec::as_slice)
    }
}

impl PackId {
    /// Returns the name of the pack's metadata copy.
    pub(crate) fn copy_name_in(self, series: &str) -> String {
        format!("metadata/{series}/{self}")
    }
}

impl Archive {
    /// Stores the metadata copy of a pack.
    pub(crate) async fn put_metadata_copy(&self, name: &str, copy: &MetadataCopy) -> Result {
        let plain = postcard::to_stdvec(copy).expect("invariant: a copy serializes");

        // Any leader may write a missing copy, so several leaders may write the same object. Derive
        // the salt from the content instead of choosing it at random, so that they all write the
        // same bytes. Different contents still get different salts, and thus different keys.
        let hash = blake3::Hasher::new_keyed(&self.key.for_salts()).update(&plain).finalize();
        let salt =
            hash.as_bytes().first_chunk::<SALT_BYTES>().expect("invariant: a hash is longer");
        self.bucket.put(name, self.seal(name, salt, &plain)).await
    }

    /// Reads the metadata copy of a pack. Returns `None` if the object does not exist.
    pub(crate) async fn metadata_copy(&self, name: &str) -> Result<Option<MetadataCopy>> {
        match self.read_sealed::<MetadataCopy>(name).await? {
            Some(copy) if copy.version != VERSION => Err(Error::Damaged(format!(
                "the object {name} has a newer format: upgrade jangada"
            ))),
            found => Ok(found),
        }
    }
}
