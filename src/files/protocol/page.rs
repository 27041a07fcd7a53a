//! Defines the query with which a download reads a file, page by page, from the store in the same
//! process. Encoding an [`Answer`](crate::Answer) would copy each page, so the response to this
//! query is the bare bytes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The first byte of an encoded [`PageQuery`]. No encoded [`Query`](crate::Query) begins with this
/// byte, so the store can tell the two apart.
const PAGE: u8 = 127;

/// Asks for the next page of a file. The store chooses the length of the page, so that it can
/// return a large piece as it is, instead of copying several pieces into one buffer. The response
/// is empty if [`Query::Read`](crate::Query::Read) would be refused.
///
/// Never send this to another process. An older release would answer with an encoded refusal, and
/// the caller would mistake that for content.
#[derive(Serialize, Deserialize)]
pub struct PageQuery {
    /// The uuid of the file.
    pub uuid: Uuid,
    /// The file offset at which the page begins.
    pub offset: u64,
    /// The file offset at which the whole download ends.
    pub end: u64,
    /// The maximum length of the page, in bytes.
    pub limit: u64,
    /// Whether this is the first page of the download.
    pub is_first: bool,
}

impl PageQuery {
    /// Returns a query that reads nothing, and tells the store that a download has stopped at
    /// `offset`. The store keeps a deleted file readable while a download of it is in progress, and
    /// need not wait for this download any longer.
    pub fn release(uuid: Uuid, offset: u64) -> Self {
        Self { uuid, offset, end: offset, limit: 0, is_first: false }
    }

    /// Encodes the query.
    pub fn encode(&self) -> Bytes {
        postcard::to_stdvec(&(PAGE, self)).expect("invariant: numbers serialize").into()
    }

    /// Decodes the query. Returns `None` if the bytes are not a `PageQuery`.
    pub(crate) fn decode(query: &[u8]) -> Option<Self> {
        match postcard::take_from_bytes(query.strip_prefix(&[PAGE])?) {
            Ok((query, [])) => Some(query),
            _ => None,
        }
    }
}
