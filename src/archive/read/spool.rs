//! A *spool* is a temporary file that holds the data that a restore has downloaded. It survives an
//! interrupted restore, so that the next attempt can resume.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jangada_client::Error;

use crate::format::Archive;

impl Archive {
    /// Returns the path of a spool in `directory`. `purpose` is a text that identifies the spool's
    /// content. The file name is an HMAC of that text, so nobody can predict it without the key.
    pub(super) fn spool_path(&self, directory: &Path, purpose: &str) -> PathBuf {
        directory.join(format!("jangada-restore-{}", self.key.mark(purpose)))
    }
}

/// Opens and locks a spool, or creates it. Returns `None` if that fails, if another restore is
/// using it, or if another user has put something in its place.
pub(super) fn open_spool(path: &Path) -> Option<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    let spool = match options.clone().create_new(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => options.open(path).ok()?,
        created => created.ok()?,
    };

    // The directory may be shared, so reject a symbolic link, a hard link, or another user's file.
    // To learn the user ID of this process, create a temporary file and look at its owner.
    let opened = spool.metadata().ok()?;
    let at_path = fs::symlink_metadata(path).ok()?;
    let own_uid = tempfile::tempfile_in(path.parent()?).ok()?.metadata().ok()?.uid();
    let is_symlink = opened.ino() != at_path.ino();
    let is_hard_link = opened.nlink() != 1;
    if is_symlink || is_hard_link || opened.uid() != own_uid {
        return None;
    }

    // The lock fails if another restore is using the spool.
    spool.try_lock().ok()?;
    Some(spool)
}

/// Converts an I/O error on a spool into the error of the file that is being restored.
pub(super) fn spool_error(error: io::Error) -> Error {
    Error::Local { what: "its temporary copy (see TMPDIR)".to_owned(), error }
}
