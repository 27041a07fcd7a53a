//! Finds what is below a local folder. Follows no links.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use jangada::client::Error;

use super::attributes::Stamp;

/// What is below a folder. Paths are relative to it.
#[derive(Default)]
pub(super) struct Walk {
    /// Files and folders. The path of a folder ends in `/`.
    pub(super) entries: BTreeMap<String, Local>,
    pub(super) left_out: Vec<(PathBuf, Reason)>,
}

/// A file or a folder.
#[derive(Clone, Copy)]
pub(super) struct Local {
    /// 0 for a folder.
    pub(super) size: u64,
    pub(super) stamp: Stamp,
    pub(super) inode: u64,
}

/// Why something is not among the entries, with all that is below it.
pub(super) enum Reason {
    Excluded,
    /// It is a link, a device or a pipe.
    Irregular,
    NotUtf8,
    Unreadable(io::Error),
}

impl Walk {
    /// Reads all below `dir`, except what `excludes` says.
    ///
    /// # Errors
    /// If `dir` itself cannot be read.
    pub(super) fn of(dir: &Path, excludes: impl Fn(&str) -> bool) -> Result<Self, Error> {
        let (mut walk, mut folders) = (Self::default(), vec![String::new()]);
        while let Some(folder) = folders.pop() {
            let children = fs::read_dir(dir.join(&folder)).and_then(Iterator::collect);
            let children: Vec<fs::DirEntry> = match children {
                Ok(children) => children,
                Err(error) if folder.is_empty() => return Err(local(dir, error)),
                Err(error) => {
                    walk.entries.remove(&folder);
                    let path = PathBuf::from(folder.trim_end_matches('/'));
                    // The top of a volume has this, for root alone.
                    let is_expected = path.ends_with("lost+found");
                    let reason =
                        if is_expected { Reason::Excluded } else { Reason::Unreadable(error) };
                    walk.left_out.push((path, reason));
                    continue;
                }
            };
            for child in children {
                let path = Path::new(&folder).join(child.file_name());
                match examine(&child, &path, &excludes) {
                    Ok((below, entry)) => {
                        folders.extend(below.ends_with('/').then(|| below.clone()));
                        walk.entries.insert(below, entry);
                    }
                    // It was deleted a moment ago.
                    Err(Reason::Unreadable(error)) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(reason) => walk.left_out.push((path, reason)),
                }
            }
        }
        Ok(walk)
    }
}

fn examine(
    child: &fs::DirEntry,
    path: &Path,
    excludes: impl Fn(&str) -> bool,
) -> Result<(String, Local), Reason> {
    let kind = child.file_type().map_err(Reason::Unreadable)?;
    let below = format!("{}{}", path.to_string_lossy(), if kind.is_dir() { "/" } else { "" });
    if excludes(&below) {
        return Err(Reason::Excluded);
    } else if !kind.is_dir() && !kind.is_file() {
        return Err(Reason::Irregular);
    } else if path.to_str().is_none() {
        return Err(Reason::NotUtf8);
    }
    let found = child.metadata().map_err(Reason::Unreadable)?;
    let size = if kind.is_dir() { 0 } else { found.len() };
    Ok((below, Local { size, stamp: Stamp::of_local(&found), inode: found.ino() }))
}

/// The error about a local file.
pub(super) fn local(path: &Path, error: io::Error) -> Error {
    Error::Local { what: path.display().to_string(), error }
}
