//! The attributes of a file are its time, mode, media type and metadata. This module defines them
//! as clients send and receive them, and checks that they can be served as HTTP headers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::limits::{MAX_HEADERS, MAX_METADATA};
use super::locks::LockInfo;
use super::metadata::FileInfo;
use super::name::printable;
use super::refusal::Refusal;
use super::timestamp::Timestamp;

/// The Unix permission bits of a file, including setuid, setgid and the sticky bit.
const MODE_BITS: u32 = 0o7777;

/// The attributes of a file. An append drops its ETag and its checksum, and keeps the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attributes {
    /// The modification time. A file has none if it was last changed below the [feature
    /// level](crate::FeatureLevel::ATTRIBUTES) that introduced times. In a command, `None` stands
    /// for the leader's time. A rename keeps the time.
    pub modified: Option<Timestamp>,
    /// Its Unix permissions, at most `0o7777`.
    pub mode: Option<u32>,
    /// Its media type, such as `text/plain`.
    pub content_type: Option<String>,
    /// Other HTTP headers that the file is served with, keyed by their lower-case names.
    pub headers: BTreeMap<String, String>,
    /// User metadata, by names in lower case: at most [`MAX_METADATA`] bytes.
    pub metadata: BTreeMap<String, String>,
    /// Its entity tag, without quotes. The store does not verify it.
    pub etag: Option<String>,
    /// A checksum of its content, in a format that the client chooses. The store does not verify
    /// it.
    pub checksum: Option<String>,
}

/// All that is known about a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FileDetails {
    /// Its identity, size and hash.
    pub info: FileInfo,
    /// Its attributes.
    pub attributes: Attributes,
    /// The number of parts, if the file came from a multipart upload, and otherwise 0.
    pub parts: u32,
    /// The lock's token and TTL, if the file is a lock.
    pub lock: Option<LockInfo>,
}

/// A file that was just written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// Its identity, size and hash.
    pub file: FileInfo,
    /// Its modification time.
    pub modified: Option<Timestamp>,
    /// Its [entity tag](FileDetails::etag).
    pub etag: String,
    /// The uuid of the file that had the name before and was deleted by this write, if any.
    pub replaced: Option<Uuid>,
}

impl Attributes {
    /// Checks the attributes as the store will, so that a client can fail before it uploads the
    /// content.
    ///
    /// # Errors
    /// If the attributes are too large, or are not valid as HTTP headers.
    pub fn check(&self) -> Result<(), Refusal> {
        let size = |map: &BTreeMap<String, String>| -> usize {
            map.iter().map(|(name, value)| name.len() + value.len()).sum()
        };

        // The user's metadata has its own size limit.
        let bytes = size(&self.metadata) as u64;
        let limit = MAX_METADATA as u64;
        if bytes > limit {
            return Err(Refusal::MetadataTooLarge { bytes, limit });
        }

        // All other text attributes share one size limit.
        let text_fields = || [&self.content_type, &self.etag, &self.checksum].into_iter().flatten();
        let bytes = size(&self.headers) + text_fields().map(String::len).sum::<usize>();
        if bytes > MAX_HEADERS {
            let reason = format!("the headers have {bytes} bytes, the limit is {MAX_HEADERS}");
            return Err(Refusal::BadValue { reason });
        }

        if let Some(mode) = self.mode.filter(|mode| *mode > MODE_BITS) {
            let reason = format!("{mode:o} is not a mode: the highest is {MODE_BITS:o}");
            return Err(Refusal::BadValue { reason });
        }

        // Every name and every value must be valid in an HTTP header.
        let entries = || self.headers.iter().chain(&self.metadata);
        if let Some((name, _)) = entries().find(|(name, _)| !is_header_name(name)) {
            let reason = format!("`{}` is not the name of a header in lower case", printable(name));
            return Err(Refusal::BadValue { reason });
        }
        let mut values = text_fields().chain(entries().map(|(_, value)| value));
        values.try_for_each(|value| check_text("the attribute", value, MAX_HEADERS))
    }
}

/// Returns whether a browser opens content of this type in its media player, and never as a web
/// page.
pub fn is_playable(content_type: &str) -> bool {
    // The essence is the type without its parameters, such as `video/mp4`.
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();

    // Browsers use the last type of a comma-separated list, so `audio/ogg; a=b, text/html` is a web
    // page. A quoted comma, as in `codecs="a, b"`, does not make a list.
    let is_list = content_type.split('"').step_by(2).any(|unquoted| unquoted.contains(','));
    let is_media = ["audio/", "video/", "application/ogg"].iter().any(|it| essence.starts_with(it));

    // A browser may render an XML type as a page. A backslash could escape a quote, and so hide a
    // list from the check above.
    is_media && !essence.contains("xml") && !is_list && !content_type.contains('\\')
}

impl FileDetails {
    /// Returns the file's entity tag, without quotes. If the file was given none, the tag is built
    /// from its uuid and its revision. That form contains a `-`, which tells S3 clients that it is
    /// not an MD5 hash.
    pub fn etag(&self) -> String {
        etag(self.attributes.etag.clone(), self.info.uuid, self.info.revision)
    }
}

/// Returns the `given` entity tag, or else builds a tag from the file's uuid and revision.
pub(crate) fn etag(given: Option<String>, uuid: Uuid, revision: u64) -> String {
    given.unwrap_or_else(|| format!("{}-{revision}", uuid.simple()))
}

/// Returns whether `name` is a valid HTTP header name in lower case (a `token` in RFC 9110, section
/// 5.6.2).
fn is_header_name(name: &str) -> bool {
    let is_allowed = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"!#$%&'*+-.^_`|~".contains(&byte)
    };
    !name.is_empty() && name.bytes().all(is_allowed)
}

/// Checks that a text has at most `limit` bytes, and could be the value of an HTTP header. `what`
/// names the text in the refusal.
pub(crate) fn check_text(what: &str, text: &str, limit: usize) -> Result<(), Refusal> {
    let fault = if text.len() > limit {
        format!("has more than {limit} bytes")
    } else if text.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
        "has a control character".to_owned()
    } else {
        return Ok(());
    };
    Err(Refusal::BadValue { reason: format!("{what} `{}` {fault}", printable(text)) })
}
