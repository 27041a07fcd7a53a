//! The compact form in which a file keeps its attributes in memory. A store may have millions of
//! files, so all attributes but the modification time stay encoded, and are shared between copies
//! and versions.
//!
//! A file that was assembled by a multipart upload also has a *layout*, which is the list of its
//! parts. The layout is kept together with the attributes.

use std::rc::Rc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::Serialize;

use crate::content::checksum;
use crate::content::sharing::Originals;
use crate::protocol::attributes::Attributes;
use crate::protocol::multipart::JoinedPart;
use crate::protocol::timestamp::Timestamp;

/// The attributes of one file. They take 16 bytes if the file has only a modification time.
#[derive(Clone, Debug, Default)]
pub(crate) struct PackedAttributes {
    pub(crate) modified: Option<Timestamp>,
    /// All other attributes and the layout, or `None` if the file has neither.
    others: Option<Rc<Encoded>>,
}

/// The part of a file's attributes that stays encoded.
#[derive(Debug, PartialEq, Eq)]
struct Encoded {
    /// The encoded [`Attributes`], without the modification time.
    attributes: Box<[u8]>,
    /// The encoded list with one [`JoinedPart`] for each part of the file. The list may be long,
    /// and is shared by all versions and copies.
    layout: Option<Rc<[u8]>>,
    checksum: u64,
}

/// The attributes and layouts that were read so far while a snapshot is being restored. A later
/// file with equal attributes shares their allocation.
#[derive(Debug, Default)]
pub(crate) struct SharedAttributes {
    attributes: Originals<Encoded>,
    layouts: Originals<[u8]>,
}

impl PackedAttributes {
    /// Packs attributes. If they have no modification time, `now` becomes that time.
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
            // There is nothing to drop, so keep sharing the encoded attributes.
            return self.at(now);
        }
        Self::new(Attributes { modified: None, etag: None, checksum: None, ..old }, now)
    }

    /// Returns the same attributes with another modification time.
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
        // The bug museum can switch on this deliberate bug.
        if is_on(Bug::SnapshotWithoutAttributes) {
            return Self { modified, others: None };
        }
        let layout = (!layout.is_empty()).then(|| layout.into());
        let others = (!attributes.is_empty()).then(|| Encoded::new(attributes.into(), layout));
        Self { modified, others }
    }

    /// Makes these restored attributes share their memory with equal attributes of a file that was
    /// restored earlier. Short attributes are not shared, because tracking them would cost more
    /// memory than it saves.
    pub(crate) fn share(&mut self, shared: &mut SharedAttributes) {
        const MIN_SHARED_BYTES: usize = 128;
        if self.bytes() < MIN_SHARED_BYTES {
            return;
        }
        let Some(others) = &mut self.others else { return };

        // Share the layout separately, because files with different attributes can have the same
        // layout.
        if let Some(layout) = Rc::get_mut(others).and_then(|others| others.layout.as_mut()) {
            let checksum = checksum::of(layout);
            shared.layouts.share(layout, checksum, PartialEq::eq);
        }

        let checksum = others.checksum;
        shared.attributes.share(others, checksum, PartialEq::eq);
    }

    /// Returns two encodings: the attributes other than the modification time, and the layout. Both
    /// may be empty.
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

    /// Decodes the layout. It is empty unless the file was assembled from parts.
    pub(crate) fn layout(&self) -> Vec<JoinedPart> {
        let (_, layout) = self.encoded();
        postcard::from_bytes(layout).unwrap_or_default()
    }

    /// Returns the number of parts in the layout, by decoding only the length prefix of the list.
    pub(crate) fn parts(&self) -> u32 {
        let (_, layout) = self.encoded();
        postcard::from_bytes(layout).unwrap_or_default()
    }

    /// Mixes the attributes into a checksum. Empty attributes leave it unchanged, so that a file
    /// without any has the same checksum as in the releases before attributes.
    pub(crate) fn add_to(&self, mut sum: u64) -> u64 {
        if let Some(modified) = self.modified {
            sum = checksum::mix(sum, modified.nanos().cast_unsigned());
        }
        if let Some(others) = &self.others {
            sum = checksum::mix(sum, others.checksum);
        }
        sum
    }
}

impl Encoded {
    fn new(attributes: Box<[u8]>, layout: Option<Rc<[u8]>>) -> Rc<Self> {
        let layout_checksum = layout.as_deref().map_or(0, checksum::of);
        let checksum = checksum::mix(checksum::of(&attributes), layout_checksum);
        Rc::new(Self { attributes, layout, checksum })
    }
}

/// Serializes a value with postcard.
pub(crate) fn encode(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    postcard::to_extend(value, Vec::with_capacity(128))
        .expect("invariant: a vector grows, and the store's values serialize")
}
