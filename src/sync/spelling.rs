//! Matches the names of a download with existing names on a file system that treats several
//! spellings as the same name, as on macOS and USB sticks.
//!
//! Such a file system is detected when it finds a file under a name that it has not listed. Unicode
//! tables are used only to look up which listed file that may be.
//!
//! If the source has `README` and `readme`, one is downloaded and the other fails as a conflict. If
//! the destination has `IMG.JPG` and the source `img.jpg`, `sync --delete` renames the file.
//!
//! A path's *folded* form ignores letter case, Unicode normalization, and trailing dots and spaces.
//! All spellings of a name thus have the same folded form.

use std::collections::{BTreeMap, BTreeSet};

use jangada_text::twins::composed;

use crate::file_system::Metadata;
use crate::side::{Side, is_folder, split};

/// Rewrites the listing `dest` so that it uses the spellings of `source`. No file is renamed.
///
/// For example, if the source has `img.jpg`, and the file system resolves that name to the listed
/// `IMG.JPG`, the entry moves to the path `img.jpg`. The transfer then compares the two files, and
/// `--delete` does not remove the entry.
///
/// `find` looks a path up in the local file system. Returns the source paths that differ in letter
/// case, each with its name in the destination.
///
/// An entry is not moved if the source also has the entry's own spelling. For example, if the
/// source has both `img.jpg` and `IMG.JPG`, the entry `IMG.JPG` stays. The download of `img.jpg`
/// then collides with that file, and fails.
pub(crate) fn match_spellings(
    source: &Side,
    dest: &mut Side,
    find: impl Fn(&str) -> Option<Metadata>,
) -> BTreeMap<String, String> {
    let mut respelled = BTreeMap::new();
    // Whether a listing has `name` as a file, as a folder, or as a path that it leaves out.
    let lists = |side: &Side, name: &str| {
        side.entries.contains_key(name)
            || side.entries.contains_key(&format!("{name}/"))
            || side.reason(name).is_some()
    };

    // The names that only the destination has, by their folded paths. The map is built on first
    // use, and stays valid because moving an entry does not change its folded path.
    let mut only_in_dest: Option<BTreeMap<String, BTreeSet<String>>> = None;

    // The first path is that of the root folder, which has no name to match.
    for path in source.entries.keys().skip(1) {
        // Look for a path that was not listed, but that the file system finds anyway.
        let wanted = path.trim_end_matches('/');
        let (folder, name) = split(path);
        if lists(dest, wanted) || !dest.entries.contains_key(folder) {
            continue;
        }
        let Some(found) = find(wanted) else { continue };

        // Find the listed entry that is the same file under another spelling. It must have the same
        // folded path, and the same metadata as the file that was found (`is_still`).
        let only_in_dest = only_in_dest.get_or_insert_with(|| {
            let mut names = BTreeMap::<_, BTreeSet<_>>::new();
            for path in dest.entries.keys().filter(|path| !source.entries.contains_key(*path)) {
                names.entry(folded(path)).or_default().insert(split(path).1.to_owned());
            }
            names
        });
        let slash = if found.is_dir() { "/" } else { "" };
        let is_same_file = |listed: &&String| {
            let entry = dest.entries.get(&format!("{folder}{listed}{slash}"));
            entry.is_some_and(|it| it.is_still(&found))
                && !lists(source, &format!("{folder}{listed}"))
        };
        let candidates = only_in_dest.get(&folded(path));
        let Some(listed) = candidates.and_then(|names| names.iter().find(is_same_file)) else {
            continue;
        };

        let new_path = format!("{wanted}{slash}");
        move_entries(dest, &format!("{folder}{listed}{slash}"), &new_path);

        // The caller may rename the paths that are returned. That can fix a difference in case, but
        // not one that the file system itself introduces, such as a dropped trailing dot.
        if normalized(listed) != normalized(name) {
            respelled.insert(new_path, listed.clone());
        }
    }
    respelled
}

/// Changes the path of an entry in the listing, and the paths of everything below it.
fn move_entries(side: &mut Side, old: &str, new: &str) {
    let is_moved = |path: &[u8]| {
        if is_folder(old) { path.starts_with(old.as_bytes()) } else { path == old.as_bytes() }
    };

    let paths = side.entries.range(old.to_owned()..).map(|(path, _)| path.clone());
    for path in paths.take_while(|path| is_moved(path.as_bytes())).collect::<Vec<_>>() {
        if let Some(entry) = side.entries.remove(&path) {
            side.entries.insert(format!("{new}{}", &path[old.len()..]), entry);
        }
    }

    let paths = side.left_out.range(old.as_bytes().to_vec()..).map(|(path, _)| path.clone());
    for path in paths.take_while(|path| is_moved(path)).collect::<Vec<_>>() {
        if let Some(reason) = side.left_out.remove(&path) {
            side.left_out.insert([new.as_bytes(), &path[old.len()..]].concat(), reason);
        }
    }
}

/// Removes the differences that a file system may introduce when it stores a name: HFS+ decomposes
/// characters, and FAT drops trailing dots and spaces.
fn normalized(name: &str) -> String {
    composed(name.trim_end_matches(['.', ' '])).into_owned()
}

/// Normalizes and case-folds a path. Two paths that some file system treats as equal have the same
/// result.
pub(crate) fn folded(path: &str) -> String {
    let names = path.split_terminator('/').map(|it| normalized(it).to_lowercase().to_uppercase());
    names.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::file_system::{FileSystem, RealFileSystem};

    /// `tests/client/mirrors.rs` has a real file system that ignores case. Linux has none at hand
    /// that decomposes names, so here `find` does.
    #[test]
    fn a_name_in_another_unicode_form_is_the_same_file_only_if_the_file_system_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let [source, dest] = [("source", "\u{e9}"), ("dest", "e\u{301}")].map(|(side, name)| {
            let top = folder.path().join(side);
            fs::create_dir_all(top.join(name)).unwrap();
            fs::write(top.join(name).join(name), "").unwrap();
            Side::walk(&RealFileSystem, &top, "d/", false, |_| false).unwrap()
        });
        let mut exact = dest.clone();
        match_spellings(&source, &mut exact, |_| None);
        assert!(exact.entries.keys().eq(dest.entries.keys()));

        let top = folder.path().join("dest");
        let mut decomposing = dest;
        let find = |path: &str| {
            RealFileSystem.metadata(&top.join(path.replace('\u{e9}', "e\u{301}"))).ok()
        };
        assert!(
            match_spellings(&source, &mut decomposing, find).is_empty(),
            "nothing is to be renamed"
        );
        assert!(decomposing.entries.keys().eq(source.entries.keys()));
    }
}
