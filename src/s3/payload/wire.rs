//! Removes the framing from the body of a request, and yields the content to `Payload`, which
//! verifies it. The header `x-amz-content-sha256` says whether a body is plain or framed in chunks
//! (`aws-chunked`). The chunks may be followed by a *trailer*, a header with the content's
//! checksum. In a browser upload, the content is the file of a form.

use bytes::Bytes;

use super::form_body::FormBody;
use super::receive;
use crate::codes::{S3Result, s3_error};
use crate::gate::signature::Chain;
use crate::gate::{Chunks, Head};
use crate::host::RequestBody;
use crate::text::unhex;

/// How a body is protected and framed, as `x-amz-content-sha256` says.
pub(super) enum Encoding {
    /// The body is plain, and the signature does not cover it.
    Unsigned,
    /// The body is plain, and must have this SHA-256.
    Hashed([u8; 32]),
    /// The body is framed in chunks, which may be signed, and may end with a trailer.
    Chunked(Chunks),
    /// The content is the file of a form, and its length is not known in advance.
    Form(Box<FormBody>),
}

/// Yields the content of a body. Nothing is read before it is asked for.
pub(crate) struct Wire {
    pub(super) encoding: Encoding,
    /// The body; `None` once it has ended.
    body: Option<RequestBody>,
    /// The bytes that were received, but have not been decoded yet.
    rest: Bytes,
}

impl Wire {
    /// Chooses the decoder for a body. `chain` verifies the signatures of chunks; without it, a
    /// body with signed chunks is refused.
    pub(crate) fn new(head: &Head, chain: Option<Chain>, body: RequestBody) -> S3Result<Self> {
        let encoding = match head.header("x-amz-content-sha256") {
            None | Some("UNSIGNED-PAYLOAD") => Encoding::Unsigned,
            Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => Encoding::Chunked(Chunks::new(None)),
            Some(
                "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
            ) if chain.is_some() => Encoding::Chunked(Chunks::new(chain)),
            Some(other) => Encoding::Hashed(unhex(other).ok_or_else(|| {
                s3_error!(
                    InvalidArgument,
                    "`x-amz-content-sha256` is neither a SHA-256 hash nor a supported payload mode"
                )
            })?),
        };
        Ok(Self { encoding, body: Some(body), rest: Bytes::new() })
    }

    /// Returns a body without any content.
    pub(crate) fn empty() -> Self {
        Self { encoding: Encoding::Unsigned, body: None, rest: Bytes::new() }
    }

    /// Returns a body whose content is the file of `form`. The form's fields must have been read.
    pub(crate) fn of_form(form: FormBody) -> Self {
        Self { encoding: Encoding::Form(Box::new(form)), body: None, rest: Bytes::new() }
    }

    /// Returns the next piece of the content, which may be empty; `None` at the end.
    pub(super) async fn next(&mut self) -> S3Result<Option<Bytes>> {
        if let Encoding::Form(form) = &mut self.encoding {
            return Box::pin(form.next()).await;
        }
        if self.rest.is_empty() {
            let Some(piece) = receive(&mut self.body).await? else { return Ok(None) };
            self.rest = piece;
        }
        match &mut self.encoding {
            Encoding::Chunked(chunks) => chunks.decode(&mut self.rest).map(Some),
            _ => Ok(Some(std::mem::take(&mut self.rest))),
        }
    }

    /// Checks, once the body has ended, that no chunk is missing. `announced` is the name of the
    /// trailer that the request's headers have announced, if any. Returns the value of that
    /// trailer.
    pub(super) fn trailer(&mut self, announced: Option<&str>) -> S3Result<Option<String>> {
        match &mut self.encoding {
            Encoding::Chunked(chunks) => chunks.finish(announced),
            _ => Ok(None),
        }
    }
}
