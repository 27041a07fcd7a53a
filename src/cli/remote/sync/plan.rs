//! Compares the two sides of a `sync`. Reads and changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::cli::remote::attributes::Stamp;

/// What one side has. Paths are relative, and that of a folder ends in `/`.
#[derive(Default)]
pub(super) struct Side {
    pub(super) entries: BTreeMap<String, Entry>,
    /// What is there, but is left alone with all below it. These paths never end in `/`.
    pub(super) left_out: BTreeSet<String>,
}

/// The size and the stamp of a file or a folder.
pub(super) type Entry = (u64, Stamp);

/// How a file of the source differs from that of the destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Difference {
    /// It is missing there, or has another size.
    Content,
    /// The hashes must tell.
    Unknown,
    Stamp,
}

impl Side {
    /// The entries that the destination may not have as they are. With `checksum`, equal times do
    /// not prove equal contents.
    pub(super) fn differences(&self, dest: &Self, checksum: bool) -> Vec<(&str, Difference)> {
        let compare = |path: &str, (size, stamp): Entry| match dest.entries.get(path) {
            None => Some(Difference::Content),
            Some((other, _)) if *other != size => Some(Difference::Content),
            Some((_, other)) if size > 0 && (checksum || stamp.modified != other.modified) => {
                Some(Difference::Unknown)
            }
            Some((_, other)) => (!stamp.holds_for(*other)).then_some(Difference::Stamp),
        };
        let entries = self.entries.iter();
        entries.filter_map(|(path, entry)| Some((path.as_str(), compare(path, *entry)?))).collect()
    }

    /// The entries that only the destination has, each folder behind what is in it.
    pub(super) fn surplus<'a>(&self, dest: &'a Self) -> Vec<&'a str> {
        let is_needed = |path: &str| {
            self.entries.contains_key(path)
                || upwards(path).any(|it| self.left_out.contains(it))
                || (path.ends_with('/') && (self.has_below(path) || dest.spares_below(path)))
        };
        dest.entries.keys().rev().map(String::as_str).filter(|path| !is_needed(path)).collect()
    }

    /// Whether a local path is, or is in, a file where this side has a folder, or the reverse.
    pub(super) fn is_blocked_by(&self, path: &str) -> bool {
        self.has_below(&format!("{path}/")) || upwards(path).any(|it| self.entries.contains_key(it))
    }

    pub(super) fn has_below(&self, folder: &str) -> bool {
        let mut from = self.entries.range::<str, _>((Bound::Included(folder), Bound::Unbounded));
        from.next().is_some_and(|(path, _)| path.starts_with(folder))
    }

    fn spares_below(&self, folder: &str) -> bool {
        let mut from = self.left_out.range::<str, _>((Bound::Included(folder), Bound::Unbounded));
        from.next().is_some_and(|path| path.starts_with(folder))
    }
}

/// A path and the folders that it is in, all without `/` at their ends.
fn upwards(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(move |(end, _)| &path[..end]).chain([path.trim_end_matches('/')])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(entries: &[&str], left_out: &[&str]) -> Side {
        let entries = entries.iter().map(|path| ((*path).to_owned(), (0, Stamp::default())));
        Side {
            entries: entries.collect(),
            left_out: left_out.iter().map(|it| (*it).into()).collect(),
        }
    }

    #[test]
    fn nothing_is_surplus_that_is_left_out_or_holds_something() {
        let source = side(&["implied/a", "file"], &["link"]);
        let dest = ["implied/", "link/", "link/a", "linked", "gone/", "gone/a", "keeps/", "file/"];
        let surplus = ["linked", "gone/a", "gone/", "file/"];
        assert_eq!(source.surplus(&side(&dest, &["keeps/x.o"])), surplus);
        assert_eq!(surplus.map(|path| source.is_blocked_by(path)), [false, false, false, true]);
        assert!(source.is_blocked_by("implied") && source.is_blocked_by("file/a"));
    }
}
