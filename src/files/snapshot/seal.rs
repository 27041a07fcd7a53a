//! Keeps corruption of one small file from costing the other files of its block.
//!
//! A block holds both the *metadata* of several files, such as their names, and their *tails*,
//! which are the whole content of a small file. If the block does not match its ID, that alone does
//! not tell which of the two has changed. So a block with tails ends with a *seal*, which has
//!
//! - the checksum and the hash of each content that has a tail in the block, and
//! - a checksum of everything in the block except the tails.
//!
//! If the second checksum is right, a server can restore all files of a corrupted block. It
//! verifies each tail when it reads it, so only the files that were hit are unreadable.
//!
//! Raising the feature level rewrites no block, so a snapshot may also have older blocks without a
//! seal.

use super::record::{Record, encode, records};
use crate::content::lost::LostTail;
use crate::content::{Content, checksum};
use crate::protocol::metadata::ContentHash;

/// The first version of the format that has seals.
pub(super) const SEAL_VERSION: u32 = 8;

/// The size of the checksum and the hash of one content.
const DIGEST_BYTES: usize = 8 + 32;
/// The most bytes that a seal has besides its digests: its kind, their length, and its checksum.
const MAX_FRAME_BYTES: usize = 1 + 3 + 10;

/// The seal of a block that is being written.
#[derive(Default)]
pub(super) struct Seal {
    digests: Vec<u8>,
}

impl Seal {
    /// Adds the next content that has a tail in the block.
    pub(super) fn add(&mut self, content: &Content) {
        self.digests.extend(content.checksum().to_le_bytes());
        self.digests.extend(content.hash().0);
    }

    /// Returns how much room the seal needs in its block, if one more content is added.
    pub(super) fn room(&self) -> usize {
        self.digests.len() + DIGEST_BYTES + MAX_FRAME_BYTES
    }

    /// Ends a block with this seal. A block without tails needs none.
    pub(super) fn append_to(self, block: &mut Vec<u8>) {
        if !self.digests.is_empty() {
            let checksum = checksum_without_tails(block, &self.digests);
            encode(&Record::Seal { digests: &self.digests, checksum }, block);
        }
    }
}

/// Returns a stand-in for the block `id`, given the block's corrupted bytes. A restore accepts the
/// stand-in in place of the block, and reads each tail from the corrupted block on demand.
///
/// Returns `None` unless the bytes have a seal, and it shows that only tails are corrupted.
pub fn stand_in_for_block(id: ContentHash, corrupted: &[u8]) -> Option<Vec<u8>> {
    let mut found: Vec<_> = records(corrupted).collect::<Result<_, _>>().ok()?;
    let (Record::Seal { digests, checksum }, _) = found.pop()? else { return None };
    let (_, seal_start) = found.last()?;
    if checksum_without_tails(&corrupted[..*seal_start], digests) != checksum {
        return None;
    }

    // Copy the records, and describe each tail as lost.
    let mut digests = digests.chunks_exact(DIGEST_BYTES);
    let mut stand_in = Vec::new();
    for (mut record, end) in found {
        let mut tail: &[u8] = &[];
        if let Record::File { content, .. } = &mut record {
            tail = std::mem::take(&mut content.tail);
        }
        encode(&record, &mut stand_in);

        if !tail.is_empty() {
            let (checksum, hash) = digests.next()?.split_first_chunk()?;
            let checksum = u64::from_le_bytes(*checksum);
            let hash = ContentHash(hash.try_into().ok()?);
            let lost = LostTail::new(id, end - tail.len()..end, checksum, hash);
            encode(&Record::LostTail(lost), &mut stand_in);
        }
    }
    Some(stand_in)
}

/// Returns the checksum of a seal's `digests`, and of all that precedes the seal except the tails.
fn checksum_without_tails(block: &[u8], digests: &[u8]) -> u64 {
    let mut covered = digests.to_vec();
    let mut start = 0;
    for (record, end) in records(block).map_while(Result::ok) {
        // A tail is the last field of its record.
        let tail_length = match record {
            Record::File { content, .. } => content.tail.len(),
            _ => 0,
        };
        covered.extend_from_slice(&block[start..end - tail_length]);
        start = end;
    }
    checksum::of(&covered)
}
