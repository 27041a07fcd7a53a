//! A [`Content`] is the source of an upload: bytes in memory, a file, or a stream that was spooled
//! to a temporary file. It can be read more than once, because a request may have to be retried.

mod steady;

use std::env;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use jangada_files::{ByteSize, Capacity};
use tokio::task::yield_now;

use self::steady::Opened;
use super::error::Error;

/// A content to upload. Clones share the source.
#[derive(Clone, Debug)]
pub struct Content {
    source: Source,
    size: u64,
    /// Names the source in errors.
    what: String,
    /// The state of the file when it was opened. Set only if other programs can modify the file.
    opened: Option<Opened>,
    /// The hash that every complete read of the content must produce. It is computed before an
    /// upload, to detect that the file changes during the upload. See `steady.rs`.
    pinned: Option<blake3::Hash>,
}

#[derive(Clone, Debug)]
enum Source {
    Memory(Bytes),
    /// A file, and where the content begins in it.
    File(Arc<File>, u64),
}

/// Streams up to this size are kept in memory, in bytes.
const SMALL: u64 = 4 << 20;
/// How many bytes are hashed before the task yields, so that Ctrl+C and the like are handled.
const HASHED_AT_ONCE: usize = 256 << 10;

impl Content {
    /// Creates a content from bytes in memory.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self {
            size: bytes.len() as u64,
            source: Source::Memory(bytes),
            what: "memory".to_owned(),
            opened: None,
            pinned: None,
        }
    }

    /// Opens a file as a content. A pipe or a small file is read immediately, as by
    /// [`from_reader`](Self::from_reader). Any other file is read twice for each upload. The upload
    /// fails with [`Error::Conflict`] if the file is modified in the meantime, unless it is only
    /// appended to.
    ///
    /// # Errors
    /// If the file cannot be opened or read, is a directory, or is small and changes constantly.
    pub fn from_file(path: &Path) -> Result<Self, Error> {
        let failed = |error| Error::local(path, error);
        let file = File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        if metadata.is_dir() {
            return Err(failed(io::ErrorKind::IsADirectory.into()));
        }
        let what = path.display().to_string();
        if metadata.is_file() {
            Self::from_regular(file, what)
        } else {
            Self::from_reader(file, what)
        }
    }

    /// Creates a content from the `size` bytes of a file that begin at offset `start`.
    pub(super) fn from_part(file: Arc<File>, start: u64, size: u64, what: String) -> Self {
        Self { source: Source::File(file, start), size, what, opened: None, pinned: None }
    }

    /// Reads `reader` to its end at once. More than 4 MiB is spooled to an unnamed file in the
    /// directory for temporary files.
    ///
    /// # Errors
    /// If the input cannot be read or spooled, is larger than 1 TiB, or would take more than 90% of
    /// the free space for temporary files.
    pub fn from_reader(reader: impl Read, what: impl Into<String>) -> Result<Self, Error> {
        Self::read_limited(Capacity::default().file_bytes, reader, what.into())
    }

    /// Reads a stream like [`from_reader`](Self::from_reader), but fails beyond `max_size` bytes,
    /// because an endless stream would fill the disk.
    fn read_limited(max_size: u64, mut reader: impl Read, what: String) -> Result<Self, Error> {
        // A small stream stays in memory.
        let mut bytes = Vec::new();
        if let Err(error) = reader.by_ref().take(SMALL + 1).read_to_end(&mut bytes) {
            return Err(Error::Local { what, error });
        }
        if bytes.len() as u64 <= SMALL {
            return Ok(Self { what, ..Self::from_bytes(bytes) });
        }

        // A larger one is spooled to a temporary file, within the free space there.
        let spool = || {
            let mut file = tempfile::tempfile()?;
            // `SMALL` bytes fit in memory, so the limit is never lower, however full the disk is.
            let limit = max_size.min(spare_bytes(&file)).max(SMALL);
            file.write_all(&bytes)?;
            // The file has `SMALL + 1` bytes so far, so the copy takes it to at most `limit + 1`.
            // That extra byte tells a stream that is too large from one of exactly `limit` bytes.
            io::copy(&mut reader.take(limit - SMALL), &mut file)?;
            let size = file.stream_position()?;
            if size > limit {
                let reason = format!(
                    "the input has more than {}, which is the limit set by the maximum file size \
                     or by the free space for temporary files",
                    ByteSize(limit)
                );
                return Err(io::Error::other(reason));
            }
            Ok((file, size))
        };

        match spool() {
            Ok((file, size)) => Ok(Self::from_part(Arc::new(file), 0, size, what)),
            Err(error) => {
                let what = format!("{what}, kept in {}", env::temp_dir().display());
                Err(Error::Local { what, error })
            }
        }
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn what(&self) -> &str {
        &self.what
    }

    /// Reads the whole content, and returns its BLAKE3 hash.
    ///
    /// # Errors
    /// If the content cannot be read.
    pub async fn hash(&self) -> Result<blake3::Hash, Error> {
        let failed = |error| Error::Local { what: self.what.clone(), error };
        let mut hasher = blake3::Hasher::new();
        while hasher.count() < self.size {
            let piece = self.read(hasher.count(), HASHED_AT_ONCE);
            hasher.update(&piece.map_err(failed)?);
            yield_now().await;
        }

        // If an earlier read has pinned the hash, a different hash means that the file has changed.
        // `check_pass` then fails, and `explain` turns its error into `Error::Conflict`.
        let hash = hasher.finalize();
        self.check_pass(hash).map_err(|error| Self::explain(failed(error)))?;
        Ok(hash)
    }

    /// Splits the content into consecutive pieces of these sizes, whose sum must not exceed its
    /// size.
    pub(super) fn split(&self, sizes: &[u64]) -> Vec<Self> {
        let mut end = 0;
        let piece = |&size: &u64| {
            let at = end;
            end += size;
            let source = match &self.source {
                Source::Memory(all) => Source::Memory(all.slice(at as usize..(at + size) as usize)),
                Source::File(file, start) => Source::File(Arc::clone(file), start + at),
            };
            Self { source, size, pinned: None, ..self.clone() }
        };
        sizes.iter().map(piece).collect()
    }

    /// Returns the error for a server that has stored different bytes under `name` than were
    /// uploaded.
    pub(super) fn differs_from(&self, name: &str) -> Error {
        let what = &self.what;
        Error::Damaged(format!("{name}: the stored content differs from what was read from {what}"))
    }

    /// Reads `max_length` bytes at offset `at`, or fewer if the content ends before that.
    ///
    /// # Errors
    /// If the file cannot be read, or has been truncated since it was opened.
    pub(super) fn read(&self, at: u64, max_length: usize) -> io::Result<Bytes> {
        let length = (max_length as u64).min(self.size - at) as usize;
        match &self.source {
            Source::Memory(bytes) => Ok(bytes.slice(at as usize..at as usize + length)),
            Source::File(file, start) => {
                let mut piece = vec![0; length];
                file.read_exact_at(&mut piece, start + at).map_err(|error| match error.kind() {
                    io::ErrorKind::UnexpectedEof => {
                        io::Error::new(error.kind(), "it became shorter while it was read")
                    }
                    _ => error,
                })?;
                Ok(piece.into())
            }
        }
    }
}

/// Returns the maximum size of a temporary file: 90% of the free space on its file system, so that
/// other programs have some left. There is no limit if the free space is unknown.
fn spare_bytes(file: &File) -> u64 {
    let volume = rustix::fs::fstatvfs(file).ok().filter(|volume| volume.f_blocks > 0);
    volume.map_or(u64::MAX, |volume| (volume.f_bavail / 10 * 9).saturating_mul(volume.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::steady::PAGE;
    use super::*;

    fn all(content: &Content) -> Vec<u8> {
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < content.size() {
            bytes.extend_from_slice(&content.read(bytes.len() as u64, 1 << 20).unwrap());
        }
        bytes
    }

    #[test]
    fn a_pipe_of_any_size_can_be_read_twice() {
        for size in [0, 1, SMALL as usize, SMALL as usize + 1, 3 * SMALL as usize] {
            let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let content = Content::from_reader(&bytes[..], "pipe").unwrap();
            assert_eq!(matches!(content.source, Source::File(..)), size as u64 > SMALL);
            assert_eq!(content.size(), size as u64);
            assert!(all(&content) == bytes && all(&content) == bytes, "{size}");
        }
    }

    #[test]
    fn a_pipe_that_never_ends_is_given_up() {
        let endless = Content::read_limited(5 << 20, io::repeat(b'x'), "pipe".to_owned());
        assert!(endless.unwrap_err().to_string().contains("more than 5 MiB"));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn reads_files_that_report_a_wrong_size() {
        for path in ["/proc/version", "/sys/devices/system/cpu/online"].map(Path::new) {
            let content = Content::from_file(path).unwrap();
            assert!(content.size() > 0);
            assert_eq!(all(&content), std::fs::read(path).unwrap());
        }
        let empty = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(Content::from_file(empty.path()).unwrap().size(), 0);
    }

    #[test]
    fn a_file_that_becomes_shorter_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        let bytes = vec![7_u8; PAGE as usize + 1];
        std::fs::write(&path, &bytes).unwrap();
        let content = Content::from_file(&path).unwrap();
        assert_eq!(all(&content), bytes);
        std::fs::write(&path, b"abc").unwrap();
        assert!(content.read(0, 100).unwrap_err().to_string().contains("shorter"));
        assert!(Content::from_file(folder.path()).is_err());
    }
}
