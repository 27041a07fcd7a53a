//! Streams the content of a file as the body of a response. It fetches one page while the previous
//! one is sent, so a download of any size takes little memory.

use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, VARY};
use actix_web::rt::task::JoinHandle;
use bytes::Bytes;
use jangada_client::internal::api::blocks::{BLOCK_BYTES, Blocks};
use jangada_engine::{Client, ClientResponse};
use jangada_files::{Answer, CHUNK_BYTES, Query};
use jangada_host::internal::{InFlight, MemoryPermits, PAGE_BYTES};
use uuid::Uuid;

/// The most memory that a download takes: the page that is being sent, and the next one.
pub(crate) const DOWNLOAD_MEMORY: usize = 2 * CHUNK_BYTES;

/// Where a content is read.
#[derive(Clone)]
pub(crate) struct ContentSource {
    /// Reads from this server, which keeps a content that is being read here even if the file is
    /// replaced or deleted.
    pub(crate) local: Client,
    /// Reads from the cluster what this server lacks, because it may be behind.
    pub(crate) client: Client,
    /// Identifies the content. It only grows, so the bytes within the size of a version belong to
    /// that version.
    pub(crate) uuid: Uuid,
}

/// A range of a file's content. Fetches one page while the previous one is sent.
pub(crate) struct PagedBody {
    source: ContentSource,
    size: u64,
    /// The range that is still to be fetched.
    remaining: Range<u64>,
    loaded: Option<Bytes>,
    pending: Option<JoinHandle<Result<Bytes, String>>>,
    _memory: MemoryPermits,
    /// Keeps requests behind it in the socket. actix-web would buffer them, and poll the connection
    /// without a pause once that buffer is full.
    _in_flight: Option<InFlight>,
}

/// Another body, with a hash behind each of its [blocks](Blocks).
struct BlockBody {
    content: BoxBody,
    /// The length of `content`, and that of this body.
    lengths: (u64, u64),
    /// What was taken from `content`, and is not sent yet.
    taken: Bytes,
    hasher: blake3::Hasher,
    is_hash_due: bool,
}

/// Turns a response with these bytes of a file into one with blocks and hashes.
pub(crate) fn in_blocks(response: HttpResponse, blocks: &Blocks) -> HttpResponse {
    response.map_body(|head, content| {
        let kind = HeaderValue::try_from(blocks.to_string()).expect("invariant: it is ASCII");
        head.headers_mut().insert(CONTENT_TYPE, kind);
        // A cache would give it to others under the ETag of the file.
        head.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        head.headers_mut().append(VARY, HeaderValue::from_static("accept"));
        BoxBody::new(BlockBody {
            content,
            lengths: (blocks.range.end - blocks.range.start, blocks.body_length()),
            taken: Bytes::new(),
            hasher: blake3::Hasher::new(),
            is_hash_due: false,
        })
    })
}

impl PagedBody {
    /// A body with this range of a content. `loaded` is its beginning, or empty.
    pub(crate) fn new(
        source: ContentSource,
        range: Range<u64>,
        loaded: Bytes,
        memory: MemoryPermits,
        in_flight: Option<InFlight>,
    ) -> Self {
        let size = range.end - range.start;
        let remaining = range.start + loaded.len() as u64..range.end;
        let loaded = Some(loaded).filter(|loaded| !loaded.is_empty());
        let mut pages = Self {
            source,
            size,
            remaining,
            loaded,
            pending: None,
            _memory: memory,
            _in_flight: in_flight,
        };
        pages.fetch_next();
        pages
    }

    /// Begins to fetch the next page, if there is one.
    fn fetch_next(&mut self) {
        if self.remaining.is_empty() {
            return;
        }
        let (source, range) = (self.source.clone(), self.remaining.clone());
        self.pending = Some(actix_web::rt::spawn(async move { source.page(range).await }));
    }
}

impl ContentSource {
    /// Reads the first bytes of a range that is not empty.
    async fn page(&self, range: Range<u64>) -> Result<Bytes, String> {
        let (offset, limit) = (range.start, (range.end - range.start).min(PAGE_BYTES));
        let query = Query::Read { uuid: self.uuid, offset, limit };
        match self.local.query(query.clone()).await {
            Ok(ClientResponse { answer: Answer::Content { bytes, .. }, .. })
                if !bytes.is_empty() =>
            {
                Ok(bytes)
            }
            _ => match self.client.query(query).await.map_err(|error| error.to_string())?.answer {
                Answer::Content { bytes, .. } if !bytes.is_empty() => Ok(bytes),
                _ => Err("the content ended before its size".to_owned()),
            },
        }
    }

    /// Hashes a range, which begins with `loaded`.
    pub(crate) async fn hash(
        &self,
        loaded: &[u8],
        range: Range<u64>,
    ) -> Result<blake3::Hash, String> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(loaded);
        while range.start + hasher.count() < range.end {
            let page = self.page(range.start + hasher.count()..range.end).await?;
            hasher.update(&page);
        }
        Ok(hasher.finalize())
    }
}

impl Drop for PagedBody {
    fn drop(&mut self) {
        if let Some(pending) = &self.pending {
            pending.abort();
        }
    }
}

impl MessageBody for PagedBody {
    /// After an error, the connection is closed, before all of the content was sent.
    type Error = String;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.size)
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, String>>> {
        let this = self.get_mut();
        if let Some(loaded) = this.loaded.take() {
            return Poll::Ready(Some(Ok(loaded)));
        }
        let Some(pending) = &mut this.pending else { return Poll::Ready(None) };
        let page = ready!(Pin::new(pending).poll(context));
        this.pending = None;
        let page = page.unwrap_or_else(|error| Err(error.to_string()));
        match &page {
            Ok(bytes) => {
                this.remaining.start += bytes.len() as u64;
                this.fetch_next();
            }
            Err(error) => log::warn!("a download breaks off: {error}"),
        }
        Poll::Ready(Some(page))
    }
}

impl MessageBody for BlockBody {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.lengths.1)
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        let Self { content, lengths: (length, _), taken, hasher, is_hash_due } = self.get_mut();
        if std::mem::take(is_hash_due) {
            return Poll::Ready(Some(Ok(Bytes::copy_from_slice(hasher.finalize().as_bytes()))));
        }
        while taken.is_empty() {
            match ready!(Pin::new(&mut *content).poll_next(context)) {
                Some(Ok(bytes)) => *taken = bytes,
                end => return Poll::Ready(end),
            }
        }
        let room = BLOCK_BYTES - hasher.count() % BLOCK_BYTES;
        let piece = taken.split_to(taken.len().min(room as usize));
        hasher.update(&piece);
        *is_hash_due = piece.len() as u64 == room || hasher.count() == *length;
        Poll::Ready(Some(Ok(piece)))
    }
}

#[cfg(test)]
mod tests {
    use actix_web::body::{MessageBody, to_bytes};
    use actix_web::http::header::{ACCEPT, RANGE};
    use actix_web::test::TestRequest;
    use bytes::Bytes;

    use crate::api::testing;
    use jangada_client::internal::api::blocks::MEDIA_TYPE;
    use jangada_engine::{ClockKind, Sandbox, SandboxOptions, run};
    use jangada_files::{FileName, FileStore, HistoryLimits};

    /// A busy cluster discards old versions of a file within seconds.
    #[test]
    fn a_download_goes_on_though_the_file_grows() {
        let sent = vec![7_u8; 1 << 20];
        let received = run(ClockKind::Virtual, async {
            let options = SandboxOptions { servers: 1, ..SandboxOptions::default() };
            let sandbox = Sandbox::start(options.with_state_machine(|| {
                let limits = HistoryLimits { changes: 1, ..HistoryLimits::default() };
                FileStore::default().with_history(limits)
            }))
            .unwrap();
            let client = sandbox.client();
            client.load_bytes("a", sent.clone()).await.unwrap();
            let api = testing::api(client.clone());
            let request = TestRequest::get().uri("/v1/files/a").to_http_request();
            let answer = api.get(&request, None, &FileName::new("a").unwrap()).await.unwrap();
            for _ in 0..3 {
                client.append_bytes("a", "more").await.unwrap();
            }
            to_bytes(answer.into_body()).await.unwrap()
        });
        assert!(received.unwrap() == sent);
    }

    /// A hash in a header would keep the client waiting until all of the range has been read.
    #[test]
    fn a_range_in_blocks_is_read_once_and_has_a_hash_behind_each_block() {
        let sent: Vec<u8> = (0..3_u32 << 20).map(|at| (at % 251) as u8).collect();
        let received = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let client = sandbox.client();
            client.load_bytes("a", sent.clone()).await.unwrap();
            let api = testing::api(client.clone());
            let request = TestRequest::get().uri("/v1/files/a").insert_header((RANGE, "bytes=1-"));
            let request = request.insert_header((ACCEPT, MEDIA_TYPE));
            let request = request.insert_header(("prefer", "hash")).to_http_request();
            let answer = api.get(&request, None, &FileName::new("a").unwrap()).await.unwrap();
            assert!(!answer.headers().contains_key("x-jangada-body-hash"));
            to_bytes(answer.into_body()).await.unwrap()
        });
        let (mut expected, mut hasher) = (Vec::new(), blake3::Hasher::new());
        for block in sent[1..].chunks(64 << 10) {
            expected.extend(block.iter().chain(hasher.update(block).finalize().as_bytes()));
        }
        assert!(received.unwrap() == expected);
    }

    #[test]
    fn the_end_of_an_empty_file_is_all_of_it() {
        let test = async {
            let sandbox = testing::sandbox();
            sandbox.client().load_bytes("a", "").await.unwrap();
            let api = testing::api(sandbox.client());
            for (range, status) in [("bytes=-100", 200), ("bytes=-0", 416), ("bytes=0-", 416)] {
                let request = TestRequest::get().uri("/v1/files/a").insert_header((RANGE, range));
                let answer = api.clone().answer(request.to_http_request(), Bytes::new().into());
                assert_eq!(answer.await.status(), status, "{range}");
            }
        };
        run(ClockKind::Virtual, test).unwrap();
    }

    /// Otherwise a few bytes would take as long as 256 KiB, and as much memory until they are sent.
    #[test]
    fn a_small_range_fetches_no_more_than_that() {
        let received = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let client = sandbox.client();
            client.load_bytes("a", vec![7_u8; 100 << 10]).await.unwrap();
            let api = testing::api(client);
            let request = TestRequest::get().uri("/v1/files/a").insert_header((RANGE, "bytes=5-9"));
            let (request, name) = (request.to_http_request(), FileName::new("a").unwrap());
            let answer = api.get(&request, None, &name).await.unwrap();
            answer.into_body().try_into_bytes().unwrap()
        });
        let memory = received.unwrap().try_into_mut().unwrap();
        assert_eq!((memory.len(), memory.capacity()), (5, 5));
    }

    /// What they fetch at first is not counted towards the memory for bodies.
    #[test]
    fn many_requests_at_once_fetch_little_at_first() {
        let sent = vec![7_u8; 100 << 10];
        let received = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let client = sandbox.client();
            client.load_bytes("a", sent.clone()).await.unwrap();
            let api = testing::api(client);
            api.shared.metrics.in_flight.set(4096);
            assert!(4096 * api.shared.first_page_bytes() <= 128 << 20);
            let request = TestRequest::get().uri("/v1/files/a").to_http_request();
            let answer = api.get(&request, None, &FileName::new("a").unwrap()).await.unwrap();
            to_bytes(answer.into_body()).await.unwrap()
        });
        assert!(received.unwrap() == sent);
    }
}
