//! A command may name a file by its uuid, but the linearizability check knows only names.
//! [`KnownNames`] remembers which names each uuid has had, indexed so that no look-up scans all
//! files.
//!
//! A *reference* is how a command names a file: by its name, its uuid, or a prefix of its uuid.
//!
//! A client does not always learn whether its rename succeeded. So besides the names that appeared
//! in answers, this module keeps every rename that was requested. From both it derives the
//! *possible* names of a file: all names that the file may have had.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

/// The maximum number of files, and also of renames, that are recorded.
const MAX_ENTRIES: usize = 1_000_000;

#[derive(Default, Debug)]
pub(super) struct KnownNames {
    files: BTreeMap<Uuid, Seen>,
    /// The latest name and the uuid of each file, ordered by name.
    latest: BTreeSet<(String, Uuid)>,
    /// The requested renames, whether they succeeded or not. `renames[old][new]` is the sequence
    /// number, counted from 1, of the last request to rename `old` to `new`.
    renames: BTreeMap<String, BTreeMap<String, usize>>,
    /// How many renames have been requested.
    rename_count: usize,
}

/// What has been observed of one file.
#[derive(Debug)]
struct Seen {
    /// Every name that the file was seen with, the latest last.
    names: Vec<String>,
    /// How many renames had been requested when the file was first seen.
    earlier_renames: usize,
}

impl KnownNames {
    /// Records that the file with this uuid now has this name.
    pub(super) fn record(&mut self, uuid: Uuid, name: &str) {
        if self.files.len() == MAX_ENTRIES {
            return;
        }
        let seen = Seen { names: Vec::new(), earlier_renames: self.rename_count };
        let names = &mut self.files.entry(uuid).or_insert(seen).names;
        if let Some(previous_name) = names.last() {
            self.latest.remove(&(previous_name.clone(), uuid));
        }
        names.retain(|known| known != name);
        names.push(name.to_owned());
        self.latest.insert((name.to_owned(), uuid));
    }

    /// Records the new name of each file in the folder `from`, which was renamed to `to`. Both
    /// folder names end with `/`.
    pub(super) fn record_folder(&mut self, from: &str, to: &str) {
        // The names are sorted, so the folder's files end at the first name without the prefix.
        let with_new_name = |(name, uuid): &(String, Uuid)| {
            Some((*uuid, format!("{to}{}", name.strip_prefix(from)?)))
        };
        let inside: Vec<_> = self.beginning_at(from).map_while(with_new_name).collect();
        for (uuid, name) in inside {
            self.record(uuid, &name);
        }
    }

    /// Records a request to rename the referenced file to `name`, which may or may not succeed.
    pub(super) fn add_possible(&mut self, reference: &str, name: &str) {
        if self.rename_count == MAX_ENTRIES {
            return;
        }
        self.rename_count += 1;

        // The reference may be a uuid prefix or a name, so record the rename for both readings.
        let names_by_uuid =
            self.matching_uuid(reference).filter_map(|seen| seen.names.last().cloned());
        let old_names: Vec<_> = names_by_uuid.chain([reference.to_owned()]).collect();
        for old_name in old_names {
            self.renames.entry(old_name).or_default().insert(name.to_owned(), self.rename_count);
        }
    }

    /// Returns the latest name of the referenced file. Returns the reference itself if it is a
    /// known name, or matches no uuid.
    pub(super) fn latest(&self, reference: &str) -> String {
        let is_name =
            self.beginning_at(reference).next().is_some_and(|(name, _)| name == reference);
        let file_by_uuid = self.matching_uuid(reference).next_back();
        match file_by_uuid.and_then(|seen| seen.names.last()) {
            Some(name) if !is_name => name.clone(),
            _ => reference.to_owned(),
        }
    }

    /// Returns the latest name of every file, and every uuid.
    pub(super) fn all(&self) -> Vec<String> {
        let names = self.latest.iter().map(|(name, _)| name.clone());
        names.chain(self.files.keys().map(Uuid::to_string)).collect()
    }

    /// Returns the reference itself. If it is a uuid or the prefix of one, also returns every name
    /// that a matching file may have had.
    pub(super) fn possible(&self, reference: &str) -> Vec<String> {
        let mut possible = BTreeSet::from([reference]);
        for Seen { names, earlier_renames } in self.matching_uuid(reference) {
            // Start from the observed names, and transitively follow all renames that were
            // requested after the file was first seen.
            let mut to_visit = Vec::from_iter(names);
            let mut reached = BTreeSet::new();
            while let Some(name) = to_visit.pop() {
                if reached.insert(name.as_str()) {
                    let renames = self.renames.get(name).into_iter().flatten();
                    let later_renames = renames.filter(|(_, number)| *number > earlier_renames);
                    to_visit.extend(later_renames.map(|(new_name, _)| new_name));
                }
            }
            possible.append(&mut reached);
        }
        possible.into_iter().map(str::to_owned).collect()
    }

    /// Iterates over the latest names in order, starting at `name`.
    fn beginning_at(&self, name: &str) -> impl Iterator<Item = &(String, Uuid)> {
        self.latest.range((name.to_owned(), Uuid::nil())..).inspect(|_| count_look())
    }

    /// Returns the files whose uuids begin with the reference.
    fn matching_uuid(&self, reference: &str) -> impl DoubleEndedIterator<Item = &Seen> {
        let files = uuid_range(reference).map(|(first, last)| self.files.range(first..=last));
        files.into_iter().flatten().map(|(_, seen)| seen).inspect(|_| count_look())
    }
}

/// Returns whether a reference may be a uuid or the beginning of one, rather than a name.
pub(super) fn is_uuid(reference: &str) -> bool {
    uuid_range(reference).is_some()
}

/// Returns the lowest and the highest uuid that begin with the reference. Returns `None` unless the
/// reference consists of 4 to 32 hexadecimal digits, apart from hyphens. A whole uuid has 32.
fn uuid_range(reference: &str) -> Option<(Uuid, Uuid)> {
    let digits = reference.replace('-', "");
    if !(4..=32).contains(&digits.len()) {
        return None;
    }
    let padded_with =
        |digit: &str| Uuid::try_parse(&(digits.clone() + &digit.repeat(32 - digits.len())));
    Some((padded_with("0").ok()?, padded_with("f").ok()?))
}

/// Counts a visited map entry, so that tests can check that no look-up scans all files.
fn count_look() {
    #[cfg(test)]
    tests::LOOKS.set(tests::LOOKS.get() + 1);
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// How many files were looked at.
        pub(super) static LOOKS: Cell<usize> = const { Cell::new(0) };
    }

    /// Many files take the same few names in turn, as under the clients of a simulation.
    #[test]
    fn ten_times_the_files_take_ten_times_the_work_and_the_memory() {
        let [short, long] = [100_u128, 1000].map(|files| {
            let mut known = KnownNames::default();
            LOOKS.set(0);
            for file in 0..files {
                let uuid = Uuid::from_u128(file << 96);
                let name = format!("name {}", file % 5);
                known.record(uuid, &name);
                known.add_possible(&name, &format!("name {}", (file + 1) % 5));
                assert_eq!(known.latest(&uuid.to_string()[..8]), name);
                assert_eq!(known.latest(&name), name);
            }
            (LOOKS.get(), format!("{known:?}").len())
        });
        assert!(
            short.0 > 0 && long.0 < 11 * short.0 && long.1 < 11 * short.1,
            "{short:?} {long:?}"
        );
    }

    #[test]
    fn a_file_may_have_the_names_of_later_renames_only() {
        let mut known = KnownNames::default();
        known.add_possible("d/a", "early");
        known.record(Uuid::from_u128(0xabcd << 112), "d/a");
        known.add_possible("d/a", "b");
        known.add_possible("b", "c");
        known.record_folder("d/", "e/");
        assert_eq!(known.possible("abcd"), ["abcd", "b", "c", "d/a", "e/a"]);
        assert_eq!(known.latest("ABCD"), "e/a");
    }
}
