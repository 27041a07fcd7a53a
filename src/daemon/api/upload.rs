//! Presents the body of a request as a source of chunks for the client of the file store, and
//! hashes the content on its way if an idempotency key needs that.

use std::io;

use bytes::Bytes;
use jangada_engine::Source;
use jangada_files::CHUNK_BYTES;
use jangada_host::internal::{Body, Problem, Shared};
use prometheus_client::metrics::counter::Counter;

/// A body as the source of an upload.
pub(crate) struct Upload {
    /// The first chunk, if it has been read already.
    pub(crate) first: Option<Bytes>,
    pub(crate) body: Body,
    /// Hashes the content on its way, if the hash is needed.
    hasher: Option<Box<blake3::Hasher>>,
    /// The metric of received bytes.
    received: Counter,
}

impl Upload {
    /// A source of all of a body, which computes its hash if that `is_needed`.
    pub(crate) fn new(body: Body, is_needed: bool, shared: &Shared) -> Self {
        let received = shared.metrics.received.clone();
        Self { first: None, body, hasher: is_needed.then(Box::default), received }
    }

    /// Returns the hash of the content, if it is needed. What has not been read yet is read and
    /// dropped, whatever its size.
    pub(crate) async fn hash(&mut self) -> Result<Option<blake3::Hash>, Problem> {
        self.body.remove_limit();
        while self.next_chunk().await?.is_some() {}
        Ok(self.hasher.as_ref().map(|hasher| hasher.finalize()))
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        let chunk = match self.first.take() {
            Some(first) => first,
            // BLAKE3 is several times as fast on pieces that are aligned and large.
            None if self.hasher.is_some() => self.body.chunk(CHUNK_BYTES).await?,
            None => self.body.piece().await?,
        };
        self.received.inc_by(chunk.len() as u64);
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&chunk);
        }
        Ok((!chunk.is_empty()).then_some(chunk))
    }
}

/// It is borrowed, because its hash is needed after the upload.
impl Source for &mut Upload {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        self.next_chunk().await.map_err(io::Error::other)
    }
}
