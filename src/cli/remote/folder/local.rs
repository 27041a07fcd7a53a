//! Reads and changes the local side of a folder transfer, while other programs may be changing it,
//! too.
//!
//! Every access first checks that its path leads through no link, and every change that the name
//! still has what the walk has found. A download checks both again before it gets its name.
//!
//! A folder gets its restrictions before anything is written into it, and keeps its sticky bit.
//! Without `-p`, an existing folder keeps its mode, and a new file or folder gets its stored mode
//! less the umask. A link is stored as s3fs stores it: as a file whose content is the target, with
//! the metadata `mode=41471`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use jangada::client::{Content, Download, Error};
use jangada::files::FileName;
use rustix::process::geteuid;

use super::side::{Entry, Kind, split};
use super::{changed_meanwhile, local_error};
use crate::cli::remote::attributes::TimeAndMode;
use crate::cli::remote::destination::{self, Destination, TEMPORARY_PREFIX};
use crate::cli::remote::transfer::copy;

pub(crate) struct LocalFolder<'a> {
    dir: &'a Path,
    /// The folders that were made writable for the time of the command, with their old modes.
    opened: RefCell<BTreeMap<String, u32>>,
}

/// The permissions of the owner of a folder.
const OWNER: u32 = 0o700;
/// The longest target of a link, in bytes: that of Linux.
const MAX_TARGET: u64 = 4095;

impl<'a> LocalFolder<'a> {
    pub(crate) fn new(dir: &'a Path) -> Self {
        Self { dir, opened: RefCell::default() }
    }

    /// The error about a path in this folder.
    pub(super) fn error(&self, path: &str, error: io::Error) -> Error {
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
            if depth > 0 && place.is_symlink() {
                let reason = format!("{} is a link, and is not followed", place.display());
                return Err(io::Error::other(reason));
            }
            FileName::new(name).map_err(io::Error::other)?;
            place.push(name);
        }
        Ok(place)
    }

    /// Returns the metadata of whatever has this path now.
    pub(super) fn find(&self, path: &str) -> io::Result<Metadata> {
        fs::symlink_metadata(self.locate(path)?)
    }

    /// The place of a path and what is there, provided that this is still what the walk has found
    /// `there`. A folder only has to be one: its times change with what is in it.
    fn check(
        &self,
        path: &str,
        there: Option<&Entry>,
    ) -> Result<(PathBuf, Option<Metadata>), Error> {
        let place = self.locate(path).map_err(|error| self.error(path, error))?;
        match (fs::symlink_metadata(&place), there) {
            (Err(error), _) if error.kind() == io::ErrorKind::NotFound => Ok((place, None)),
            (Err(error), _) => Err(self.error(path, error)),
            (Ok(found), Some(there))
                if there.is_still(&found) || (there.kind == Kind::Folder && found.is_dir()) =>
            {
                Ok((place, Some(found)))
            }
            (Ok(_), None) if !is_listed(&place) => Err(collision()),
            (Ok(_), _) => Err(changed_meanwhile()),
        }
    }

    /// Returns the content of a file, a link or a folder's marker, with its present time and mode.
    pub(super) fn content(&self, path: &str, kind: Kind) -> Result<(Content, TimeAndMode), Error> {
        let failed = |error| self.error(path, error);
        let place = self.locate(path).map_err(failed)?;
        let now = Entry::of_local(&fs::symlink_metadata(&place).map_err(failed)?);
        let Some(now) = now.filter(|now| now.kind == kind) else {
            let reason = "it has become another kind of file since the command began";
            return Err(Error::Conflict(reason.to_owned()));
        };
        let content = match kind {
            Kind::File => Content::from_file(&place)?,
            Kind::Folder => Content::from_bytes(""),
            Kind::Link => Content::from_bytes(
                fs::read_link(place).map_err(failed)?.into_os_string().into_vec(),
            ),
        };
        Ok((content, now.time_and_mode))
    }

    /// Creates a folder that is no more open than `mode`, except to its owner.
    pub(super) fn create_folder(&self, path: &str, mode: Option<u32>) -> Result<(), Error> {
        let failed = |error| self.error(path, hint_at_name(error));
        let place = if path.is_empty() {
            let top: PathBuf = self.dir.components().collect();
            top.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
            top
        } else {
            self.locate(path).map_err(failed)?
        };
        match DirBuilder::new().mode(mode.unwrap_or(0o777) | OWNER).create(&place) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created.map_err(failed),
        }
        // Somebody else may have made the same folder meanwhile.
        match self.find(path).map_err(failed)? {
            _ if !path.is_empty() && !is_listed(&place) => Err(collision()),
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
    pub(super) fn restrict(&self, path: &str, mode: u32) -> Result<(), Error> {
        let (place, Some(found)) = self.check(path, Some(&Entry::IMPLIED))? else { return Ok(()) };
        let excess = found.mode() & !mode & 0o077;
        let is_exposed = excess & 0o005 != 0 && found.uid() != geteuid().as_raw();
        if excess != 0
            && let Err(error) = set_mode(&place, found.mode() & !excess)
            && is_exposed
        {
            let reason = format!("it cannot be made as private as its source: {error}");
            return Err(self.error(path, io::Error::new(error.kind(), reason)));
        }
        Ok(())
    }

    /// Lets the owner write to a folder until [`restore_mode`](Self::restore_mode) is called. If
    /// that fails, so do the changes in it, which say why.
    pub(super) fn make_writable(&self, path: &str) {
        if let Ok((place, Some(found))) = self.check(path, Some(&Entry::IMPLIED))
            && found.mode() & OWNER != OWNER
            && set_mode(&place, found.mode() | OWNER).is_ok()
        {
            self.opened.borrow_mut().insert(path.to_owned(), found.mode());
        }
    }

    /// Gives a folder that was made writable its old mode again, if it still exists.
    pub(super) fn restore_mode(&self, path: &str) -> Result<(), Error> {
        let Some(mode) = self.opened.borrow_mut().remove(path) else { return Ok(()) };
        let Ok((place, Some(_))) = self.check(path, Some(&Entry::IMPLIED)) else { return Ok(()) };
        set_mode(&place, mode).map_err(|error| self.error(path, error))
    }

    /// Writes a file in the place of what was `there`. It gets the stored time and mode if it is to
    /// `preserve` them; otherwise a new one is still no more open than the stored one. Returns
    /// whether the file system has taken these attributes.
    pub(super) async fn write_file(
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
        let mut file = Destination::create(place, old, default_mode).map_err(failed)?;
        // Whether this has worked is seen below: some file systems refuse, and others ignore it.
        let _ = time_and_mode.set_mode_of(file.file());
        copy(download, file.file(), |_| {}).await?.map_err(failed)?;
        let has_time = time_and_mode.set_time_of(file.file()).is_ok();
        file.file().sync_all().map_err(failed)?;
        let (place, found) = self.check(path, there)?;
        file.rename(found.is_some()).map_err(|error| self.not_created(path, error))?;
        Ok(has_time && time_and_mode.has_mode_of(&fs::symlink_metadata(place).map_err(failed)?))
    }

    /// Makes a link in the place of what was `there`. Its target may be any, because nothing here
    /// follows it.
    pub(super) async fn write_link(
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
        let target = OsStr::from_bytes(&target);
        let (place, found) = self.check(path, there)?;
        let made = match found {
            None => symlink(target, &place),
            Some(_) => temporary_name()
                .make_in(destination::folder_of(&place), |name| symlink(target, name))
                .and_then(|link| Ok(link.into_temp_path().persist(&place)?)),
        };
        made.map_err(|error| self.not_created(path, error))?;
        Ok(TimeAndMode::new(download.modified().filter(|_| preserve), None)
            .apply_to(&place)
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
    pub(super) fn set_time_and_mode(
        &self,
        path: &str,
        time_and_mode: TimeAndMode,
        there: &Entry,
    ) -> Result<(TimeAndMode, bool), Error> {
        let (place, Some(_)) = self.check(path, Some(there))? else {
            return Err(changed_meanwhile());
        };
        let is_taken = match time_and_mode.apply_to(&place) {
            Ok(()) => true,
            Err(error) if is_refusal(&error) => false,
            Err(error) => return Err(self.error(path, error)),
        };
        let found = fs::symlink_metadata(place).map_err(|error| self.error(path, error))?;
        Ok((TimeAndMode::of_local(&found), is_taken && time_and_mode.has_mode_of(&found)))
    }

    /// Deletes a file, a link or an empty folder, if it is still what was `there`.
    pub(super) fn delete(&self, path: &str, there: &Entry) -> Result<(), Error> {
        let (place, Some(found)) = self.check(path, Some(there))? else { return Ok(()) };
        match if found.is_dir() { fs::remove_dir(place) } else { fs::remove_file(place) } {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                Err(changed_meanwhile())
            }
            deleted => deleted.map_err(|error| self.error(path, error)),
        }
    }

    /// Makes the file system list a file as this path spells it. That takes two steps, because to
    /// rename a file to another of its own names does nothing.
    pub(super) fn respell(&self, path: &str) -> Result<(), Error> {
        let respell = || {
            let (folder, place) = (self.locate(split(path).0)?, self.locate(path)?);
            let mut names = temporary_name();
            let names = names.rand_bytes(16).disable_cleanup(true);
            let aside = names.make_in(folder, |name| fs::rename(&place, name))?;
            fs::rename(aside.path(), &place)
        };
        respell().map_err(|error| self.error(path, error))
    }
}

fn temporary_name() -> tempfile::Builder<'static, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(TEMPORARY_PREFIX);
    builder
}

/// Whether the folder of a file lists it under exactly this name.
fn is_listed(place: &Path) -> bool {
    let mut children = fs::read_dir(destination::folder_of(place)).into_iter().flatten().flatten();
    children.any(|child| Some(&*child.file_name()) == place.file_name())
}

fn collision() -> Error {
    let reason = "the file system takes this name for that of another file in the same folder, as \
                  when it ignores case; rename one of the two";
    Error::Conflict(reason.to_owned())
}

fn set_mode(place: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(place, Permissions::from_mode(mode & 0o7777))
}

/// Whether a file system has no such attribute, or does not let this user set it.
fn is_refusal(error: &io::Error) -> bool {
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
