//! Writes a download to a local file, which gets its name only when it is complete. So a download
//! that fails or is interrupted leaves an existing file as it was.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, linkat};
use tempfile::TempPath;

use super::attributes::TimeAndMode;

/// The temporary names of downloads begin with this.
pub(super) const TEMPORARY_PREFIX: &str = ".jangada-";
/// The folder with a link to each open file of this process.
const OPEN_FILES: &str = "/dev/fd";
/// The flag of `open` that creates a file without a name.
#[cfg(target_os = "linux")]
const WITHOUT_NAME: i32 = rustix::fs::OFlags::TMPFILE.bits() as i32;
/// Other systems have no such files, and refuse to open a folder for writing.
#[cfg(not(target_os = "linux"))]
const WITHOUT_NAME: i32 = 0;

pub(super) enum Destination {
    /// A file that replaces `dest` when it is complete. Until then it has no name, so that nothing
    /// is left of it if the program is killed; or a temporary one, if the file system requires one.
    File { file: File, name: Option<TempPath>, dest: PathBuf },
    /// A device or a pipe, which is written to directly, and never replaced.
    Stream(File),
}

impl Destination {
    /// Opens the destination. Follows links: their target is written, and they stay.
    pub(super) fn open(dest: &Path, time_and_mode: TimeAndMode) -> io::Result<Self> {
        let there = match fs::metadata(dest) {
            Ok(there) => Some(there),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        if there.as_ref().is_some_and(|there| !there.is_file()) {
            return OpenOptions::new().write(true).open(dest).map(Self::Stream);
        }
        let dest = if there.is_some() { dest.canonicalize()? } else { end_of_links(dest) };
        let mut destination =
            Self::create(dest, there.as_ref(), time_and_mode.mode().is_none().then_some(0o666))?;
        time_and_mode.set_mode_of(destination.file())?;
        Ok(destination)
    }

    /// Creates the file that is to get the name `dest`, in the place of the regular file `old`, if
    /// there is one. It gets the permissions of that, or else `default_mode` less the umask. Without
    /// a default it is private, and the caller sets its mode.
    pub(super) fn create(
        dest: PathBuf,
        old: Option<&Metadata>,
        default_mode: Option<u32>,
    ) -> io::Result<Self> {
        let mode = default_mode.filter(|_| old.is_none()).unwrap_or(0o600);
        let (file, name) = create_in(folder_of(&dest), mode)?;
        if let Some(old) = old {
            // Take over the owner and the permissions of the old file, as far as this process may.
            // The owner changes last, because only the owner can set permissions.
            let _ = fchown(&file, None, Some(old.gid()));
            if default_mode.is_some() && file.metadata()?.permissions() != old.permissions() {
                file.set_permissions(old.permissions())?;
            }
            let _ = fchown(&file, Some(old.uid()), None);
        }
        Ok(Self::File { file, name, dest })
    }

    pub(super) fn file(&mut self) -> &mut File {
        match self {
            Self::File { file, .. } | Self::Stream(file) => file,
        }
    }

    /// Completes the download: the file gets the given time, and appears under its name.
    pub(super) fn commit(self, time_and_mode: TimeAndMode) -> io::Result<()> {
        if let Self::File { file, .. } = &self {
            time_and_mode.set_time_of(file)?;
            file.sync_all()?;
        }
        self.rename(true)
    }

    /// Gives the file its name. Unless it is to `replace` another, it fails if the name is taken, on
    /// the file systems that can tell that in the same step.
    pub(super) fn rename(self, replace: bool) -> io::Result<()> {
        let Self::File { file, name, dest } = self else { return Ok(()) };
        // Only a file that has a name can replace another one.
        let mut name = name.map_or_else(|| name_in(folder_of(&dest), &file), Ok)?;
        if !replace {
            match name.persist_noclobber(&dest) {
                Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => {
                    name = failed.path;
                }
                renamed => return Ok(renamed?),
            }
        }
        Ok(name.persist(dest)?)
    }
}

/// Creates a file in a folder, without a name if the file system supports that.
fn create_in(folder: &Path, mode: u32) -> io::Result<(File, Option<TempPath>)> {
    match OpenOptions::new().write(true).mode(mode).custom_flags(WITHOUT_NAME).open(folder) {
        // Such a file can only be given a name through its link in `/dev/fd`.
        Ok(file) if Path::new(OPEN_FILES).exists() => Ok((file, None)),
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

/// Gives a file without a name a temporary one.
fn name_in(folder: &Path, file: &File) -> io::Result<TempPath> {
    let open = format!("{OPEN_FILES}/{}", file.as_raw_fd());
    let named = tempfile::Builder::new().prefix(TEMPORARY_PREFIX).make_in(folder, |path| {
        linkat(CWD, open.as_str(), CWD, path, AtFlags::SYMLINK_FOLLOW).map_err(io::Error::from)
    })?;
    Ok(named.into_temp_path())
}

/// The folder that a file is in.
pub(super) fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    }
}

/// Resolves a chain of links whose target does not exist. Returns the path itself if it is no link.
fn end_of_links(path: &Path) -> PathBuf {
    let mut end = path.to_owned();
    // The system follows at most 40 links, too.
    for _ in 0..40 {
        let Ok(next) = fs::read_link(&end) else { break };
        end.pop();
        end.push(next);
    }
    end
}
