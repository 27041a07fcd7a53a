//! Writes one file from an archive to the local disk. Until the file is complete it is a *draft*,
//! with a temporary name. That name is derived from the file's UUID, so the next run can resume an
//! interrupted download.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use jangada_archive::internal::intact_extents;
use jangada_client::Error;
use jangada_files::ContentHash;
use jangada_files::internal::ArchivedFile;

use super::{form_of, name_of};
use crate::error::local_error;
use crate::file_system::attributes::TimeAndMode;
use crate::file_system::destination::{TEMPORARY_PREFIX, timestamps};
use crate::file_system::{FileSystem, Kind, RealFileSystem};
use crate::local::{MAX_TARGET, is_refusal};

/// A file or a link that is to be restored. All methods block.
pub(super) struct Target {
    path: PathBuf,
    /// The temporary name of the file.
    draft: PathBuf,
    kind: Kind,
    time_and_mode: TimeAndMode,
    size: u64,
    hash: ContentHash,
    /// The file's content as a list of *extents*: each is the hash of a chunk, and a byte range in
    /// that chunk.
    extents: Vec<(ContentHash, Range<usize>)>,
    /// Whether an existing local file may be changed.
    replace: bool,
    /// Whether the local file already had the right content, and only its time or mode was set.
    pub(super) is_repaired: bool,
}

impl Target {
    pub(super) fn new(dir: &Path, file: &ArchivedFile, replace: bool) -> Self {
        let path = dir.join(name_of(file));
        let (kind, time_and_mode) = form_of(file);
        let info = &file.details.info;
        let draft = path.with_file_name(format!("{TEMPORARY_PREFIX}{}", info.uuid));
        Self {
            path,
            draft,
            kind,
            time_and_mode,
            size: info.size,
            hash: info.hash,
            extents: file.extents.clone(),
            replace,
            is_repaired: false,
        }
    }

    /// Makes the last extent verifiable, given its content `bytes`.
    ///
    /// Local data is verified against the hash in each extent, which is the hash of a whole chunk.
    /// The last extent may cover only a part of its chunk, so it gets the hash of `bytes` instead.
    pub(super) fn set_last_extent(&mut self, bytes: &[u8]) {
        self.extents.pop();
        self.extents.push((blake3::hash(bytes).into(), 0..bytes.len()));
    }

    pub(super) fn error(&self, error: io::Error) -> Error {
        local_error(&self.path, error)
    }

    /// Returns whether the file must be written. If the content is right and `replace` is set,
    /// repairs a wrong time or mode in place. Fails if a local file is in the way.
    pub(super) fn repair_or_needs_write(&mut self) -> Result<bool, Error> {
        let Some(local_time_and_mode) = self.compare()? else { return Ok(true) };
        if self.replace && !self.time_and_mode.holds_for(local_time_and_mode) {
            let result = self.time_and_mode.apply_to(&RealFileSystem, &self.path);
            self.is_repaired = result.is_ok();
            ignore_unsupported(result).map_err(|error| self.error(error))?;
        }
        Ok(false)
    }

    /// Compares the local file with the archived file. Returns the local file's time and mode if
    /// the contents are equal, and `None` if the file has to be written. Fails if the path holds
    /// something that may not be replaced.
    pub(super) fn compare(&self) -> Result<Option<TimeAndMode>, Error> {
        let conflict = |why: &str| Err(Error::Conflict(why.to_owned()));
        if self.kind == Kind::Link && self.size > MAX_TARGET {
            return conflict("it is marked as a symbolic link, but its target is too long");
        }

        let found = match RealFileSystem.symlink_metadata(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found.map_err(|it| self.error(it))?,
        };
        let has_kind_and_size = found.kind == Some(self.kind) && found.size == self.size;
        if has_kind_and_size && self.has_content().unwrap_or(false) {
            return Ok(Some(TimeAndMode::of_local(&found)));
        }

        if found.is_dir() {
            conflict(
                "a local directory has the same name; restore this file separately to another \
                 place",
            )
        } else if self.replace {
            Ok(None)
        } else {
            conflict("it already exists with different content; --replace overwrites it")
        }
    }

    /// Returns whether the local file has the archived content.
    fn has_content(&self) -> io::Result<bool> {
        if self.kind == Kind::Link {
            return Ok(self.hash == blake3::hash(&RealFileSystem.read_link(&self.path)?).into());
        }
        let mut file = File::open(&self.path)?;
        if self.hash.is_known() {
            Ok(self.hash == blake3::Hasher::new().update_reader(file)?.finalize().into())
        } else {
            Ok(intact_extents(&mut file, &self.extents) == self.extents.len())
        }
    }

    fn open_draft(&self, truncate: bool) -> io::Result<File> {
        // If the archive has a mode for the file, only the owner can access the draft until
        // `finish` sets that mode. Otherwise the file gets the usual 0o666 minus the umask.
        let mode = if self.time_and_mode.mode().is_some() { 0o600 } else { 0o666 };
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(truncate);
        options.mode(mode).custom_flags(libc::O_NOFOLLOW).open(&self.draft)
    }

    /// Opens the draft, and truncates it after the leading extents that are intact. Returns the
    /// file, positioned at its end, and the number of those extents.
    pub(super) fn resume(&self) -> io::Result<(File, usize)> {
        let mut draft = self.open_draft(false)?;
        let intact_count = intact_extents(&mut draft, &self.extents);
        let end = self.extents[..intact_count].iter().map(|(_, range)| range.len() as u64).sum();
        draft.set_len(end)?;
        draft.seek(SeekFrom::Start(end))?;
        Ok((draft, intact_count))
    }

    /// Writes the whole file or link. Removes the draft if that fails.
    pub(super) fn write(&self, pieces: &[Bytes]) -> Result<(), Error> {
        let write = || {
            if self.kind == Kind::Link {
                RealFileSystem.create_link(&self.path, &pieces.concat(), self.replace)?;
                return ignore_unsupported(
                    self.time_and_mode.apply_to(&RealFileSystem, &self.path),
                );
            }
            let mut draft = self.open_draft(true)?;
            pieces.iter().try_for_each(|piece| draft.write_all(piece))?;
            self.finish(&draft)
        };

        let result = write();
        if result.is_err() {
            let _ = fs::remove_file(&self.draft);
        }
        result.map_err(|error| self.error(error))
    }

    /// Sets the mode and the time of a complete draft, and renames it into place.
    pub(super) fn finish(&self, draft: &File) -> io::Result<()> {
        // On a case-insensitive file system, another restored file may have taken the name
        // meanwhile.
        if !self.replace && fs::symlink_metadata(&self.path).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if let Some(mode) = self.time_and_mode.mode() {
            ignore_unsupported(draft.set_permissions(Permissions::from_mode(mode)))?;
        }
        if let Some(time) = self.time_and_mode.modified {
            ignore_unsupported(rustix::fs::futimens(draft, &timestamps(time)).map_err(Into::into))?;
        }
        fs::rename(&self.draft, &self.path)
    }
}

/// Ignores the error of a file system that cannot set a mode or a time, so that the content is
/// still restored.
fn ignore_unsupported(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if is_refusal(&error) { Ok(()) } else { Err(error) })
}
