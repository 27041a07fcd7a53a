//! The order of files in a snapshot: by the log index of their last change, then by uuid.
//!
//! So new and changed files are in the last blocks, and the blocks before them can be reused. By
//! uuid alone, a few thousand new files would change every block, and each snapshot would write the
//! contents of all small files again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque, btree_map};
use std::rc::Rc;

use uuid::Uuid;

use crate::tables::file::File;
use crate::tables::layout::{Group, Key};
use crate::tables::shards::Shards;

/// How many files are sorted in one step.
const SORT_STEP: usize = 4096;

type Run = Vec<(Key, Rc<File>)>;

/// Hands out files in this order. It is a merge sort, so that no step takes long, and writes need
/// not maintain an index. After an earlier snapshot, it merges the changed files with its groups.
#[derive(Debug)]
pub(super) struct FilesInOrder {
    files: Shards,
    unsorted: Unsorted,
    /// The groups whose files are in no run yet, and whether one of these has changed.
    groups: VecDeque<(Rc<Group>, bool)>,
    /// The end of the group before them.
    passed: Option<Key>,
    /// Sorted runs, each with its next file at the end, by the key of that file.
    runs: BTreeMap<Key, Run>,
    /// The next files, as far as they were looked at.
    merged: VecDeque<(Uuid, Rc<File>)>,
}

#[derive(Debug)]
enum Unsorted {
    /// All files from this uuid on.
    From(Uuid),
    /// The files that have changed, by the places that they had.
    Changed(Vec<Key>),
    Nothing,
}

fn with_key(uuid: Uuid, file: &Rc<File>) -> (Key, Rc<File>) {
    ((file.index(), uuid), Rc::clone(file))
}

impl FilesInOrder {
    /// `previous` are the groups of an earlier snapshot, and the changes since.
    pub(super) fn new(files: Shards, previous: Option<(Vec<Rc<Group>>, Vec<Key>)>) -> Self {
        let (groups, unsorted) = match previous {
            Some((groups, changes)) => (groups, Unsorted::Changed(changes)),
            None => (Vec::new(), Unsorted::From(Uuid::nil())),
        };
        let groups = groups.into_iter().map(|group| (group, false)).collect();
        Self { files, unsorted, groups, passed: None, runs: BTreeMap::new(), merged: [].into() }
    }

    /// Sorts some of the files. Returns whether there are more.
    pub(super) fn sort_some(&mut self) -> bool {
        let mut run = Vec::new();
        match &mut self.unsorted {
            Unsorted::Nothing => return false,
            Unsorted::From(first) => {
                let mut files = self.files.range(*first, Uuid::max());
                run.extend(files.by_ref().take(SORT_STEP).map(|(uuid, file)| with_key(uuid, file)));
                self.unsorted = files.next().map_or(Unsorted::Nothing, |it| Unsorted::From(it.0));
            }
            Unsorted::Changed(changes) => {
                for before @ (_, uuid) in changes.drain(changes.len().saturating_sub(SORT_STEP)..) {
                    let place = self.groups.partition_point(|(group, _)| group.last < before);
                    if let Some((_, has_changed)) = self.groups.get_mut(place) {
                        *has_changed = true;
                    }
                    run.extend(self.files.get(uuid).map(|file| with_key(uuid, file)));
                }
                if changes.is_empty() {
                    self.unsorted = Unsorted::Nothing;
                }
            }
        }
        run.sort_unstable_by_key(|(key, _)| Reverse(*key));
        run.dedup_by_key(|(key, _)| *key);
        run.shrink_to_fit();
        self.add_run(run);
        !matches!(self.unsorted, Unsorted::Nothing)
    }

    /// Skips the next files if they are exactly a complete group, and returns that.
    pub(super) fn skip_group(&mut self) -> Option<Rc<Group>> {
        while self.sort_some() {}
        let (group, has_changed) = self.groups.front()?;
        let is_next = self.merged.is_empty() && self.next_key().is_none_or(|key| key > group.last);
        if !is_next || *has_changed || group.subtree.is_none() {
            return None;
        }
        self.passed = Some(group.last);
        self.groups.pop_front().map(|(group, _)| group)
    }

    /// Returns the file that comes after this many others.
    pub(super) fn peek(&mut self, place: usize) -> Option<(Uuid, Rc<File>)> {
        while self.sort_some() {}
        while self.merged.len() <= place {
            while self.next_key().is_none_or(|key| Some(key) > self.passed)
                && let Some((group, _)) = self.groups.pop_front()
            {
                self.add_group(&group);
            }
            let Some((_, mut run)) = self.runs.pop_first() else {
                // From now on, the live store need not copy what it changes.
                self.files = Shards::default();
                return None;
            };
            self.merged.extend(run.pop().map(|((_, uuid), file)| (uuid, file)));
            self.add_run(run);
        }
        self.merged.get(place).cloned()
    }

    /// Drops the next files, which were [looked at](Self::peek).
    pub(super) fn skip(&mut self, count: usize) {
        self.merged.drain(..count);
    }

    fn next_key(&self) -> Option<Key> {
        self.runs.first_key_value().map(|(key, _)| *key)
    }

    /// Adds the files that are still in a group.
    fn add_group(&mut self, group: &Group) {
        let files = group.files.iter().rev();
        let mut run: Run =
            files.filter_map(|uuid| Some(with_key(*uuid, self.files.get(*uuid)?))).collect();
        run.retain(|(key, _)| Some(*key) > self.passed && *key <= group.last);
        run.sort_by_key(|(key, _)| Reverse(*key));
        self.passed = Some(group.last);
        self.add_run(run);
    }

    fn add_run(&mut self, mut run: Run) {
        while let Some(&(next, _)) = run.last() {
            if let btree_map::Entry::Vacant(place) = self.runs.entry(next) {
                place.insert(run);
                return;
            }
            // A file that has changed several times is in several runs.
            run.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::Content;
    use crate::protocol::name::FileName;

    #[test]
    fn many_files_are_sorted_in_steps() {
        let mut shards = Shards::default();
        let mut keys = Vec::new();
        for number in 0..3 * SORT_STEP as u64 {
            let uuid = Uuid::from_u64_pair(number.wrapping_mul(0x9e37_79b9_7f4a_7c15), 0);
            let file = File::new(FileName::new("a").unwrap(), Content::default(), number % 1000);
            keys.push((file.index(), uuid));
            shards.insert(uuid, Rc::new(file));
        }
        keys.sort();
        let mut files = FilesInOrder::new(shards, None);
        assert_eq!([(); 3].map(|()| files.sort_some()), [true, true, false]);
        for key in keys {
            let (uuid, file) = files.peek(0).unwrap();
            assert_eq!((file.index(), uuid), key);
            files.skip(1);
        }
        assert!(files.peek(0).is_none());
    }
}
