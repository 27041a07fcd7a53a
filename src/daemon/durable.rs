//! Writes an operator's files atomically, so that an interruption leaves either the old or the new
//! content.

use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, absolute};

use jangada_text::internal::replace_durably;
use tempfile::NamedTempFile;

/// Durably replaces a file, and keeps its mode and its owner. A new file is accessible only to the
/// current user.
pub fn replace(path: &Path, text: &str) -> Result<(), String> {
    let write = || -> io::Result<()> {
        // Follow a symbolic link, so that its target is replaced. This fails for a new file.
        let path = path.canonicalize().or_else(|_| absolute(path))?;
        // Create the temporary file in the same directory, so that it can be renamed to `path`.
        let mut file = NamedTempFile::new_in(path.with_file_name(""))?;
        if let Ok(old) = path.metadata() {
            // Ignore a failure, because only root can give a file to another user.
            let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
            file.as_file().set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        replace_durably(file.as_file(), file.path(), &path)
    };
    write().map_err(at(path))
}

/// Returns a function that turns an error into a message that begins with the path.
pub fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
