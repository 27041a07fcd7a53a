//! Copies modification times and permissions between stored and local files, and guesses content
//! types.

use std::io;
use std::path::Path;

use jangada_client::PutOptions;
use jangada_files::{Attributes, Timestamp};

use crate::file_system::{FileSystem, Metadata, NewFile};

/// The modification time and the permissions of a file. Each is `None` if it is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TimeAndMode {
    pub(crate) modified: Option<Timestamp>,
    mode: Option<u32>,
}

/// The mode bits that are copied for a file. Set-user-ID, set-group-ID and the sticky bit are left
/// out, because a server must not be able to set them on a client's files.
const PERMISSIONS: u32 = 0o777;
/// The sticky bit, which is copied for a folder. Without it, anyone who can write to the folder
/// could delete the files of other users.
const STICKY: u32 = 0o1000;

impl TimeAndMode {
    pub(crate) const NONE: Self = Self { modified: None, mode: None };

    /// Creates the time and mode of a file, keeping only the permission bits of `mode`.
    pub fn new(modified: Option<Timestamp>, mode: Option<u32>) -> Self {
        Self { modified, mode: mode.map(|mode| mode & PERMISSIONS) }
    }

    /// Creates the time and mode of a folder, keeping the permission bits and the sticky bit.
    pub(crate) fn of_folder(modified: Option<Timestamp>, mode: Option<u32>) -> Self {
        Self { modified, mode: mode.map(|mode| mode & (PERMISSIONS | STICKY)) }
    }

    /// Reads the time and the mode of a local file or folder. A link has no mode.
    pub fn of_local(file: &Metadata) -> Self {
        let modified = Some(file.modified);
        let mode = if file.is_symlink() { None } else { Some(file.mode) };
        if file.is_dir() { Self::of_folder(modified, mode) } else { Self::new(modified, mode) }
    }

    pub(crate) fn mode(self) -> Option<u32> {
        self.mode
    }

    /// Returns whether the local `file` has the same permission bits as `self`. Returns `true` if
    /// the mode in `self` is unknown.
    pub(crate) fn has_mode_of(self, file: &Metadata) -> bool {
        self.mode.is_none_or(|mode| (mode ^ file.mode) & PERMISSIONS == 0)
    }

    /// Fills in an unknown time or mode from `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self { modified: self.modified.or(other.modified), mode: self.mode.or(other.mode) }
    }

    /// Returns whether `other` has the same time and mode as `self`. An unknown time or mode in
    /// `self` matches any value.
    pub(crate) fn holds_for(self, other: Self) -> bool {
        self.or(other) == other
    }

    /// Returns `attributes` with this time and mode.
    pub fn added_to(self, mut attributes: Attributes) -> Attributes {
        attributes.modified = self.modified;
        attributes.mode = self.mode;
        attributes
    }

    /// Sets the mode of `file`, unless the mode is unknown.
    pub(crate) fn set_mode_of(self, file: &mut dyn NewFile) -> io::Result<()> {
        self.mode.map_or(Ok(()), |mode| file.set_mode(mode))
    }

    /// Sets the modification time of `file`, unless the time is unknown.
    pub(crate) fn set_time_of(self, file: &mut dyn NewFile) -> io::Result<()> {
        self.modified.map_or(Ok(()), |time| file.set_time(time))
    }

    /// Sets the time and the mode of a file, a folder or a link, which is not followed. A folder
    /// keeps its set-ID and sticky bits, which its owner has set for the users who share it.
    pub(crate) fn apply_to(self, files: &dyn FileSystem, path: &Path) -> io::Result<()> {
        let found = files.symlink_metadata(path)?;
        // 0o7000 covers set-user-ID, set-group-ID and the sticky bit.
        let kept_bits = if found.is_dir() { found.mode & 0o7000 } else { 0 };
        let current_mode = found.mode & (PERMISSIONS | kept_bits);

        // Set the mode if it differs. A link has no mode of its own.
        let mut mode_result = Ok(());
        if let Some(mode) = self.mode
            && !found.is_symlink()
            && (mode | kept_bits) != current_mode
        {
            mode_result = files.set_mode(path, mode | kept_bits);
        }

        // Set the time even if setting the mode failed: a file system without modes may have times.
        if let Some(time) = self.modified
            && time != found.modified
        {
            files.set_time(path, time)?;
        }
        mode_result
    }
}

/// Returns `options` with the content type that the extension of `name` suggests. No type is
/// guessed for a folder.
pub fn with_guessed_type(mut options: PutOptions, name: &str) -> PutOptions {
    let guess = mime_guess::from_path(name).first_raw().filter(|_| !name.ends_with('/'));
    options.guessed_type = guess.map(str::to_owned);
    options
}
