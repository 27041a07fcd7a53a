//! Reads and changes the local side of a folder transfer, which other processes may be changing at
//! the same time.
//!
//! Every access first checks that its path passes through no symbolic link. Every change also
//! checks that the entry is unchanged since it was listed. A download repeats both checks before it
//! is renamed into place.
//!
//! A directory's permissions are restricted before anything is written into it, and it keeps its
//! sticky bit. Without `-p`, an existing directory keeps its mode, and a new file or directory gets
//! its stored mode minus the umask. A link is stored as in s3fs: as a file whose content is the
//! target, with the metadata `mode=41471`.
//!
//! Paths are relative to the *top*, the root directory of the transfer. A parameter named `there`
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
    opened: RefCell<BTreeMap<String, u32>>,
}

/// The permissions of the owner of a folder.
const OWNER: u32 = 0o700;
/// The maximum length of a link's target on Linux, in bytes.
pub(crate) const MAX_TARGET: u64 = 4095;

impl<'a> LocalFolder<'a> {
    /// Refers to the folder `dir`, which need not exist.
    pub fn new(files: &'a dyn FileSystem, dir: &'a Path) -> Self {
        Self { files, dir, opened: RefCell::default() }
    }

    /// The error about a path in this folder.
    pub(crate) fn error(&self, path: &str, error: io::Error) -> Error {
        local_error(&self.dir.join(path), error)
    }

    /// Returns the full local path, after checking that neither a name from a server nor a link
    /// leads outside the top. Only the last component may be a link, which the caller must not
    /// follow.
    fn locate(&self, path: &str) -> io::Result<PathBuf> {
        if path.is_empty() {
            // The user has named the top, so that may be a link.
            return Ok(self.dir.join("."));
        }
        let mut place = self.dir.to_owned();
        for (depth, name) in path.split_terminator('/').enumerate() {
            if depth > 0 && self.files.symlink_metadata(&place).is_ok_and(|it| it.is_symlink()) {
                let reason = format!("{} is a link, and is not followed", place.display());
                return Err(io::Error::other(reason));
            }
            FileName::new(name).map_err(io::Error::other)?;
            place.push(name);
        }
        Ok(place)
    }

    /// Returns the metadata of whatever has this path now.
    pub(crate) fn find(&self, path: &str) -> io::Result<Metadata> {
        self.files.symlink_metadata(&self.locate(path)?)
    }

    /// Returns the full local path and its current metadata, if it exists. Fails if the path holds
    /// anything other than the listed entry `there`. A listed folder only has to be a folder still,
    /// because its times change with its contents.
    fn check(
        &self,
        path: &str,
        there: Option<&Entry>,
    ) -> Result<(PathBuf, Option<Metadata>), Error> {
        let place = self.locate(path).map_err(|error| self.error(path, error))?;
        match (self.files.symlink_metadata(&place), there) {
            (Err(error), _) if error.kind() == io::ErrorKind::NotFound => Ok((place, None)),
            (Err(error), _) => Err(self.error(path, error)),
            (Ok(found), Some(there))
                if there.is_still(&found) || (there.kind == Kind::Folder && found.is_dir()) =>
            {
                Ok((place, Some(found)))
            }
            // The file system has found a file with another spelling of this name.
            (Ok(_), None) if !self.files.is_listed(&place) => Err(collision()),
            (Ok(_), _) => Err(changed_meanwhile()),
        }
    }

    /// Returns the content of a file, a link or a folder's marker, with its present time and mode.
    pub(crate) fn content(&self, path: &str, kind: Kind) -> Result<(Content, TimeAndMode), Error> {
        let failed = |error| self.error(path, error);
        let place = self.locate(path).map_err(failed)?;
        let now = Entry::of_local(&self.files.symlink_metadata(&place).map_err(failed)?);
        let Some(now) = now.filter(|now| now.kind == kind) else {
            let reason = "the file's type (file, directory or link) has changed since the \
                 command began; run the command again";
            return Err(Error::Conflict(reason.to_owned()));
        };
        let content = match kind {
            Kind::File => self.files.content(&place)?,
            Kind::Folder => Content::from_bytes(""),
            Kind::Link => Content::from_bytes(self.files.read_link(&place).map_err(failed)?),
        };
        Ok((content, now.time_and_mode))
    }

    /// Creates a folder that gives its group and others no more permissions than `mode` does.
    pub(crate) fn create_folder(&self, path: &str, mode: Option<u32>) -> Result<(), Error> {
        let failed = |error| self.error(path, hint_at_name(error));
        let place = if path.is_empty() {
            let top: PathBuf = self.dir.components().collect();
            if let Some(parent) = top.parent() {
                self.files.create_dir_all(parent).map_err(failed)?;
            }
            top
        } else {
            self.locate(path).map_err(failed)?
        };
        match self.files.create_dir(&place, mode.unwrap_or(0o777) | OWNER) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created.map_err(failed),
        }
        // Somebody else may have made the same folder meanwhile.
        match self.find(path).map_err(failed)? {
            _ if !path.is_empty() && !self.files.is_listed(&place) => Err(collision()),
            found if found.is_dir() => mode.map_or(Ok(()), |mode| self.restrict(path, mode)),
            _ => Err(changed_meanwhile()),
        }
    }

    /// Removes from a folder the permissions for group and others that `mode` lacks. This is called
    /// before anything is written into the folder.
    ///
    /// # Errors
    /// If the folder belongs to another user, and stays readable or searchable by others although
    /// `mode` forbids that. A file system that has no modes causes no error.
    pub(crate) fn restrict(&self, path: &str, mode: u32) -> Result<(), Error> {
        let (place, Some(found)) = self.check(path, Some(&Entry::IMPLIED))? else { return Ok(()) };
        let excess = found.mode & !mode & 0o077;
        let is_exposed = excess & 0o005 != 0 && found.user != self.files.user();
        if excess != 0
            && let Err(error) = self.files.set_mode(&place, found.mode & !excess)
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
        if let Ok((place, Some(found))) = self.check(path, Some(&Entry::IMPLIED))
            && found.mode & OWNER != OWNER
            && self.files.set_mode(&place, found.mode | OWNER).is_ok()
        {
            self.opened.borrow_mut().insert(path.to_owned(), found.mode);
        }
    }

    /// Gives a folder that was made writable its old mode again, if it still exists.
    pub(crate) fn restore_mode(&self, path: &str) -> Result<(), Error> {
        let Some(mode) = self.opened.borrow_mut().remove(path) else { return Ok(()) };
        let Ok((place, Some(_))) = self.check(path, Some(&Entry::IMPLIED)) else { return Ok(()) };
        self.files.set_mode(&place, mode).map_err(|error| self.error(path, error))
    }

    /// Downloads a file, which replaces the listed entry `there`.
    ///
    /// With `preserve`, the file gets the stored time and mode. Otherwise a new file still gives
    /// its group and others no more permissions than the stored file does. Returns whether the file
    /// system has accepted the time and the mode.
    pub(crate) async fn write_file(
        &self,
        path: &str,
        download: &mut Download<'_>,
        listed: TimeAndMode,
        preserve: bool,
        there: Option<&Entry>,
    ) -> Result<bool, Error> {
        let failed = |error| self.error(path, hint_at_name(error));
        let (place, found) = self.check(path, there)?;

        // Decide on the time and the mode. Only the listing has the mode of a file from s3fs.
        let stored = TimeAndMode::new(download.modified(), download.mode().or(listed.mode()));
        let time_and_mode = if preserve { stored } else { TimeAndMode::NONE };
        let default_mode = if time_and_mode.mode().is_none() {
            // The file is not executable, and its owner can always read and write it.
            Some((stored.mode().unwrap_or(0o666) & 0o666) | 0o600)
        } else {
            None
        };

        // Write the file, which does not have its name yet.
        let old = found.as_ref().filter(|found| found.is_file());
        let mut file = self.files.create_file(place, old, default_mode).map_err(failed)?;
        // The mode is verified at the end, because some file systems ignore it without an error.
        let _ = time_and_mode.set_mode_of(&mut *file);
        copy(download, &mut file, |_| {}).await?.map_err(failed)?;
        let has_time = time_and_mode.set_time_of(&mut *file).is_ok();
        file.sync().map_err(failed)?;

        // Rename the file into place, unless the destination has changed during the download.
        let (place, found) = self.check(path, there)?;
        let replace = found.is_some();
        file.rename(replace).map_err(|error| self.not_created(path, error))?;
        Ok(has_time
            && time_and_mode.has_mode_of(&self.files.symlink_metadata(&place).map_err(failed)?))
    }

    /// Downloads a symbolic link, which replaces the listed entry `there`. Any target is allowed,
    /// because a transfer never follows links. Returns whether the file system has accepted the
    /// time.
    pub(crate) async fn write_link(
        &self,
        path: &str,
        download: &mut Download<'_>,
        preserve: bool,
        there: Option<&Entry>,
    ) -> Result<bool, Error> {
        let failed = |error| self.error(path, error);
        if !(1..=MAX_TARGET).contains(&download.length()) {
            let reason = format!("the target of a link must have 1 to {MAX_TARGET} bytes");
            return Err(failed(io::Error::other(reason)));
        }
        let mut target = Vec::new();
        copy(download, &mut target, |_| {}).await?.map_err(failed)?;
        let (place, found) = self.check(path, there)?;
        let made = self.files.create_link(&place, &target, found.is_some());
        made.map_err(|error| self.not_created(path, error))?;
        let modified = if preserve { download.modified() } else { None };
        Ok(TimeAndMode::new(modified, None).apply_to(self.files, &place).is_ok())
    }

    fn not_created(&self, path: &str, error: io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::AlreadyExists => changed_meanwhile(),
            _ => self.error(path, hint_at_name(error)),
        }
    }

    /// Sets the time and the mode of the listed entry `there`. Returns the resulting time and mode,
    /// and whether the file system has accepted the change. The file system may round the time.
    pub(crate) fn set_time_and_mode(
        &self,
        path: &str,
        time_and_mode: TimeAndMode,
        there: &Entry,
    ) -> Result<(TimeAndMode, bool), Error> {
        let (place, Some(_)) = self.check(path, Some(there))? else {
            return Err(changed_meanwhile());
        };
        let is_taken = match time_and_mode.apply_to(self.files, &place) {
            Ok(()) => true,
            Err(error) if is_refusal(&error) => false,
            Err(error) => return Err(self.error(path, error)),
        };
        let found = self.files.symlink_metadata(&place).map_err(|error| self.error(path, error))?;
        Ok((TimeAndMode::of_local(&found), is_taken && time_and_mode.has_mode_of(&found)))
    }

    /// Deletes a file, a link or an empty folder, if it still matches the listed entry `there`.
    pub(crate) fn delete(&self, path: &str, there: &Entry) -> Result<(), Error> {
        let (place, Some(found)) = self.check(path, Some(there))? else { return Ok(()) };
        let deleted = if found.is_dir() {
            self.files.remove_dir(&place)
        } else {
            self.files.remove_file(&place)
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
        let respelled = self.locate(path).and_then(|place| self.files.respell(&place));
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

fn collision() -> Error {
    let reason = "the file system treats this name and another in the same directory as equal, \
         for example because it ignores case; rename one of the two";
    Error::Conflict(reason.to_owned())
}

/// Whether the error means that the file system does not support an attribute, or that this user
/// may not set it.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    let refusals = [libc::EPERM, libc::ENOSYS, libc::ENOTSUP, libc::EOPNOTSUPP];
    error.raw_os_error().is_some_and(|code| refusals.contains(&code))
}

/// Explains the errors with which file systems refuse to create a name, such as `a:b` on exFAT.
fn hint_at_name(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::EINVAL | libc::ENOENT | libc::EILSEQ) => io::Error::new(
            error.kind(),
            format!("{error}; the file system may not allow this name"),
        ),
        _ => error,
    }
}
