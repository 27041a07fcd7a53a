//! A *spool* is a temporary file that holds the data that a restore has downloaded. It survives an
//! interrupted restore, so that the next attempt can resume.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jangada_client::Error;

use crate::format::Archive;

impl Archive {
    /// Returns the path of the spool for a `purpose`. Nobody can predict it without the key.
    pub(super) fn spool_path(&self, directory: &Path, purpose: &str) -> PathBuf {
        directory.join(format!("jangada-restore-{}", self.key.mark(purpose)))
    }
}

/// Opens and locks a spool, or creates it. Returns `None` if that fails, if another restore is using
/// it, or if another user has put something in its place.
pub(super) fn open_spool(path: &Path) -> Option<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    let spool = match options.clone().create_new(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => options.open(path).ok()?,
        created => created.ok()?,
    };

    // The directory may be shared, so reject a symbolic link, a hard link, or another user's file.
    // A new temporary file reveals the user ID of this process.
    let opened = spool.metadata().ok()?;
    let named = fs::symlink_metadata(path).ok()?;
    let own = tempfile::tempfile_in(path.parent()?).ok()?.metadata().ok()?;
    let is_own = opened.ino() == named.ino() && opened.nlink() == 1 && opened.uid() == own.uid();
    (is_own && spool.try_lock().is_ok()).then_some(spool)
}

pub(super) fn spool_error(error: io::Error) -> Error {
    Error::Local { what: "its temporary copy (see TMPDIR)".to_owned(), error }
}
