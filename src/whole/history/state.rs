//! The simulation's model of the file store, as plain values. A [`State`] is the store after one
//! log entry, and a [`Transition`] leads from one state to the next.
//!
//! The simulated clients describe the changes that they intend, and the responses that they get, as
//! predicates on these types. The parent module checks the predicates against the committed log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use jangada_files::{
    AccessKey, Attributes, BucketSettings, Change, FeatureLevel, JoinedPart, LockInfo, PartListing,
    Timestamp, Usage,
};
use tokio::time::Instant;
use uuid::Uuid;

/// The store after the entry at `index`. The state is current until the index of the next state.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) index: u64,
    /// When the first server learned that the entry was committed.
    pub(crate) at: Instant,
    /// What the entry did, as a watch reports it.
    pub(crate) changes: Vec<Change>,
    /// Whether the entry only concerned the TTLs of locks: it renewed locks, reported their ages,
    /// or expired them. Any file that such an entry deleted was an expired lock.
    pub(crate) is_expiry: bool,
    /// If the entry applied the expiry rules of buckets, the date that it compared them with.
    pub(crate) expired_by: Option<Timestamp>,
    pub(crate) files: Rc<BTreeMap<String, Rc<File>>>,
    /// The unfinished multipart uploads, by their IDs.
    pub(crate) uploads: BTreeMap<Uuid, PartListing>,
    pub(crate) access_keys: Vec<AccessKey>,
    /// The settings of the buckets that have any.
    pub(crate) buckets: BTreeMap<String, BucketSettings>,
    pub(crate) level: FeatureLevel,
    pub(crate) usage: Usage,
}

/// One version of a file.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) uuid: Uuid,
    pub(crate) revision: u64,
    /// The log index of its last change.
    pub(crate) index: u64,
    pub(crate) content: Bytes,
    /// The hash of `content`, or `None` if the store does not know it, as after some multipart
    /// uploads.
    pub(super) hash: Option<blake3::Hash>,
    pub(crate) attributes: Attributes,
    /// The parts of the multipart upload that created the file. Empty for any other file.
    pub(crate) parts: Vec<JoinedPart>,
    pub(crate) lock: Option<LockInfo>,
}

/// What one log entry did to the store.
pub(crate) struct Transition {
    pub(crate) before: Rc<State>,
    pub(crate) after: Rc<State>,
    /// The names of the files that were created, deleted or given a new version. The renewal of a
    /// lock does not count.
    pub(crate) names: BTreeSet<String>,
}

impl State {
    pub(crate) fn file(&self, name: &str) -> Option<&File> {
        self.files.get(name).map(Rc::as_ref)
    }

    /// Returns the files whose names begin with `prefix`, in the order of a listing.
    pub(crate) fn files_in<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a File)> {
        let files = self.files.iter().map(|(name, file)| (name.as_str(), file.as_ref()));
        files.filter(move |(name, _)| name.starts_with(prefix))
    }
}

impl File {
    pub(crate) fn version(&self) -> (Uuid, u64) {
        (self.uuid, self.revision)
    }

    pub(crate) fn hash(&self) -> Option<String> {
        self.hash.map(|hash| hash.to_string())
    }

    pub(crate) fn size(&self) -> u64 {
        self.content.len() as u64
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { uuid, revision, index, .. } = self;
        write!(f, "{uuid}.{revision} of index {index}, {} B", self.size())
    }
}

impl Transition {
    pub(super) fn new(before: Rc<State>, after: Rc<State>) -> Self {
        // Two states share their map of files if no file has changed.
        let mut names = BTreeSet::new();
        if !Rc::ptr_eq(&before.files, &after.files) {
            let version = |state: &State, name: &str| state.file(name).map(File::version);
            let all = before.files.keys().chain(after.files.keys());
            names.extend(all.filter(|it| version(&before, it) != version(&after, it)).cloned());
        }
        Self { before, after, names }
    }

    /// Returns whether the entry changed the files with these names, and no other.
    pub(crate) fn changes_exactly(&self, names: impl IntoIterator<Item: AsRef<str>>) -> bool {
        self.names == names.into_iter().map(|name| name.as_ref().to_owned()).collect()
    }

    /// Returns the written file if the entry created or overwrote `name` with `content`, and
    /// changed no other file.
    pub(crate) fn writes(&self, name: &str, content: &[u8]) -> Option<&File> {
        let file = self.after.file(name)?;
        let is_match =
            self.changes_exactly([name]) && file.revision == 1 && file.content == content;
        is_match.then_some(file)
    }

    /// Returns the deleted file if the entry deleted `name`, and changed no other file.
    pub(crate) fn deletes(&self, name: &str) -> Option<&File> {
        let is_gone = self.changes_exactly([name]) && self.after.file(name).is_none();
        if is_gone { self.before.file(name) } else { None }
    }
}

impl fmt::Display for Transition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {}", self.after.index)?;
        self.names.iter().try_for_each(|name| {
            let before = self.before.file(name);
            let after = self.after.file(name);
            write!(f, ", `{name:.60}` from {before:?} to {after:?}")
        })
    }
}
