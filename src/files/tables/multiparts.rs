//! The table of multipart uploads that have begun, and are neither completed nor aborted. It holds
//! their parts, lists them, and expires the uploads that were abandoned.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use uuid::Uuid;

use super::attributes::encode;
use super::bucket_sizes::BucketSizes;
use crate::content::{Content, checksum};
use crate::protocol::attributes::Attributes;
use crate::protocol::limits::{MAX_LISTING, MAX_PARTS, MULTIPART_LIFETIME, bounded};
use crate::protocol::listing::{PAGE_BYTES, Selection};
use crate::protocol::multipart::{
    Multipart, MultipartInfo, MultipartListing, PartInfo, PartListing,
};
use crate::protocol::name::FileName;
use crate::protocol::refusal::Refusal;
use crate::protocol::scope::Scope;
use crate::protocol::timestamp::Timestamp;

/// The maximum number of uploads that one log entry expires.
const MAX_EXPIRED: usize = 256;

/// One uploaded part of a multipart upload.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) info: PartInfo,
    /// The content of the part. Unlike a file's content, it has no tail that collects appends. It
    /// consists only of immutable pieces, so all of it can be evicted from memory.
    pub(crate) content: Content,
}

/// A multipart upload that is neither completed nor aborted.
#[derive(Clone, Debug)]
pub(crate) struct OpenMultipart {
    pub(crate) name: FileName,
    pub(crate) attributes: Rc<Attributes>,
    pub(crate) began: Option<Timestamp>,
    /// When the last part arrived, or else when the upload began. The upload expires
    /// `MULTIPART_LIFETIME` after this time.
    pub(crate) touched: Option<Timestamp>,
    pub(crate) parts: BTreeMap<u32, Rc<Part>>,
    /// Whether this server has restored the upload from a snapshot. This flag is not replicated.
    pub(crate) is_restored: bool,
    /// The total size of the parts.
    bytes: u64,
    /// The checksum of the upload's name, attributes and start time, plus the checksums of its
    /// parts.
    checksum: u64,
}

/// All open multipart uploads. Snapshots share them with the store, with copy-on-write.
#[derive(Debug, Default)]
pub(crate) struct Multiparts {
    uploads: BTreeMap<Uuid, Rc<OpenMultipart>>,
    /// The IDs of the uploads, by file name. Several uploads can have the same name.
    names: BTreeMap<FileName, BTreeSet<Uuid>>,
    /// The number of parts in all uploads.
    parts: usize,
    /// The total size of all parts.
    bytes: u64,
    /// The total size of the parts in each bucket.
    pub(crate) bucket_sizes: BucketSizes,
    /// The size of all parts that were ever dropped or replaced.
    freed: u64,
    checksum: u64,
}

impl Part {
    fn checksum(&self) -> u64 {
        let hash = self.content.hash_of_pieces();
        let metadata = encode(&(&self.info, hash.offset(), hash.to_bytes()));
        checksum::mix(checksum::of(&metadata), self.content.checksum())
    }
}

impl OpenMultipart {
    pub(crate) fn new(name: FileName, attributes: Attributes, began: Option<Timestamp>) -> Self {
        let checksum = checksum::of(&encode(&(&name, &attributes, began)));
        Self {
            name,
            attributes: Rc::new(attributes),
            began,
            touched: began,
            parts: BTreeMap::new(),
            is_restored: false,
            bytes: 0,
            checksum,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds a part. It replaces any earlier part with the same number.
    pub(crate) fn put(&mut self, part: Part) {
        self.bytes += part.info.size;
        self.checksum = self.checksum.wrapping_add(part.checksum());
        if let Some(old) = self.parts.insert(part.info.label.number, Rc::new(part)) {
            self.bytes -= old.info.size;
            self.checksum = self.checksum.wrapping_sub(old.checksum());
        }
    }

    /// Returns whether `expire` must handle the upload: it has expired, or has no timestamp yet.
    fn is_due(&self, now: Timestamp) -> bool {
        let lifetime = MULTIPART_LIFETIME.as_secs().cast_signed();
        self.touched.is_none_or(|touched| now.seconds() - touched.seconds() >= lifetime)
    }

    fn checksum(&self, id: Uuid) -> u64 {
        let (high, low) = id.as_u64_pair();
        let touched = self.touched.map_or(0, |time| time.nanos().cast_unsigned());
        checksum::of_words(&[high, low, touched, self.checksum])
    }

    fn info(&self, id: Uuid) -> MultipartInfo {
        MultipartInfo {
            upload: Multipart::new(self.name.as_str(), id),
            attributes: Attributes::clone(&self.attributes),
            began: self.began,
            parts: self.parts.len() as u32,
            bytes: self.bytes,
        }
    }
}

impl Multiparts {
    /// Returns the number of open uploads, and the total number of their parts.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.uploads.len(), self.parts)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the total size of all parts that were ever dropped or replaced, modulo 2^64.
    pub(crate) fn freed(&self) -> u64 {
        self.freed
    }

    /// Records that parts with this many bytes are gone, and have not become a file.
    pub(crate) fn add_freed(&mut self, bytes: u64) {
        self.freed = self.freed.wrapping_add(bytes);
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Uuid, &Rc<OpenMultipart>)> {
        self.uploads.iter().map(|(&id, upload)| (id, upload))
    }

    pub(crate) fn with_id(&self, id: Uuid) -> Option<&OpenMultipart> {
        self.uploads.get(&id).map(|upload| &**upload)
    }

    /// Returns the open upload that has both the ID and the file name in `upload`.
    pub(crate) fn get(&self, upload: &Multipart) -> Result<&OpenMultipart, Refusal> {
        let found = self.uploads.get(&upload.id).filter(|open| open.name.as_str() == upload.name);
        Ok(found.ok_or(Refusal::NoSuchMultipart { id: upload.id })?)
    }

    /// Adds an upload whose ID is not in the table.
    pub(crate) fn insert(&mut self, id: Uuid, upload: OpenMultipart) {
        self.parts += upload.parts.len();
        self.bytes += upload.bytes;
        self.bucket_sizes.update(&upload.name, None, Some(upload.bytes));
        self.checksum = self.checksum.wrapping_add(upload.checksum(id));
        self.names.entry(upload.name.clone()).or_default().insert(id);
        self.uploads.insert(id, Rc::new(upload));
    }

    /// Takes an upload out of the table. Unlike `discard`, this does not count its parts as freed.
    pub(crate) fn remove(&mut self, id: Uuid) -> Option<Rc<OpenMultipart>> {
        let upload = self.uploads.remove(&id)?;
        self.parts -= upload.parts.len();
        self.bytes -= upload.bytes;
        self.bucket_sizes.update(&upload.name, Some(upload.bytes), None);
        self.checksum = self.checksum.wrapping_sub(upload.checksum(id));
        let ids = self.names.get_mut(&upload.name)?;
        ids.remove(&id);
        if ids.is_empty() {
            self.names.remove(&upload.name);
        }
        Some(upload)
    }

    /// Drops an upload with its parts. Returns whether it existed.
    pub(crate) fn discard(&mut self, id: Uuid) -> bool {
        let Some(upload) = self.remove(id) else { return false };
        self.add_freed(upload.bytes);
        true
    }

    /// Changes an upload, if it exists. The upload is removed and inserted again, which keeps the
    /// table's totals and checksum up to date.
    pub(crate) fn change(&mut self, id: Uuid, change: impl FnOnce(&mut OpenMultipart)) {
        if let Some(mut upload) = self.remove(id).map(Rc::unwrap_or_clone) {
            change(&mut upload);
            self.insert(id, upload);
        }
    }

    /// Drops the uploads whose names have this prefix.
    pub(crate) fn remove_below(&mut self, prefix: &str) {
        let ids: Vec<_> = self.below(prefix, prefix).map(|(_, id)| id).collect();
        for id in ids {
            self.discard(id);
        }
    }

    /// Returns whether [`expire`](Self::expire) would do something.
    pub(crate) fn has_due(&self, now: Timestamp) -> bool {
        self.uploads.values().any(|upload| upload.is_due(now))
    }

    /// Drops up to `MAX_EXPIRED` abandoned uploads, and returns how many. An upload without a
    /// timestamp gets `now` instead, so that its lifetime starts counting.
    pub(crate) fn expire(&mut self, now: Timestamp) -> u64 {
        let due = self.iter().filter(|(_, upload)| upload.is_due(now)).take(MAX_EXPIRED);
        let due: Vec<_> = due.map(|(id, upload)| (id, upload.touched)).collect();
        let mut expired = 0;
        for (id, touched) in due {
            if touched.is_none() {
                self.change(id, |upload| upload.touched = Some(now));
                continue;
            }
            let was_discarded = self.discard(id);
            expired += u64::from(was_discarded);
        }
        expired
    }

    /// Returns the name and the ID of each upload whose name has `prefix`, from the name `start`
    /// on.
    fn below<'a>(&'a self, prefix: &'a str, start: &str) -> impl Iterator<Item = (&'a str, Uuid)> {
        let names = self.names.range::<str, _>((Bound::Included(start), Bound::Unbounded));
        let names = names.take_while(move |(name, _)| name.as_str().starts_with(prefix));
        names.flat_map(|(name, ids)| ids.iter().map(|&id| (name.as_str(), id)))
    }

    /// Returns one page of the open uploads in `scope`, grouped into folders.
    ///
    /// Uploads are sorted by name, and then by ID, because several uploads can have the same name.
    /// The page begins after the upload with the name `selection.after` and the ID `after_id`.
    /// Without an `after_id`, it begins after all uploads with that name.
    pub(crate) fn list(
        &self,
        scope: Scope<'_>,
        selection: &Selection,
        after_id: Option<Uuid>,
    ) -> MultipartListing {
        let prefix = selection.prefix.as_str();
        let after = selection.after.as_deref();
        let limit = bounded(selection.limit, MAX_LISTING);
        let start = after.map_or(prefix, |after| after.max(prefix));
        let mut page_bytes = 0;
        let mut listing = MultipartListing::default();

        for (name, id) in self.below(prefix, start) {
            // An upload in a subfolder is listed only as that folder. Skip the folders and uploads
            // that this page or an earlier page has listed already. On the first page, `after` is
            // `None`, which is less than every `Some`.
            let folder = selection.folder_of(name);
            let is_new = match folder {
                Some(_) => {
                    let last_folder = listing.folders.last().map(String::as_str);
                    folder > after && folder != last_folder
                }
                None => Some(name) > after || after_id.is_some_and(|after_id| id > after_id),
            };
            if !is_new || !scope.covers(name) {
                continue;
            }

            let item_count = listing.uploads.len() + listing.folders.len();
            if item_count == limit || page_bytes >= PAGE_BYTES {
                listing.more = limit > 0;
                break;
            }

            match folder {
                Some(folder) => listing.folders.push(folder.to_owned()),
                None => {
                    let info = self.uploads[&id].info(id);
                    page_bytes += encode(&info).len();
                    listing.uploads.push(info);
                }
            }
        }
        listing
    }

    /// Returns one page of an upload's parts, beginning after the part number `after`.
    pub(crate) fn list_parts(
        &self,
        upload: &Multipart,
        after: u32,
        limit: u64,
    ) -> Result<PartListing, Refusal> {
        let open = self.get(upload)?;
        let mut following = open.parts.range((Bound::Excluded(after), Bound::Unbounded));
        let page = following.by_ref().take(bounded(limit, MAX_PARTS));
        let parts = page.map(|(_, part)| part.info.clone()).collect();
        Ok(PartListing { upload: open.info(upload.id), parts, more: following.next().is_some() })
    }
}
