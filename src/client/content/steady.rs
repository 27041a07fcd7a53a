//! Detects that a local file changes while it is uploaded, so that no mixture of two versions is
//! stored.
//!
//! If two passes over a file give the same bytes, it has had these bytes between the two. So a file
//! is hashed before it is sent, and its last piece goes out only if all that was sent has the same
//! hash. No server applies an incomplete content. File timestamps are not enough: a write to a
//! memory map does not change them, nor does one within the same tick of the clock.

use std::fs::{File, Metadata};
use std::io::{self, Seek};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use super::{Content, SMALL, Source};
use crate::error::Error;

/// What a file was like when it was opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opened {
    status: Status,
    /// The hash of its first and its last bytes.
    ends: blake3::Hash,
}

/// The size of a file, and the time of its last change of any kind.
type Status = (u64, i64, i64);

/// The cause of an [`io::Error`] that ends the body of a request.
#[derive(Debug, thiserror::Error)]
#[error("it was changed while it was sent")]
struct Changed;

/// The largest memory page of any machine, in bytes.
pub(super) const PAGE: u64 = 64 << 10;
/// How often a small file is read before it counts as too busy.
const ATTEMPTS: u32 = 100;

impl Content {
    /// The content of a regular file. A small one is read at once: files in /proc report a size of
    /// 0, and those in /sys that of a page.
    pub(super) fn from_regular(file: File, what: String) -> Result<Self, Error> {
        Self::from_passes(file, what, || ())
    }

    /// Calls `between` after each first pass over a small file, so that a test can change it then.
    fn from_passes(mut file: File, what: String, mut between: impl FnMut()) -> Result<Self, Error> {
        let failed = |error| Error::Local { what: what.clone(), error };
        for _ in 0..ATTEMPTS {
            let status @ (size, ..) = status_of(&file.metadata().map_err(failed)?);
            if size > PAGE {
                let opened = Some(Opened { status, ends: ends(&file, size).map_err(failed)? });
                return Ok(Self { opened, ..Self::from_part(Arc::new(file), 0, size, what) });
            }
            let content = Self::from_reader(&file, &what)?;
            between();
            // Such a file is made up anew for each pass.
            let is_virtual =
                content.size != size && file.metadata().is_ok_and(|now| status_of(&now) == status);
            if is_virtual || content.is_beginning_of(&file) {
                return Ok(content);
            }
            file.rewind().map_err(failed)?;
        }
        Err(changed(&what))
    }

    fn is_beginning_of(&self, file: &File) -> bool {
        let mut again = vec![0; self.size.min(SMALL) as usize];
        matches!(&self.source, Source::Memory(bytes)
            if file.read_exact_at(&mut again, 0).is_ok() && again == *bytes)
    }

    /// Returns this content, pinned: reading it to its end fails if its file changes from now on.
    /// The file may grow.
    pub(crate) async fn pinned(&self) -> Result<Self, Error> {
        let (Source::File(file, _), Some(opened), None) = (&self.source, self.opened, self.pinned)
        else {
            return Ok(self.clone());
        };
        let pinned = Some(self.hash().await?);
        // The beginning of a longer file is the old one only if that was appended to, not
        // rewritten.
        let (size, ..) = opened.status;
        if file.metadata().is_ok_and(|now| now.len() > size)
            && !ends(file, size).is_ok_and(|now| now == opened.ends)
        {
            return Err(changed(&self.what));
        }
        Ok(Self { pinned, ..self.clone() })
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.is_some()
    }

    /// Checks the hash of a whole pass against the pinned one.
    pub(crate) fn check_pass(&self, hash: blake3::Hash) -> io::Result<()> {
        match self.pinned {
            Some(pinned) if pinned != hash => Err(io::Error::other(Changed)),
            _ => Ok(()),
        }
    }

    /// Turns the error of [`check_pass`](Self::check_pass) into a conflict, and keeps all others.
    pub(crate) fn explain(error: Error) -> Error {
        let is_changed = <dyn std::error::Error + Send + Sync>::is::<Changed>;
        match &error {
            Error::Local { what, error } if error.get_ref().is_some_and(is_changed) => {
                changed(what)
            }
            _ => error,
        }
    }

    /// Whether somebody has touched its file since it was opened, as far as the file's times tell.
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

/// The hash of the first page and the last one among the first `size` bytes of a file.
fn ends(file: &File, size: u64) -> io::Result<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut page = vec![0; PAGE as usize];
    for at in [0, size - PAGE] {
        let length = file.read_at(&mut page, at)?;
        hasher.update(&page[..length]);
    }
    Ok(hasher.finalize())
}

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
