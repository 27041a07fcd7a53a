//! Compares the source of a folder transfer with its destination, to find what must be copied, what
//! is in the way, and what may be deleted. It works on listings alone, and touches no file.
//!
//! A `Side` is the listing of the source or of the destination. Besides its entries, it records the
//! *left-out* paths, which exist but which the transfer must not touch, such as excluded files and
//! locks. Paths are relative to the transfer's root folder, and a folder's path ends in `/`.

use std::collections::BTreeSet;

use crate::file_system::Kind;
use crate::side::{Entry, Reason, Side, downwards, is_folder};

/// How to tell that a file of the destination need not be copied.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub enum Compare {
    /// Files are not compared, so every file is copied.
    #[default]
    Nothing,
    /// A file is not copied if it has the size and time of its source. If only the time differs,
    /// the hashes decide.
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
    /// Returns how the entry `source` differs from `dest`, the destination's entry at the same
    /// path. Returns `None` if the two count as equal.
    pub(crate) fn difference(self, source: &Entry, dest: Option<&Entry>) -> Option<Difference> {
        let Some(dest) = dest else { return Some(Difference::Content) };
        // An *implied* folder exists only as a prefix of stored names. It has no time or mode of
        // its own, so it counts as missing, and the source's folder is copied.
        if dest.is_implied() || self == Self::Nothing {
            return Some(Difference::Content);
        }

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
/// Two kinds of entry are kept although the source's listing has no entry for them:
///
/// - An entry at or below a path that the source has left out, for example because it is
///   unreadable. That path still exists in the source. This rule ignores the paths that the source
///   has excluded, because the destination's listing applies the same exclude rules itself.
/// - A folder with a path below it that the destination has left out (`spares_below`). That path
///   must stay, so its folder must too.
pub(crate) fn surplus(source: &Side, dest: &Side) -> BTreeSet<String> {
    let is_skipped = |path| source.reason(path).is_some_and(|reason| *reason != Reason::Excluded);
    let paths = dest.entries.keys().filter(|path| {
        let holds_left_out = is_folder(path) && dest.spares_below(path);
        let is_kept =
            source.entries.contains_key(*path) || downwards(path).any(is_skipped) || holds_left_out;
        !is_kept
    });
    paths.cloned().collect()
}

/// Returns whether the surplus entry at `path` must be deleted before anything is copied.
///
/// That is so if the entry or one of its parents is a folder where the source has a file, or the
/// reverse. For example, the source's file `a` has `a/` and `a/b` in its way.
pub(crate) fn is_in_the_way(path: &str, source: &Side, surplus: &BTreeSet<String>) -> bool {
    downwards(path)
        .any(|prefix| surplus.contains(prefix) && source.entries.contains_key(&other_kind(prefix)))
}

/// Returns the first thing in the destination that blocks a source path or one of its parent
/// folders.
pub(crate) fn obstacle<'a>(path: &'a str, source: &Side, dest: &'a Side) -> Option<Obstacle<'a>> {
    // For `a/b/c`, check `a/`, `a/b/` and `a/b/c`. The root folder is skipped.
    downwards(path).skip(1).find_map(|prefix| {
        // The file store can hold both a file `a` and a folder `a/`. So an entry of the other kind
        // is no obstacle if the source has that entry, too.
        let other = other_kind(prefix);
        if dest.entries.contains_key(&other) && !source.entries.contains_key(&other) {
            return Some(Obstacle::OtherKind(other));
        }

        // `reason` returns why a path is left out, but does not tell the file `a` from the folder
        // `a/`. One of the two may be left out while the other has a normal entry. So there is no
        // obstacle if `prefix` itself has an entry.
        let reason = dest.reason(prefix)?;
        if dest.entries.contains_key(prefix) {
            None
        } else {
            Some(Obstacle::LeftOut(prefix, reason))
        }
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
