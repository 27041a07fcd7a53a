//! The model is a simple reimplementation of the file store, against which simulations compare the
//! real one. Its state consists of plain maps of files, uploads, access keys and settings. This
//! module defines the state, and evaluates the conditions of commands against it.
//!
//! A `String` error is the name of the refusal that the real store must give, such as
//! `"NoSuchFile"`.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use jangada_files::{
    Access, AccessKey, Attributes, BucketSettings, Capacity, Change, Condition, ContentHash,
    FileInfo, FileName, PartLabel, Test, Timestamp,
};
use uuid::Uuid;

use super::seen::{Details, Layout, require};

#[derive(Clone, Default)]
pub(crate) struct State {
    /// The index of the entry that produced this state.
    pub(crate) index: u64,
    /// The changes to files that this entry made.
    pub(super) changes: Vec<Change>,
    pub(crate) files: BTreeMap<String, Rc<File>>,
    /// The bytes received so far for each *staged upload*, by session and upload ID. A client sends
    /// a large content ahead in chunks, and a later command such as `Put` consumes them.
    pub(crate) staged: BTreeMap<(u64, Uuid), Bytes>,
    /// The open multipart uploads, by ID.
    pub(crate) uploads: BTreeMap<Uuid, Rc<Upload>>,
    pub(super) access_keys: BTreeMap<String, AccessKey>,
    /// The settings of the buckets that have any.
    pub(super) buckets: BTreeMap<String, Rc<BucketSettings>>,
    pub(crate) capacity: Capacity,
}

#[derive(Clone)]
pub(crate) struct File {
    pub(crate) uuid: Uuid,
    pub(crate) name: FileName,
    pub(crate) revision: u64,
    /// The index of the entry that last changed the file.
    pub(super) index: u64,
    pub(crate) content: Bytes,
    pub(crate) attributes: Attributes,
    /// The size and the checksum of each part, if the content comes from a multipart upload.
    /// Otherwise, it is empty.
    pub(crate) layout: Layout,
}

/// A multipart upload.
#[derive(Clone)]
pub(crate) struct Upload {
    pub(crate) name: String,
    pub(super) attributes: Attributes,
    pub(super) began: Option<Timestamp>,
    /// When the upload began or last received a part. An upload that stays idle expires.
    pub(super) touched: Option<Timestamp>,
    pub(crate) parts: BTreeMap<u32, Part>,
}

#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) label: PartLabel,
    pub(crate) content: Bytes,
    pub(super) modified: Option<Timestamp>,
}

impl State {
    /// Returns the usage of the whole store, as `(files, bytes)`. `unmodelled` is the same pair for
    /// the files that the model does not track.
    pub(super) fn usage(&self, unmodelled: (u64, u64)) -> (u64, u64) {
        let (files, bytes) = unmodelled;
        let stored = self.files.values().map(|file| file.size());
        let staged = self.staged.values().map(|content| content.len() as u64);
        let parts = self.uploads.values().map(|upload| upload.bytes());
        (files + self.files.len() as u64, bytes + stored.chain(staged).chain(parts).sum::<u64>())
    }

    /// Finds a file by its name, with or without a `/` before it.
    pub(super) fn file(&self, reference: &str) -> Result<&File, String> {
        let file = self.files.get(reference.strip_prefix('/').unwrap_or(reference));
        file.map(Rc::as_ref).ok_or_else(|| "NoSuchFile".to_owned())
    }

    pub(super) fn with_uuid(&self, uuid: Uuid) -> Option<&File> {
        self.files.values().map(Rc::as_ref).find(|file| file.uuid == uuid)
    }

    /// Returns the files whose names begin with this text.
    pub(super) fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a File> {
        let files = self.files.values().map(Rc::as_ref);
        files.filter(move |file| file.name.as_str().starts_with(prefix))
    }

    /// Checks one condition of a `Command::When`.
    pub(super) fn check(&self, condition: &Condition) -> Result<(), String> {
        match condition {
            Condition::File { file, test } => match (self.file(file), test) {
                // A missing file passes only these tests. In the other arms, `found?` refuses it.
                (Err(_), Test::Absent | Test::EtagNotIn(_)) => Ok(()),
                (found, Test::Size(_)) => require(found?.passes(test), "WrongSize"),
                (found, _) => require(found?.passes(test), "ConditionFailed"),
            },
            Condition::Bucket { name } => self.check_bucket(name),
            Condition::Granted { key, bucket, access } => self.check_grant(key, bucket, *access),
            _ => Err(format!("the simulation's reference model does not support {condition:?}")),
        }
    }

    /// Checks that a bucket exists, which means that it has files or settings.
    pub(super) fn check_bucket(&self, name: &str) -> Result<(), String> {
        let has_files = self.below(&format!("{name}/")).count() > 0;
        require(has_files || self.buckets.contains_key(name), "NoSuchBucket")
    }

    /// Checks that the access key `id` has at least this access to the bucket. A grant for `*`
    /// applies to every bucket.
    pub(super) fn check_grant(&self, id: &str, bucket: &str, access: Access) -> Result<(), String> {
        let grants = &self.access_keys.get(id).ok_or("NoSuchAccessKey")?.grants;
        let suffices = |name: &str| grants.get(name).is_some_and(|granted| *granted >= access);
        require(suffices(bucket) || suffices("*"), "NotGranted")
    }
}

impl File {
    pub(crate) fn size(&self) -> u64 {
        self.content.len() as u64
    }

    /// Returns the file's stored ETag or, if it has none, the default that follows from its
    /// version.
    pub(crate) fn etag(&self) -> String {
        let derived = || format!("{}-{}", self.uuid.simple(), self.revision);
        self.attributes.etag.clone().unwrap_or_else(derived)
    }

    pub(super) fn info(&self) -> FileInfo {
        let Self { uuid, revision, index, .. } = *self;
        let hash = ContentHash(*blake3::hash(&self.content).as_bytes());
        FileInfo { uuid, name: self.name.clone(), size: self.size(), hash, revision, index }
    }

    pub(super) fn details(&self) -> Details {
        Details { info: self.info(), attributes: self.attributes.clone(), parts: self.layout.len() }
    }

    /// Returns up to `limit` bytes from `offset` on, or fewer at the end of the file.
    pub(super) fn bytes(&self, offset: u64, limit: u64) -> Bytes {
        let within = |offset: u64| offset.min(self.size()) as usize;
        self.content.slice(within(offset)..within(offset.saturating_add(limit)))
    }

    pub(super) fn passes(&self, test: &Test) -> bool {
        // `newer` returns `None` if the file has no modification time. Such a file passes both
        // `ModifiedSince` and `UnmodifiedSince`.
        let newer = |than: &Timestamp| Some(self.attributes.modified?.seconds() > than.seconds());
        match test {
            Test::Exists => true,
            Test::EtagIn(etags) => etags.contains(&self.etag()),
            Test::EtagNotIn(etags) => !etags.contains(&self.etag()),
            Test::ModifiedSince(time) => newer(time) != Some(false),
            Test::UnmodifiedSince(time) => newer(time) != Some(true),
            Test::Size(size) => self.size() == *size,
            Test::Version(uuid, revision) => (self.uuid, self.revision) == (*uuid, *revision),
            _ => false,
        }
    }
}

impl Upload {
    pub(super) fn bytes(&self) -> u64 {
        self.parts.values().map(|part| part.content.len() as u64).sum()
    }
}
