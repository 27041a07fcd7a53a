//! The simulation's history checker needs to know the store's state after each log entry. This
//! module gets those states by applying the committed commands to a *reference* file store, which
//! has no disk, takes no snapshot and never restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{expiry_by_rules_of, keeps_time};
use jangada_files::{
    Answer, BucketSettings, ChangeKind, FileDetails, FileInfo, FileStore, PartListing, Query,
    Selection, Span,
};
use jangada_raft::{Entry, Payload};
use tokio::time::Instant;
use uuid::Uuid;

use super::{File, State, Transition};

/// The reference store, and its latest state.
pub(super) struct Reference {
    store: FileStore,
    state: Rc<State>,
}

/// Returns the store that the servers and the reference begin with.
///
/// The store is configured so that some small files have no hash, a case that needs testing too.
///
/// A client sends each part of a multipart upload with its offset in the final file. If the offsets
/// were wrong, the store has to hash the parts again. A production store does that for up to
/// 64 MiB, and otherwise leaves the file without a hash. No simulation run can afford such large
/// files, so the limit is lowered to 64 bytes.
pub(crate) fn empty_store() -> FileStore {
    FileStore::default().with_max_rehash(64)
}

/// Runs a query that the store cannot refuse, and unwraps the `Answer` variant `$answer`.
macro_rules! ask {
    ($store:expr, $query:expr, $answer:path) => {
        match Answer::decode(&$store.query(&$query.encode())) {
            Ok($answer(content)) => content,
            other => unreachable!("invariant: the store describes what it has, not {other:?}"),
        }
    };
}

impl Reference {
    /// Begins with a store that has applied the entries up to `index`.
    pub(super) fn new(store: FileStore, index: u64) -> Self {
        // Read all files, one page of the listing at a time.
        let mut files = BTreeMap::new();
        let mut selection = Selection::new("");
        loop {
            let page = ask!(store, Query::Browse(selection.clone()), Answer::Listing);
            let named = |it: FileDetails| (it.info.name.to_string(), file_of(&store, it));
            files.extend(page.files.into_iter().map(named));
            selection.after = page.next;
            if selection.after.is_none() {
                return Self { state: Rc::new(state_of(&store, index, Rc::new(files))), store };
            }
        }
    }

    pub(super) fn state(&self) -> Rc<State> {
        Rc::clone(&self.state)
    }

    pub(super) fn describe(&self, entry: &Entry) -> String {
        match &entry.payload {
            Payload::Command(it) => format!("`{}` of term {}", self.store.describe(it), entry.term),
            other => format!("{other:?} of term {}", entry.term),
        }
    }

    /// Applies a command. Returns its transition, or `None` if no client could observe a
    /// difference.
    pub(super) fn apply(&mut self, index: u64, command: &Bytes) -> Option<Transition> {
        self.store.apply_without_reply(index, command);

        // Read again the files that the command has touched. The map is copied on write, so it
        // stays shared with the previous state if there are no such files.
        let mut files = Rc::clone(&self.state.files);
        for name in self.names_touched_at(index) {
            // Ask only for the metadata (`limit: 0`). `file_of` then reads the content.
            let query = Query::Get { file: format!("/{name}"), span: Span::From(0), limit: 0 };
            let files = Rc::make_mut(&mut files);
            match Answer::decode(&self.store.query(&query.encode())) {
                Ok(Answer::Excerpt(found)) => files.insert(name, file_of(&self.store, found.file)),
                _ => files.remove(&name),
            };
        }

        // `keeps_time` is true for a command that only renews locks, reports their ages, or expires
        // them.
        let after = State {
            is_expiry: keeps_time(command),
            expired_by: expiry_by_rules_of(command).map(|(date, _)| date),
            ..state_of(&self.store, index, files)
        };
        let before = self.state();
        let after = Rc::new(after);
        let is_unchanged = Rc::ptr_eq(&before.files, &after.files)
            && before.uploads == after.uploads
            && before.access_keys == after.access_keys
            && before.buckets == after.buckets
            && before.level == after.level
            && before.usage == after.usage;
        if is_unchanged {
            return None;
        }
        self.state = Rc::clone(&after);
        Some(Transition::new(before, after))
    }

    /// Returns the names of the files that the entry at `index` has changed, renamed or renewed as
    /// a lock.
    fn names_touched_at(&self, index: u64) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for change in self.store.changes_since(index - 1) {
            names.insert(change.name.to_string());
            if let ChangeKind::Renamed { from } = &change.kind {
                names.insert(from.to_string());
            }
        }
        // The renewal of a lock is not among those changes, so find the lock's file by its UUID.
        for lock in self.store.touched_locks().filter_map(|(_, lock)| lock) {
            let renewed = self.state.files.iter().find(|(_, file)| file.uuid == lock.uuid);
            names.extend(renewed.map(|(name, _)| name.clone()));
        }
        names
    }
}

/// Returns the state of a store that has applied the entry at `index`. The caller supplies the
/// `files`, and the rest is read from the store.
fn state_of(store: &FileStore, index: u64, files: Rc<BTreeMap<String, Rc<File>>>) -> State {
    // The store returns the entry's changes with the latest first.
    let mut changes: Vec<_> = store.changes_since(index.saturating_sub(1)).cloned().collect();
    changes.reverse();
    State {
        index,
        at: Instant::now(),
        changes,
        is_expiry: false,
        expired_by: None,
        files,
        uploads: uploads_of(store),
        access_keys: ask!(store, Query::AccessKeys { id: None }, Answer::AccessKeys),
        buckets: buckets_of(store),
        level: store.level(),
        usage: store.usage(),
    }
}

fn buckets_of(store: &FileStore) -> BTreeMap<String, BucketSettings> {
    match Answer::decode(&store.query(&Query::Buckets { after: None }.encode())) {
        Ok(Answer::Buckets { buckets, more: false }) => {
            buckets.into_iter().map(|it| (it.name, it.settings)).collect()
        }
        other => unreachable!("invariant: the buckets fit on one page, not {other:?}"),
    }
}

fn uploads_of(store: &FileStore) -> BTreeMap<Uuid, PartListing> {
    let all = Query::Multiparts { selection: Selection::new(""), after_id: None };
    let uploads = ask!(store, all, Answer::Multiparts).uploads.into_iter().map(|info| {
        let parts = Query::Parts { upload: info.upload.clone(), after: 0, limit: u64::MAX };
        (info.upload.id, *ask!(store, parts, Answer::Parts))
    });
    uploads.collect()
}

/// Reads a file. If a salvage has left it corrupted, its content ends before the corruption.
fn file_of(store: &FileStore, details: FileDetails) -> Rc<File> {
    let FileDetails { info, attributes, lock, .. } = details;
    let FileInfo { uuid, revision, index, size, hash, .. } = info;
    let mut content = Vec::with_capacity(size as usize);
    while (content.len() as u64) < size {
        let page = Query::Read { uuid, offset: content.len() as u64, limit: u64::MAX };
        match Answer::decode_shared(&store.query(&page.encode())) {
            Ok(Answer::Content { bytes, .. }) => content.extend_from_slice(&bytes),
            _ => break,
        }
    }
    let parts = ask!(store, Query::Layout { uuid }, Answer::Layout);
    let hash = hash.is_known().then(|| blake3::hash(&content));
    Rc::new(File { uuid, revision, index, content: content.into(), hash, attributes, parts, lock })
}
