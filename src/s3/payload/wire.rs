//! A body as it arrives, and the content in it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Result, s3_error};
use send_wrapper::SendWrapper;

use crate::gate::{Chunks, Claim, Head};
use crate::host::RequestBody;
use crate::text::unhex;

/// How a body is protected and framed, as `x-amz-content-sha256` says.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Unsigned,
    /// With this SHA-256.
    Hashed([u8; 32]),
    UnsignedChunks,
    SignedChunks,
}

/// Yields the content of a body. Nothing is read before it is asked for.
pub(crate) struct Wire {
    pub(super) encoding: Encoding,
    arriving: Rc<RefCell<Arriving>>,
    /// For signed chunks: their data, after s3s has verified them.
    pub(crate) verified: s3s::Body,
}

struct Arriving {
    body: RequestBody,
    has_ended: bool,
    chunks: Chunks,
    /// Received, and not decoded yet.
    rest: Bytes,
    /// Why s3s was given an error. It would not give that back.
    failure: Option<S3Error>,
}

/// The body as it arrives, as far as its chunks are within their limit.
struct LimitedChunks(Rc<RefCell<Arriving>>);

impl Encoding {
    fn of(head: &Head, claim: &Claim) -> S3Result<Self> {
        let encoding = match head.header("x-amz-content-sha256") {
            None | Some("UNSIGNED-PAYLOAD") => Self::Unsigned,
            Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => Self::UnsignedChunks,
            Some(
                "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
            ) if !claim.is_version_2 => Self::SignedChunks,
            Some(other) => Self::Hashed(unhex(other).ok_or_else(|| {
                s3_error!(InvalidArgument, "`x-amz-content-sha256` is no hash and no known mode")
            })?),
        };
        Ok(encoding)
    }

    pub(super) fn is_chunked(self) -> bool {
        matches!(self, Self::UnsignedChunks | Self::SignedChunks)
    }
}

impl Wire {
    pub(crate) fn new(head: &Head, claim: &Claim, body: RequestBody) -> S3Result<Self> {
        let encoding = Encoding::of(head, claim)?;
        let chunks = Chunks::new(encoding == Encoding::SignedChunks);
        let arriving =
            Arriving { body, has_ended: false, chunks, rest: Bytes::new(), failure: None };
        Ok(Self { encoding, arriving: Rc::new(arriving.into()), verified: s3s::Body::empty() })
    }

    /// What s3s is to verify: the body if it has signed chunks, otherwise nothing.
    pub(crate) fn signed_chunks(&self) -> s3s::Body {
        if self.encoding != Encoding::SignedChunks {
            return s3s::Body::empty();
        }
        // s3s spawns no task, so the stream stays on this thread.
        StreamingBlob::wrap(SendWrapper::new(LimitedChunks(Rc::clone(&self.arriving)))).into()
    }

    /// Returns the next piece of the content, which may be empty; `None` at the end.
    pub(super) async fn next(&mut self) -> S3Result<Option<Bytes>> {
        poll_fn(|context| match self.encoding {
            Encoding::Unsigned | Encoding::Hashed(_) => self.arriving.borrow_mut().poll(context),
            Encoding::UnsignedChunks => self.arriving.borrow_mut().poll_decoded(context),
            Encoding::SignedChunks => {
                let piece = ready!(Pin::new(&mut self.verified).poll_next(context)).transpose();
                Poll::Ready(match self.arriving.borrow_mut().failure.take() {
                    Some(failure) => Err(failure),
                    None => piece.map_err(|_| {
                        s3_error!(SignatureDoesNotMatch, "a chunk is not signed correctly")
                    }),
                })
            }
        })
        .await
    }

    /// After the end: checks that no chunk is missing, and returns the `announced` trailer.
    pub(super) fn trailer(&self, announced: Option<&str>) -> S3Result<Option<String>> {
        match self.encoding.is_chunked() {
            true => self.arriving.borrow_mut().chunks.finish(announced),
            false => Ok(None),
        }
    }
}

impl Arriving {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<S3Result<Option<Bytes>>> {
        if self.has_ended {
            return Poll::Ready(Ok(None));
        }
        let piece = ready!(self.body.as_mut().poll_next(context));
        self.has_ended = piece.is_none();
        Poll::Ready(piece.transpose().map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => s3_error!(RequestTimeout, "{error}"),
            _ => s3_error!(IncompleteBody, "{error}"),
        }))
    }

    fn poll_decoded(&mut self, context: &mut Context<'_>) -> Poll<S3Result<Option<Bytes>>> {
        if self.rest.is_empty() {
            let Some(piece) = ready!(self.poll(context))? else { return Poll::Ready(Ok(None)) };
            self.rest = piece;
        }
        Poll::Ready(self.chunks.decode(&mut self.rest).map(Some))
    }

    fn poll_limited(&mut self, context: &mut Context<'_>) -> Poll<S3Result<Option<Bytes>>> {
        let piece = ready!(self.poll(context))?;
        let Some(mut rest) = piece.clone() else {
            return Poll::Ready(self.chunks.check_ended().map(|()| None));
        };
        while !rest.is_empty() {
            self.chunks.decode(&mut rest)?;
        }
        Poll::Ready(Ok(piece))
    }
}

impl Stream for LimitedChunks {
    type Item = io::Result<Bytes>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let arriving = &mut *self.0.borrow_mut();
        let piece = ready!(arriving.poll_limited(context)).map_err(|failure| {
            arriving.failure = Some(failure);
            io::ErrorKind::InvalidData.into()
        });
        Poll::Ready(piece.transpose())
    }
}
