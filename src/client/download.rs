//! Reads the content of a file as a stream, verifies it, and resumes at another server if the
//! connection breaks.
//!
//! The file store knows only the hash of a file's whole, current content, and for some files from
//! multipart uploads not even that. The bytes are therefore verified in one of three ways:
//!
//! - If the stored hash covers the download, the client compares it with the hash of all received
//!   bytes at the end.
//! - A range, an earlier version, or a file without a stored hash arrives in
//!   [blocks](crate::api::blocks). A hash follows each block, and the client verifies the block
//!   before it returns it.
//! - An older server does not send blocks. It reads all of the requested data first, and sends the
//!   hash of that data in a header.

use std::marker::PhantomData;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use http::StatusCode;
use http::header::{ACCEPT, IF_MATCH, RANGE};
use jangada_engine::Consistency;
use jangada_files::Timestamp;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use super::call::Client;
use super::error::{Error, Refusal};
use super::files::target;
use crate::api::attributes::{MODE, MODIFIED, PARTS, parse_mode, parse_time};
use crate::api::blocks::{self, BLOCK_BYTES, Blocks, HASH_BYTES};
use crate::api::etag;
use crate::call::answer::Answer;
use crate::call::request::{Media, Request, consistency_parameter, with_query};

/// What to read of a file.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// Reads the file as it was after the log entry at this index; `None` for the current content.
    pub at: Option<u64>,
    /// Reads only this range of bytes, which must not be empty. A range that extends beyond the end
    /// of the file is cut off there, so an end of `u64::MAX` reads to the end of the file.
    pub range: Option<Range<u64>>,
    /// The consistency of the read.
    pub consistency: Consistency,
    /// Fails unless the file has this uuid and revision.
    pub version: Option<(Uuid, u64)>,
}

/// A content that is being read. If the connection breaks, the download continues, at another
/// server if necessary.
///
/// The download owns a clone of the client, so the lifetime can be anything, including `'static`.
pub struct Download<'a> {
    client: Client,
    lifetime: PhantomData<&'a Client>,
    name: String,
    options: ReadOptions,
    /// The file's modification time. Like `mode` and `is_joined`, it is saved from the first
    /// response. Later responses may describe a later revision of the file: see `resume`.
    modified: Option<Timestamp>,
    /// The file's Unix permissions.
    mode: Option<u32>,
    /// Whether the file was assembled from the parts of a multipart upload.
    is_joined: bool,
    /// The response that is currently being read.
    answer: Answer,
    /// How the body of the current response is verified.
    proof: Proof,
    /// The ETag of the version that is being read.
    tag: String,
    /// A log index at which the file had this version.
    index: u64,
    /// The range that has not been received yet.
    left: Range<u64>,
    /// The expected hash of the whole download, if the first response included it.
    expected_hash: Option<String>,
    /// Hashes all bytes that have been returned to the caller, across all responses.
    hasher: blake3::Hasher,
    length: u64,
    /// The number of failures since the last received byte.
    failures: u32,
}

/// The means by which the body of one response is verified.
enum Proof {
    /// The response has no hash of its own, or needs none because the whole download has one.
    Nothing,
    /// A header has the hash of the body. Holds that hash, and a hasher of the bytes received.
    Hash(String, blake3::Hasher),
    /// A running hash follows each block. Holds the received part of the next block, and a hasher
    /// of the earlier blocks.
    Blocks(BytesMut, blake3::Hasher),
}

/// Why the next bytes of a response cannot be returned.
enum Fault {
    /// The connection broke, or the server hangs.
    Broken(String),
    /// The body is not as long as was announced.
    Length(&'static str),
    /// The bytes do not have the hash that the server has sent.
    Hash,
}

/// The response header with the hash of the whole file.
const HASH: &str = "x-jangada-hash";
/// The response header with the hash of the response's body.
const BODY_HASH: &str = "x-jangada-body-hash";
/// How many times in a row a download is resumed without receiving a byte, before it fails.
const MAX_FAILURES: u32 = 5;
/// How many bytes are returned at a time, if they have arrived.
const PIECE_BYTES: u64 = 256 << 10;

impl Client {
    /// Begins to read a file.
    pub async fn read<'a>(&self, name: &str, options: ReadOptions) -> Result<Download<'a>, Error> {
        if options.range.as_ref().is_some_and(Range::is_empty) {
            let detail = "the requested byte range is empty: there is nothing to read";
            return Err(Refusal::predicted(416, "range_not_satisfiable", detail));
        }

        // The file's stored hash covers only its whole, current content. For a range or an earlier
        // version, ask the server for a hash of the bytes that it sends.
        let range = options.range.as_ref();
        let wanted_tag = options.version.map(etag);
        let needs_body_hash = range.is_some() || options.at.is_some();
        let request = request(name, &options, range, wanted_tag.as_deref())?;
        let answer = self.call(if needs_body_hash { request.with_hash() } else { request }).await?;
        let (tag, left) = check(&answer, range, wanted_tag.as_deref())?;

        // Make sure that no proxy has removed the headers that are needed to resume and to verify
        // the download.
        let missing = |header| {
            answer.invalid(format!(
                "the response has no {header} header; check whether a proxy removes it"
            ))
        };
        let index = answer.number("x-jangada-index").ok_or_else(|| missing("X-Jangada-Index"))?;
        let is_unhashed = options.at.is_none() && answer.header(HASH).is_none();
        if is_unhashed && !self.has_no_hash(name, &answer, options.consistency).await? {
            return Err(missing("X-Jangada-Hash"));
        }

        // Choose how to verify the bytes. If a header has the hash of the whole download, that hash
        // is `expected` at the end. Otherwise each response needs a `proof` of its own. Warn if
        // there is neither, unless the file has no hash in the first place.
        let expected = answer.header(if needs_body_hash { BODY_HASH } else { HASH });
        let proof = Proof::of(&answer, expected.is_some());
        if expected.is_none() && !is_unhashed && matches!(proof, Proof::Nothing) {
            log::warn!(
                "{name}: the download cannot be verified, because {} sends no hash of this range \
                 or version; upgrade it",
                answer.endpoint
            );
        }

        Ok(Download {
            client: self.clone(),
            lifetime: PhantomData,
            name: name.to_owned(),
            tag,
            index,
            length: left.end - left.start,
            left,
            expected_hash: expected.map(str::to_owned),
            hasher: blake3::Hasher::new(),
            failures: 0,
            modified: answer.header(MODIFIED).and_then(|it| parse_time(it).ok()),
            mode: answer.header(MODE).and_then(|it| parse_mode(it).ok()),
            is_joined: answer.number(PARTS).is_some_and(|parts| parts > 0),
            options,
            answer,
            proof,
        })
    }

    /// Given a response that lacks the header with the file's hash, returns whether the file really
    /// has no hash. `false` means that a proxy has removed the header.
    async fn has_no_hash(
        &self,
        name: &str,
        answer: &Answer,
        consistency: Consistency,
    ) -> Result<bool, Error> {
        if is_on(Bug::AppendHidesMissingHash) {
            return Ok(answer.number(PARTS).is_some_and(|parts| parts > 0));
        }
        // A file that was assembled from a multipart upload may have no hash. A server sends the
        // `PARTS` header, with the number of parts, for every file whose hash it does not know.
        // However, an older server omits that header once the file has been appended to. So if the
        // header is missing, check the file's metadata.
        Ok(answer.header(PARTS).is_some()
            || self.stat(name, None, consistency).await?.hash.is_none())
    }
}

impl Proof {
    /// Chooses how to verify the body of a response. If `is_download_hashed` is set, the whole
    /// download is verified at its end, so a hash in this response's header is ignored.
    fn of(answer: &Answer, is_download_hashed: bool) -> Self {
        if blocks_of(answer).is_some() {
            return Self::Blocks(BytesMut::new(), Default::default());
        }
        match answer.header(BODY_HASH) {
            Some(hash) if !is_download_hashed => Self::Hash(hash.to_owned(), Default::default()),
            _ => Self::Nothing,
        }
    }
}

impl Download<'_> {
    /// Returns the total number of bytes of this download.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the file's modification time, if it has one.
    pub fn modified(&self) -> Option<Timestamp> {
        self.modified
    }

    /// Returns the file's Unix permissions, if any were stored.
    pub fn mode(&self) -> Option<u32> {
        self.mode
    }

    /// Returns whether the file was assembled from the parts of a multipart upload.
    pub(super) fn is_joined(&self) -> bool {
        self.is_joined
    }

    /// Returns the hash of the bytes received so far.
    pub fn hash(&self) -> blake3::Hash {
        self.hasher.finalize()
    }

    /// Returns the next bytes, or `None` when everything has been received and the hash matches. If
    /// the future is dropped, no bytes are lost.
    ///
    /// # Errors
    /// If the file has changed and the rest of its old content is gone, no server answers, or the
    /// hash is wrong.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while !self.left.is_empty() {
            let reason = match self.receive().await {
                Ok(bytes) if bytes.is_empty() => continue,
                Ok(bytes) => {
                    self.left.start += bytes.len() as u64;
                    self.hasher.update(&bytes);
                    self.failures = 0;
                    return Ok(Some(bytes));
                }
                Err(Fault::Hash) => {
                    return Err(Error::Damaged(format!(
                        "{}: the data received from {} does not match the hash that was sent with \
                         it",
                        self.name, self.answer.endpoint
                    )));
                }
                Err(Fault::Length(reason)) => reason.to_owned(),
                Err(Fault::Broken(reason)) => {
                    // The server may hang, so resume at the next server. `Client::call` would leave
                    // a hanging server by itself, but only after a wait. If the caller kept
                    // cancelling `next` before that wait ends, the download would stay with the
                    // hanging server forever.
                    self.client.skip_server();
                    reason
                }
            };

            // Resume after the last byte received, unless too many attempts in a row have failed.
            self.failures += 1;
            if self.failures > MAX_FAILURES {
                return Err(Box::pin(self.explain_break(&reason)).await);
            }
            log::debug!("{}: {reason}; continuing at {}", self.name, self.left.start);
            self.answer = self.resume().await?;
            self.proof = Proof::of(&self.answer, self.expected_hash.is_some());
        }

        // All bytes have arrived. Verify the hash of the whole download, if it has one.
        match &self.expected_hash {
            Some(expected) if *expected != self.hash().to_string() => {
                let reason = format!(
                    "{}: the downloaded content has the hash {}, but should have {expected}",
                    self.name,
                    self.hash()
                );
                Err(Error::Damaged(reason))
            }
            _ => Ok(None),
        }
    }

    /// Returns the error for a download that keeps breaking at the same position.
    ///
    /// The cause may be corruption, because a server that meets corruption in the middle of a
    /// response can only close the connection. So this asks a server to verify the file from that
    /// position. If no corruption is found, the error reports `reason`, the latest failure.
    async fn explain_break(&mut self, reason: &str) -> Error {
        let client = self.client.with_timeout(self.client.silence());
        match client.verify_from(&self.name, self.left.start).await {
            Err(error) if error.is_corrupted_file() => error,
            _ => Error::Unavailable(format!("{}: {reason}", self.answer.endpoint)),
        }
    }

    /// Returns the next bytes of the current response. The result may be empty.
    async fn receive(&mut self) -> Result<Bytes, Fault> {
        let left = self.left.end - self.left.start;
        // `silence` is how long the server may send nothing before it counts as hanging.
        let silence = self.client.silence();
        let mut read = async |enough| match self.answer.chunks(silence, enough).await {
            Ok(bytes) => bytes.ok_or(Fault::Length("it ended early")),
            Err(reason) => Err(Fault::Broken(reason)),
        };

        // A block is returned only after its hash has arrived and matches.
        if let Proof::Blocks(arrived, hasher) = &mut self.proof {
            let length = left.min(BLOCK_BYTES) as usize;
            while arrived.len() < length + HASH_BYTES {
                let bytes = read(length + HASH_BYTES - arrived.len()).await?;
                arrived.extend_from_slice(&bytes);
            }

            // The hash that follows a block covers that block and all earlier ones.
            hasher.update(&arrived[..length]);
            if hasher.finalize() != arrived[length..][..HASH_BYTES] {
                return Err(Fault::Hash);
            }
            let block = arrived.split_to(length).freeze();
            arrived.advance(HASH_BYTES);
            return Ok(block);
        }

        let bytes = read(left.min(PIECE_BYTES) as usize).await?;
        if bytes.len() as u64 > left {
            return Err(Fault::Length("the response has more data than it announced"));
        }

        // A hash of the whole response can be verified only with its last bytes.
        if let Proof::Hash(expected, hasher) = &mut self.proof {
            hasher.update(&bytes);
            if bytes.len() as u64 == left && hasher.finalize().to_string() != *expected {
                return Err(Fault::Hash);
            }
        }
        Ok(bytes)
    }

    /// Requests the remaining bytes, after a response has broken off. The file may have changed in
    /// the meantime, so up to three sources are tried:
    ///
    /// 1. The file as it was first requested, provided that it still has the same version.
    /// 2. The server's history, at a log index at which the file had that version.
    /// 3. A later revision of the same file, if the history no longer reaches back that far.
    async fn resume(&mut self) -> Result<Answer, Error> {
        let has_changed = |it: &Error| ["precondition_failed", "no_such_file"].contains(&it.code());
        let mut rest = self.request_rest(self.options.at, Some(&self.tag)).await;
        if is_on(Bug::DownloadNeedsSameFile) {
            return rest;
        }
        if self.options.at.is_none() && rest.as_ref().is_err_and(has_changed) {
            // The old version may still be in the history.
            self.options.at = Some(self.index);
            rest = self.request_rest(self.options.at, Some(&self.tag)).await;
        }
        if !rest.as_ref().is_err_and(Error::is_history_gone) {
            return rest;
        }

        // While a file keeps its UUID, it can only be appended to. A later revision therefore
        // contains the remaining bytes, too. An ETag has the form `"UUID.REVISION"`.
        let uuid_of = |tag: &str| Some(tag.trim_start_matches("W/").split_once('.')?.0.to_owned());
        // Request the rest from the file's current version, whichever that is.
        if let Ok(later) = self.request_rest(None, None).await
            && later.header("etag").and_then(uuid_of) == uuid_of(&self.tag)
        {
            return Ok(later);
        }
        let name = &self.name;
        let position = self.left.start;
        let detail = format!(
            "`{name}` was changed, replaced or deleted while it was read; the connection broke at \
             byte {position}, and the servers no longer have the old version: read it again"
        );
        Err(Refusal::predicted(409, "changed", detail))
    }

    /// Requests the remaining bytes as of the log index `at`, and from the version with the ETag
    /// `tag`. Without `at`, the current state is read. Without `tag`, any version is accepted.
    async fn request_rest(&self, at: Option<u64>, tag: Option<&str>) -> Result<Answer, Error> {
        // If the download is verified response by response, the next response needs a hash, too.
        let needs_hash = self.expected_hash.is_none() && !matches!(self.proof, Proof::Nothing);
        // `continuing` keeps the retries going even while no server can be reached, because the
        // server that began the download may be restarting.
        let build_request = |consistency| {
            let options = ReadOptions { at, consistency, ..self.options.clone() };
            let request = request(&self.name, &options, Some(&self.left), tag)?.continuing(true);
            Ok::<_, Error>(if needs_hash { request.with_hash() } else { request })
        };

        let answer = match self.client.call(build_request(self.options.consistency)?).await {
            // A stale read may resume at a server that has not reached the log index `at` yet. A
            // linearizable read makes the server catch up first.
            Err(error) if error.code() == "not_yet" => {
                self.client.call(build_request(Consistency::Linearizable)?).await?
            }
            answer => answer?,
        };
        match check(&answer, Some(&self.left), tag)? {
            (_, sent) if sent == self.left => Ok(answer),
            _ => Err(answer.invalid("the file is shorter than it was")),
        }
    }
}

/// Returns the range of the file that a response contains, if the response is in the block format.
fn blocks_of(answer: &Answer) -> Option<Blocks> {
    Blocks::parse(answer.header("content-type")?)
}

/// Checks that a response contains the requested `range` of a file, or the whole file if `range` is
/// `None`. If `tag` is given, the response must have that ETag. Returns the response's ETag, and
/// the range of the file that its body contains.
fn check(
    answer: &Answer,
    range: Option<&Range<u64>>,
    tag: Option<&str>,
) -> Result<(String, Range<u64>), Error> {
    let found = answer.header("etag").ok_or_else(|| answer.invalid("the response has no ETag"))?;
    // A proxy that may compress responses makes their ETags weak.
    let found = found.trim_start_matches("W/");
    if let Some(tag) = tag.filter(|tag| *tag != found) {
        return Err(answer.invalid(format!("it sends the version {found}, not {tag}")));
    }

    let length = answer.number("content-length");
    let length = length.ok_or_else(|| answer.invalid("the response does not state its length"))?;
    if i64::try_from(length).is_err() {
        return Err(answer.invalid("the response is longer than a file can be"));
    }

    // The response must have exactly the requested range, cut off at the end of the file.
    let first = range.map_or(0, |range| range.start);
    let mut sent = first..first.saturating_add(length);
    let is_in_blocks =
        answer.header("content-type").is_some_and(|it| it.starts_with(blocks::MEDIA_TYPE));
    let fits = match (range, answer.status) {
        // A response in blocks has status 200 even for a range. Its length includes the hashes, so
        // its range comes from the content type instead.
        (_, StatusCode::OK) if is_in_blocks => match blocks_of(answer) {
            Some(blocks) => {
                let requested_end = range.map_or(u64::MAX, |range| range.end);
                sent = first..requested_end.min(blocks.size);
                blocks.range == sent && blocks.body_length() == length
            }
            None => false,
        },
        _ if is_in_blocks => false,
        (None, StatusCode::OK) => true,
        (Some(range), StatusCode::PARTIAL_CONTENT) => {
            // The header has the form `bytes FIRST-LAST/FILE_SIZE`.
            let content_range = answer.header("content-range").and_then(|it| it.rsplit_once('/'));
            content_range.is_some_and(|(bytes, size)| {
                bytes == format!("bytes {first}-{}", sent.end.saturating_sub(1))
                    && size.parse().is_ok_and(|size: u64| sent.end == range.end.min(size))
            })
        }
        _ => false,
    };

    if fits {
        Ok((found.to_owned(), sent))
    } else {
        Err(answer.invalid(
            "it sends other bytes than were asked for; does a proxy change or remove `Range`?",
        ))
    }
}

/// Builds the request for a `range` of a file, or for the whole file if `range` is `None`. If `tag`
/// is given, the request fails unless the file has that ETag.
fn request(
    name: &str,
    options: &ReadOptions,
    range: Option<&Range<u64>>,
    tag: Option<&str>,
) -> Result<Request, Error> {
    let at = options.at.map(|at| at.to_string());
    let parameters = [("at", at), consistency_parameter(options.consistency)];
    let mut request = Request::read(Media::Content, with_query(&target(name, "")?, &parameters));
    request = request.header(ACCEPT, format!("{}, */*", blocks::MEDIA_TYPE));
    if let Some(tag) = tag {
        request = request.header(IF_MATCH, tag);
    }
    Ok(match range {
        Some(range) if range.end == u64::MAX => {
            request.header(RANGE, format!("bytes={}-", range.start))
        }
        Some(range) => request.header(RANGE, format!("bytes={}-{}", range.start, range.end - 1)),
        None => request,
    })
}
