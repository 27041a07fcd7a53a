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
    /// The folders that were made writable for the time of the command, with their old modes.
    opened: RefCell<BTreeMap<String, u32>>,
}

/// The permissions of the owner of a folder.
const OWNER: u32 = 0o700;
/// The longest target of a link, in bytes: that of Linux.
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

    /// The place of a path. Neither a name from a server nor a link can lead outside of the folder.
    /// Only the last part may be a link, which the caller must not follow.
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

    /// The place of a path and what is there, provided that this is still what the walk has found
    /// `there`. A folder only has to be one: its times change with what is in it.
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

    /// Creates a folder that is no more open than `mode`, except to its owner.
    pub(crate) fn create_folder(&self, path: &str, mode: Option<u32>) -> Result<(), Error> {
        let failed = |error| self.error(path, hint_at_name(error));
        let place = if path.is_empty() {
            let top: PathBuf = self.dir.components().collect();
            top.parent().map_or(Ok(()), |it| self.files.create_dir_all(it)).map_err(failed)?;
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

    /// Takes from the group and from others what `mode` does not give them, before anything is
    /// written into a folder.
    ///
    /// # Errors
    /// If the folder is to be private, but is another user's. That a file system has no modes at
    /// all is no error.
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

    /// Lets the owner write to a folder until [`restore_mode`](Self::restore_mode) is called. If
    /// that fails, so do the changes in it, which say why.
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

    /// Writes a file in the place of what was `there`. It gets the stored time and mode if it is to
    /// `preserve` them; otherwise a new one is still no more open than the stored one. Returns
    /// whether the file system has taken these attributes.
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
        // Only the listing has the mode of a file from s3fs.
        let stored = TimeAndMode::new(download.modified(), download.mode().or(listed.mode()));
        let time_and_mode = if preserve { stored } else { TimeAndMode::NONE };
        let old = found.as_ref().filter(|found| found.is_file());
        let default_mode =
            time_and_mode.mode().is_none().then(|| stored.mode().unwrap_or(0o666) & 0o666);
        let default_mode = default_mode.map(|mode| mode | 0o600);
        let mut file = self.files.create_file(place, old, default_mode).map_err(failed)?;
        // Whether this has worked is seen below: some file systems refuse, and others ignore it.
        let _ = time_and_mode.set_mode_of(&mut *file);
        copy(download, &mut file, |_| {}).await?.map_err(failed)?;
        let has_time = time_and_mode.set_time_of(&mut *file).is_ok();
        file.sync().map_err(failed)?;
        let (place, found) = self.check(path, there)?;
        file.rename(found.is_some()).map_err(|error| self.not_created(path, error))?;
        Ok(has_time
            && time_and_mode.has_mode_of(&self.files.symlink_metadata(&place).map_err(failed)?))
    }

    /// Makes a link in the place of what was `there`. Its target may be any, because nothing here
    /// follows it.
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
        Ok(TimeAndMode::new(download.modified().filter(|_| preserve), None)
            .apply_to(self.files, &place)
            .is_ok())
    }

    fn not_created(&self, path: &str, error: io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::AlreadyExists => changed_meanwhile(),
            _ => self.error(path, hint_at_name(error)),
        }
    }

    /// Gives a time and a mode to what is `there`. Returns those that it then has, and whether the
    /// file system has taken the new ones. It may round the time.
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

    /// Deletes a file, a link or an empty folder, if it is still what was `there`.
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

    /// Makes the file system list a file as this path spells it.
    pub(crate) fn respell(&self, path: &str) -> Result<(), Error> {
        let respelled = self.locate(path).and_then(|place| self.files.respell(&place));
        respelled.map_err(|error| self.error(path, error))
    }
}

/// Copies a download. Calls `progress` with the size of each piece. The inner result is that of
/// writing.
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

/// Whether a file system has no such attribute, or does not let this user set it.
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
