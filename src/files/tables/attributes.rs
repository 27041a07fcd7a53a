//! The compact form in which a file keeps its attributes in memory. A store may have millions of
//! files, so all attributes but the time stay encoded, and are shared between copies and versions.

use std::rc::Rc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::Serialize;

use crate::content::checksum;
use crate::content::sharing::Originals;
use crate::protocol::attributes::Attributes;
use crate::protocol::multipart::JoinedPart;
use crate::protocol::timestamp::Timestamp;

/// The attributes as a file keeps them: in 16 bytes if it has only a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct PackedAttributes {
    pub(crate) modified: Option<Timestamp>,
    others: Option<Rc<Encoded>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Encoded {
    /// [`Attributes`] without a time.
    attributes: Box<[u8]>,
    /// The file's *layout*: the encoded list of each [`JoinedPart`] that a multipart upload
    /// assembled it from. The list may be long, and is shared by all versions and copies.
    layout: Option<Rc<[u8]>>,
    checksum: u64,
}

/// The attributes that a restore has built so far. Later files with equal attributes share them.
#[derive(Debug, Default)]
pub(crate) struct SharedAttributes {
    attributes: Originals<Encoded>,
    layouts: Originals<[u8]>,
}

impl PackedAttributes {
    /// Packs attributes, with the time `now` unless they have one.
    pub(crate) fn new(attributes: Attributes, now: Option<Timestamp>) -> Self {
        Self::with_layout(attributes, now, None)
    }

    /// Packs the attributes of a file that was assembled from these parts.
    pub(crate) fn joined(
        attributes: Attributes,
        now: Option<Timestamp>,
        parts: &[JoinedPart],
    ) -> Self {
        Self::with_layout(attributes, now, Some(encode(parts).into()))
    }

    /// Returns new attributes for the same content. The ETag and the checksum describe the content,
    /// so they stay unless new ones are given.
    pub(crate) fn replaced(&self, mut attributes: Attributes, now: Option<Timestamp>) -> Self {
        let Attributes { etag, checksum, .. } = self.unpack();
        attributes.etag = attributes.etag.or(etag);
        attributes.checksum = attributes.checksum.or(checksum);
        Self::with_layout(attributes, now, self.others.as_ref().and_then(|it| it.layout.clone()))
    }

    /// Returns the attributes after an append, which drops the ETag, the checksum and the layout.
    pub(crate) fn appended(&self, now: Option<Timestamp>) -> Self {
        let Some(others) = &self.others else { return Self { modified: now, others: None } };
        let old = self.unpack();
        if old.etag.is_none() && old.checksum.is_none() && others.layout.is_none() {
            return self.at(now);
        }
        Self::new(Attributes { modified: None, etag: None, checksum: None, ..old }, now)
    }

    /// Returns the same attributes with another time.
    pub(crate) fn at(&self, modified: Option<Timestamp>) -> Self {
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

    /// Restores attributes from what [`encoded`](Self::encoded) has returned.
    pub(crate) fn restored(modified: Option<Timestamp>, attributes: &[u8], layout: &[u8]) -> Self {
        if is_on(Bug::SnapshotWithoutAttributes) {
            return Self { modified, others: None };
        }
        let layout = (!layout.is_empty()).then(|| layout.into());
        let others = (!attributes.is_empty()).then(|| Encoded::new(attributes.into(), layout));
        Self { modified, others }
    }

    /// Shares restored attributes with an earlier file that has equal ones. Short attributes are
    /// not shared, because tracking them would cost more memory than it saves.
    pub(crate) fn share(&mut self, shared: &mut SharedAttributes) {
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
    pub(crate) fn encoded(&self) -> (&[u8], &[u8]) {
        let Some(others) = &self.others else { return (&[], &[]) };
        (&others.attributes, others.layout.as_deref().unwrap_or_default())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.modified.is_none() && self.others.is_none()
    }

    /// Returns the size of the encoded attributes and layout, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let (attributes, layout) = self.encoded();
        attributes.len() + layout.len()
    }

    pub(crate) fn unpack(&self) -> Attributes {
        let others = self.others.as_ref().and_then(|it| postcard::from_bytes(&it.attributes).ok());
        Attributes { modified: self.modified, ..others.unwrap_or_default() }
    }

    pub(crate) fn layout(&self) -> Vec<JoinedPart> {
        postcard::from_bytes(self.encoded().1).unwrap_or_default()
    }

    /// Returns the number of parts in the layout, by decoding only the length prefix of the list.
    pub(crate) fn parts(&self) -> u32 {
        postcard::from_bytes(self.encoded().1).unwrap_or_default()
    }

    /// Mixes the attributes into a checksum. Empty attributes leave it unchanged, so that a file
    /// without any has the same checksum as in the releases before attributes.
    pub(crate) fn add_to(&self, sum: u64) -> u64 {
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

pub(crate) fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    postcard::to_extend(value, Vec::with_capacity(128))
        .expect("invariant: a vector grows, and the store's values serialize")
}
