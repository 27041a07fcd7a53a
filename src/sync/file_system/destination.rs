//! Writes a download to a local file, which gets its name only when it is complete. So a download
//! that fails or is interrupted leaves an existing file as it was.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use jangada_files::Timestamp;
use jangada_text::internal::sync_parent;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, futimens, linkat};
use tempfile::TempPath;

use super::attributes::TimeAndMode;
use super::{Metadata, NewFile};

/// The temporary names of downloads begin with this.
pub(crate) const TEMPORARY_PREFIX: &str = ".jangada-";
/// The folder with a link to each open file of this process.
const OPEN_FILES: &str = "/dev/fd";
/// The flag of `open` that creates a file without a name.
#[cfg(target_os = "linux")]
const WITHOUT_NAME: i32 = rustix::fs::OFlags::TMPFILE.bits() as i32;
/// Only Linux can create a file without a name. Elsewhere, `create_in` passes no flag, so its
/// attempt to open the folder for writing fails, and it falls back to a temporary name.
#[cfg(not(target_os = "linux"))]
const WITHOUT_NAME: i32 = 0;

/// Where on this machine a download is written.
pub enum Destination {
    /// A file that replaces `dest` when it is complete. Until then the file has no name, so that
    /// nothing is left behind if the program is killed. On a file system without `O_TMPFILE`, it
    /// has a temporary name instead.
    File {
        /// The open file.
        file: File,
        /// Its temporary name, or `None` if it has no name.
        name: Option<TempPath>,
        /// Its final name.
        dest: PathBuf,
    },
    /// A device or a pipe, which is written to directly, and never replaced.
    Stream(File),
}

impl Destination {
    /// Opens the destination. If `dest` is a symbolic link, the link stays and its target is
    /// written.
    pub fn open(dest: &Path, time_and_mode: TimeAndMode) -> io::Result<Self> {
        let existing = match fs::metadata(dest) {
            Ok(metadata) => Some(Metadata::from(metadata)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        if existing.as_ref().is_some_and(|metadata| !metadata.is_file()) {
            return OpenOptions::new().write(true).open(dest).map(Self::Stream);
        }

        let dest = if existing.is_some() { dest.canonicalize()? } else { end_of_links(dest) };
        let default_mode = if time_and_mode.mode().is_none() { Some(0o666) } else { None };
        let mut destination = Self::create(dest, existing.as_ref(), default_mode)?;
        time_and_mode.set_mode_of(&mut destination)?;
        Ok(destination)
    }

    /// Creates the file that will be renamed to `dest`. This implements
    /// [`create_file`](super::FileSystem::create_file).
    ///
    /// `old` is the regular file that will be replaced, if any. With a `default_mode`, the new file
    /// gets the permissions of `old`, or else `default_mode` minus the umask. Without one, the
    /// caller sets the mode.
    pub(super) fn create(
        dest: PathBuf,
        old: Option<&Metadata>,
        default_mode: Option<u32>,
    ) -> io::Result<Self> {
        // If the mode will be set later, from the old file or by the caller, only the owner may
        // access the file until then.
        let mode = match (old, default_mode) {
            (None, Some(mode)) => mode,
            _ => 0o600,
        };
        let (file, name) = create_in(folder_of(&dest), mode)?;
        if let Some(old) = old {
            // Take over the owner and the permissions of the old file, as far as this process may.
            // The owner changes last, because only the owner can set permissions.
            let _ = fchown(&file, None, Some(old.group));
            if default_mode.is_some() && file.metadata()?.mode() & MODE_BITS != old.mode {
                file.set_permissions(Permissions::from_mode(old.mode))?;
            }
            let _ = fchown(&file, Some(old.user), None);
        }
        Ok(Self::File { file, name, dest })
    }

    fn file(&mut self) -> &mut File {
        match self {
            Self::File { file, .. } | Self::Stream(file) => file,
        }
    }

    /// Completes the download: the file gets the given time, and appears under its name.
    pub fn commit(mut self, time_and_mode: TimeAndMode) -> io::Result<()> {
        let Self::File { dest, .. } = &self else { return Ok(()) };
        let dest = dest.clone();
        time_and_mode.set_time_of(&mut self)?;
        self.sync()?;
        let replace = true;
        Box::new(self).rename(replace)?;
        sync_parent(&dest)
    }
}

impl Write for Destination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file().flush()
    }
}

impl NewFile for Destination {
    fn set_mode(&mut self, mode: u32) -> io::Result<()> {
        self.file().set_permissions(Permissions::from_mode(mode))
    }

    fn set_time(&mut self, time: Timestamp) -> io::Result<()> {
        Ok(futimens(self.file(), &timestamps(time))?)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file().sync_all()
    }

    fn rename(self: Box<Self>, replace: bool) -> io::Result<()> {
        let Self::File { file, name, dest } = *self else { return Ok(()) };

        // Only a rename can replace an existing file, so an unnamed file first needs a temporary
        // name.
        let mut name = match name {
            Some(name) => name,
            None => name_in(folder_of(&dest), &file)?,
        };

        if !replace {
            match name.persist_noclobber(&dest) {
                // The file system may not support an exclusive rename, so fall back to a plain one.
                Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => {
                    name = failed.path;
                }
                renamed => return Ok(renamed?),
            }
        }
        Ok(name.persist(dest)?)
    }
}

/// Creates a file in `folder`, without a name if the file system supports that. Returns the file,
/// and its temporary name if it has one.
fn create_in(folder: &Path, mode: u32) -> io::Result<(File, Option<TempPath>)> {
    match OpenOptions::new().write(true).mode(mode).custom_flags(WITHOUT_NAME).open(folder) {
        // An unnamed file can be given a name later only through its link in `/dev/fd`, so it is
        // usable only if that folder exists.
        Ok(file) if Path::new(OPEN_FILES).exists() => Ok((file, None)),
        _ if matches!(folder.try_exists(), Ok(false)) => {
            let why = format!("the directory {} does not exist: create it first", folder.display());
            Err(io::Error::new(io::ErrorKind::NotFound, why))
        }
        _ => {
            let named = tempfile::Builder::new()
                .prefix(TEMPORARY_PREFIX)
                .permissions(Permissions::from_mode(mode))
                .tempfile_in(folder)?;
            let (file, name) = named.into_parts();
            Ok((file, Some(name)))
        }
    }
}

/// Links an unnamed file into `folder` under a temporary name.
fn name_in(folder: &Path, file: &File) -> io::Result<TempPath> {
    let fd_link = format!("{OPEN_FILES}/{}", file.as_raw_fd());
    let named = tempfile::Builder::new().prefix(TEMPORARY_PREFIX).make_in(folder, |path| {
        linkat(CWD, fd_link.as_str(), CWD, path, AtFlags::SYMLINK_FOLLOW).map_err(io::Error::from)
    })?;
    Ok(named.into_temp_path())
}

/// Returns the folder that contains `path`, which is `.` for a bare file name.
pub(super) fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    }
}

/// Follows a chain of symbolic links to its final target. Unlike `canonicalize`, this works if the
/// target does not exist. Returns `path` itself if it is not a link.
fn end_of_links(path: &Path) -> PathBuf {
    let mut end = path.to_owned();
    // Stop after 40 links, as the operating system does, in case the links form a cycle.
    for _ in 0..40 {
        let Ok(next) = fs::read_link(&end) else { break };
        end.pop();
        end.push(next);
    }
    end
}

/// The number of nanoseconds in a second.
pub(super) const NANOS: i64 = 1_000_000_000;

/// The bits of an `st_mode` other than the file type.
pub(super) const MODE_BITS: u32 = 0o7777;

/// Returns the argument for `futimens` or `utimensat` that sets a file's modification time, and
/// leaves its access time unchanged.
pub(crate) fn timestamps(modified: Timestamp) -> Timestamps {
    let nanos = modified.nanos();
    let tv_sec = nanos.div_euclid(NANOS);
    let tv_nsec = nanos.rem_euclid(NANOS) as _;
    let last_access = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
    Timestamps { last_access, last_modification: Timespec { tv_sec, tv_nsec } }
}
