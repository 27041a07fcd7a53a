//! Streams large S3 response bodies: the content of an object (`Paged`), or a large XML document
//! (`InMemoryBody`). Copies also use `Paged`, to hash their source.
//!
//! Each stream first reserves its memory from the `Host`, the server that runs the S3 service. This
//! keeps many slow clients from exhausting the server's memory.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_core::Stream;
use jangada_engine::internal::{ContentSource, Download};
use jangada_engine::{Client, ClientError};
use jangada_files::{Excerpt, Refusal};
use uuid::Uuid;

use super::Call;
use crate::checksum::{Digests, Hasher};
use crate::codes::{S3Result, s3_error};
use crate::error::failed;
use crate::host::{Body, Direction, Reservation};
use crate::response::Response;

/// The largest body that needs no reservation, in bytes.
pub(super) const SMALL_BODY: usize = 64 << 10;

/// A range of a file's content that is read page by page, with the memory reserved for it.
pub(super) struct Paged {
    pages: Download,
    _memory: Option<Reservation>,
}

/// A guard that tells the store when nobody is going to read the rest of a range.
///
/// After the store has returned the beginning of a range (an `Excerpt`), it expects a read of the
/// rest, and keeps the content for that read even if the file is deleted. A request may end without
/// that read, and an S3 client cannot continue reading a deleted object later. So dropping the
/// guard tells the store to release the content.
///
/// The guard holds a client of the local server, the file's UUID, and the offset of the expected
/// read. It holds `None` if there is nothing to release.
pub(super) struct Bookmark(Option<(Client, Uuid, u64)>);

/// A body that is complete in memory. It is a stream only so that it can own its reservation until
/// the body has been sent.
struct InMemoryBody {
    /// The bytes that have not been passed to the host yet.
    rest: Bytes,
    _memory: Option<Reservation>,
}

impl Call<'_> {
    /// Starts to read a range of a file. The caller has already checked the access key's
    /// permission. `loaded` holds the first bytes of the range if the caller has already read them,
    /// and is empty otherwise.
    pub(super) async fn download(
        &self,
        uuid: Uuid,
        range: Range<u64>,
        loaded: Bytes,
    ) -> S3Result<Paged> {
        let _memory = self.reserve(Direction::Response, Download::MEMORY).await?;
        // Pages come from this server, and from the cluster only if this server is behind. An S3
        // client cannot resume reading a deleted object, so `without_resumption` lets the store
        // free such a content as soon as the download is dropped.
        let source = ContentSource { local: self.host.local(), cluster: self.host.reader(), uuid };
        Ok(Paged { pages: Download::new(source, range, loaded).without_resumption(), _memory })
    }

    /// Returns the bookmark for the rest of an excerpt. It is inactive if the store expects no
    /// further read.
    pub(super) fn bookmark(&self, Excerpt { file, span, bytes, .. }: &Excerpt) -> Bookmark {
        let next_offset = span.start + bytes.len() as u64;
        let store_expects_read = !bytes.is_empty() && next_offset < span.end;
        if store_expects_read {
            Bookmark(Some((self.host.local(), file.info.uuid, next_offset)))
        } else {
            Bookmark(None)
        }
    }

    /// Reserves memory for the body of `response`, for as long as the client takes to read it. A
    /// response whose body is small, or is already a stream, is returned unchanged.
    pub(super) async fn hold_memory(&self, mut response: Response) -> S3Result<Response> {
        if let Body::Full(bytes) = response.body()
            && bytes.len() > SMALL_BODY
        {
            let rest = bytes.clone();
            let _memory = self.reserve(Direction::Response, rest.len()).await?;
            *response.body_mut() =
                Body::Stream(rest.len() as u64, Box::pin(InMemoryBody { rest, _memory }));
        }
        Ok(response)
    }
}

impl Bookmark {
    /// Deactivates the bookmark, because a download has taken over the rest of the range.
    pub(super) fn hand_over(mut self) {
        self.0 = None;
    }
}

impl Drop for Bookmark {
    fn drop(&mut self) {
        if let Some((local, uuid, offset)) = self.0.take() {
            Download::release(local, uuid, offset);
        }
    }
}

impl Paged {
    /// Reads the whole range into `hasher`, and returns the digests. Corrupted content is reported
    /// as an internal error, and any other failure to read as `ServiceUnavailable`.
    pub(super) async fn hash(self, mut hasher: Hasher) -> S3Result<Digests> {
        let read = self.pages.for_each(|bytes| hasher.update(bytes)).await;
        read.map_err(|error| match error.get_ref().and_then(|it| it.downcast_ref()) {
            Some(ClientError::Refused(Refusal::Corrupted { .. })) => failed(&error),
            _ => s3_error!(ServiceUnavailable, "{error}"),
        })?;
        Ok(hasher.finish())
    }
}

impl Stream for Paged {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.pages.poll_next(context)
    }
}

impl Stream for InMemoryBody {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // The body is handed over in pieces, because the host copies what it is given.
        let length = self.rest.len().min(SMALL_BODY);
        Poll::Ready((length > 0).then(|| Ok(self.rest.split_to(length))))
    }
}
