//! Streams large response bodies. Each reserves its memory from the host first, so that many slow
//! clients cannot exhaust the server.

use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use jangada_engine::Client;
use jangada_files::CHUNK_BYTES;
use s3s::{S3Result, s3_error};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::Call;
use crate::checksum::{Digests, Hasher};
use crate::host::{Body, Direction, Reservation};
use crate::response::Response;

/// The largest body that needs no reservation, in bytes.
pub(super) const SMALL_BODY: usize = 64 << 10;

/// A range of a content. One page is fetched while the one before it is sent.
pub(super) struct Download {
    pages: Pages,
    loaded: Bytes,
    /// What is neither loaded nor sent.
    remaining: Range<u64>,
    pending: Option<JoinHandle<io::Result<Bytes>>>,
    _memory: Option<Reservation>,
}

/// Where a content is read. That of a uuid only grows, so all its pages are of one version.
#[derive(Clone)]
struct Pages {
    local: Client,
    /// The client for pages that this server lacks because it is behind.
    cluster: Client,
    uuid: Uuid,
}

/// A body that is complete in memory.
struct Held {
    rest: Bytes,
    _memory: Option<Reservation>,
}

impl Call<'_> {
    /// Reads a range of a file that the key was found to have access to. `loaded` is its beginning.
    pub(super) async fn download(
        &self,
        uuid: Uuid,
        range: Range<u64>,
        loaded: Bytes,
    ) -> S3Result<Download> {
        let _memory = self.reserve(Direction::Response, 2 * CHUNK_BYTES).await?;
        let pages = Pages { local: self.host.local(), cluster: self.host.reader(), uuid };
        let remaining = range.start + loaded.len() as u64..range.end;
        let mut download = Download { pages, loaded, remaining, pending: None, _memory };
        download.fetch_next();
        Ok(download)
    }

    /// Reserves memory for a large document, for as long as the client takes to read it.
    pub(super) async fn hold_memory(&self, mut response: Response) -> S3Result<Response> {
        if let Body::Full(bytes) = response.body()
            && bytes.len() > SMALL_BODY
        {
            let rest = bytes.clone();
            let _memory = self.reserve(Direction::Response, rest.len()).await?;
            *response.body_mut() =
                Body::Stream(rest.len() as u64, Box::pin(Held { rest, _memory }));
        }
        Ok(response)
    }
}

impl Download {
    pub(super) async fn hash(mut self, mut hasher: Hasher) -> S3Result<Digests> {
        while let Some(page) = poll_fn(|context| Pin::new(&mut self).poll_next(context)).await {
            hasher.update(&page.map_err(|error| s3_error!(ServiceUnavailable, "{error}"))?);
        }
        Ok(hasher.finish())
    }

    fn fetch_next(&mut self) {
        let Range { start, end } = self.remaining;
        // A page that ends with a chunk of the file need not be copied together from two.
        let page = start..end.min((start + 1).next_multiple_of(CHUNK_BYTES as u64));
        self.pending = (start < end).then(|| actix_rt::spawn(self.pages.clone().read(page)));
    }
}

impl Pages {
    async fn read(self, range: Range<u64>) -> io::Result<Bytes> {
        let page = match self.local.read_page(self.uuid, range.clone()).await {
            Ok(page) if !page.is_empty() => page,
            _ => self.cluster.read_page(self.uuid, range).await.map_err(io::Error::other)?,
        };
        if page.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(page) }
    }
}

impl Stream for Download {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if !self.loaded.is_empty() {
            return Poll::Ready(Some(Ok(std::mem::take(&mut self.loaded))));
        }
        let Some(pending) = &mut self.pending else { return Poll::Ready(None) };
        let page = ready!(Pin::new(pending).poll(context));
        self.pending = None;
        let page = page??;
        self.remaining.start += page.len() as u64;
        self.fetch_next();
        Poll::Ready(Some(Ok(page)))
    }
}

impl Stream for Held {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // The body is handed over in pieces, because the host copies what it is given.
        let length = self.rest.len().min(SMALL_BODY);
        Poll::Ready((length > 0).then(|| Ok(self.rest.split_to(length))))
    }
}
