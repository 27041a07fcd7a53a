//! Replaces a user's file so that a crash leaves either the old or the new content. A server's data
//! directory does not use this module, because its system calls must go through a `Volume`.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Fsyncs `file`, which is open at the path `draft`, renames it to `path`, and fsyncs the directory.
/// Both paths must be in the same directory.
///
/// # Errors
/// If a step fails. A directory that cannot be fsynced at all, because of its permissions or its
/// file system, is not an error.
pub fn replace_durably(file: &File, draft: &Path, path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    file.sync_all()?;
    fs::rename(draft, path)?;
    // The parent of a bare file name is empty.
    let directory = path.with_file_name(".");
    match File::open(directory).and_then(|directory| directory.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}
