//! Downloads.

use std::ops::Range;

use awc::http::header::{IF_MATCH, RANGE};
use bytes::Bytes;
use jangada_actors::Consistency;
use jangada_files::Limits;
use uuid::Uuid;

use super::call::{Answer, Client, Request};
use super::error::{Error, Refusal};
use super::files::{self, query};
use crate::api::{etag, file_path};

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
pub struct Download<'a> {
    client: &'a Client,
    name: String,
    options: ReadOptions,
    answer: Answer,
    /// The ETag of the version that is being read.
    tag: String,
    /// A log index at which the file had this version.
    index: Option<u64>,
    /// The range that has not been received yet.
    left: Range<u64>,
    /// The expected hash, if it is known and the whole content is read.
    expected: Option<String>,
    hasher: blake3::Hasher,
    length: u64,
    /// The number of failures since the last received byte.
    broken: u32,
}

/// The most failures in a row without a byte received.
const MAX_BROKEN: u32 = 5;

impl Client {
    /// Begins to read a file.
    pub async fn read(&self, name: &str, options: ReadOptions) -> Result<Download<'_>, Error> {
        if options.range.as_ref().is_some_and(Range::is_empty) {
            let detail = "an empty range: there is nothing to read".to_owned();
            let code = "range_not_satisfiable".to_owned();
            return Err(Error::Refused(Refusal { status: 416, code, detail, retry_after: None }));
        }
        let tag = options.version.map(etag);
        let range = options.range.clone();
        let answer = self.call(request(name, &options, range.as_ref(), tag.as_deref())).await?;
        let tag = answer.header("etag").ok_or_else(|| answer.invalid("there is no ETag"))?;
        let length = answer.number("content-length");
        let length = length.ok_or_else(|| answer.invalid("there is no length"))?;
        if length > Limits::default().file_bytes {
            return Err(answer.invalid("it is longer than a file can be"));
        }
        let first = options.range.as_ref().map_or(0, |range| range.start);
        let left = first..first.saturating_add(length);
        let hash = answer.header("x-jangada-hash").filter(|_| options.range.is_none());
        Ok(Download {
            client: self,
            name: name.to_owned(),
            tag: tag.to_owned(),
            index: answer.number("x-jangada-index"),
            left,
            expected: hash.map(str::to_owned),
            hasher: blake3::Hasher::new(),
            length,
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
            let reason = match self.answer.chunk(self.client.silence()).await {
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
            self.answer = match self.client.call(self.resume_request()).await {
                Err(error)
                    if self.options.at.is_none()
                        && ["precondition_failed", "no_such_file"].contains(&error.code()) =>
                {
                    // The file has changed. Its old version may still be in the history.
                    self.options.at = self.index;
                    let answer = self.client.call(self.resume_request()).await;
                    answer.map_err(|error| self.explain(error))?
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
        let code = "changed".to_owned();
        Error::Refused(Refusal { status: 409, code, detail, retry_after: None })
    }

    fn resume_request(&self) -> Request {
        request(&self.name, &self.options, Some(&self.left), Some(&self.tag)).continuing(true)
    }
}

/// The request for a range of a file, or all of it, in the version `tag`.
fn request(
    name: &str,
    options: &ReadOptions,
    range: Option<&Range<u64>>,
    tag: Option<&str>,
) -> Request {
    let at = options.at.map(|at| at.to_string());
    let query = query(&[("at", at), files::consistency_parameter(options.consistency)]);
    let mut request = Request::stream(format!("{}{query}", file_path(name)));
    if let Some(tag) = tag {
        request = request.header(IF_MATCH, tag);
    }
    match range {
        Some(range) if range.end == u64::MAX => {
            request.header(RANGE, format!("bytes={}-", range.start))
        }
        Some(range) => request.header(RANGE, format!("bytes={}-{}", range.start, range.end - 1)),
        None => request,
    }
}
