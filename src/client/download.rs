//! Downloads.

use std::marker::PhantomData;
use std::ops::Range;

use bytes::Bytes;
use http::StatusCode;
use http::header::{IF_MATCH, RANGE};
use jangada_actors::Consistency;
use jangada_files::Timestamp;
use uuid::Uuid;

use super::answer::Answer;
use super::call::{Client, Media, Request};
use super::error::{Error, Refusal};
use super::files::{consistency_parameter, target, with_query};
use crate::api::attributes::{MODE, MODIFIED, PARTS, parse_mode, parse_time};
use crate::api::etag;

/// What to read of a file.
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// Reads the file as it was after the log entry at this index; `None` for the current content.
    pub at: Option<u64>,
    /// Reads only this range, which must not be empty, as far as the file has these bytes. An end
    /// of `u64::MAX` means the end of the file.
    pub range: Option<Range<u64>>,
    /// The consistency of the read.
    pub consistency: Consistency,
    /// Fails unless the file has this uuid and revision.
    pub version: Option<(Uuid, u64)>,
}

/// A content that is being read. If the connection breaks, the download continues, at another
/// server if necessary.
///
/// It has a clone of the client, so its lifetime can be any, also `'static`.
pub struct Download<'a> {
    client: Client,
    lifetime: PhantomData<&'a Client>,
    name: String,
    options: ReadOptions,
    answer: Answer,
    /// The ETag of the version that is being read.
    tag: String,
    /// A log index at which the file had this version.
    index: u64,
    /// The range that has not been received yet.
    left: Range<u64>,
    /// The hash of all bytes of the download. Only a server that does not know `Prefer: hash` leaves
    /// it out, for a range or an earlier version; and a file from parts may have none.
    expected: Option<String>,
    hasher: blake3::Hasher,
    length: u64,
    /// The number of failures since the last received byte.
    broken: u32,
}

/// The most failures in a row without a byte received.
const MAX_BROKEN: u32 = 5;
/// How many bytes are returned at a time, if they have arrived.
const PIECE_BYTES: u64 = 256 << 10;

impl Client {
    /// Begins to read a file.
    pub async fn read<'a>(&self, name: &str, options: ReadOptions) -> Result<Download<'a>, Error> {
        if options.range.as_ref().is_some_and(Range::is_empty) {
            let detail = "an empty range: there is nothing to read";
            return Err(Refusal::foreseen(416, "range_not_satisfiable", detail));
        }
        let (range, wanted) = (options.range.as_ref(), options.version.map(etag));
        let is_part = range.is_some() || options.at.is_some();
        let request = request(name, &options, range, wanted.as_deref())?;
        let answer = self.call(if is_part { request.with_hash() } else { request }).await?;
        let (tag, left) = check(&answer, range, wanted.as_deref())?;
        let missing =
            |header| answer.invalid(format!("there is no {header}; does a proxy remove it?"));
        let index = answer.number("x-jangada-index").ok_or_else(|| missing("X-Jangada-Index"))?;
        let (of_file, of_body) =
            (answer.header("x-jangada-hash"), answer.header("x-jangada-body-hash"));
        let is_joined = answer.header(PARTS).is_some();
        if options.at.is_none() && of_file.is_none() && !is_joined {
            return Err(missing("X-Jangada-Hash"));
        }
        let expected = if is_part { of_body } else { of_file };
        if expected.is_none() && !is_joined {
            log::warn!(
                "{name}: {} sends no hash of this part or version; upgrade it",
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
            expected: expected.map(str::to_owned),
            hasher: blake3::Hasher::new(),
            broken: 0,
            options,
            answer,
        })
    }
}

impl Download<'_> {
    /// The total number of bytes of this download.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The time of the file's last change, if it has one.
    pub fn modified(&self) -> Option<Timestamp> {
        parse_time(self.answer.header(MODIFIED)?).ok()
    }

    /// The file's Unix permissions, if it has some.
    pub fn mode(&self) -> Option<u32> {
        parse_mode(self.answer.header(MODE)?).ok()
    }

    /// The hash of the bytes received so far.
    pub fn hash(&self) -> blake3::Hash {
        self.hasher.finalize()
    }

    /// Returns the next bytes; `None` when everything was received and the hash is right. If the
    /// future is dropped, no bytes are lost.
    ///
    /// # Errors
    /// If the file has changed and the rest of its old content is gone, no server answers, or the
    /// hash is wrong.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while !self.left.is_empty() {
            let enough = (self.left.end - self.left.start).min(PIECE_BYTES) as usize;
            let reason = match self.answer.chunks(self.client.silence(), enough).await {
                Ok(Some(bytes)) if bytes.len() as u64 <= self.left.end - self.left.start => {
                    if bytes.is_empty() {
                        continue;
                    }
                    self.left.start += bytes.len() as u64;
                    self.hasher.update(&bytes);
                    self.broken = 0;
                    return Ok(Some(bytes));
                }
                Ok(Some(_)) => "more data came than announced".to_owned(),
                Ok(None) => "it ended early".to_owned(),
                Err(reason) => {
                    // If it hangs, a caller that waits for short times would never get past it.
                    self.client.skip_server();
                    reason
                }
            };
            self.broken += 1;
            if self.broken > MAX_BROKEN {
                return Err(Error::Unavailable(format!("{}: {reason}", self.answer.endpoint)));
            }
            log::debug!("{}: {reason}; continuing at {}", self.name, self.left.start);
            self.answer = match self.resume().await {
                Err(error)
                    if self.options.at.is_none()
                        && ["precondition_failed", "no_such_file"].contains(&error.code()) =>
                {
                    // The file has changed. Its old version may still be in the history.
                    self.options.at = Some(self.index);
                    self.resume().await.map_err(|error| self.explain(error))?
                }
                answer => answer?,
            };
        }
        match &self.expected {
            Some(expected) if *expected != self.hash().to_string() => {
                let reason =
                    format!("{}: its hash is {} and should be {expected}", self.name, self.hash());
                Err(Error::Damaged(reason))
            }
            _ => Ok(None),
        }
    }

    /// Explains an error about a lost history in terms of the file: the server's text is about
    /// indices.
    fn explain(&self, error: Error) -> Error {
        if !error.is_history_gone() {
            return error;
        }
        let (name, position) = (&self.name, self.left.start);
        let detail = format!(
            "`{name}` was changed, replaced or deleted while it was read; the connection broke at \
             byte {position}, and the servers no longer have the old version: read it again"
        );
        Refusal::foreseen(409, "changed", detail)
    }

    /// Asks for the rest.
    async fn resume(&self) -> Result<Answer, Error> {
        let (left, tag) = (Some(&self.left), Some(self.tag.as_str()));
        let request = request(&self.name, &self.options, left, tag)?;
        let answer = self.client.call(request.continuing(true)).await?;
        check(&answer, left, tag)?;
        Ok(answer)
    }
}

/// Checks that an answer has this range of a file, or all of it, in the version `tag`. Returns its
/// ETag and the range that it has.
fn check(
    answer: &Answer,
    range: Option<&Range<u64>>,
    tag: Option<&str>,
) -> Result<(String, Range<u64>), Error> {
    let found = answer.header("etag").ok_or_else(|| answer.invalid("there is no ETag"))?;
    // Proxies that may compress make tags weak.
    let found = found.trim_start_matches("W/");
    if let Some(tag) = tag.filter(|tag| *tag != found) {
        return Err(answer.invalid(format!("it sends the version {found}, not {tag}")));
    }
    let length = answer.number("content-length");
    let length = length.ok_or_else(|| answer.invalid("there is no length"))?;
    if i64::try_from(length).is_err() {
        return Err(answer.invalid("it is longer than a file can be"));
    }
    let first = range.map_or(0, |range| range.start);
    let sent = first..first.saturating_add(length);
    let fits = match (range, answer.status) {
        (None, StatusCode::OK) => true,
        (Some(range), StatusCode::PARTIAL_CONTENT) => {
            let said = answer.header("content-range").and_then(|it| it.rsplit_once('/'));
            said.is_some_and(|(bytes, size)| {
                bytes == format!("bytes {first}-{}", sent.end.saturating_sub(1))
                    && size.parse().is_ok_and(|size: u64| sent.end == range.end.min(size))
            })
        }
        _ => false,
    };
    match fits {
        true => Ok((found.to_owned(), sent)),
        false => Err(answer.invalid(
            "it sends other bytes than were asked for; does a proxy change or remove `Range`?",
        )),
    }
}

/// The request for a range of a file, or all of it, in the version `tag`.
fn request(
    name: &str,
    options: &ReadOptions,
    range: Option<&Range<u64>>,
    tag: Option<&str>,
) -> Result<Request, Error> {
    let at = options.at.map(|at| at.to_string());
    let parameters = [("at", at), consistency_parameter(options.consistency)];
    let mut request = Request::read(Media::Content, with_query(&target(name, "")?, &parameters));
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
