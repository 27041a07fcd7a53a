//! Tracks the files of a cluster during a backup: their versions at one log index, and which of
//! them have changed since. The memory use depends on the number of files, not on the number of
//! changes.
//!
//! The backup first adds the pages of a listing, while a watch adds the changes. It then makes one
//! or more *passes*. A pass fixes the state at one log index, and hands out each file that is not
//! saved yet. A file that changes during the pass becomes *urgent*, because the servers keep its
//! old version only for a while.
//!
//! The mirror therefore has two log indexes. `index` is the state that the pass saves, and
//! `position` is how far the watch has got. The mirror does no I/O: the module `gather` feeds it,
//! and downloads the files that it hands out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::{Arc, Mutex};

use uuid::Uuid;

use super::manifest::Saved;
use crate::concurrent::locked;
use crate::{Change, FileDetails};

/// The versions of files, by name.
pub(super) type Files = BTreeMap<Arc<str>, Version>;

/// A version of a file.
#[derive(Clone)]
pub(super) struct Version {
    pub(super) uuid: Uuid,
    pub(super) revision: u64,
    /// The log index at which the file became this version.
    index: u64,
    /// The backup's progress with this version. Versions that differ only by a rename share it.
    pub(super) known: Arc<Mutex<Known>>,
}

/// What the backup knows about a version, or has done with it.
#[derive(Clone)]
pub(super) enum Known {
    /// The version is known only from a change event, which lacks its hash and its attributes.
    Nothing,
    /// The listing has provided the metadata, but the content is not saved yet.
    Listed(Box<FileDetails>),
    /// The content is saved.
    Saved(Box<Saved>),
    /// The file is a lock (it has a time to live), so the backup skips it.
    Lock,
    /// The server cannot read the content, so the backup skips the file.
    Corrupted,
}

/// The combined effect of all changes to one file name after the mirror's `index`.
struct Later {
    /// The log index of the first of those changes.
    since: u64,
    /// The version that has the name now, or `None` if the file was deleted or renamed.
    version: Option<Version>,
}

/// The client's copy of the cluster's file list.
pub(super) struct Mirror {
    /// The files at the log index `index`. During the listing, each page may reflect a different
    /// index.
    files: Files,
    /// The log index of the state in `files`. It stays fixed during a pass.
    index: u64,
    /// The changes after `index`, up to `position`, by file name.
    later: BTreeMap<Arc<str>, Later>,
    /// The log index up to which the watch has delivered all changes.
    position: u64,
    /// Whether the listing is still running. If so, even the deletion of an unknown file must be
    /// remembered, because a page that has yet to arrive may still contain that file.
    is_listing: bool,
    /// The files that are still to be saved in this pass, except the urgent ones. Each is a pair of
    /// its `Version::index` and its name, so the most recently changed file sorts last.
    waiting: BTreeSet<(u64, Arc<str>)>,
    /// The files of the pass that have changed. The servers will soon forget their old versions.
    urgent: VecDeque<Arc<str>>,
}

impl Version {
    /// Returns whether the backup has saved this version, or has decided to skip it.
    fn is_done(&self) -> bool {
        matches!(*locked(&self.known), Known::Saved(_) | Known::Lock | Known::Corrupted)
    }

    /// Returns the shared progress of this version, if it has the given UUID and revision.
    fn known_as(&self, uuid: Uuid, revision: u64) -> Option<Arc<Mutex<Known>>> {
        let is_same_version = self.uuid == uuid && self.revision == revision;
        is_same_version.then(|| Arc::clone(&self.known))
    }
}

impl Mirror {
    /// Creates an empty mirror, for a listing whose first page reflects the log index `index`.
    pub(super) fn new(index: u64) -> Self {
        Self {
            files: Files::new(),
            index,
            later: BTreeMap::new(),
            position: index,
            is_listing: true,
            waiting: BTreeSet::new(),
            urgent: VecDeque::new(),
        }
    }

    /// Returns the log index up to which the mirror has received all changes.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Adds a page of the listing. `earlier` has the files of previous attempts at this backup. A
    /// version that one of them has saved is not saved again.
    ///
    /// Each call merges the changes up to `position` into `files`, and forgets them. So the next
    /// page must have been read at that position or later. An older page could bring back an old
    /// version of a file, and no change would be left to correct it.
    pub(super) fn add_page(&mut self, page: Vec<FileDetails>, earlier: &mut Files) {
        for details in page {
            let uuid = details.file.uuid;
            let revision = details.file.revision;
            let name = Arc::from(details.file.name.as_str());
            let index = details.file.index;

            let earlier_progress = match earlier.remove(&name) {
                Some(version) if version.is_done() => version.known_as(uuid, revision),
                _ => None,
            };
            let known = earlier_progress
                .unwrap_or_else(|| Arc::new(Mutex::new(Known::Listed(Box::new(details)))));
            self.files.insert(name, Version { uuid, revision, index, known });
        }

        // The watch may be behind the page. For example, the page lists revision 3 of a file, and
        // the watch has only delivered revision 2. Merging then goes back to revision 2. That is
        // harmless, because the watch will deliver revision 3 before a pass begins.
        self.merge_changes();
    }

    /// Adds the changes of whole log entries, up to the index `position`. Changes that the mirror
    /// already has are ignored.
    pub(super) fn follow(&mut self, changes: impl IntoIterator<Item = Change>, position: u64) {
        let old_position = self.position;
        let new_changes = changes.into_iter().filter(|change| change.index > old_position);
        for Change { name, from, kind, uuid, revision, index, .. } in new_changes {
            // Avoid a second download: reuse the progress if the listing already had this version.
            // A rename keeps the content too, so also try the previous revision under the old name.
            let progress_of = |name: &str, revision| self.current(name)?.known_as(uuid, revision);
            let known = progress_of(&name, revision)
                .or_else(|| progress_of(from.as_deref()?, revision.checked_sub(1)?))
                .unwrap_or_else(|| Arc::new(Mutex::new(Known::Nothing)));

            // Only a rename has `from`. It leaves no file under the old name.
            if let Some(old_name) = from {
                self.change(&old_name, None, index);
            }
            if kind == "deleted" {
                self.change(&name, None, index);
            } else {
                self.change(&name, Some(Version { uuid, revision, index, known }), index);
            }
        }
        self.position = position.max(old_position);
    }

    /// Returns the version that has `name` at the mirror's position.
    fn current(&self, name: &str) -> Option<&Version> {
        match self.later.get(name) {
            Some(later) => later.version.as_ref(),
            None => self.files.get(name),
        }
    }

    /// Records that `name` has `version` from the log index `index` on. `None` means no file.
    fn change(&mut self, name: &str, version: Option<Version>, index: u64) {
        // If the current pass has yet to save the old version, that file is now urgent.
        let old_entry = self.files.get_key_value(name);
        if let Some((shared_name, old_version)) = old_entry {
            let waiting_key = (old_version.index, Arc::clone(shared_name));
            if let Some((_, waiting_name)) = self.waiting.take(&waiting_key) {
                self.urgent.push_back(waiting_name);
            }
        }

        if version.is_none() && old_entry.is_none() && !self.is_listing {
            // The file was created and removed after the pass's index, so nothing need be
            // remembered.
            self.later.remove(name);
        } else if let Some(later) = self.later.get_mut(name) {
            later.version = version;
        } else {
            self.later.insert(name.into(), Later { since: index, version });
        }
    }

    /// Applies the recorded changes to `files`, which moves `index` up to `position`.
    fn merge_changes(&mut self) {
        for (name, later) in mem::take(&mut self.later) {
            match later.version {
                Some(version) => self.files.insert(name, version),
                None => self.files.remove(&name),
            };
        }
        self.index = self.position;
    }

    /// Begins a pass over the state at the current position, which must have reached the index of
    /// the listing's last page. Returns the number of files that are already saved, and the total.
    pub(super) fn begin_pass(&mut self) -> (usize, usize) {
        self.merge_changes();
        self.is_listing = false;
        let unsaved = self.files.iter().filter(|(_, version)| !version.is_done());
        self.waiting = unsaved.map(|(name, version)| (version.index, Arc::clone(name))).collect();
        self.urgent.clear();
        (self.files.len() - self.waiting.len(), self.files.len())
    }

    /// Returns the next file of the pass. Urgent files come first, and with `only_urgent` no other
    /// file is returned. The rest follow with the most recently changed first, because such a file
    /// is likely to change again.
    pub(super) fn next_file(&mut self, only_urgent: bool) -> Option<(Arc<str>, Version)> {
        let name = match self.urgent.pop_front() {
            Some(name) => name,
            None if only_urgent => return None,
            None => {
                let (_, name) = self.waiting.pop_last()?;
                name
            }
        };
        let version = self.files[&name].clone();
        Some((name, version))
    }

    /// Returns whether the pass has files that were not handed out yet.
    pub(super) fn has_more(&self) -> bool {
        !self.waiting.is_empty() || !self.urgent.is_empty()
    }

    /// Drops the files that were not handed out yet, so that the pass ends.
    pub(super) fn abandon_pass(&mut self) {
        self.waiting.clear();
        self.urgent.clear();
    }

    /// Returns the latest log index at which the file `name` still had the version that this pass
    /// saves. Read the old version at that index, because the servers keep only recent history.
    ///
    /// For example, if the pass is at index 100 and the file changed at index 5,000, this returns
    /// 4,999. The servers still have that state long after they have forgotten index 100.
    pub(super) fn last_seen(&self, name: &str) -> u64 {
        self.later.get(name).map_or(self.position, |later| later.since.saturating_sub(1))
    }

    /// Returns the index of the pass, and its files.
    pub(super) fn into_files(self) -> (u64, Files) {
        (self.index, self.files)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound::{Excluded, Unbounded};

    use jangada_files::Attributes;
    use proptest::prelude::*;

    use super::*;
    use crate::FileInfo;
    use crate::api::files::StatExt;

    /// The uuid, the revision and the index of the last change, by name.
    type State = BTreeMap<String, (Uuid, u64, u64)>;

    /// A cluster in which each entry makes one change.
    struct Store {
        states: Vec<State>,
        changes: Vec<Change>,
    }

    impl Store {
        fn new() -> Self {
            Self { states: vec![State::new()], changes: Vec::new() }
        }

        fn index(&self) -> u64 {
            self.changes.len() as u64
        }

        /// Makes a change of this kind, or creates the file if that is not possible.
        fn change(&mut self, kind: &str, name: &str, other: &str) {
            let index = self.index() + 1;
            let mut state = self.states[self.changes.len()].clone();
            let is_free = !state.contains_key(other);
            let (kind, name, from, (uuid, revision)) = match (kind, state.remove(name)) {
                ("deleted", Some((uuid, revision, _))) => (kind, name, None, (uuid, revision)),
                ("appended", Some((uuid, revision, _))) => (kind, name, None, (uuid, revision + 1)),
                ("renamed", Some((uuid, revision, _))) if is_free => {
                    (kind, other, Some(name.to_owned()), (uuid, revision + 1))
                }
                _ => ("created", name, None, (Uuid::from_u128(index.into()), 1)),
            };
            if kind != "deleted" {
                state.insert(name.to_owned(), (uuid, revision, index));
            }
            self.states.push(state);
            let kind = kind.into();
            let name = name.into();
            let (size, added, replaced) = Default::default();
            let change = Change { index, kind, uuid, name, revision, size, added, from, replaced };
            self.changes.push(change);
        }

        fn page(&self, after: &str) -> Vec<FileDetails> {
            let files =
                self.states[self.changes.len()].range::<str, _>((Excluded(after), Unbounded));
            let details = |(name, &(uuid, revision, index)): (&String, &(Uuid, u64, u64))| {
                let name = name.clone();
                let size = 0;
                let hash = None;
                let replaced = None;
                let file = FileInfo { uuid, name, size, hash, revision, index, replaced };
                FileDetails::new(file, None, Attributes::default())
            };
            files.take(2).map(details).collect()
        }

        /// Tells a mirror of up to `most` more changes.
        fn tell(&self, mirror: &mut Mirror, most: u64) {
            let from = mirror.position;
            let to = self.index().min(mirror.position + most);
            mirror.follow(self.changes[from as usize..to as usize].to_vec(), to);
            // A second watch is behind.
            mirror.follow(self.changes[..from as usize].to_vec(), from);
        }
    }

    fn changes() -> impl Strategy<Value = Vec<(String, String, String)>> {
        prop::collection::vec(("created|appended|renamed|deleted", "[a-h]", "[a-h]"), 0..12)
    }

    proptest! {
        #[test]
        fn pages_and_changes_in_any_order_give_the_state_at_one_index(
            at_first in changes(),
            between_pages in prop::collection::vec((changes(), changes(), 0..20_u64), 5),
            during_the_pass in changes(),
        ) {
            let mut store = Store::new();
            let make = |store: &mut Store, changes: &[(String, String, String)]| {
                for (kind, name, other) in changes {
                    store.change(kind, name, other);
                }
            };
            make(&mut store, &at_first);
            let mut mirror = Mirror::new(store.index());
            let mut after = String::new();
            for (before_the_page, while_it_travels, told) in &between_pages {
                make(&mut store, before_the_page);
                let page = store.page(&after);
                after = page.last().map_or("z", |last| &last.file.name).to_owned();
                make(&mut store, while_it_travels);
                store.tell(&mut mirror, *told);
                mirror.add_page(page, &mut Files::new());
            }
            store.tell(&mut mirror, 1000);
            mirror.begin_pass();
            let expected = store.states[store.changes.len()].clone();
            make(&mut store, &during_the_pass);
            store.tell(&mut mirror, 1000);

            let mut found = State::new();
            let now = &store.states[store.changes.len()];
            for only_urgent in [true, false] {
                while let Some((name, version)) = mirror.next_file(only_urgent) {
                    let version = (version.uuid, version.revision, version.index);
                    prop_assert_eq!(now.get(&*name) != Some(&version), only_urgent);
                    let then = &store.states[mirror.last_seen(&name) as usize];
                    prop_assert_eq!(then.get(&*name), Some(&version));
                    prop_assert_eq!(found.insert(name.to_string(), version), None);
                }
            }
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn files_that_come_and_go_take_no_memory() {
        let mut store = Store::new();
        let mut mirror = Mirror::new(0);
        mirror.begin_pass();
        for number in 0..100 {
            store.change("created", &number.to_string(), "");
            store.change("deleted", &number.to_string(), "");
        }
        store.tell(&mut mirror, 1000);
        assert_eq!((mirror.position(), mirror.later.len()), (200, 0));
    }

    #[test]
    fn a_file_that_is_renamed_stays_done() {
        let mut store = Store::new();
        let mut mirror = Mirror::new(0);
        store.change("created", "a", "");
        store.tell(&mut mirror, 1);
        assert_eq!(mirror.begin_pass(), (0, 1));
        *locked(&mirror.next_file(false).unwrap().1.known) = Known::Lock;
        for (kind, name, done) in [("renamed", "a", 1), ("appended", "b", 0)] {
            store.change(kind, name, "b");
            store.tell(&mut mirror, 1);
            assert_eq!(mirror.begin_pass(), (done, 1));
        }
    }
}
