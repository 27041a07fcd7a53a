//! Statements such as `load` and `get` use files of the computer that they run on, the host. This
//! module reads those files in chunks, and writes them atomically.
//!
//! A run in the browser laboratory is *confined*: it reads only a few files from memory, and writes
//! none.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use jangada_engine::{ClockKind, Source};
use jangada_files::{ByteSize, CHUNK_BYTES, Limits};
use jangada_text::internal::replace_durably;
use tempfile::NamedTempFile;
use tokio::sync::mpsc;

use super::confinement;

/// Why a file on the host cannot be used.
pub(super) struct HostError(pub(super) String);

impl HostError {
    /// Describes an I/O error. `verb` is the operation that failed, such as `read`.
    pub(super) fn io(verb: &str, path: &Path, error: &io::Error) -> Self {
        let path = path.display();
        Self(match error.kind() {
            io::ErrorKind::NotFound => format!("no such file on this host: {path}"),
            _ => format!("cannot {verb} {path}: {error}"),
        })
    }

    pub(super) fn directory(path: &Path) -> Self {
        Self(format!("{} is a directory: name a file", path.display()))
    }

    pub(super) fn too_large(path: &Path, size: u64, limit: u64) -> Self {
        let path = path.display();
        let readable = ByteSize(limit);
        Self(format!("{path} has {size} bytes; the limit of a file is {limit} ({readable})"))
    }
}

/// Resolves a path that the user typed, relative to `folder`. In a confined run, as in the browser
/// laboratory, `~` is not expanded.
pub(super) fn resolve(folder: &Path, path: &str) -> PathBuf {
    if confinement::is_confined() {
        folder.join(path)
    } else {
        jangada_text::resolve(folder, Path::new(path))
    }
}

type Reader = Box<dyn Read + Send>;

/// A file on the host, opened for reading.
pub(super) struct Input {
    file: Reader,
    pub(super) size: u64,
}

impl Input {
    /// Opens a regular file that is not larger than the file store allows.
    pub(super) fn open(path: &Path) -> Result<Self, HostError> {
        // A confined run reads from memory instead of from the disk.
        if let Some(bytes) = confinement::read(path) {
            let bytes = bytes.map_err(HostError)?;
            return Ok(Self { size: bytes.len() as u64, file: Box::new(io::Cursor::new(bytes)) });
        }

        let limit = Limits::default().file_bytes;
        // Check the type of the file before opening it. Opening a pipe would block until the pipe
        // has a writer.
        let metadata = fs::metadata(path).map_err(|error| HostError::io("read", path, &error))?;
        if metadata.is_dir() {
            return Err(HostError::directory(path));
        }
        if !metadata.is_file() {
            // The size of a pipe or a device is not known in advance.
            return Err(HostError(format!(
                "{} is not a regular file: copy its content into one first",
                path.display()
            )));
        }
        let size = metadata.len();
        if size > limit {
            return Err(HostError::too_large(path, size, limit));
        }

        let file = File::open(path).map_err(|error| HostError::io("read", path, &error))?;
        Ok(Self { file: Box::new(file), size })
    }

    /// Reads the whole file. Returns `None` without reading if the file is larger than `limit`.
    pub(super) fn read_all(&mut self, limit: usize) -> io::Result<Option<Bytes>> {
        if self.size > limit as u64 {
            return Ok(None);
        }
        // Read up to one byte more than `size`. If the file has grown since it was opened, the
        // result is then longer than `size`, instead of being silently truncated.
        let mut bytes = Vec::with_capacity(self.size as usize);
        (&mut self.file).take(self.size + 1).read_to_end(&mut bytes)?;
        Ok(Some(bytes.into()))
    }

    /// Returns the content in chunks. In real time another thread reads them, so that a slow disk
    /// does not delay the heartbeats of the servers on this thread. In virtual time the chunks are
    /// read directly, because the clock stands still while the thread is blocked.
    pub(super) fn chunks(self, clock: ClockKind) -> Chunks {
        match clock {
            ClockKind::Virtual => Chunks::Direct(self.file),
            ClockKind::Real => Chunks::Ahead(read_ahead(self.file)),
        }
    }
}

/// A source of data to upload to the cluster, in chunks.
pub(super) enum Chunks {
    /// The whole content, in memory.
    Whole(Bytes),
    /// A file whose chunks are read on demand, on this thread.
    Direct(Reader),
    /// The chunks of a file that another thread reads ahead.
    Ahead(mpsc::Receiver<io::Result<Bytes>>),
}

impl Source for Chunks {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::Whole(bytes) => bytes.next().await,
            Self::Direct(file) => next_chunk(file),
            Self::Ahead(chunks) => chunks.recv().await.transpose(),
        }
    }
}

/// Reads a file on a thread of its own, a few chunks ahead. The thread ends at the end of the file,
/// or when the receiver is dropped.
#[expect(clippy::disallowed_methods, reason = "only in real time, where no seed governs")]
fn read_ahead(mut file: Reader) -> mpsc::Receiver<io::Result<Bytes>> {
    /// The maximum number of chunks that are buffered in the channel.
    const AHEAD: usize = 4;
    let (sender, receiver) = mpsc::channel(AHEAD);
    std::thread::spawn(move || {
        while let Some(chunk) = next_chunk(&mut file).transpose() {
            let failed = chunk.is_err();
            if sender.blocking_send(chunk).is_err() || failed {
                break;
            }
        }
    });
    receiver
}

/// Reads up to `CHUNK_BYTES` bytes. Returns `None` at the end of the file.
fn next_chunk(file: &mut Reader) -> io::Result<Option<Bytes>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    file.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
    Ok((!chunk.is_empty()).then(|| chunk.into()))
}

/// A host file that is written to a temporary file first. Unless it is persisted, dropping it
/// leaves nothing behind.
pub(super) struct AtomicFile {
    temporary: NamedTempFile,
    target: PathBuf,
}

impl AtomicFile {
    /// Creates a temporary file that will replace `target`. A symbolic link is followed, and an
    /// existing file keeps its permissions.
    ///
    /// If a scenario writes the file, `folder` is the scenario's directory, and `target` must be
    /// inside it. At the prompt, `folder` is `None`.
    pub(super) fn create(target: &Path, folder: Option<&Path>) -> Result<Self, HostError> {
        confinement::check_write(target).map_err(HostError)?;
        if target.file_name().is_none() || target.is_dir() {
            return Err(HostError::directory(target));
        }
        let existing = fs::metadata(target).ok();
        let is_irregular = match &existing {
            Some(metadata) => !metadata.is_file(),
            // A dangling symbolic link has no metadata.
            None => target.is_symlink(),
        };
        if is_irregular {
            let why = "is not a regular file, or a link to one: choose another name";
            return Err(HostError(format!("{} {why}", target.display())));
        }

        // Resolve links first, so that a link cannot lead a scenario out of its folder.
        let resolved = target.canonicalize().unwrap_or_else(|_| target.to_owned());
        // The parent of a bare file name is the empty path, which means the current directory.
        let directory = resolved.parent().filter(|parent| *parent != Path::new(""));
        let directory = directory.unwrap_or(Path::new("."));
        if folder.is_some_and(|folder| is_outside(directory, folder)) {
            return Err(HostError(format!(
                "{} is outside of the folder of the scenario, which writes only there, because it \
                 may come from others",
                target.display()
            )));
        }

        // Create the temporary file in the target's directory, so that a rename can replace the
        // target.
        let mut builder = tempfile::Builder::new();
        // The umask applies to this mode, as for any new file.
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
        let temporary = builder.prefix(".jangada-").tempfile_in(directory).map_err(|error| {
            let error = match error.kind() {
                io::ErrorKind::NotFound => io::Error::other("its directory does not exist"),
                _ => error,
            };
            HostError::io("write", target, &error)
        })?;

        if let Some(existing) = existing {
            // Ignore a failure, because some file systems do not support permissions.
            let _ = temporary.as_file().set_permissions(existing.permissions());
        }
        Ok(Self { temporary, target: resolved })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.temporary.as_file_mut().write_all(bytes)
    }

    /// Calls `write` with a buffered writer for the temporary file, and flushes the buffer.
    pub(super) fn write_with(
        &mut self,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut buffered = BufWriter::new(self.temporary.as_file());
        write(&mut buffered)?;
        buffered.flush()
    }

    /// Syncs the temporary file and renames it to its target, which is therefore complete even
    /// after a power failure.
    pub(super) fn persist(self) -> Result<(), HostError> {
        let Self { temporary, target } = self;
        replace_durably(temporary.as_file(), temporary.path(), &target)
            .map_err(|error| HostError::io("write", &target, &error))
    }

    /// Persists a file that may be large. In real time another thread does it, so that a slow disk
    /// does not delay heartbeats.
    #[expect(clippy::disallowed_methods, reason = "only in real time, where no seed governs")]
    pub(super) async fn persist_large(self, clock: ClockKind) -> Result<(), HostError> {
        match clock {
            ClockKind::Virtual => self.persist(),
            ClockKind::Real => {
                let target = self.target.clone();
                let persisted = tokio::task::spawn_blocking(move || self.persist()).await;
                persisted.unwrap_or_else(|error| {
                    Err(HostError::io("write", &target, &io::Error::from(error)))
                })
            }
        }
    }
}

/// Returns whether `directory` is neither `folder` nor below it, after symbolic links are resolved.
fn is_outside(directory: &Path, folder: &Path) -> bool {
    // Append `.`, because `canonicalize` rejects the empty path, which means the current directory.
    let canonical = |path: &Path| path.join(".").canonicalize();
    // A directory that does not exist is harmless, because creating a file in it will fail anyway.
    let Ok(directory) = canonical(directory) else { return false };
    let is_inside = canonical(folder).is_ok_and(|folder| directory.starts_with(folder));
    !is_inside
}
