//! The order of files in a snapshot: by the log index of their last change, then by uuid.
//!
//! A snapshot stores its files in chunks called *blocks*. This order puts new and changed files
//! into the last blocks, so the earlier blocks can be reused. If files were ordered by uuid alone,
//! a few thousand new files would change every block. Blocks hold the contents of small files, so
//! each snapshot would write all of those again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque, btree_map};
use std::rc::Rc;

use uuid::Uuid;

use crate::tables::file::File;
use crate::tables::layout::{Group, Key};
use crate::tables::shards::Shards;

/// How many files are sorted in one step.
const SORT_STEP: usize = 4096;

/// A sorted run of the merge sort: files with their sort keys, in descending order, so that `pop`
/// returns the next file. It is unrelated to what the other snapshot modules call a run of pieces.
type Run = Vec<(Key, Rc<File>)>;

/// Yields the files in snapshot order. It uses an incremental merge sort, so that no step takes
/// long, and writes need not maintain an index. The sort has two phases:
///
/// 1. `sort_some` sorts up to `SORT_STEP` files at a time into a run.
/// 2. `peek` merges the runs on demand.
///
/// The previous snapshot of a large store saves most of this work. It has divided its sorted files
/// into consecutive *groups*, and the first phase then sorts only the files that have changed
/// since. In the second phase, `skip_group` skips an unchanged group as a whole, so that the
/// snapshot can reuse the group's chunks. `peek` turns any other group into a run.
#[derive(Debug)]
pub(super) struct FilesInOrder {
    /// All files of the snapshot, by uuid.
    files: Shards,
    unsorted: Unsorted,
    /// The previous snapshot's groups that have not been skipped or turned into runs yet, each with
    /// whether one of its files has changed.
    groups: VecDeque<(Rc<Group>, bool)>,
    /// The last key of the most recent group that was removed from `groups`. The remaining groups
    /// have only higher keys.
    last_group_end: Option<Key>,
    /// The sorted runs, each under the key of its next file.
    runs: BTreeMap<Key, Run>,
    /// The next files in order, as far as `peek` has merged them.
    merged: VecDeque<(Uuid, Rc<File>)>,
}

/// The files that still have to be sorted.
#[derive(Debug)]
enum Unsorted {
    /// All files from this uuid on.
    From(Uuid),
    /// The files that have changed since the previous snapshot, by their keys before the change.
    Changed(Vec<Key>),
    Nothing,
}

/// Pairs a file with its sort key: the log index of its last change, and its uuid.
fn with_key(uuid: Uuid, file: &Rc<File>) -> (Key, Rc<File>) {
    ((file.index(), uuid), Rc::clone(file))
}

impl FilesInOrder {
    /// Prepares to sort `files`. If the previous snapshot can be reused, `previous` has its groups,
    /// and the old keys of the files that have changed since.
    pub(super) fn new(files: Shards, previous: Option<(Vec<Rc<Group>>, Vec<Key>)>) -> Self {
        let (groups, unsorted) = match previous {
            Some((groups, changes)) => (groups, Unsorted::Changed(changes)),
            None => (Vec::new(), Unsorted::From(Uuid::nil())),
        };
        Self {
            files,
            unsorted,
            groups: groups.into_iter().map(|group| (group, false)).collect(),
            last_group_end: None,
            runs: BTreeMap::new(),
            merged: VecDeque::new(),
        }
    }

    /// Sorts up to `SORT_STEP` files into a new run. Returns whether unsorted files remain.
    pub(super) fn sort_some(&mut self) -> bool {
        let mut run = Vec::new();
        match &mut self.unsorted {
            Unsorted::Nothing => return false,
            Unsorted::From(first) => {
                let mut files = self.files.range(*first, Uuid::max());
                run.extend(files.by_ref().take(SORT_STEP).map(|(uuid, file)| with_key(uuid, file)));
                self.unsorted = match files.next() {
                    Some((next_uuid, _)) => Unsorted::From(next_uuid),
                    None => Unsorted::Nothing,
                };
            }
            Unsorted::Changed(changes) => {
                let step_start = changes.len().saturating_sub(SORT_STEP);
                for old_key in changes.drain(step_start..) {
                    // The group that had the file before the change cannot be skipped. A new file
                    // was in no group: its old key has the index `u64::MAX`, so none is found.
                    let place = self.groups.partition_point(|(group, _)| group.last < old_key);
                    if let Some((_, has_changed)) = self.groups.get_mut(place) {
                        *has_changed = true;
                    }

                    // Sort the file by its new key, unless it was deleted.
                    let (_, uuid) = old_key;
                    if let Some(file) = self.files.get(uuid) {
                        run.push(with_key(uuid, file));
                    }
                }
                if changes.is_empty() {
                    self.unsorted = Unsorted::Nothing;
                }
            }
        }

        run.sort_unstable_by_key(|(key, _)| Reverse(*key));
        // A file that has changed several times was added once for each change.
        run.dedup_by_key(|(key, _)| *key);
        run.shrink_to_fit();
        self.add_run(run);
        !matches!(self.unsorted, Unsorted::Nothing)
    }

    /// If the next files are exactly an unchanged group that can be reused, skips them and returns
    /// the group. A reusable group has a `subtree`, a single ID that stands for all its chunks.
    pub(super) fn skip_group(&mut self) -> Option<Rc<Group>> {
        while self.sort_some() {}
        let (group, has_changed) = self.groups.front()?;
        // The group is next only if no other file must come before its last file. So no merged file
        // may be waiting, and all runs must begin after the group.
        let is_next = self.merged.is_empty() && self.next_key().is_none_or(|key| key > group.last);
        if !is_next || *has_changed || group.subtree.is_none() {
            return None;
        }
        self.last_group_end = Some(group.last);
        self.groups.pop_front().map(|(group, _)| group)
    }

    /// Returns an upcoming file without consuming it. `place` is 0 for the next file.
    pub(super) fn peek(&mut self, place: usize) -> Option<(Uuid, Rc<File>)> {
        while self.sort_some() {}
        while self.merged.len() <= place {
            // The smallest key in the runs is certain to be next only if it is at most
            // `last_group_end`, because the remaining groups have only higher keys. Until that is
            // the case, turn further groups into runs.
            while self.next_key().is_none_or(|key| Some(key) > self.last_group_end)
                && let Some((group, _)) = self.groups.pop_front()
            {
                self.add_group(&group);
            }

            // Take one file from the run with the smallest key, and put the rest of the run back.
            let Some((_, mut run)) = self.runs.pop_first() else {
                // All files are merged. The table of files is shared with the live store, which
                // must copy parts of it on write for as long as it is shared, so release it.
                self.files = Shards::default();
                return None;
            };
            if let Some(((_, uuid), file)) = run.pop() {
                self.merged.push_back((uuid, file));
            }
            self.add_run(run);
        }
        self.merged.get(place).cloned()
    }

    /// Consumes the next `count` files. [`peek`](Self::peek) must have returned them before.
    pub(super) fn skip(&mut self, count: usize) {
        self.merged.drain(..count);
    }

    /// Returns the smallest key in any run.
    fn next_key(&self) -> Option<Key> {
        self.runs.first_key_value().map(|(key, _)| *key)
    }

    /// Adds a run with the files of `group`, except for those that a change has moved out of it.
    fn add_group(&mut self, group: &Group) {
        let files = group.files.iter().rev();
        let mut run: Run =
            files.filter_map(|uuid| Some(with_key(*uuid, self.files.get(*uuid)?))).collect();
        // A changed file has a new key outside the group's range. `sort_some` has sorted it
        // already.
        run.retain(|(key, _)| Some(*key) > self.last_group_end && *key <= group.last);
        run.sort_by_key(|(key, _)| Reverse(*key));
        self.last_group_end = Some(group.last);
        self.add_run(run);
    }

    /// Inserts `run` into `runs` under the key of its next file, unless the run is empty.
    fn add_run(&mut self, mut run: Run) {
        while let Some(&(next, _)) = run.last() {
            if let btree_map::Entry::Vacant(place) = self.runs.entry(next) {
                place.insert(run);
                return;
            }
            // Another run begins with the same file. That happens if the file has changed several
            // times, and was sorted once for each change. Drop the duplicate.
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
