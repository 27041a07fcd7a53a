//! Adapts the body of a request to a source of chunks for the file store's client. If the request
//! has an idempotency key, the content is also hashed as it passes. The store uses that hash to
//! tell a retry from a different request with the same key.
//!
//! A body can be read in *pieces*, as they arrive from the network, or collected into chunks of
//! `CHUNK_BYTES`.

use std::io;

use bytes::Bytes;
use jangada_engine::Source;
use jangada_engine::internal::OffloadedHasher;
use jangada_files::CHUNK_BYTES;
use jangada_host::internal::{Body, Code, Problem};
use prometheus_client::metrics::counter::Counter;

use crate::clients::StoreClients;

/// A request body from which the file store's client reads the content to upload.
pub(crate) struct Upload {
    /// The first chunk, if it has been read already.
    pub(crate) first: Option<Bytes>,
    pub(crate) body: Body,
    /// Hashes the content as it is read. `None` if no hash is needed.
    hasher: Option<Box<OffloadedHasher<Box<blake3::Hasher>>>>,
    /// The metric of received bytes.
    received: Counter,
}

impl Upload {
    /// Wraps a body. With `needs_hash`, the content is hashed as it is read.
    pub(crate) fn new(body: Body, needs_hash: bool, store: &StoreClients) -> Self {
        let hasher = needs_hash.then(|| {
            let update = |hasher: &mut Box<blake3::Hasher>, bytes: &[u8]| _ = hasher.update(bytes);
            Box::new(OffloadedHasher::new(Box::default(), update, store.threads.clone()))
        });
        Self { first: None, body, hasher, received: store.shared.metrics.received.clone() }
    }

    /// Reads and discards the rest of the body, whatever its size, and returns the hash of the
    /// whole content. Returns `None` if no hash was requested.
    pub(crate) async fn hash(&mut self) -> Result<Option<blake3::Hash>, Problem> {
        self.body.remove_limit();

        // The hasher may run on another thread. If `first` has not been consumed yet, `next_chunk`
        // passes it to the hasher. Then wait for the hasher to finish, and take its state back, so
        // that the rest of the body is hashed on this thread.
        if self.first.is_some() {
            self.next_chunk().await?;
        }
        let mut hasher = match &mut self.hasher {
            Some(hasher) => Some(hasher.finish().await.map_err(|error| not_hashed(&error))?),
            None => None,
        };

        // Hash the remaining pieces as they arrive, without buffering, because a refused request
        // may have no memory reserved.
        loop {
            let piece = self.body.piece().await?;
            if piece.is_empty() {
                return Ok(hasher.map(|hasher| hasher.finalize()));
            }
            self.received.inc_by(piece.len() as u64);
            if let Some(hasher) = &mut hasher {
                hasher.update(&piece);
            }
        }
    }

    /// Returns the next bytes of the body, and passes them to the hasher. Returns `None` at the end
    /// of the body.
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        if let Some(hasher) = &mut self.hasher {
            hasher.ready().await.map_err(|error| not_hashed(&error))?;
        }
        let chunk = match self.first.take() {
            Some(first) => first,
            // Collect a whole chunk, because BLAKE3 is several times as fast on large, aligned
            // input.
            None if self.hasher.is_some() => self.body.chunk(CHUNK_BYTES).await?,
            None => self.body.piece().await?,
        };
        self.received.inc_by(chunk.len() as u64);
        if let Some(hasher) = &mut self.hasher {
            hasher.push(&chunk);
        }
        Ok((!chunk.is_empty()).then_some(chunk))
    }
}

/// Returns the problem for a failure of the background hashing.
fn not_hashed(error: &io::Error) -> Problem {
    Problem::new(Code::Overloaded, format!("{error}: send the request again"))
}

/// The source borrows the `Upload`, because the caller needs its hash afterwards.
impl Source for &mut Upload {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        self.next_chunk().await.map_err(io::Error::other)
    }
}
