//! The local file that a download goes to.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, linkat};
use tempfile::TempPath;

use super::attributes::Stamp;

/// The temporary names of downloads begin with this.
const PREFIX: &str = ".jangada-";
/// The folder with a link to each open file of this process.
const OPEN_FILES: &str = "/dev/fd";
/// Creates a file without a name.
#[cfg(target_os = "linux")]
const WITHOUT_NAME: i32 = rustix::fs::OFlags::TMPFILE.bits() as i32;
/// Other systems have no such files, and refuse to open a folder for writing.
#[cfg(not(target_os = "linux"))]
const WITHOUT_NAME: i32 = 0;

pub(super) enum Destination {
    /// A file that replaces `dest` when it is complete. Until then it has no name, so that nothing
    /// is left of it if the program is killed; or a temporary one, if the file system requires one.
    File { file: File, name: Option<TempPath>, dest: PathBuf, stamp: Stamp },
    /// A device or a pipe, which is written to directly, and never replaced.
    Stream(File),
}

impl Destination {
    /// Opens the destination. Follows links: their target is written, and they stay.
    pub(super) fn open(dest: &Path, stamp: Stamp) -> io::Result<Self> {
        let there = match fs::metadata(dest) {
            Ok(there) => Some(there),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        if there.as_ref().is_some_and(|there| !there.is_file()) {
            return OpenOptions::new().write(true).open(dest).map(Self::Stream);
        }
        let dest = if there.is_some() { dest.canonicalize()? } else { end_of_links(dest) };
        // A new file gets the default permissions, subject to the umask.
        let mode = if there.is_some() { 0o600 } else { 0o666 };
        let (file, name) = create_in(folder_of(&dest), mode)?;
        if let Some(there) = there {
            // Take over the owner and the permissions of the old file, as far as this process may.
            // The owner changes last, because only the owner can set permissions.
            let _ = fchown(&file, None, Some(there.gid()));
            file.set_permissions(there.permissions())?;
            let _ = fchown(&file, Some(there.uid()), None);
        }
        stamp.set_mode_of(&file)?;
        Ok(Self::File { file, name, dest, stamp })
    }

    pub(super) fn file(&mut self) -> &mut File {
        match self {
            Self::File { file, .. } | Self::Stream(file) => file,
        }
    }

    /// Completes the download: the file appears under its name.
    pub(super) fn commit(self) -> io::Result<()> {
        let Self::File { file, name, dest, stamp } = self else { return Ok(()) };
        stamp.set_time_of(&file)?;
        file.sync_all()?;
        // Only a file that has a name can replace another one.
        let name = name.map_or_else(|| name_in(folder_of(&dest), &file), Ok)?;
        name.persist(dest).map_err(|error| error.error)
    }
}

/// Creates a file in a folder, without a name if the file system supports that.
fn create_in(folder: &Path, mode: u32) -> io::Result<(File, Option<TempPath>)> {
    match OpenOptions::new().write(true).mode(mode).custom_flags(WITHOUT_NAME).open(folder) {
        // It gets its name through this folder.
        Ok(file) if Path::new(OPEN_FILES).exists() => Ok((file, None)),
        _ => {
            let named = tempfile::Builder::new()
                .prefix(PREFIX)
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
    let named = tempfile::Builder::new().prefix(PREFIX).make_in(folder, |path| {
        linkat(CWD, open.as_str(), CWD, path, AtFlags::SYMLINK_FOLLOW).map_err(io::Error::from)
    })?;
    Ok(named.into_temp_path())
}

fn folder_of(path: &Path) -> &Path {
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
