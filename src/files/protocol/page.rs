//! Defines the query with which a download reads a file, page by page, from the store in the same
//! process. Encoding an [`Answer`](crate::Answer) would copy each page, so the response to this
//! query is the bare bytes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The first byte of a [`PageQuery`], with which no [`Query`](crate::Query) begins.
const PAGE: u8 = 127;

/// Asks for the next bytes of a file. The store chooses how many, so that it need not copy large
/// pieces together. The response is empty if [`Query::Read`](crate::Query::Read) would be refused.
///
/// Never send this to another process. An older release would answer with an encoded refusal, and
/// the caller would mistake that for content.
#[derive(Serialize, Deserialize)]
pub struct PageQuery {
    /// The uuid of the file.
    pub uuid: Uuid,
    /// Where the page begins.
    pub offset: u64,
    /// Where the download ends.
    pub end: u64,
    /// The most bytes that the page may have.
    pub limit: u64,
    /// Whether the download has read nothing so far.
    pub is_first: bool,
}

impl PageQuery {
    /// Returns a query that reads nothing. It tells the store that the download which had reached
    /// this offset has ended.
    pub fn release(uuid: Uuid, offset: u64) -> Self {
        Self { uuid, offset, end: offset, limit: 0, is_first: false }
    }

    /// Encodes the query.
    pub fn encode(&self) -> Bytes {
        postcard::to_stdvec(&(PAGE, self)).expect("invariant: numbers serialize").into()
    }

    pub(crate) fn decode(query: &[u8]) -> Option<Self> {
        match postcard::take_from_bytes(query.strip_prefix(&[PAGE])?) {
            Ok((query, [])) => Some(query),
            _ => None,
        }
    }
}
