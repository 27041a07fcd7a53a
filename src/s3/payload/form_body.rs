//! Parses the `multipart/form-data` body (RFC 7578) of a browser upload (`PostObject`) as it
//! arrives. The caller first reads the fields with `fields`, and then streams the file with `next`.
//!
//! The form's signature is one of the fields, so they are read before the sender is authenticated.
//! Their total size is therefore limited. Existing libraries are not used because they buffer
//! without a limit.
//!
//! Another field is the form's *policy*: a signed document that says what may be uploaded, such as
//! the range of sizes that the file may have.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Buf, Bytes, BytesMut};
use memchr::memmem;

use crate::codes::{S3Error, S3Result, s3_error};
use crate::host::RequestBody;
use crate::payload::receive;

/// The maximum number of bytes before the content of the file, and also after it.
const MAX_FIELDS: usize = 20 << 10;
/// The most headers of one field.
const MAX_HEADERS: usize = 8;
/// The longest boundary that RFC 2046 allows.
const MAX_BOUNDARY: usize = 70;

/// The values of the fields before the file, by their names in lower case.
pub(crate) type Fields = BTreeMap<String, String>;

/// The body of a form.
pub(crate) struct FormBody {
    /// The stream of the request's body; `None` once it has ended.
    body: Option<RequestBody>,
    /// The bytes that end a field: a line break, two dashes and the boundary.
    delimiter: Vec<u8>,
    /// The bytes that have arrived, but have not been consumed yet.
    buffer: BytesMut,
    /// The length of the whole body, or 0 if that is not known.
    pub(crate) length: u64,
    /// How many more bytes may come before the file.
    allowance: usize,
    /// The sizes that the form's policy allows the file to have.
    pub(crate) sizes: RangeInclusive<u64>,
    /// The number of bytes of the file that were read so far.
    read: u64,
    /// Whether the file was read to its end, and the rest of the body was checked.
    has_ended: bool,
}

impl FormBody {
    pub(crate) fn new(content_type: &str, body: RequestBody) -> S3Result<Self> {
        let boundary =
            parameter(content_type, "boundary").filter(|it| (1..=MAX_BOUNDARY).contains(&it.len()));
        let boundary = boundary
            .ok_or_else(|| malformed("`Content-Type` has no boundary of 1 to 70 characters"))?;
        Ok(Self {
            body: Some(body),
            delimiter: format!("\r\n--{boundary}").into(),
            // The first boundary need not follow a line break. Prepend one, so that `delimiter`
            // matches there, too.
            buffer: BytesMut::from("\r\n"),
            length: 0,
            allowance: MAX_FIELDS,
            sizes: 0..=u64::MAX,
            read: 0,
            has_ended: false,
        })
    }

    /// Reads up to the content of the field `file`. Returns the other fields, and the file's name.
    pub(crate) async fn fields(&mut self) -> S3Result<(Fields, String)> {
        let mut fields = Fields::new();
        let delimiter = self.delimiter.clone();
        // Skip the preamble before the first field.
        self.read_until(&delimiter).await?;

        loop {
            // Two dashes after a delimiter end the form, which then has no file.
            while self.buffer.len() < 2 {
                self.fill().await?;
            }
            if self.buffer.starts_with(b"--") {
                return Err(not_one_file());
            }

            // The headers of a field end with an empty line, and contain its name.
            let disposition = disposition(&self.read_until(b"\r\n\r\n").await?)?;
            let name =
                parameter(&disposition, "name").ok_or_else(|| malformed("a field has no name"))?;
            if name.eq_ignore_ascii_case("file") {
                return Ok((fields, parameter(&disposition, "filename").unwrap_or_default()));
            }

            let value = String::from_utf8(self.read_until(&delimiter).await?.into());
            let value =
                value.map_err(|_| s3_error!(InvalidArgument, "the field {name:?} is not UTF-8"))?;
            let previous = fields.insert(name.to_ascii_lowercase(), value.clone());
            if previous.is_some_and(|previous| previous != value) {
                return Err(s3_error!(InvalidArgument, "the field {name:?} has two values"));
            }
        }
    }

    /// Returns a lower bound for the size of the file, capped at the maximum that the policy
    /// allows. At most `MAX_FIELDS` bytes of the body precede the file, and as many follow it. For
    /// example, a body of 100 KiB has a file of at least 100 - 20 - 20 = 60 KiB.
    pub(crate) fn least_size(&self) -> u64 {
        self.length.saturating_sub(2 * MAX_FIELDS as u64).min(*self.sizes.end())
    }

    /// Returns the next piece of the file; `None` at its end.
    pub(crate) async fn next(&mut self) -> S3Result<Option<Bytes>> {
        while !self.has_ended {
            // Return the bytes before the delimiter. If the buffer has no delimiter, hold back its
            // last bytes, because they may be the beginning of one.
            let end_of_file = memmem::find(&self.buffer, &self.delimiter);
            let length =
                end_of_file.unwrap_or(self.buffer.len().saturating_sub(self.delimiter.len()));
            self.read += length as u64;
            if self.read > *self.sizes.end() {
                return Err(s3_error!(
                    EntityTooLarge,
                    "the file is too large: the form's policy allows at most {} bytes",
                    self.sizes.end()
                ));
            }

            match (length, end_of_file) {
                (0, None) => self.fill().await?,
                (0, Some(_)) => self.finish().await?,
                _ => return Ok(Some(self.buffer.split_to(length).freeze())),
            }
        }
        Ok(None)
    }

    /// Reads and checks the rest of the body after the file, and checks the file's minimum size. As
    /// in S3, fields after the file are ignored, such as the form's submit button.
    async fn finish(&mut self) -> S3Result {
        // Read the rest of the body. Refuse it if it is too long, or has a second field `file`.
        while self.buffer.len() <= MAX_FIELDS
            && let Some(piece) = receive(&mut self.body).await?
        {
            self.buffer.extend_from_slice(&piece);
        }
        if self.buffer.len() > MAX_FIELDS || memmem::find(&self.buffer, b" name=\"file\"").is_some()
        {
            return Err(not_one_file());
        }

        // The buffer begins with the delimiter that has ended the file. A real delimiter is
        // followed by white space, or by the `--` that ends the form.
        let after = &self.buffer[self.delimiter.len()..];
        let is_delimiter =
            after.starts_with(b"--") || after.first().is_some_and(u8::is_ascii_whitespace);
        let final_delimiter = [&self.delimiter, &b"--"[..]].concat();
        if !is_delimiter || memmem::find(&self.buffer, &final_delimiter).is_none() {
            return Err(malformed("it does not end with its boundary"));
        }

        if self.read < *self.sizes.start() {
            return Err(s3_error!(
                EntityTooSmall,
                "the file is too small: the form's policy requires at least {} bytes",
                self.sizes.start()
            ));
        }
        self.has_ended = true;
        Ok(())
    }

    /// Consumes the body up to and including the next occurrence of `end`, and returns the bytes
    /// before `end`. Fails if that would exceed the limit on the bytes before the file.
    async fn read_until(&mut self, end: &[u8]) -> S3Result<BytesMut> {
        let mut searched = 0;
        loop {
            let allowed = &self.buffer[..self.buffer.len().min(self.allowance)];
            if let Some(offset) = memmem::find(&allowed[searched..], end) {
                let before = self.buffer.split_to(searched + offset);
                self.buffer.advance(end.len());
                self.allowance -= before.len() + end.len();
                return Ok(before);
            }
            if allowed.len() == self.allowance {
                return Err(s3_error!(
                    MaxPostPreDataLengthExceededError,
                    "a form may have at most {MAX_FIELDS} bytes before its field `file`"
                ));
            }

            // Search the last bytes again next time, because `end` may span two pieces.
            searched = allowed.len().saturating_sub(end.len());
            self.fill().await?;
        }
    }

    /// Appends the next piece of the body to the buffer. Fails at the end of the body.
    async fn fill(&mut self) -> S3Result {
        let piece = receive(&mut self.body).await?.ok_or_else(|| malformed("it ends too early"))?;
        self.buffer.extend_from_slice(&piece);
        Ok(())
    }
}

/// Returns the `Content-Disposition` among the lines that follow a delimiter.
fn disposition(lines: &[u8]) -> S3Result<String> {
    let text = [lines.trim_ascii_start(), b"\r\n\r\n"].concat();
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let Ok(httparse::Status::Complete((_, headers))) = httparse::parse_headers(&text, &mut headers)
    else {
        return Err(malformed("the headers of a field are not valid"));
    };
    let found = headers.iter().find(|it| it.name.eq_ignore_ascii_case("content-disposition"));
    let found = found.and_then(|it| str::from_utf8(it.value).ok()).map(str::to_owned);
    found.ok_or_else(|| malformed("a field has no `Content-Disposition` in UTF-8"))
}

/// Returns a parameter of a header such as `form-data; name="file"`. Browsers write a quote within
/// a value as `%22`, and some libraries as `\"`.
fn parameter(header: &str, wanted: &str) -> Option<String> {
    let header = header.replace("\\\"", "%22");

    // Split at the semicolons outside quotes.
    let mut is_quoted = false;
    let parameters = header.split(|character| {
        is_quoted ^= character == '"';
        character == ';' && !is_quoted
    });
    let mut pairs = parameters.filter_map(|parameter| parameter.split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
    Some(value.trim().trim_matches('"').replace("%22", "\""))
}

fn malformed(why: &str) -> S3Error {
    s3_error!(MalformedPOSTRequest, "the body is not valid multipart/form-data: {why}")
}

fn not_one_file() -> S3Error {
    s3_error!(InvalidArgument, "a form needs exactly one field `file`, after the other fields")
}
