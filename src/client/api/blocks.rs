//! The response format in which a server sends a file's content as blocks with hashes, so that a
//! client can verify each block as it arrives.
//!
//! A server knows the hash of a whole file, but not the hash of a range, of an earlier version, or
//! of some files from multipart uploads. To send such a hash in a header, the server would have to
//! read all of the bytes first. Instead, each block of the body is followed by the BLAKE3 hash of
//! all blocks up to and including that one.
//!
//! A *block* here is simply 64 KiB of the response. It is unrelated to the blocks of a snapshot.

use std::fmt;
use std::ops::Range;

/// The media type of a response body that consists of blocks with hashes. A client asks for it with
/// `Accept`.
pub const MEDIA_TYPE: &str = "application/vnd.jangada.blocks";
/// The size of a block. The last block may be shorter, but is never empty.
pub const BLOCK_BYTES: u64 = 64 << 10;
/// The size of the hash that follows each block.
pub(crate) const HASH_BYTES: usize = blake3::OUT_LEN;

/// Describes which bytes of a file a response body contains. It is sent as the `Content-Type`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Blocks {
    /// The range of the body's bytes in the file.
    pub range: Range<u64>,
    /// The size of the file.
    pub size: u64,
}

impl Blocks {
    /// Parses a `Content-Type`. Returns `None` if it is a different media type, or is malformed.
    pub fn parse(content_type: &str) -> Option<Self> {
        let parameters = content_type.strip_prefix(MEDIA_TYPE)?;
        let number = |name: &str| -> Option<u64> {
            let mut pairs = parameters.split(';').filter_map(|pair| pair.trim().split_once('='));
            let (_, value) = pairs.find(|(key, _)| *key == name)?;
            value.parse().ok()
        };
        let offset = number("offset")?;
        let length = number("length")?;
        let size = number("size")?;
        let end = offset.checked_add(length).filter(|end| *end <= size)?;
        Some(Self { range: offset..end, size })
    }

    /// Returns the length of the body in bytes, including the hash after each block.
    pub fn body_length(&self) -> u64 {
        let length = self.range.end - self.range.start;
        length.saturating_add(length.div_ceil(BLOCK_BYTES) * HASH_BYTES as u64)
    }
}

impl fmt::Display for Blocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { range: Range { start, end }, size } = self;
        write!(f, "{MEDIA_TYPE}; offset={start}; length={}; size={size}", end - start)
    }
}
