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
        let mut children = fs::read_dir(folder_of(path)).into_iter().flatten().flatten();
        children.any(|child| Some(&*child.file_name()) == path.file_name())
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
        let link = temporary_name().make_in(folder_of(path), |name| symlink(target, name))?;
        Ok(link.into_temp_path().persist(path)?)
    }

    fn set_mode(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::set_permissions(path, Permissions::from_mode(mode))
    }

    fn set_time(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        Ok(utimensat(CWD, path, &timestamps(time), AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Goes through a temporary name, because renaming a file to another spelling of its own name
    /// does nothing.
    fn respell(&self, path: &Path) -> io::Result<()> {
        let mut names = temporary_name();
        let names = names.rand_bytes(16).disable_cleanup(true);
        let aside = names.make_in(folder_of(path), |name| fs::rename(path, name))?;
        fs::rename(aside.path(), path)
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
