//! Builds the kinds of response that many routes share: JSON, bodies that count towards the memory
//! limit until they are sent, and the response to `HEAD`.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use actix_web::{HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use serde::Serialize;

use crate::http::worker::memory::Reservation;

/// A body that is complete in memory.
pub(crate) struct BufferedBody {
    /// What is still to be sent.
    pub(crate) bytes: Bytes,
    /// The most bytes that are handed to actix-web at a time. actix-web copies each piece into its
    /// write buffer, so this limits the size of the copy.
    pub(crate) piece: usize,
    /// Counts the body towards the memory limit until the body is dropped.
    pub(crate) _memory: Option<Reservation>,
}

/// An empty body that only reports a size, for the response to `HEAD`.
pub struct HeadBody(pub BodySize);

/// Completes a response with a JSON body.
pub fn json(mut response: HttpResponseBuilder, answer: &impl Serialize) -> HttpResponse {
    response.insert_header((CONTENT_TYPE, "application/json")).body(to_json(answer))
}

/// Encodes an answer as one line of JSON.
pub fn to_json(answer: &impl Serialize) -> Vec<u8> {
    let mut body = serde_json::to_vec(answer).expect("invariant: answers serialize");
    body.push(b'\n');
    body
}

/// Turns a response into the response to `HEAD`, which has the length of the body but no body.
///
/// actix-http also omits the body for `HEAD`, but that is not reliable: it goes by the method of
/// the latest request that it has received, which may be a later, pipelined request.
pub fn without_body(response: HttpResponse) -> HttpResponse {
    response.map_body(|head, body| match body.size() {
        BodySize::Sized(length @ 1..) => {
            // Send an empty stream without chunked encoding. For such a body, actix-http keeps the
            // `Content-Length` that is set here.
            head.no_chunking(true);
            head.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
            BoxBody::new(HeadBody(BodySize::Stream))
        }
        _ => body,
    })
}

impl MessageBody for BufferedBody {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.bytes.len() as u64)
    }

    /// Returns the next piece. actix-http polls again once the piece is sent, and drops the body at
    /// the end, which releases its memory.
    fn poll_next(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Infallible>>> {
        let Self { bytes, piece: max_piece_bytes, .. } = self.get_mut();
        let piece = bytes.split_to(bytes.len().min(*max_piece_bytes));
        Poll::Ready((!piece.is_empty()).then_some(Ok(piece)))
    }
}

impl MessageBody for HeadBody {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        self.0
    }

    fn poll_next(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Infallible>>> {
        Poll::Ready(None)
    }
}
