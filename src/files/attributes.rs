//! What is known about a file besides its name and its content.

use std::collections::BTreeMap;
use std::rc::Rc;

use jangada_museum::{Bug, is_on};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::checksum;
use super::file::FileInfo;
use super::limits::{MAX_HEADERS, MAX_METADATA};
use super::locks::LockInfo;
use super::multipart::JoinedPart;
use super::name::printable;
use super::refusal::Refusal;
use super::snapshot::Shared;
use super::timestamp::Timestamp;

/// The permission bits of a file, with those for the user's and the group's ID and the sticky one.
const MODE_BITS: u32 = 0o7777;

/// The attributes of a file. An append drops its ETag and its checksum, and keeps the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attributes {
    /// When it was last changed, unless that was below the [level](super::FeatureLevel::ATTRIBUTES)
    /// that has times. In a command, `None` stands for the time of the leader. A rename keeps it.
    pub modified: Option<Timestamp>,
    /// Its Unix permissions, at most `0o7777`.
    pub mode: Option<u32>,
    /// Its media type, such as `text/plain`.
    pub content_type: Option<String>,
    /// Other HTTP headers that it is served with, by their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The user's own, by names in lower case: at most [`MAX_METADATA`] bytes.
    pub metadata: BTreeMap<String, String>,
    /// Its entity tag, without quotes. The store does not verify it.
    pub etag: Option<String>,
    /// A checksum of its content, in a form of the client's. The store does not verify it.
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
    /// The number of parts that it was joined from; 0 if it was not.
    pub parts: u32,
    /// What makes it a lock, if it is one.
    pub lock: Option<LockInfo>,
}

/// A file that was just written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// Its identity, size and hash.
    pub file: FileInfo,
    /// Its time.
    pub modified: Option<Timestamp>,
    /// Its [entity tag](FileDetails::etag).
    pub etag: String,
    /// The file that had the name before, and was deleted.
    pub replaced: Option<Uuid>,
}

impl Attributes {
    /// Checks them as the store will, so that no content is sent in vain.
    ///
    /// # Errors
    /// If they are too large, or could not be HTTP headers.
    pub fn check(&self) -> Result<(), Refusal> {
        let size = |map: &BTreeMap<String, String>| -> usize {
            map.iter().map(|(name, value)| name.len() + value.len()).sum()
        };
        let (bytes, limit) = (size(&self.metadata) as u64, MAX_METADATA as u64);
        if bytes > limit {
            return Err(Refusal::MetadataTooLarge { bytes, limit });
        }
        let texts = || [&self.content_type, &self.etag, &self.checksum].into_iter().flatten();
        let bytes = size(&self.headers) + texts().map(String::len).sum::<usize>();
        if bytes > MAX_HEADERS {
            let reason = format!("the headers have {bytes} bytes, the limit is {MAX_HEADERS}");
            return Err(Refusal::BadValue { reason });
        }
        if let Some(mode) = self.mode.filter(|mode| *mode > MODE_BITS) {
            let reason = format!("{mode:o} is not a mode: the highest is {MODE_BITS:o}");
            return Err(Refusal::BadValue { reason });
        }
        let named = || self.headers.iter().chain(&self.metadata);
        if let Some((name, _)) = named().find(|(name, _)| !is_header_name(name)) {
            let reason = format!("`{}` is not the name of a header in lower case", printable(name));
            return Err(Refusal::BadValue { reason });
        }
        let mut values = texts().chain(named().map(|(_, value)| value));
        values.try_for_each(|value| check_text("the attribute", value, MAX_HEADERS))
    }
}

/// Whether a browser opens a content of this type in its player, and never as a page.
#[doc(hidden)]
pub fn is_playable(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    // Of a list of types, browsers take the last. `codecs="a, b"` is no list.
    let is_list = content_type.split('"').step_by(2).any(|unquoted| unquoted.contains(','));
    let is_media = ["audio/", "video/", "application/ogg"].iter().any(|it| essence.starts_with(it));
    is_media && !essence.contains("xml") && !is_list && !content_type.contains('\\')
}

impl FileDetails {
    /// Returns its entity tag, without quotes: the one it was given, or else one of its uuid and
    /// its revision. That has a `-`, by which S3 clients know that it is no MD5.
    pub fn etag(&self) -> String {
        etag(self.attributes.etag.clone(), self.info.uuid, self.info.revision)
    }
}

pub(super) fn etag(given: Option<String>, uuid: Uuid, revision: u64) -> String {
    given.unwrap_or_else(|| format!("{}-{revision}", uuid.simple()))
}

/// Returns whether this is a token (RFC 9110, section 5.6.2) without capitals.
fn is_header_name(name: &str) -> bool {
    let is_allowed = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"!#$%&'*+-.^_`|~".contains(&byte)
    };
    !name.is_empty() && name.bytes().all(is_allowed)
}

/// Checks that a text is short, and could be the value of a header.
pub(super) fn check_text(what: &str, text: &str, limit: usize) -> Result<(), Refusal> {
    let fault = if text.len() > limit {
        format!("has more than {limit} bytes")
    } else if text.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
        "has a control character".to_owned()
    } else {
        return Ok(());
    };
    Err(Refusal::BadValue { reason: format!("{what} `{}` {fault}", printable(text)) })
}

/// The attributes as a file keeps them: in 16 bytes if it has only a time.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedAttributes {
    pub(super) modified: Option<Timestamp>,
    others: Option<Rc<Encoded>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Encoded {
    /// [`Attributes`] without a time.
    attributes: Box<[u8]>,
    /// A list of [`JoinedPart`]. It may be long, and is shared by all versions and copies.
    layout: Option<Rc<[u8]>>,
    checksum: u64,
}

impl PackedAttributes {
    /// Packs attributes, with the time `now` unless they have one.
    pub(super) fn new(attributes: Attributes, now: Option<Timestamp>) -> Self {
        Self::with_layout(attributes, now, None)
    }

    pub(super) fn joined(
        attributes: Attributes,
        now: Option<Timestamp>,
        parts: &[JoinedPart],
    ) -> Self {
        Self::with_layout(attributes, now, Some(encode(parts).into()))
    }

    /// Returns other attributes for the same content. What describes that stays, unless it is
    /// given.
    pub(super) fn replaced(&self, mut attributes: Attributes, now: Option<Timestamp>) -> Self {
        let Attributes { etag, checksum, .. } = self.unpack();
        attributes.etag = attributes.etag.or(etag);
        attributes.checksum = attributes.checksum.or(checksum);
        Self::with_layout(attributes, now, self.others.as_ref().and_then(|it| it.layout.clone()))
    }

    /// Returns them as they are after an append.
    pub(super) fn appended(&self, now: Option<Timestamp>) -> Self {
        let Some(others) = &self.others else { return Self { modified: now, others: None } };
        let old = self.unpack();
        if old.etag.is_none() && old.checksum.is_none() && others.layout.is_none() {
            return self.at(now);
        }
        Self::new(Attributes { modified: None, etag: None, checksum: None, ..old }, now)
    }

    /// Returns them with another time.
    pub(super) fn at(&self, modified: Option<Timestamp>) -> Self {
        Self { modified, others: self.others.clone() }
    }

    fn with_layout(
        mut attributes: Attributes,
        now: Option<Timestamp>,
        layout: Option<Rc<[u8]>>,
    ) -> Self {
        let modified = attributes.modified.take().or(now);
        let has_others = layout.is_some() || attributes != Attributes::default();
        let others = has_others.then(|| Encoded::new(encode(&attributes).into(), layout));
        Self { modified, others }
    }

    /// Restores them from what [`encoded`](Self::encoded) has returned.
    pub(super) fn restored(modified: Option<Timestamp>, attributes: &[u8], layout: &[u8]) -> Self {
        if is_on(Bug::SnapshotWithoutAttributes) {
            return Self { modified, others: None };
        }
        let layout = (!layout.is_empty()).then(|| layout.into());
        let others = (!attributes.is_empty()).then(|| Encoded::new(attributes.into(), layout));
        Self { modified, others }
    }

    /// Shares restored attributes with those of earlier files, unless they are so short that to
    /// remember them would cost more than it saves.
    pub(super) fn share(&mut self, shared: &mut Shared) {
        const MIN_SHARED_BYTES: usize = 128;
        let is_long = self.bytes() >= MIN_SHARED_BYTES;
        let Some(others) = self.others.as_mut().filter(|_| is_long) else { return };
        if let Some(layout) = Rc::get_mut(others).and_then(|others| others.layout.as_mut()) {
            let checksum = checksum::of(layout);
            shared.layouts.share(layout, checksum, PartialEq::eq);
        }
        let checksum = others.checksum;
        shared.attributes.share(others, checksum, PartialEq::eq);
    }

    /// Returns the attributes other than the time, and the layout; both may be empty.
    pub(super) fn encoded(&self) -> (&[u8], &[u8]) {
        let Some(others) = &self.others else { return (&[], &[]) };
        (&others.attributes, others.layout.as_deref().unwrap_or_default())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.modified.is_none() && self.others.is_none()
    }

    /// Returns how many bytes they take besides the file.
    pub(super) fn bytes(&self) -> usize {
        let (attributes, layout) = self.encoded();
        attributes.len() + layout.len()
    }

    pub(super) fn unpack(&self) -> Attributes {
        let others = self.others.as_ref().and_then(|it| postcard::from_bytes(&it.attributes).ok());
        Attributes { modified: self.modified, ..others.unwrap_or_default() }
    }

    pub(super) fn layout(&self) -> Vec<JoinedPart> {
        postcard::from_bytes(self.encoded().1).unwrap_or_default()
    }

    /// Returns the length of the layout, with which its encoding begins.
    pub(super) fn parts(&self) -> u32 {
        postcard::from_bytes(self.encoded().1).unwrap_or_default()
    }

    /// Continues a checksum. Without attributes it stays what it was before there were any.
    pub(super) fn add_to(&self, sum: u64) -> u64 {
        let sum = self.modified.map_or(sum, |it| checksum::mix(sum, it.nanos().cast_unsigned()));
        self.others.as_ref().map_or(sum, |others| checksum::mix(sum, others.checksum))
    }
}

impl Encoded {
    fn new(attributes: Box<[u8]>, layout: Option<Rc<[u8]>>) -> Rc<Self> {
        let of_layout = layout.as_deref().map_or(0, checksum::of);
        let checksum = checksum::mix(checksum::of(&attributes), of_layout);
        Rc::new(Self { attributes, layout, checksum })
    }
}

pub(super) fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    postcard::to_extend(value, Vec::with_capacity(128))
        .expect("invariant: a vector grows, and the store's values serialize")
}
