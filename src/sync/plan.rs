//! Compares the source of a folder transfer with its destination, to find what must be copied, what
//! is in the way, and what may be deleted. It works on listings alone, and touches no file.

use std::collections::BTreeSet;

use crate::file_system::Kind;
use crate::side::{Entry, Reason, Side, downwards, is_folder};

/// How to tell that a file of the destination need not be copied.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub enum Compare {
    /// Every file is copied.
    #[default]
    Nothing,
    /// A file is not copied if it has the size and time of its source, or else the same hash.
    Times,
    /// A file is not copied if it has the size and hash of its source.
    Hashes,
}

/// How an entry of the source differs from that of the destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Difference {
    /// The destination lacks the entry, or has one of another kind or size, or a corrupted one.
    Content,
    /// Only the hashes can tell whether the contents differ.
    Unknown,
    /// The contents are taken to be equal, but the time or the mode differs.
    TimeAndMode,
}

/// What keeps a path from being created in the destination.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Obstacle<'a> {
    /// The destination has a file where the source has a folder, or the reverse. Holds the path in
    /// the destination.
    OtherKind(String),
    /// The destination has something at this path that the transfer must not touch, for this
    /// reason.
    LeftOut(&'a str, &'a Reason),
}

impl Compare {
    /// How an entry differs from the one that has its path in the destination, if it does.
    pub(crate) fn difference(self, source: &Entry, dest: Option<&Entry>) -> Option<Difference> {
        // Without a real entry to compare with, or without a comparison, the entry is copied.
        let Some(dest) = dest.filter(|dest| !dest.is_implied() && self != Self::Nothing) else {
            return Some(Difference::Content);
        };
        let has_other_time = source.time_and_mode.modified != dest.time_and_mode.modified;
        let needs_hashes = self == Self::Hashes || has_other_time || source.kind == Kind::Link;
        if source.kind != dest.kind || source.size != dest.size || dest.is_corrupted() {
            Some(Difference::Content)
        } else if source.size > 0 && needs_hashes {
            Some(Difference::Unknown)
        } else if source.time_and_mode.holds_for(dest.time_and_mode) {
            None
        } else {
            Some(Difference::TimeAndMode)
        }
    }
}

/// Returns the *surplus*: the entries that only the destination has, and that `--delete` may
/// remove.
///
/// A path that was skipped in the source still exists there, so it stays in the destination.
/// Excluded paths need no such protection, because the destination's listing has applied the
/// exclusions itself.
pub(crate) fn surplus(source: &Side, dest: &Side) -> BTreeSet<String> {
    let is_skipped = |path| source.reason(path).is_some_and(|it| *it != Reason::Excluded);
    let paths = dest.entries.keys().filter(|path| {
        let holds_left_out = is_folder(path) && dest.spares_below(path);
        let is_kept =
            source.entries.contains_key(*path) || downwards(path).any(is_skipped) || holds_left_out;
        !is_kept
    });
    paths.cloned().collect()
}

/// Whether a surplus entry must be deleted before the copy, because the source has a file where the
/// destination has this entry or one of its parents as a folder, or the reverse.
pub(crate) fn is_in_the_way(path: &str, source: &Side, surplus: &BTreeSet<String>) -> bool {
    downwards(path).any(|it| surplus.contains(it) && source.entries.contains_key(&other_kind(it)))
}

/// Returns the first thing in the destination that blocks a source path or one of its parent
/// folders.
pub(crate) fn obstacle<'a>(path: &'a str, source: &Side, dest: &'a Side) -> Option<Obstacle<'a>> {
    downwards(path).skip(1).find_map(|step| {
        // A stored folder can have both `a` and `a/b`, and so may its copy.
        let other = other_kind(step);
        if dest.entries.contains_key(&other) && !source.entries.contains_key(&other) {
            return Some(Obstacle::OtherKind(other));
        }
        let reason = dest.reason(step)?;
        if dest.entries.contains_key(step) { None } else { Some(Obstacle::LeftOut(step, reason)) }
    })
}

/// Turns the file path `a` into the folder path `a/`, and the reverse.
fn other_kind(path: &str) -> String {
    path.strip_suffix('/').map_or_else(|| format!("{path}/"), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(entries: &[&str], left_out: &[(&str, Reason)]) -> Side {
        let entries = entries.iter().flat_map(|path| downwards(path));
        Side {
            entries: entries.map(|path| (path.to_owned(), Entry::IMPLIED)).collect(),
            left_out: left_out.iter().map(|(path, why)| ((*path).into(), why.clone())).collect(),
        }
    }

    #[test]
    fn nothing_is_surplus_that_is_left_out_or_holds_something() {
        let source = side(&["both/a", "file", "keeps"], &[("link", Reason::Link)]);
        let dest = ["both/", "link/a", "linked", "gone/a", "keeps/a", "file/a"];
        let dest = side(&dest, &[("keeps/x.o", Reason::Excluded)]);
        let surplus = surplus(&source, &dest);
        assert!(surplus.iter().eq(["file/", "file/a", "gone/", "gone/a", "keeps/a", "linked"]));
        let first = surplus.iter().filter(|path| is_in_the_way(path, &source, &surplus));
        assert!(first.eq(["file/", "file/a"]));
        assert_eq!(obstacle("keeps", &source, &dest), Some(Obstacle::OtherKind("keeps/".into())));
        assert_eq!(obstacle("both/a", &source, &dest), None);
    }
}
