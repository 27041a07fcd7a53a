//! Parses the flags that set a stored file's attributes, and carries modification times and
//! permissions between stored and local files.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use clap::Args;
use jangada::client::PutOptions;
use jangada::files::{Attributes, Timestamp};
use jangada_client::internal::api::attributes::parse_type;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, futimens, utimensat};

use super::Failure;

/// The attributes that a user gives.
#[derive(Args)]
pub(super) struct AttributeArguments {
    /// The media type, such as `text/plain`; without it, `put` guesses one from the name
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_type)]
    content_type: Option<String>,
    /// User metadata, up to 2 KiB in all; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_meta)]
    meta: Vec<(String, String)>,
}

/// The time and the permissions of a file, as far as they are known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct TimeAndMode {
    pub(super) modified: Option<Timestamp>,
    mode: Option<u32>,
}

/// The bits of a mode that are copied. No server may hand out set-user-ID, set-group-ID or the
/// sticky bit of a file.
const PERMISSIONS: u32 = 0o777;
/// A folder keeps its sticky bit, without which it would be more open.
const STICKY: u32 = 0o1000;
const NANOS: i64 = 1_000_000_000;

impl AttributeArguments {
    pub(super) fn is_empty(&self) -> bool {
        self.content_type.is_none() && self.meta.is_empty()
    }

    /// Returns `attributes` with those that the user has given.
    pub(super) fn added_to(&self, mut attributes: Attributes) -> Attributes {
        attributes.content_type = self.content_type.clone().or(attributes.content_type);
        attributes.metadata.extend(self.meta.iter().cloned());
        attributes
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        let given = self.added_to(Attributes::default());
        if given.metadata.len() < self.meta.len() {
            return Err(Failure::Usage("--meta gives one name twice".to_owned()));
        }
        given.check().map_err(|refusal| Failure::Usage(refusal.to_string()))
    }
}

impl TimeAndMode {
    pub(super) const NONE: Self = Self { modified: None, mode: None };

    pub(super) fn new(modified: Option<Timestamp>, mode: Option<u32>) -> Self {
        Self { modified, mode: mode.map(|mode| mode & PERMISSIONS) }
    }

    pub(super) fn of_folder(modified: Option<Timestamp>, mode: Option<u32>) -> Self {
        Self { modified, mode: mode.map(|mode| mode & (PERMISSIONS | STICKY)) }
    }

    /// Reads the time and the mode of a local file or folder. A link has no mode.
    pub(super) fn of_local(file: &Metadata) -> Self {
        let nanos = file.mtime().saturating_mul(NANOS).saturating_add(file.mtime_nsec());
        let new = if file.is_dir() { Self::of_folder } else { Self::new };
        new(Some(Timestamp::from_nanos(nanos)), (!file.is_symlink()).then(|| file.mode()))
    }

    pub(super) fn mode(self) -> Option<u32> {
        self.mode
    }

    /// Whether a local file has this mode. Any file does if the mode is not known.
    pub(super) fn has_mode_of(self, file: &Metadata) -> bool {
        self.mode.is_none_or(|mode| (mode ^ file.mode()) & PERMISSIONS == 0)
    }

    /// Fills in an unknown time or mode from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self { modified: self.modified.or(other.modified), mode: self.mode.or(other.mode) }
    }

    /// Whether `other` has the same time and mode, as far as they are known here.
    pub(super) fn holds_for(self, other: Self) -> bool {
        self.or(other) == other
    }

    /// Returns `attributes` with this time and mode.
    pub(super) fn added_to(self, mut attributes: Attributes) -> Attributes {
        (attributes.modified, attributes.mode) = (self.modified, self.mode);
        attributes
    }

    pub(super) fn set_mode_of(self, file: &File) -> io::Result<()> {
        self.mode.map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode)))
    }

    pub(super) fn set_time_of(self, file: &File) -> io::Result<()> {
        self.times().map_or(Ok(()), |times| Ok(futimens(file, &times)?))
    }

    /// Sets the time and the mode of a file, a folder or a link, which is not followed. A folder
    /// keeps the bits for its group and the sticky one, which its owner has set for those who share
    /// it.
    pub(super) fn apply_to(self, path: &Path) -> io::Result<()> {
        let found = fs::symlink_metadata(path)?;
        let kept = if found.is_dir() { found.mode() & 0o7000 } else { 0 };
        let mode = self.mode.filter(|_| !found.is_symlink()).map(|mode| mode | kept);
        let mode = mode.filter(|mode| *mode != found.mode() & (PERMISSIONS | kept));
        let mode_set = mode.map(|mode| fs::set_permissions(path, Permissions::from_mode(mode)));
        // A file system without modes may still have times.
        if let Some(times) = self.times()
            && self.modified != Self::of_local(&found).modified
        {
            utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        mode_set.unwrap_or(Ok(()))
    }

    fn times(self) -> Option<Timestamps> {
        let nanos = self.modified?.nanos();
        let (tv_sec, tv_nsec) = (nanos.div_euclid(NANOS), nanos.rem_euclid(NANOS) as _);
        let last_access = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
        Some(Timestamps { last_access, last_modification: Timespec { tv_sec, tv_nsec } })
    }
}

/// Adds the type that the end of a name suggests.
pub(super) fn with_guessed_type(mut options: PutOptions, name: &str) -> PutOptions {
    let guess = mime_guess::from_path(name).first_raw().filter(|_| !name.ends_with('/'));
    options.guessed_type = guess.map(str::to_owned);
    options
}

fn parse_meta(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    Ok((jangada_text::trim(name).to_ascii_lowercase(), value.to_owned()))
}
