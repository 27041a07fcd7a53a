//! A pack is an index and some chunks. Each is encrypted by itself, so that it can be read by
//! range.

use std::fmt;

use bytes::Bytes;
use jangada_client::Error;
use jangada_raft::ChunkId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::key::{SALT_BYTES, TAG_BYTES};
use super::{Archive, altered};
use crate::Result;

/// A pack begins with its salt and the number of its chunks.
const HEADER_BYTES: usize = SALT_BYTES + 4;
/// The index has the ID and the length of each chunk.
const ENTRY_BYTES: usize = 36;
/// The first request for an index reads this much, which is enough for large chunks.
const FIRST_READ: u64 = 4096;
pub(crate) const MAX_CHUNKS: usize = 1 << 16;

/// Names a pack within its series. No name is used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PackId {
    /// The term of the leader that has written it.
    pub(crate) term: u64,
    /// A random number of that leader.
    pub(crate) writer: u32,
    pub(crate) number: u32,
}

/// What is in a pack.
pub(crate) struct PackIndex {
    pub(crate) salt: [u8; SALT_BYTES],
    /// The ID and the length of each chunk.
    pub(crate) chunks: Vec<(ChunkId, u32)>,
}

impl PackId {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [term, writer, number] = name.split('-').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            term: term.parse().ok()?,
            writer: writer.parse().ok()?,
            number: number.parse().ok()?,
        })
    }

    pub(crate) fn name_in(self, series: &str) -> String {
        format!("packs/{series}/{self}")
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.term, self.writer, self.number)
    }
}

/// Returns the offset at which the first of so many chunks begins.
pub(crate) fn first_offset(count: usize) -> usize {
    HEADER_BYTES + count * ENTRY_BYTES + TAG_BYTES
}

impl Archive {
    pub(crate) fn seal_pack(
        &self,
        name: &str,
        salt: Uuid,
        chunks: Vec<(ChunkId, Bytes)>,
    ) -> (Bytes, PackIndex) {
        let (salt, lengths) =
            (salt.into_bytes(), chunks.iter().map(|(id, it)| (*id, it.len() as u32)));
        let index = PackIndex { salt, chunks: lengths.collect() };
        let size: usize = chunks.iter().map(|(_, it)| it.len() + TAG_BYTES).sum();
        let mut pack = Vec::with_capacity(first_offset(chunks.len()) + size);
        pack.extend(salt.into_iter().chain((chunks.len() as u32).to_le_bytes()));
        let entries = index
            .chunks
            .iter()
            .flat_map(|(id, length)| id.0.into_iter().chain(length.to_le_bytes()));
        let cipher = self.key.cipher(&salt, name);
        cipher.seal(0, &Vec::from_iter(entries), &mut pack);
        (1..).zip(chunks).for_each(|(number, (_, chunk))| cipher.seal(number, &chunk, &mut pack));
        (pack.into(), index)
    }

    /// Reads the index of a pack.
    ///
    /// # Errors
    /// [`Error::Damaged`] if the pack is missing, or its index is altered.
    pub(crate) async fn pack_index(&self, name: &str) -> Result<PackIndex> {
        let missing = || Error::Damaged(super::missing(name));
        let mut front = self.bucket.get(name, 0..FIRST_READ).await?.ok_or_else(missing)?;
        let [salt @ .., a, b, c, d] =
            *front.first_chunk::<HEADER_BYTES>().ok_or_else(|| altered(name))?;
        let end = first_offset(MAX_CHUNKS.min(u32::from_le_bytes([a, b, c, d]) as usize));
        if end > front.len() {
            front = self.bucket.get(name, 0..end as u64).await?.ok_or_else(missing)?;
        }
        let entries =
            front.get(HEADER_BYTES..end).and_then(|it| self.key.cipher(&salt, name).open(0, it));
        let entry = |&[id @ .., a, b, c, d]: &[u8; ENTRY_BYTES]| {
            (ChunkId(id), u32::from_le_bytes([a, b, c, d]))
        };
        Ok(PackIndex {
            salt,
            chunks: entries.ok_or_else(|| altered(name))?.as_chunks().0.iter().map(entry).collect(),
        })
    }
}
