//! Lists everything below a local folder as one [`Side`] of a transfer: its source or its
//! destination. Symbolic links in the folder are not followed.
//!
//! A path that cannot or must not be transferred is *left out*: the listing records it with the
//! reason, instead of as an entry.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use jangada_client::Error;
use jangada_files::FileName;

use crate::error::local_error;
use crate::file_system::{Child, FileSystem, Kind, Metadata};
use crate::side::{Entry, Reason, Side, is_folder};
use crate::spelling::folded;

impl Side {
    /// Lists everything below `dir`, whose files correspond to the stored names that begin with
    /// `prefix`. Symbolic links are left out unless `with_links` is set. `excludes` returns whether
    /// a path is excluded; the path of a folder ends in `/`.
    ///
    /// # Errors
    /// If `dir` itself cannot be read.
    pub fn walk(
        files: &dyn FileSystem,
        dir: &Path,
        prefix: &str,
        with_links: bool,
        excludes: impl Fn(&[u8]) -> bool,
    ) -> Result<Side, Error> {
        let top = files.metadata(dir).map_err(|error| local_error(dir, error))?;
        let mut side = Side::default();
        // Paths are relative to `dir`, so its own path is empty.
        let mut unvisited = vec![String::new()];
        if let Some(entry) = Entry::of_local(&top) {
            side.entries.insert(String::new(), entry);
        }

        while let Some(folder) = unvisited.pop() {
            // Fail if `dir` itself is unreadable. An unreadable subdirectory is only left out.
            let children = match files.children(&dir.join(&folder)) {
                Ok(children) => children,
                Err(error) if folder.is_empty() => return Err(local_error(dir, error)),
                Err(error) => {
                    side.entries.remove(&folder);
                    let reason = if Path::new(&folder).ends_with("lost+found") {
                        Reason::LostAndFound
                    } else {
                        Reason::Unreadable(error.to_string())
                    };
                    side.left_out.insert(folder.trim_end_matches('/').into(), reason);
                    continue;
                }
            };

            for Child { name, is_dir, metadata } in children {
                let path = [folder.as_bytes(), name.as_bytes()].concat();
                let examined = match metadata {
                    _ if excludes(&with_slash_if_folder(&path, is_dir)) => Err(Reason::Excluded),
                    Ok(found) => examine(&found, prefix, &path, with_links),
                    // The entry was deleted after its folder was listed.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => Err(Reason::Unreadable(error.to_string())),
                };
                match examined {
                    Ok((path, entry)) => {
                        if is_folder(&path) {
                            unvisited.push(path.clone());
                        }
                        side.entries.insert(path, entry);
                    }
                    Err(reason) => drop(side.left_out.insert(path, reason)),
                }
            }
        }

        Ok(side)
    }

    /// Like `walk`, but lists only the paths in `dir` that a copy of `source` can touch. `get -r`
    /// uses this because `dir` may be huge, such as a whole home directory.
    ///
    /// # Errors
    /// If `dir` exists, and cannot be read.
    pub fn walk_along(
        files: &dyn FileSystem,
        source: &Side,
        dir: &Path,
        prefix: &str,
        with_links: bool,
    ) -> Result<Side, Error> {
        if files.metadata(dir).is_err() {
            return Ok(Side::default());
        }

        // Exclude every path that the source lacks. Compare case-folded and normalized paths,
        // because the file system may treat different spellings as the same name.
        let source_paths: BTreeSet<_> = source.entries.keys().map(|path| folded(path)).collect();
        Side::walk(files, dir, prefix, with_links, |path| {
            !source_paths.contains(&folded(&String::from_utf8_lossy(path)))
        })
    }
}

/// Returns the path and the entry for a local file, or the reason why it is left out.
fn examine(
    found: &Metadata,
    prefix: &str,
    path: &[u8],
    with_links: bool,
) -> Result<(String, Entry), Reason> {
    let entry = Entry::of_local(found).ok_or(Reason::Special)?;
    if entry.kind == Kind::Link && !with_links {
        return Err(Reason::Link);
    }

    // The path must form a valid name in the file store.
    let path = String::from_utf8(with_slash_if_folder(path, entry.kind == Kind::Folder))
        .map_err(|_| Reason::BadName("it is not UTF-8".to_owned()))?;
    FileName::extended(&format!("{prefix}{path}")).map_err(|it| Reason::BadName(it.to_string()))?;
    Ok((path, entry))
}

fn with_slash_if_folder(path: &[u8], is_folder: bool) -> Vec<u8> {
    [path, if is_folder { b"/" } else { b"" }].concat()
}
