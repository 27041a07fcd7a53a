//! Streams a file's content from a server, for HTTP and S3 alike. One page is fetched while the one
//! before it is sent, so a download of any size takes little memory.
//!
//! A *page* is the range of bytes that one query returns. In a *direct* download, the pages are the
//! stored chunks themselves, which avoids a copy. But a stored chunk can be large, so only a
//! limited number of downloads are direct. The others get copies of small pages.
//!
//! The server keeps the content of a deleted file while a download of it is in progress. For that,
//! it records the offset at which it expects each download to continue. To *release* a download is
//! to tell the server that it will not continue, so that the server can drop that record.

use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use jangada_files::CHUNK_BYTES;
use jangada_files::internal::PageQuery;
use jangada_net::Request;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::Client;
use crate::runtime::system::has_local_set;

/// The maximum number of direct downloads per client. They are limited because each holds whole
/// stored chunks, which can take up to 768 KiB more memory than was reserved for the download.
const MAX_DIRECT: usize = 128;
/// While there are at most this many direct downloads, each prefetches the next chunk before it has
/// handed out the current one.
const MAX_PREFETCHING: usize = 8;

/// Identifies the content of a file, and has the clients through which a download reads it.
#[derive(Clone)]
pub struct ContentSource {
    /// A client that asks only the server in this process. That server keeps a content while it is
    /// being read, even if the file is replaced or deleted.
    pub local: Client,
    /// A client for the pages that this server lacks because it is behind.
    pub cluster: Client,
    /// The UUID of the file. The content of a UUID is only ever appended to, so the pages that a
    /// download reads are consistent even if the file changes meanwhile.
    pub uuid: Uuid,
}

/// A stream of the bytes in a range of a file.
pub struct Download {
    source: Rc<ContentSource>,
    /// The bytes that were fetched, but have not been returned to the reader yet.
    loaded: Bytes,
    /// The range of the file that has not been fetched yet.
    remaining: Range<u64>,
    /// The task that fetches the next page.
    pending: Option<JoinHandle<io::Result<Bytes>>>,
    /// Set if this download is direct. The `Rc` serves as a counter: the client holds one
    /// reference, and each of its direct downloads holds another.
    direct: Option<Rc<()>>,
    /// Whether to tell the server, if the download is dropped before its end, that it need not keep
    /// the content for a resumption.
    releases_on_drop: bool,
}

impl Download {
    /// The memory to reserve for a download: the page that is being sent, and the next one.
    pub const MEMORY: usize = 2 * CHUNK_BYTES;

    /// Begins to read a range. `loaded` holds the first bytes of the range if the caller has
    /// already read them, and is empty otherwise.
    pub fn new(source: ContentSource, range: Range<u64>, loaded: Bytes) -> Self {
        let source = Rc::new(source);
        let remaining = range.start + loaded.len() as u64..range.end;
        let mut download = Self {
            source,
            loaded,
            remaining,
            pending: None,
            direct: None,
            releases_on_drop: false,
        };
        download.fetch_next(download.loaded.is_empty());
        download
    }

    /// Declares that the reader will not resume the download. The space of a deleted file is then
    /// freed as soon as the download is dropped.
    #[must_use]
    pub fn without_resumption(mut self) -> Self {
        self.releases_on_drop = true;
        self
    }

    /// Returns the next bytes. It returns at most [`CHUNK_BYTES`] at a time, because the web server
    /// copies them into its own buffer. The download ends after an error.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        if self.loaded.is_empty() {
            let Some(pending) = &mut self.pending else { return Poll::Ready(None) };
            let page = ready!(Pin::new(pending).poll(context));
            self.pending = None;
            self.loaded = page??;
            self.remaining.start += self.loaded.len() as u64;
        }
        let bytes = self.loaded.split_to(self.loaded.len().min(CHUNK_BYTES));

        // Fetch the next page when this one is used up, or earlier if there are few direct
        // downloads.
        let may_prefetch = self.direct.as_ref().is_some_and(|counter| {
            let direct_downloads = Rc::strong_count(counter) - 1;
            direct_downloads <= MAX_PREFETCHING
        });
        if self.pending.is_none() && (may_prefetch || self.loaded.is_empty()) {
            self.fetch_next(false);
        }
        Poll::Ready(Some(Ok(bytes)))
    }

    /// Passes all the bytes to `sink`.
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub async fn for_each(mut self, mut sink: impl FnMut(&[u8])) -> io::Result<()> {
        while let Some(bytes) = poll_fn(|context| self.poll_next(context)).await {
            sink(&bytes?);
        }
        Ok(())
    }

    /// Tells the server in this process that nobody will continue reading a content from `offset`.
    pub fn release(local: Client, uuid: Uuid, offset: u64) {
        // The request needs a task. If this thread cannot spawn one, nothing is sent.
        if has_local_set() {
            let request =
                Request::Read(PageQuery::release(uuid, offset).encode(), local.consistency);
            actix_rt::spawn(async move { drop(local.call(request, None).await) });
        }
    }

    /// Starts a task that fetches the next page. `is_first` says that no bytes of the download have
    /// been read yet, so that the server has no record of it.
    fn fetch_next(&mut self, is_first: bool) {
        if self.remaining.is_empty() {
            return;
        }

        // Make this a direct download if the client is below its limit.
        let direct_counter = &self.source.local.shared.direct_downloads;
        if Rc::strong_count(direct_counter) <= MAX_DIRECT {
            self.direct = Some(Rc::clone(direct_counter));
        }

        let Range { start: offset, end } = self.remaining;
        let limit = if self.direct.is_some() { u64::MAX } else { CHUNK_BYTES as u64 };
        let query = PageQuery { uuid: self.source.uuid, offset, end, limit, is_first };
        let page = Rc::clone(&self.source).page(query, self.direct.is_some());
        self.pending = Some(actix_rt::spawn(page));
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        if self.releases_on_drop && !self.remaining.is_empty() && has_local_set() {
            // Wait for the pending page first, because the release must name the offset that the
            // server has reached.
            let source = Rc::clone(&self.source);
            let pending = self.pending.take();
            let Range { mut start, end } = self.remaining;
            actix_rt::spawn(async move {
                if let Some(pending) = pending
                    && let Ok(Ok(page)) = pending.await
                {
                    start += page.len() as u64;
                }
                if start < end {
                    Self::release(source.local.clone(), source.uuid, start);
                }
            });
        } else if let Some(pending) = &self.pending {
            pending.abort();
        }
    }
}

impl ContentSource {
    /// Reads one page, which begins at the offset of `query`. The query's range must not be empty.
    async fn page(self: Rc<Self>, query: PageQuery, is_direct: bool) -> io::Result<Bytes> {
        let Self { local, cluster, uuid } = &*self;
        let outcome = local.call(Request::Read(query.encode(), local.consistency), None).await;
        // The answer to a `PageQuery` is the raw content, and is empty if the page cannot be read.
        let mut page = outcome.answered.map(|it| it.answer).unwrap_or_default();
        if page.is_empty() {
            // The local server failed or is behind, so ask the cluster.
            let page_range = query.offset..query.end.min(query.offset + CHUNK_BYTES as u64);
            page = cluster.read_page(*uuid, page_range).await.map_err(io::Error::other)?;
        } else if !is_direct {
            // The page is a slice of a stored chunk, and would keep that whole chunk in memory.
            page = Bytes::copy_from_slice(&page);
        }
        if page.is_empty() {
            Err(io::Error::other("the download ended before the whole file was received"))
        } else {
            Ok(page)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClockKind, Sandbox, SandboxOptions, run};

    #[test]
    fn direct_downloads_are_limited_and_all_get_their_range() {
        let content: Bytes = (0..7_u32 << 20).map(|at| (at % 251) as u8).collect();
        let test = async {
            let sandbox =
                Sandbox::start(SandboxOptions { servers: 1, ..Default::default() }).unwrap();
            let client = sandbox.client();
            client.load_bytes("a", content.clone()).await.unwrap();
            let uuid = client.stat("a").await.unwrap().uuid;
            // Nothing answers the second client, so every page must come from the first.
            let cluster = client.at(jangada_raft::ServerId(9));
            let source = ContentSource { local: client, cluster, uuid };
            let ranges = (0..134).map(|it| it * 40_001..it * 40_001 + 1_100_000);
            let begin = |range: Range<u64>| {
                (Download::new(source.clone(), range.clone(), Bytes::new()), range)
            };
            let all: Vec<_> = ranges.map(begin).collect();
            assert_eq!(all.iter().filter(|(it, _)| it.direct.is_some()).count(), MAX_DIRECT);
            for (download, range) in all.into_iter().rev() {
                let mut read = Vec::new();
                download.for_each(|bytes| read.extend_from_slice(bytes)).await.unwrap();
                assert!(read == content[range.start as usize..range.end as usize], "{range:?}");
            }
            let (beyond_the_end, _) = begin(6 << 20..8 << 20);
            assert!(beyond_the_end.for_each(|_| {}).await.is_err());
        };
        run(ClockKind::Virtual, test).unwrap();
    }
}
