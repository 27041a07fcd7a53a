//! Reads and changes the local side of a folder transfer, which other processes may be changing at
//! the same time.
//!
//! Every access first checks that its path passes through no symbolic link. Every change also
//! checks that the entry is unchanged since it was listed. A download repeats both checks before it
//! is renamed into place.
//!
//! A download must not expose private files, even briefly. So before anything is written into a
//! directory, the directory is *restricted*: it loses the permissions for group and others that its
//! source lacks. It keeps its sticky bit. Without `-p`, which preserves times and modes, an
//! existing directory keeps its mode, and a new file or directory gets its stored mode minus the
//! umask.
//!
//! The file store has no symbolic links, so a link is stored as s3fs stores it: as a file whose
//! content is the target, with the metadata `mode=41471`. That is 0o120777, the `st_mode` of a
//! link.
//!
//! Paths are relative to the *top*, the root directory of the transfer. A parameter named `listed`
//! is the entry that the listing showed at a path, and `None` means that the path was unused.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use jangada_client::{Content, Download, Error};
use jangada_files::FileName;

use crate::error::{changed_meanwhile, local_error};
use crate::file_system::attributes::TimeAndMode;
use crate::file_system::{FileSystem, Kind, Metadata};
use crate::side::Entry;

/// The local side of a transfer.
pub struct LocalFolder<'a> {
    files: &'a dyn FileSystem,
    dir: &'a Path,
    /// The folders that are temporarily writable, with their original modes.
    original_modes: RefCell<BTreeMap<String, u32>>,
}

/// The mode bits that let the owner read, write and search a folder.
const OWNER: u32 = 0o700;
/// The maximum length of a link's target on Linux, in bytes.
pub(crate) const MAX_TARGET: u64 = 4095;

impl<'a> LocalFolder<'a> {
    /// Refers to the folder `dir`, which need not exist.
    pub fn new(files: &'a dyn FileSystem, dir: &'a Path) -> Self {
        Self { files, dir, original_modes: RefCell::default() }
    }

    /// Wraps an I/O error together with the full local form of `path`.
    pub(crate) fn error(&self, path: &str, error: io::Error) -> Error {
        local_error(&self.dir.join(path), error)
    }

    /// Returns the full local path for `path`.
    ///
    /// The path may come from a server, so this checks that it cannot lead outside the top: each
    /// component must be a valid name (unlike `..`), and must not be a symbolic link. Only the last
    /// component may be a link, which the caller must not follow.
    fn locate(&self, path: &str) -> io::Result<PathBuf> {
        if path.is_empty() {
            // The top itself may be a link, because the user chose it. The `.` follows that link.
            return Ok(self.dir.join("."));
        }

        let mut full_path = self.dir.to_owned();
        for (depth, name) in path.split_terminator('/').enumerate() {
            if depth > 0 && self.files.symlink_metadata(&full_path).is_ok_and(|it| it.is_symlink())
            {
                let reason = format!("{} is a link, and is not followed", full_path.display());
                return Err(io::Error::other(reason));
            }
            FileName::new(name).map_err(io::Error::other)?;
            full_path.push(name);
        }
        Ok(full_path)
    }

    /// Returns the metadata of whatever has this path now.
    pub(crate) fn find(&self, path: &str) -> io::Result<Metadata> {
        self.files.symlink_metadata(&self.locate(path)?)
    }

    /// Returns the full local path and its current metadata, if it exists. Fails if the path holds
    /// anything other than the `listed` entry. A listed folder only has to be a folder still,
    /// because its times change with its contents.
    fn check(
        &self,
        path: &str,
        listed: Option<&Entry>,
    ) -> Result<(PathBuf, Option<Metadata>), Error> {
        let full_path = self.locate(path).map_err(|error| self.error(path, error))?;
        let found = match self.files.symlink_metadata(&full_path) {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((full_path, None)),
            Err(error) => return Err(self.error(path, error)),
        };

        let is_unchanged = listed.is_some_and(|entry| {
            entry.is_still(&found) || (entry.kind == Kind::Folder && found.is_dir())
        });
        if is_unchanged {
            Ok((full_path, Some(found)))
        } else if listed.is_none() && !self.files.is_listed(&full_path) {
            // The path exists, but its directory has no child of exactly this name. So the file
            // system has found a file with another spelling, such as `A.TXT` for `a.txt`.
            Err(collision())
        } else {
            Err(changed_meanwhile())
        }
    }

    /// Returns the full local path and the metadata of a folder, or `None` as the metadata if the
    /// path does not exist. Fails if the path holds anything other than a folder.
    fn check_folder(&self, path: &str) -> Result<(PathBuf, Option<Metadata>), Error> {
        // `Entry::IMPLIED` is a folder without any attributes, so every directory matches it.
        self.check(path, Some(&Entry::IMPLIED))
    }

    /// Returns the content to upload for `path`, with its current time and mode. The content of a
    /// link is its target, and that of a folder is empty. Fails if the path is no longer of `kind`.
    pub(crate) fn content(&self, path: &str, kind: Kind) -> Result<(Content, TimeAndMode), Error> {
        let failed = |error| self.error(path, error);
        let full_path = self.locate(path).map_err(failed)?;
        let found = self.files.symlink_metadata(&full_path).map_err(failed)?;
        let Some(current) = Entry::of_local(&found).filter(|entry| entry.kind == kind) else {
            let reason = "the file's type (file, directory or link) has changed since the \
                 command began; run the command again";
            return Err(Error::Conflict(reason.to_owned()));
        };

        let content = match kind {
            Kind::File => self.files.content(&full_path)?,
            Kind::Folder => Content::from_bytes(""),
            Kind::Link => Content::from_bytes(self.files.read_link(&full_path).map_err(failed)?),
        };
        Ok((content, current.time_and_mode))
    }

    /// Creates a folder that gives its group and others no more permissions than `mode` does.
    pub(crate) fn create_folder(&self, path: &str, mode: Option<u32>) -> Result<(), Error> {
        let failed = |error| self.error(path, hint_at_name(error));
        let full_path = if path.is_empty() {
            // The top's own parents may be missing, too.
            let top: PathBuf = self.dir.components().collect();
            if let Some(parent) = top.parent() {
                self.files.create_dir_all(parent).map_err(failed)?;
            }
            top
        } else {
            self.locate(path).map_err(failed)?
        };

        match self.files.create_dir(&full_path, mode.unwrap_or(0o777) | OWNER) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created.map_err(failed),
        }

        // The name is taken. That is fine if somebody else has made the same folder meanwhile. It
        // is not if the name is taken by another spelling of it, or by something other than a
        // folder.
        let found = self.find(path).map_err(failed)?;
        if !path.is_empty() && !self.files.is_listed(&full_path) {
            return Err(collision());
        }
        if !found.is_dir() {
            return Err(changed_meanwhile());
        }
        match mode {
            Some(mode) => self.restrict(path, mode),
            None => Ok(()),
        }
    }

    /// Removes from a folder the permissions for group and others that `mode` lacks. This is called
    /// before anything is written into the folder.
    ///
    /// # Errors
    /// If the folder belongs to another user, and stays readable or searchable by others although
    /// `mode` forbids that. A file system that has no modes causes no error.
    pub(crate) fn restrict(&self, path: &str, mode: u32) -> Result<(), Error> {
        let (full_path, Some(found)) = self.check_folder(path)? else { return Ok(()) };
        // `excess` is the permissions of group and others (0o077) that the folder has and `mode`
        // lacks. Of those, 0o005 lets others read and search, which would expose the files.
        let excess = found.mode & !mode & 0o077;
        let is_exposed = excess & 0o005 != 0 && found.user != self.files.user();
        if excess == 0 {
            return Ok(());
        }

        let result = self.files.set_mode(&full_path, found.mode & !excess);
        if let Err(error) = result
            && is_exposed
        {
            let reason = format!(
                "the directory belongs to another user, and cannot be made as private as its \
                 source: {error}"
            );
            return Err(self.error(path, io::Error::new(error.kind(), reason)));
        }
        Ok(())
    }

    /// Lets the owner write to a folder until [`restore_mode`](Self::restore_mode) is called. A
    /// failure is ignored here, because the later changes in the folder will fail and report it.
    pub(crate) fn make_writable(&self, path: &str) {
        let Ok((full_path, Some(found))) = self.check_folder(path) else { return };
        if found.mode & OWNER == OWNER {
            return;
        }
        if self.files.set_mode(&full_path, found.mode | OWNER).is_ok() {
            self.original_modes.borrow_mut().insert(path.to_owned(), found.mode);
        }
    }

    /// Gives a folder that was made writable its old mode again, if it still exists.
    pub(crate) fn restore_mode(&self, path: &str) -> Result<(), Error> {
        let Some(mode) = self.original_modes.borrow_mut().remove(path) else { return Ok(()) };
        let Ok((full_path, Some(_))) = self.check_folder(path) else { return Ok(()) };
        self.files.set_mode(&full_path, mode).map_err(|error| self.error(path, error))
    }

    /// Downloads a file, which replaces the `listed` local entry. `source_time_and_mode` comes from
    /// the listing of the stored folder.
    ///
    /// With `preserve`, the file gets the stored time and mode. Otherwise a new file still gives
    /// its group and others no more permissions than the stored file does. Returns whether the file
    /// system has accepted the time and the mode.
    pub(crate) async fn write_file(
        &self,
        path: &str,
        download: &mut Download<'_>,
        source_time_and_mode: TimeAndMode,
        preserve: bool,
        listed: Option<&Entry>,
    ) -> Result<bool, Error> {
        let failed = |error| self.error(path, hint_at_name(error));
        let (full_path, found) = self.check(path, listed)?;

        // Decide on the time and the mode. For a file that s3fs wrote, the download has no mode, so
        // fall back to the mode from the source's listing.
        let stored_mode = download.mode().or(source_time_and_mode.mode());
        let stored = TimeAndMode::new(download.modified(), stored_mode);
        let time_and_mode = if preserve { stored } else { TimeAndMode::NONE };
        let default_mode = if time_and_mode.mode().is_none() {
            // The file is not executable, and its owner can always read and write it.
            Some((stored.mode().unwrap_or(0o666) & 0o666) | 0o600)
        } else {
            None
        };

        // Write the file, which does not have its name yet.
        let old = found.as_ref().filter(|found| found.is_file());
        let mut file = self.files.create_file(full_path, old, default_mode).map_err(failed)?;
        // The mode is verified at the end, because some file systems ignore it without an error.
        let _ = time_and_mode.set_mode_of(&mut *file);
        copy(download, &mut file, |_| {}).await?.map_err(failed)?;
        let has_time = time_and_mode.set_time_of(&mut *file).is_ok();
        file.sync().map_err(failed)?;

        // Rename the file into place, unless the destination has changed during the download.
        let (full_path, found) = self.check(path, listed)?;
        let replace = found.is_some();
        file.rename(replace).map_err(|error| self.creation_error(path, error))?;

        // Tell the caller whether the file really has the wanted time and mode.
        if !has_time {
            return Ok(false);
        }
        let written = self.files.symlink_metadata(&full_path).map_err(failed)?;
        Ok(time_and_mode.has_mode_of(&written))
    }

    /// Downloads a symbolic link, which replaces the `listed` local entry. Any target is allowed,
    /// because a transfer never follows links. Returns whether the file system has accepted the
    /// time.
    pub(crate) async fn write_link(
        &self,
        path: &str,
        download: &mut Download<'_>,
        preserve: bool,
        listed: Option<&Entry>,
    ) -> Result<bool, Error> {
        let failed = |error| self.error(path, error);
        if !(1..=MAX_TARGET).contains(&download.length()) {
            let reason = format!("the target of a link must have 1 to {MAX_TARGET} bytes");
            return Err(failed(io::Error::other(reason)));
        }
        let mut target = Vec::new();
        copy(download, &mut target, |_| {}).await?.map_err(failed)?;

        let (full_path, found) = self.check(path, listed)?;
        let replace = found.is_some();
        self.files
            .create_link(&full_path, &target, replace)
            .map_err(|error| self.creation_error(path, error))?;

        let modified = if preserve { download.modified() } else { None };
        Ok(TimeAndMode::new(modified, None).apply_to(self.files, &full_path).is_ok())
    }

    /// Returns the error for a file or link that could not be given the name `path`.
    fn creation_error(&self, path: &str, error: io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::AlreadyExists => changed_meanwhile(),
            _ => self.error(path, hint_at_name(error)),
        }
    }

    /// Sets the time and the mode of the `listed` entry. Returns the resulting time and mode,
    /// and whether the file system has accepted the change. The file system may round the time.
    pub(crate) fn set_time_and_mode(
        &self,
        path: &str,
        time_and_mode: TimeAndMode,
        listed: &Entry,
    ) -> Result<(TimeAndMode, bool), Error> {
        let (full_path, Some(_)) = self.check(path, Some(listed))? else {
            return Err(changed_meanwhile());
        };
        let is_accepted = match time_and_mode.apply_to(self.files, &full_path) {
            Ok(()) => true,
            Err(error) if is_refusal(&error) => false,
            Err(error) => return Err(self.error(path, error)),
        };

        // Read the result back, because some file systems ignore a mode without an error.
        let found =
            self.files.symlink_metadata(&full_path).map_err(|error| self.error(path, error))?;
        Ok((TimeAndMode::of_local(&found), is_accepted && time_and_mode.has_mode_of(&found)))
    }

    /// Deletes a file, a link or an empty folder, if it still matches the `listed` entry.
    pub(crate) fn delete(&self, path: &str, listed: &Entry) -> Result<(), Error> {
        let (full_path, Some(found)) = self.check(path, Some(listed))? else { return Ok(()) };
        let deleted = if found.is_dir() {
            self.files.remove_dir(&full_path)
        } else {
            self.files.remove_file(&full_path)
        };
        match deleted {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                Err(changed_meanwhile())
            }
            deleted => deleted.map_err(|error| self.error(path, error)),
        }
    }

    /// Renames a file on a case-insensitive file system, so that its name is spelled as in `path`.
    pub(crate) fn respell(&self, path: &str) -> Result<(), Error> {
        let respelled = self.locate(path).and_then(|full_path| self.files.respell(&full_path));
        respelled.map_err(|error| self.error(path, error))
    }
}

/// Copies a download into a writer, and calls `progress` with the size of each piece. The outer
/// error comes from the download, and the inner one from the writer.
pub async fn copy(
    download: &mut Download<'_>,
    to: &mut impl Write,
    progress: impl Fn(u64),
) -> Result<io::Result<()>, Error> {
    while let Some(bytes) = download.next().await? {
        if let Err(error) = to.write_all(&bytes) {
            return Ok(Err(error));
        }
        progress(bytes.len() as u64);
    }
    Ok(Ok(()))
}

/// Returns the error for a name that the file system does not distinguish from an existing name.
fn collision() -> Error {
    let reason = "the file system treats this name and another in the same directory as equal, \
         for example because it ignores case; rename one of the two";
    Error::Conflict(reason.to_owned())
}

/// Returns whether the error means that the file system does not support an attribute, or that this
/// user may not set it.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    let refusals = [libc::EPERM, libc::ENOSYS, libc::ENOTSUP, libc::EOPNOTSUPP];
    error.raw_os_error().is_some_and(|code| refusals.contains(&code))
}

/// Appends a hint to an error that may mean that the file system does not allow the name, such as
/// `a:b` on exFAT. Returns other errors unchanged.
fn hint_at_name(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::EINVAL | libc::ENOENT | libc::EILSEQ) => io::Error::new(
            error.kind(),
            format!("{error}; the file system may not allow this name"),
        ),
        _ => error,
    }
}
