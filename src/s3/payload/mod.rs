//! Reads the content of a request, and verifies its length, hashes and checksums. The stream ends
//! without an error only if all of them match, so corrupted content is never committed.
//!
//! The *body* is the bytes that HTTP delivers, and the *content* is what remains after `Wire` has
//! removed any framing. An `aws-chunked` body, for example, is framed in chunks, and may end with a
//! *trailer*, which is a header that follows the content. The S3 operations read the content from a
//! `Payload`.

pub(crate) mod form_body;
mod wire;

use std::future::poll_fn;
use std::{io, mem};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http02::StatusCode;
use jangada_engine::Source;
use jangada_engine::internal::{OffloadedHasher, RunBlocking};
use jangada_files::CHUNK_BYTES;

use wire::Encoding;
pub(crate) use wire::Wire;

use crate::checksum::{Algorithm, Checksum, Digests, Hasher};
use crate::codes::{S3Error, S3Result, s3_error};
use crate::error::{custom, failed};
use crate::gate::{Head, Operation};
use crate::host::RequestBody;

/// The content of a request, which is hashed as it is read and verified at its end.
pub(crate) struct Payload {
    wire: Wire,
    /// The length that the request announces, if any.
    length: Option<u64>,
    /// The number of bytes read so far.
    read: u64,
    /// The value of `Content-MD5`.
    md5: Option<[u8; 16]>,
    /// The algorithm of the checksum that the client sends or asks for.
    algorithm: Option<Algorithm>,
    checksum_source: ChecksumSource,
    hasher: OffloadedHasher<Hasher>,
    /// The hashes of the content, once all of it has been read and verified.
    digests: Option<Digests>,
}

/// Where the client has put its checksum.
enum ChecksumSource {
    /// The client sends no checksum.
    Nowhere,
    /// A header has this checksum, in base64.
    Header(String),
    /// The checksum follows the content, in the trailer of an `aws-chunked` body.
    Trailer,
}

impl Payload {
    /// Prepares to read and verify the content of a request. A large content is hashed on
    /// `threads`, if there are any.
    pub(crate) fn new(
        head: &Head,
        operation: Operation,
        wire: Wire,
        threads: Option<RunBlocking>,
    ) -> S3Result<Self> {
        let trailer = head.header("x-amz-trailer");
        let length = announced_length(head, operation, &wire.encoding)?;

        let md5 = head.header("content-md5").map(|encoded| {
            let md5 = BASE64.decode(encoded).ok().and_then(|bytes| bytes.try_into().ok());
            md5.ok_or_else(|| s3_error!(InvalidDigest, "`Content-MD5` is not 16 bytes in base64"))
        });

        // Ignore a checksum header in two cases. First, in `CompleteMultipartUpload` it describes
        // the whole object, not the body of the request.
        let describes_body = operation != Operation::CompleteMultipartUpload;
        // Second, the SDK for JavaScript has no body when it presigns a URL, so it puts the
        // checksum of an empty content into the URL as a placeholder.
        let is_placeholder = |given: &Checksum| {
            head.came_as_parameter(given.algorithm.header()) && given.is_of_nothing()
        };
        let in_header =
            Checksum::given(head)?.filter(|given| describes_body && !is_placeholder(given));

        // The client's checksum may be in a header or in the trailer, but not in both.
        let (algorithm, checksum_source) = match (in_header, trailer) {
            (None, None) => (Algorithm::requested(head)?, ChecksumSource::Nowhere),
            (Some(Checksum { algorithm, value }), None) => {
                (Some(algorithm), ChecksumSource::Header(value))
            }
            (None, Some(name)) => match Algorithm::of_header(name) {
                Some(algorithm) => (Some(algorithm), ChecksumSource::Trailer),
                None => return Err(s3_error!(NotImplemented, "the trailer {name:?} is unknown")),
            },
            (Some(_), Some(_)) => return Err(s3_error!(InvalidRequest, "send only one checksum")),
        };
        if Algorithm::requested(head)?.is_some_and(|requested| Some(requested) != algorithm) {
            return Err(s3_error!(
                InvalidRequest,
                "the checksum does not use the algorithm that the request specifies"
            ));
        }

        // Compute the client's checksum, and also the SHA-256 if the signature covers it.
        let signed_algorithm =
            matches!(wire.encoding, Encoding::Hashed(_)).then_some(Algorithm::Sha256);
        let hasher = Hasher::with(algorithm.into_iter().chain(signed_algorithm));
        let hasher = OffloadedHasher::new(hasher, Hasher::update, threads);
        let md5 = md5.transpose()?;
        Ok(Self { wire, length, read: 0, md5, algorithm, checksum_source, hasher, digests: None })
    }

    /// Returns the length of the content, if the request announces it.
    pub(crate) fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns a lower bound for the length of the content.
    pub(crate) fn least_length(&self) -> u64 {
        match &self.wire.encoding {
            Encoding::Form(form) => form.least_size(),
            _ => self.length.unwrap_or(0),
        }
    }

    /// Adds `algorithm` to the checksums that are computed. Call this before reading any content.
    pub(crate) fn also_compute(&mut self, algorithm: Algorithm) {
        self.hasher.idle().expect("invariant: nothing has been read").add(algorithm);
    }

    /// Returns the minimum memory for passing the content on to the cluster, in bytes.
    ///
    /// The content enters the log in chunks of `CHUNK_BYTES`, which are unrelated to the chunks of
    /// `aws-chunked`. One such chunk is in memory twice: as the chunk itself, and as the received
    /// pieces that it was copied from, which are kept until they are hashed.
    pub(crate) fn memory(&self) -> usize {
        2 * self.length.unwrap_or(u64::MAX).min(CHUNK_BYTES as u64) as usize
    }

    /// Reads the whole content into memory. Fails if it has more than `limit` bytes.
    pub(crate) async fn collect(&mut self, limit: usize) -> S3Result<Vec<u8>> {
        let too_long = || {
            s3_error!(
                MaxMessageLengthExceeded,
                "the body of this request may have at most {limit} bytes"
            )
        };
        if self.length.is_some_and(|length| length > limit as u64) {
            return Err(too_long());
        }
        let mut content = Vec::with_capacity(self.length.unwrap_or(0) as usize);
        while let Some(piece) = self.piece().await? {
            if content.len() + piece.len() > limit {
                return Err(too_long());
            }
            content.extend_from_slice(&piece);
        }
        Ok(content)
    }

    /// Returns the hashes of the content. Fails unless the content was read to its end.
    pub(crate) fn digests(&self) -> S3Result<&Digests> {
        self.digests.as_ref().ok_or_else(|| failed(&"the body was not read to its end"))
    }

    /// Returns the content's checksum in the algorithm that the client has used or asked for.
    /// Returns `None` if there is no such algorithm, or if the content was not read to its end.
    pub(crate) fn checksum(&self) -> Option<Checksum> {
        self.digests.as_ref()?.checksum(self.algorithm?)
    }

    /// Returns the next piece of the content, or `None` once all of it is read and verified.
    async fn piece(&mut self) -> S3Result<Option<Bytes>> {
        while self.digests.is_none() {
            // Wait until the hasher has room for another piece.
            self.hasher.ready().await.map_err(|error| failed(&error))?;
            let Some(piece) = self.wire.next().await? else {
                let hasher = self.hasher.finish().await.map_err(|error| failed(&error))?;
                let digests = mem::take(hasher).finish();
                self.digests = Some(self.verify(digests)?);
                break;
            };

            self.read += piece.len() as u64;
            if let Some(length) = self.length
                && self.read > length
            {
                return Err(wrong_length(length));
            }
            if !piece.is_empty() {
                self.hasher.push(&piece);
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    /// Checks the length and the `digests` of the whole content against what the request says.
    fn verify(&mut self, digests: Digests) -> S3Result<Digests> {
        if let Some(length) = self.length
            && self.read != length
        {
            return Err(wrong_length(length));
        }

        // Check that a chunked body is complete, and read the checksum from its trailer.
        let trailer_name = match self.checksum_source {
            ChecksumSource::Trailer => self.algorithm.map(Algorithm::header),
            ChecksumSource::Header(_) | ChecksumSource::Nowhere => None,
        };
        let trailer = self.wire.trailer(trailer_name)?;

        // Compare the signed SHA-256, `Content-MD5` and the client's checksum with the digests.
        if let Encoding::Hashed(signed) = self.wire.encoding
            && digests.checksum(Algorithm::Sha256).and_then(|it| it.bytes()) != Some(signed.into())
        {
            let message = "the SHA-256 of the body is not the one that was signed";
            return Err(custom(StatusCode::BAD_REQUEST, "XAmzContentSHA256Mismatch", &message));
        }
        if self.md5.is_some_and(|md5| md5 != digests.md5) {
            return Err(s3_error!(BadDigest, "the MD5 of the body does not match `Content-MD5`"));
        }
        let given = match &self.checksum_source {
            ChecksumSource::Header(value) => Some(value),
            ChecksumSource::Trailer | ChecksumSource::Nowhere => trailer.as_ref(),
        };
        let computed = self.algorithm.and_then(|algorithm| digests.checksum(algorithm));
        if let (Some(given), Some(computed)) = (given, computed) {
            computed.verify(given)?;
        }
        Ok(digests)
    }
}

impl Source for Payload {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        self.piece().await.map_err(io::Error::other)
    }
}

/// Returns the length of the content, if the request announces it. The encoding of the body
/// determines which header has the length.
fn announced_length(
    head: &Head,
    operation: Operation,
    encoding: &Encoding,
) -> S3Result<Option<u64>> {
    let decoded_length = head.number_header("x-amz-decoded-content-length")?;
    if matches!(encoding, Encoding::Chunked(_)) {
        return decoded_length.map(Some).ok_or_else(|| missing("x-amz-decoded-content-length"));
    }
    if head.header("x-amz-trailer").is_some() || decoded_length.is_some() {
        // These headers belong to a chunked body. If such a body were read as a plain one, its
        // chunk framing would be stored as part of the object.
        let message = "the body is `aws-chunked`, but `x-amz-content-sha256` does not say so";
        return Err(s3_error!(InvalidRequest, "{message}"));
    }
    // With `Transfer-Encoding`, no length is known in advance. The `Content-Length` of a form also
    // counts its other fields, so it is not the length of the file.
    if head.headers.contains_key("transfer-encoding") || matches!(encoding, Encoding::Form(_)) {
        return Ok(None);
    }

    let is_upload = matches!(operation, Operation::PutObject | Operation::UploadPart);
    match head.number_header("content-length")? {
        Some(length) => Ok(Some(length)),
        None if is_upload => Err(missing("content-length")),
        None => Ok(Some(0)),
    }
}

fn missing(header: &str) -> S3Error {
    s3_error!(MissingContentLength, "the header `{header}` is missing")
}

fn wrong_length(announced: u64) -> S3Error {
    s3_error!(IncompleteBody, "the body does not have the {announced} bytes that were announced")
}

/// Returns the next piece of a body, or `None` at its end. At the end, it also sets `body` to
/// `None`, so that the finished stream is not polled again.
pub(crate) async fn receive(body: &mut Option<RequestBody>) -> S3Result<Option<Bytes>> {
    let Some(pieces) = body else { return Ok(None) };
    let piece = poll_fn(|context| pieces.as_mut().poll_next(context)).await;
    if piece.is_none() {
        *body = None;
    }
    piece.transpose().map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => s3_error!(RequestTimeout, "{error}"),
        _ => s3_error!(IncompleteBody, "{error}"),
    })
}
