//! The import or export of a SQLite file builds a database in a [`Scratch`] directory. A process
//! that is killed leaves that directory behind, so the next import or export in the same place
//! deletes it.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tempfile::TempDir;

use crate::sqlite::machine::FILE;

const PREFIX: &str = ".jangada-sqlite-";

/// A directory that is deleted when this is dropped.
pub(super) struct Scratch {
    directory: TempDir,
    /// A lock on the directory, which shows other processes that it is still in use.
    _lock: File,
}

impl Scratch {
    /// Deletes the abandoned scratch directories in `parent`, and creates and locks a new one.
    pub(super) fn new_in(parent: &Path) -> io::Result<Self> {
        // The cleanup is best effort, so skip whatever cannot be listed.
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) {
                // Ignore errors: the directory may belong to another user.
                _ = remove_if_abandoned(&entry.path());
            }
        }

        let directory = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
        let lock = File::open(directory.path())?;
        // Ignore errors: on a file system without locks, no other process can lock the directory
        // either, and so none deletes it.
        _ = lock.lock();
        Ok(Self { directory, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Deletes a scratch directory, unless a process holds its lock.
fn remove_if_abandoned(path: &Path) -> io::Result<()> {
    // Leave a directory that has no database yet. Another process may just have created it, and be
    // about to lock it.
    if !path.symlink_metadata()?.is_dir() || !path.join(FILE).try_exists()? {
        return Ok(());
    }
    let directory = File::open(path)?;
    directory.try_lock()?;
    fs::remove_dir_all(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_directories_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let in_use = Scratch::new_in(parent.path()).unwrap();
        let abandoned = parent.path().join(format!("{PREFIX}killed"));
        let unrelated = parent.path().join("other");
        for directory in [in_use.path(), &abandoned, &unrelated] {
            fs::create_dir_all(directory).unwrap();
            fs::write(directory.join(FILE), "pages").unwrap();
        }

        let _next = Scratch::new_in(parent.path()).unwrap();
        assert!(!abandoned.exists());
        assert!(in_use.path().join(FILE).exists() && unrelated.exists());
    }
}
