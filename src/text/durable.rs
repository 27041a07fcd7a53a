//! Replaces a user's file so that a crash leaves either the old or the new content. A server's data
//! directory does not use this module, because its system calls must go through a `Volume`, the
//! storage layer's abstraction of a file system.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Fsyncs `file`, which is open at the path `draft`, renames it to `path`, and fsyncs the
/// directory. Both paths must be in the same directory.
///
/// # Errors
/// If a step fails.
pub fn replace_durably(file: &File, draft: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(draft, path)?;
    sync_parent(path)
}

/// Fsyncs the directory that contains `path`, which makes that name durable.
///
/// # Errors
/// If the fsync fails. It is skipped where it is impossible: in a directory without read
/// permission, and on a file system that does not support it.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    // `Path::parent` would return an empty path for a bare file name, and that cannot be opened.
    let directory = match File::open(path.with_file_name(".")) {
        Ok(directory) => directory,
        Err(error) if error.kind() == PermissionDenied => return Ok(()),
        Err(error) => return Err(error),
    };
    match directory.sync_all() {
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported) => Ok(()),
        result => result,
    }
}
