//! Encodes and decodes packs. A pack is an object that contains a header, an index and some chunks.
//! The index and each chunk are encrypted (*sealed*) as separate, numbered *parts*, so that each
//! can be read with a range request.
//!
//! The index has one fixed-size entry for each chunk. A separator entry may follow, and after it
//! two more lists:
//!
//! - The [spliced](super::splice) chunks. Such a chunk is not stored itself, but is joined from
//!   slices of *blobs*: pieces of deduplicated data, which packs store like chunks.
//! - The [hints](super::hint), which tell a reader which file names a block may contain.

use bytes::Bytes;
use futures_util::future::try_join;
use jangada_client::Error;
use jangada_raft::ChunkId;
use uuid::Uuid;

use super::hint::Hint;
use super::key::{SALT_BYTES, TAG_BYTES};
use super::metadata::MetadataCopy;
use super::pack_id::PackId;
use super::splice::{Splice, size_in_index};
use super::{Archive, altered};
use crate::Result;

/// A pack begins with its salt and the number of entries in its index.
const HEADER_BYTES: usize = SALT_BYTES + 4;
/// The size of an entry of the index, which holds the ID and the length of one chunk.
pub(crate) const ENTRY_BYTES: usize = 36;
/// The size of the first request for an index. It covers the whole index if the pack consists of a
/// few large chunks.
const FIRST_READ: u64 = 4096;
/// A pack is full when its index has this many bytes, however small its chunks are.
const FULL_INDEX: usize = 2 << 20;
/// The maximum number of entries in an index.
const MAX_ENTRIES: usize = 1 << 16;
/// The maximum size of a pack. A reader keeps the offsets of the chunks as `u32`.
const MAX_PACK_BYTES: u64 = u32::MAX as u64;
/// The separator entry. After it, the rest of the index holds the spliced chunks and the hints,
/// encoded by postcard.
const SPLICED_FOLLOW: [u8; ENTRY_BYTES] = [0; ENTRY_BYTES];

/// The decrypted index of a stored pack.
#[derive(Default, PartialEq, Debug)]
pub(crate) struct PackIndex {
    pub(crate) salt: [u8; SALT_BYTES],
    /// The offset at which the first chunk begins.
    pub(crate) start: usize,
    /// The ID and the length of each chunk or blob.
    pub(crate) chunks: Vec<(ChunkId, u32)>,
    pub(crate) spliced: Vec<(ChunkId, Splice)>,
    /// The hints, as pairs of a chunk's number in the pack (from 1) and its hint, sorted by number.
    pub(crate) hints: Vec<(u32, Hint)>,
}

/// A pack that is still being filled in memory.
#[derive(Default)]
pub(crate) struct OpenPack {
    chunks: Vec<(ChunkId, Bytes)>,
    spliced: Vec<(ChunkId, Splice)>,
    hints: Vec<(u32, Hint)>,
    /// The total size of `chunks`.
    bytes: usize,
    /// The estimated size of the encoded index.
    index_bytes: usize,
}

impl PackIndex {
    /// Returns the size of the stored object.
    pub(crate) fn object_size(&self) -> u64 {
        let sealed_sizes =
            self.chunks.iter().map(|(_, length)| u64::from(*length) + TAG_BYTES as u64);
        self.start as u64 + sealed_sizes.sum::<u64>()
    }
}

impl OpenPack {
    pub(crate) fn is_empty(&self) -> bool {
        self.index_bytes == 0
    }

    /// Returns whether the chunks have reached the target size `pack_bytes`, or the index has
    /// reached its own limit.
    pub(crate) fn is_full(&self, pack_bytes: usize) -> bool {
        self.bytes >= pack_bytes || self.index_bytes >= FULL_INDEX
    }

    /// Adds a chunk or a blob. For a block of files, also adds a hint to the index.
    pub(crate) fn add(&mut self, id: ChunkId, chunk: Bytes) {
        self.bytes += chunk.len();
        self.index_bytes += ENTRY_BYTES;
        if let Some(hint) = Hint::of(&chunk) {
            self.index_bytes += hint.size_in_index();
            self.hints.push((self.chunks.len() as u32 + 1, hint));
        }
        self.chunks.push((id, chunk));
    }

    pub(crate) fn add_spliced(&mut self, id: ChunkId, splice: Splice) {
        self.index_bytes += size_in_index(&splice);
        self.spliced.push((id, splice));
    }
}

/// Returns the offset in a pack at which an index with this number of `entries` ends.
fn end_of_index(entries: usize) -> usize {
    HEADER_BYTES + entries * ENTRY_BYTES + TAG_BYTES
}

/// Parses the first bytes of a pack. Returns the pack's salt and the offset at which its index
/// ends, or `None` if `front` is shorter than a header.
fn parse_header(front: &[u8]) -> Option<([u8; SALT_BYTES], usize)> {
    let [salt @ .., a, b, c, d] = *front.first_chunk::<HEADER_BYTES>()?;
    let entries = u32::from_le_bytes([a, b, c, d]) as usize;
    Some((salt, end_of_index(entries.min(MAX_ENTRIES))))
}

impl Archive {
    /// Encrypts a pack. Returns the pack's index, and a future that stores the pack together with
    /// its metadata copy, a second object with everything in the pack except file contents.
    pub(crate) fn put_pack(
        &self,
        series: &str,
        id: PackId,
        salt: Uuid,
        open: OpenPack,
    ) -> (PackIndex, impl Future<Output = Result> + use<>) {
        let name = id.name_in(series);
        let copy_name = id.copy_name_in(series);
        let archive = self.clone();

        let (sealed, index) = self.seal_pack(&name, salt, &open);
        let chunks = open.chunks.iter().map(|(id, chunk)| (id, chunk));
        let copy = MetadataCopy::new(&sealed[..index.start], chunks);
        let index = PackIndex { spliced: open.spliced, hints: open.hints, ..index };

        let upload = async move {
            let put_copy = archive.put_metadata_copy(&copy_name, &copy);
            try_join(archive.bucket.put(&name, sealed), put_copy).await.map(drop)
        };
        (index, upload)
    }

    /// Returns the bytes of a pack, and its index without the spliced chunks and the hints.
    fn seal_pack(&self, name: &str, salt: Uuid, open: &OpenPack) -> (Bytes, PackIndex) {
        let salt = salt.into_bytes();
        let OpenPack { chunks, spliced, hints, bytes, .. } = open;

        // Encode the index. The header gives the size of the index as a number of entries, so pad
        // the spliced chunks and the hints to a multiple of the size of an entry.
        let lengths = Vec::from_iter(chunks.iter().map(|(id, chunk)| (*id, chunk.len() as u32)));
        let encode_entry =
            |(id, length): &(ChunkId, u32)| id.0.into_iter().chain(length.to_le_bytes());
        let mut index = Vec::from_iter(lengths.iter().flat_map(encode_entry));
        if !spliced.is_empty() || !hints.is_empty() {
            index.extend(SPLICED_FOLLOW);
            index =
                postcard::to_extend(&(spliced, hints), index).expect("invariant: lists serialize");
            index.resize(index.len().next_multiple_of(ENTRY_BYTES), 0);
        }

        // Write the header, the encrypted index as part 0, and the encrypted chunks as parts 1 and
        // up.
        let entries = index.len() / ENTRY_BYTES;
        let start = end_of_index(entries);
        let cipher = self.key.cipher(&salt, name);
        let mut pack = Vec::with_capacity(start + bytes + chunks.len() * TAG_BYTES);
        pack.extend(salt.into_iter().chain((entries as u32).to_le_bytes()));
        cipher.seal(0, &index, &mut pack);
        for (number, (_, chunk)) in (1..).zip(chunks) {
            cipher.seal(number, chunk, &mut pack);
        }
        (pack.into(), PackIndex { salt, start, chunks: lengths, ..PackIndex::default() })
    }

    /// Reads the index of a pack.
    ///
    /// # Errors
    /// [`Error::Damaged`] if the pack is missing or unreadable, or its index is altered.
    pub(crate) async fn pack_index(&self, name: &str) -> Result<PackIndex> {
        self.open_index(name, &self.pack_front(name).await?)
    }

    /// Reads the bytes of a pack up to the end of its index.
    pub(crate) async fn pack_front(&self, name: &str) -> Result<Bytes> {
        let missing = || Error::Damaged(super::missing(name));
        let front = self.bucket.get(name, 0..FIRST_READ).await?.ok_or_else(missing)?;
        let (_, index_end) = parse_header(&front).ok_or_else(|| altered(name))?;
        if index_end <= front.len() {
            return Ok(front.slice(..index_end));
        }

        // The index is longer than the first read, so read again with its exact size.
        self.bucket.get(name, 0..index_end as u64).await?.ok_or_else(missing)
    }

    /// Decrypts the index in the first bytes of a pack.
    pub(crate) fn open_index(&self, name: &str, front: &[u8]) -> Result<PackIndex> {
        let (salt, end) = parse_header(front).ok_or_else(|| altered(name))?;
        let sealed = front.get(HEADER_BYTES..end).ok_or_else(|| altered(name))?;
        let index = self.key.cipher(&salt, name).open(0, sealed).ok_or_else(|| altered(name))?;

        // Decode the entries up to the separator. Each holds a chunk's ID and its length.
        let entries = index.as_chunks().0.iter().take_while(|it| **it != SPLICED_FOLLOW);
        let decode_entry = |&[id @ .., a, b, c, d]: &[u8; ENTRY_BYTES]| {
            (ChunkId(id), u32::from_le_bytes([a, b, c, d]))
        };
        let chunks = Vec::from_iter(entries.map(decode_entry));

        // The spliced chunks and the hints follow the separator entry. The index may end before
        // either list, so append two zero bytes, each of which postcard decodes as an empty list.
        let after_separator = (chunks.len() + 1) * ENTRY_BYTES;
        let rest = [index.get(after_separator..).unwrap_or_default(), &[0, 0]];
        let (spliced, hints) = postcard::from_bytes(&rest.concat()).map_err(|_| altered(name))?;

        let index = PackIndex { salt, start: end, chunks, spliced, hints };
        if index.object_size() > MAX_PACK_BYTES {
            return Err(altered(name));
        }
        Ok(index)
    }
}
