//! Implements [`FileSystem`] with the calls of the operating system.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use jangada_client::{Content, Error};
use jangada_files::Timestamp;
use rustix::fs::{AtFlags, CWD, utimensat};
use rustix::process::geteuid;

use super::destination::{Destination, MODE_BITS, NANOS, TEMPORARY_PREFIX, folder_of, timestamps};
use super::{Child, FileSystem, Kind, Metadata, NewFile};

/// The file system of this machine.
pub struct RealFileSystem;

impl FileSystem for RealFileSystem {
    fn user(&self) -> u32 {
        geteuid().as_raw()
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        fs::metadata(path).map(Metadata::from)
    }

    fn symlink_metadata(&self, path: &Path) -> io::Result<Metadata> {
        fs::symlink_metadata(path).map(Metadata::from)
    }

    fn children(&self, folder: &Path) -> io::Result<Vec<Child>> {
        let child = |entry: fs::DirEntry| Child {
            name: entry.file_name(),
            is_dir: entry.file_type().is_ok_and(|kind| kind.is_dir()),
            metadata: entry.metadata().map(Metadata::from),
        };
        fs::read_dir(folder)?.map(|entry| entry.map(child)).collect()
    }

    fn is_listed(&self, path: &Path) -> bool {
        let Ok(children) = fs::read_dir(folder_of(path)) else { return false };
        children.flatten().any(|child| Some(&*child.file_name()) == path.file_name())
    }

    fn content(&self, path: &Path) -> Result<Content, Error> {
        Content::from_file(path)
    }

    fn read_link(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(fs::read_link(path)?.into_os_string().into_vec())
    }

    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        DirBuilder::new().mode(mode).create(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn create_file(
        &self,
        path: PathBuf,
        old: Option<&Metadata>,
        default_mode: Option<u32>,
    ) -> io::Result<Box<dyn NewFile + '_>> {
        Ok(Box::new(Destination::create(path, old, default_mode)?))
    }

    fn create_link(&self, path: &Path, target: &[u8], replace: bool) -> io::Result<()> {
        let target = OsStr::from_bytes(target);
        if !replace {
            return symlink(target, path);
        }

        // `symlink` cannot overwrite, so create the link under a temporary name and rename it.
        let link = temporary_name().make_in(folder_of(path), |name| symlink(target, name))?;
        Ok(link.into_temp_path().persist(path)?)
    }

    fn set_mode(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::set_permissions(path, Permissions::from_mode(mode))
    }

    fn set_time(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        Ok(utimensat(CWD, path, &timestamps(time), AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Renames the file to a temporary name, and from there to `path`. A direct rename, such as
    /// from `A.TXT` to `a.txt`, would do nothing on a case-insensitive file system.
    fn respell(&self, path: &Path) -> io::Result<()> {
        // Disable the cleanup, which would delete the user's file if the second rename failed.
        let mut builder = temporary_name();
        builder.rand_bytes(16).disable_cleanup(true);
        let temporary = builder.make_in(folder_of(path), |name| fs::rename(path, name))?;
        fs::rename(temporary.path(), path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }
}

impl From<fs::Metadata> for Metadata {
    fn from(found: fs::Metadata) -> Self {
        let kind = match found.file_type() {
            kind if kind.is_dir() => Some(Kind::Folder),
            kind if kind.is_file() => Some(Kind::File),
            kind if kind.is_symlink() => Some(Kind::Link),
            _ => None,
        };
        let nanos = found.mtime().saturating_mul(NANOS).saturating_add(found.mtime_nsec());
        Self {
            kind,
            size: found.len(),
            mode: found.mode() & MODE_BITS,
            modified: Timestamp::from_nanos(nanos),
            changed: (found.ctime(), found.ctime_nsec()),
            inode: found.ino(),
            links: found.nlink(),
            user: found.uid(),
            group: found.gid(),
        }
    }
}

fn temporary_name() -> tempfile::Builder<'static, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(TEMPORARY_PREFIX);
    builder
}
