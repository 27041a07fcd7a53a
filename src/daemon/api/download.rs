//! The response bodies for file downloads.
//!
//! `PagedBody` streams a [`Download`] unchanged. A download fetches the file's content from the
//! store in portions, which are called *pages*.
//!
//! `BlockBody` lets the client verify the data as it arrives. It wraps another body, cuts it into
//! *blocks* of `BLOCK_BYTES`, and inserts a hash after each block. Each hash covers all content
//! sent so far.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, VARY};
use bytes::Bytes;
use jangada_client::internal::api::blocks::{BLOCK_BYTES, Blocks};
use jangada_engine::internal::Download;
use jangada_host::internal::{InFlight, Reservation};

/// A body that streams a range of a file's content.
pub(crate) struct PagedBody {
    pub(crate) pages: Download,
    pub(crate) length: u64,
    /// Keeps the download's memory reserved until the body is dropped.
    pub(crate) _memory: Reservation,
    /// Marks the request as unfinished until the body is dropped. Meanwhile, any further requests
    /// that the client has pipelined on this connection stay in the socket. Otherwise actix-web
    /// would buffer them, and busy-poll the connection once its buffer is full.
    pub(crate) _in_flight: Option<InFlight>,
}

/// Wraps another body, and appends a hash to each of its [blocks](Blocks).
struct BlockBody {
    content: BoxBody,
    content_length: u64,
    /// The length of this body, including the hashes.
    body_length: u64,
    /// Bytes that were read from `content`, but not sent yet.
    unsent: Bytes,
    /// The hash of all content that has been sent.
    hasher: blake3::Hasher,
    /// Whether a block has just ended, so that a hash must be sent next.
    is_hash_due: bool,
}

/// Converts a response to the block format, in which a hash follows each block of content. The
/// body of `response` must be the range `blocks.range` of the file.
pub(crate) fn in_blocks(response: HttpResponse, blocks: &Blocks) -> HttpResponse {
    response.map_body(|head, content| {
        let content_type =
            HeaderValue::try_from(blocks.to_string()).expect("invariant: it is ASCII");
        head.headers_mut().insert(CONTENT_TYPE, content_type);
        // Forbid caching. The response has the same ETag as the plain file, so a cache might serve
        // the block format to clients that did not ask for it.
        head.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        head.headers_mut().append(VARY, HeaderValue::from_static("accept"));
        BoxBody::new(BlockBody {
            content,
            content_length: blocks.range.end - blocks.range.start,
            body_length: blocks.body_length(),
            unsent: Bytes::new(),
            hasher: blake3::Hasher::new(),
            is_hash_due: false,
        })
    })
}

impl MessageBody for PagedBody {
    /// An error closes the connection before the announced length is reached.
    type Error = io::Error;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.length)
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Bytes>>> {
        let page = ready!(self.get_mut().pages.poll_next(context));
        if let Some(Err(error)) = &page {
            // No finding: the client gets an error, and a corrupted file has its own finding.
            log::warn!("a download was interrupted: {error}");
        }
        Poll::Ready(page)
    }
}

impl MessageBody for BlockBody {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.body_length)
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        let Self { content, content_length, unsent, hasher, is_hash_due, .. } = self.get_mut();
        if *is_hash_due {
            *is_hash_due = false;
            return Poll::Ready(Some(Ok(Bytes::copy_from_slice(hasher.finalize().as_bytes()))));
        }

        while unsent.is_empty() {
            match ready!(Pin::new(&mut *content).poll_next(context)) {
                Some(Ok(bytes)) => *unsent = bytes,
                end_or_error => return Poll::Ready(end_or_error),
            }
        }

        // Send data up to the end of the current block. The last block may be shorter.
        let left_in_block = BLOCK_BYTES - hasher.count() % BLOCK_BYTES;
        let piece = unsent.split_to(unsent.len().min(left_in_block as usize));
        hasher.update(&piece);
        *is_hash_due = piece.len() as u64 == left_in_block || hasher.count() == *content_length;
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
        let mut expected = Vec::new();
        let mut hasher = blake3::Hasher::new();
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
            let request = request.to_http_request();
            let name = FileName::new("a").unwrap();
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
