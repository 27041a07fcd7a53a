//! Detects that a local file changes while it is uploaded, so that no mixture of two versions is
//! stored.
//!
//! A *pass* is one complete read of the file. If two passes return the same bytes, the file had
//! that content at some moment between them. Every file is therefore read twice:
//!
//! - A small file is read into memory, and compared with a second pass.
//! - A large file is hashed before it is sent, and the hash is saved, or *pinned*. The upload is
//!   the second pass, and its last piece is sent only if the data matches the pinned hash.
//!   Otherwise the upload stays incomplete, and no server applies it.
//!
//! File timestamps are not enough: they miss writes through a memory map, and writes within the
//! same clock tick.

use std::fs::{File, Metadata};
use std::io::{self, Seek};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use super::{Content, SMALL, Source};
use crate::error::Error;

/// The state of a file when it was opened, against which later changes are detected.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opened {
    status: Status,
    /// The hash of the file's first and last `PAGE` bytes.
    ends: blake3::Hash,
}

/// The size of a file, and its ctime in seconds and nanoseconds.
type Status = (u64, i64, i64);

/// The cause inside the [`io::Error`] that aborts an upload whose file has changed.
#[derive(Debug, thiserror::Error)]
#[error("it was changed while it was sent")]
struct Changed;

/// The largest size of a memory page on any machine, in bytes. A file up to this size counts as
/// small.
pub(super) const PAGE: u64 = 64 << 10;
/// How many times a small file that keeps changing is read before giving up.
const ATTEMPTS: u32 = 100;

impl Content {
    /// Creates a content from a regular file. A file of at most one page is read immediately,
    /// because its reported size may be wrong: files in /proc report 0, and those in /sys report
    /// one page.
    pub(super) fn from_regular(file: File, what: String) -> Result<Self, Error> {
        Self::from_passes(file, what, || ())
    }

    /// Implements `from_regular`. `between` runs between the two passes over a small file, so that
    /// a test can modify the file at that point.
    fn from_passes(mut file: File, what: String, mut between: impl FnMut()) -> Result<Self, Error> {
        let failed = |error| Error::Local { what: what.clone(), error };
        for _ in 0..ATTEMPTS {
            let status = status_of(&file.metadata().map_err(failed)?);
            let (size, ..) = status;

            // A large file is not read yet. Its two passes take place during the upload.
            if size > PAGE {
                let opened = Some(Opened { status, ends: ends(&file, size).map_err(failed)? });
                return Ok(Self { opened, ..Self::from_part(Arc::new(file), 0, size, what) });
            }

            // Read a small file into memory, and accept it if a second pass finds the same bytes.
            let content = Self::from_reader(&file, &what)?;
            between();

            // If an unmodified file's content does not have the reported size, the file is virtual,
            // as in /proc. Each read generates it anew, so a second pass would prove nothing.
            let is_virtual =
                content.size != size && file.metadata().is_ok_and(|now| status_of(&now) == status);
            if is_virtual || content.is_beginning_of(&file) {
                return Ok(content);
            }
            file.rewind().map_err(failed)?;
        }
        Err(changed(&what))
    }

    /// Reads `file` again, and returns whether it starts with this in-memory content.
    fn is_beginning_of(&self, file: &File) -> bool {
        let mut again = vec![0; self.size.min(SMALL) as usize];
        matches!(&self.source, Source::Memory(bytes)
            if file.read_exact_at(&mut again, 0).is_ok() && again == *bytes)
    }

    /// Hashes the content, and returns a clone that is pinned to that hash. Reading the clone to
    /// its end fails if the file's bytes have changed since. Appending to the file is allowed.
    ///
    /// Returns a plain clone if the content is pinned already, or no other program can modify it.
    pub(crate) async fn pinned(&self) -> Result<Self, Error> {
        let (Source::File(file, _), Some(opened), None) = (&self.source, self.opened, self.pinned)
        else {
            return Ok(self.clone());
        };
        let pinned = Some(self.hash().await?);

        // The upload sends only as many bytes as the file had when it was opened. If the file has
        // grown by an append, those bytes are its old content. If it was rewritten with a longer
        // content, they would be a truncated copy of the new one. To tell the two cases apart,
        // check whether the first and the last page of the old content are still in place.
        let (size, ..) = opened.status;
        let has_grown = file.metadata().is_ok_and(|metadata| metadata.len() > size);
        if has_grown && !ends(file, size).is_ok_and(|hash| hash == opened.ends) {
            return Err(changed(&self.what));
        }
        Ok(Self { pinned, ..self.clone() })
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.is_some()
    }

    /// Fails if the content is pinned, and `hash`, which comes from reading all of the content,
    /// differs from the pinned hash.
    pub(crate) fn check_pass(&self, hash: blake3::Hash) -> io::Result<()> {
        match self.pinned {
            Some(pinned) if pinned != hash => Err(io::Error::other(Changed)),
            _ => Ok(()),
        }
    }

    /// Converts an error from [`check_pass`](Self::check_pass), which means that the file has
    /// changed, into `Error::Conflict`. Returns any other error as it is.
    pub(crate) fn explain(error: Error) -> Error {
        let is_changed = <dyn std::error::Error + Send + Sync>::is::<Changed>;
        match &error {
            Error::Local { what, error } if error.get_ref().is_some_and(is_changed) => {
                changed(what)
            }
            _ => error,
        }
    }

    /// Returns whether the file's size or ctime has changed since it was opened.
    pub(crate) fn is_touched(&self) -> bool {
        let (Source::File(file, _), Some(opened)) = (&self.source, self.opened) else {
            return false;
        };
        !file.metadata().is_ok_and(|now| status_of(&now) == opened.status)
    }
}

fn status_of(file: &Metadata) -> Status {
    (file.len(), file.ctime(), file.ctime_nsec())
}

/// Returns the hash of the first page and the last one among the first `size` bytes of a file.
fn ends(file: &File, size: u64) -> io::Result<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut page = vec![0; PAGE as usize];
    for at in [0, size - PAGE] {
        let length = file.read_at(&mut page, at)?;
        hasher.update(&page[..length]);
    }
    Ok(hasher.finalize())
}

/// Returns the error for the file `what`, which has changed while it was read.
fn changed(what: &str) -> Error {
    Error::Conflict(format!(
        "{what} was changed while it was read, and nothing was stored: repeat the command"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_file_is_read_until_two_passes_agree() {
        let read = |overwrites: u8| {
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut count = 0;
            file.as_file().set_len(PAGE).unwrap();
            let overwrite = || {
                count = overwrites.min(count + 1);
                file.as_file().write_all_at(&[count], PAGE - 1).unwrap();
            };
            Content::from_passes(file.reopen().unwrap(), "file".to_owned(), overwrite)
        };
        assert_eq!(read(3).unwrap().read(PAGE - 1, 1).unwrap()[..], [3]);
        assert!(matches!(read(u8::MAX), Err(Error::Conflict(_))));
    }

    #[test]
    fn a_file_may_be_appended_to_but_not_rewritten_longer() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(3 * PAGE).unwrap();
        let content = Content::from_file(file.path()).unwrap();
        file.as_file().write_all_at(b"more", 3 * PAGE).unwrap();
        assert_eq!(crate::run(content.pinned()).unwrap().size(), 3 * PAGE);
        std::fs::write(file.path(), vec![1; 4 * PAGE as usize]).unwrap();
        assert!(matches!(crate::run(content.pinned()), Err(Error::Conflict(_))));
    }
}
