//! Defines the local file system operations that a transfer needs. Commands use the real file
//! system, and the simulation uses an in-memory one.

pub(crate) mod attributes;
pub(crate) mod destination;
mod real;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use jangada_client::{Content, Error};
use jangada_files::Timestamp;

pub use self::destination::Destination;
pub use self::real::RealFileSystem;

/// A local file system.
pub trait FileSystem {
    /// The id of the user on whose behalf it is used.
    fn user(&self) -> u32;

    /// Describes a file, and follows links.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// Describes a file, or a link itself.
    fn symlink_metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// Lists a folder, in any order.
    fn children(&self, folder: &Path) -> io::Result<Vec<Child>>;

    /// Whether the folder of a file lists it under exactly this name.
    fn is_listed(&self, path: &Path) -> bool;

    /// Opens a file for an upload.
    fn content(&self, path: &Path) -> Result<Content, Error>;

    /// Returns the target of a link.
    fn read_link(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Creates a folder with this mode, less the umask.
    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()>;

    /// Creates a folder and those that lead to it, as far as they are missing.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates the file that is to get this path, in the place of the regular file `old`, if there
    /// is one. It gets the permissions of that, or else `default_mode` less the umask. Without a
    /// default it is private, and the caller sets its mode.
    fn create_file(
        &self,
        path: PathBuf,
        old: Option<&Metadata>,
        default_mode: Option<u32>,
    ) -> io::Result<Box<dyn NewFile + '_>>;

    /// Creates a symbolic link. Unless it is to `replace` something, it fails if the name is taken.
    fn create_link(&self, path: &Path, target: &[u8], replace: bool) -> io::Result<()>;

    /// Sets the permissions of a file or a folder.
    fn set_mode(&self, path: &Path, mode: u32) -> io::Result<()>;

    /// Sets the modification time of a file, a folder or a link, which is not followed.
    fn set_time(&self, path: &Path, time: Timestamp) -> io::Result<()>;

    /// Makes the folder of a file list it as this path spells it.
    fn respell(&self, path: &Path) -> io::Result<()>;

    /// Removes a file or a link.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a folder, which must be empty.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
}

/// A file that is being written. Nothing is left of it if it is dropped before it has its name.
pub trait NewFile: Write {
    /// Sets its permissions.
    fn set_mode(&mut self, mode: u32) -> io::Result<()>;

    /// Sets its modification time, which a later write changes again.
    fn set_time(&mut self, time: Timestamp) -> io::Result<()>;

    /// Waits until all that was written is on the disk.
    fn sync(&mut self) -> io::Result<()>;

    /// Gives the file its name. Unless it is to `replace` another, it fails if the name is taken,
    /// on the file systems that can tell that in the same step.
    fn rename(self: Box<Self>, replace: bool) -> io::Result<()>;
}

/// The kinds of things that are transferred.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A regular file.
    File,
    /// A directory, or its marker.
    Folder,
    /// A symbolic link.
    Link,
}

/// What `stat` says about a file.
#[derive(Clone, Copy, Debug)]
pub struct Metadata {
    /// A device, a pipe or a socket has no kind.
    pub kind: Option<Kind>,
    /// The size in bytes.
    pub size: u64,
    /// The permissions, at most `0o7777`.
    pub mode: u32,
    /// The modification time.
    pub modified: Timestamp,
    /// The time of the last change of any kind, in seconds and nanoseconds.
    pub changed: (i64, i64),
    /// The number of its inode.
    pub inode: u64,
    /// The number of its names.
    pub links: u64,
    /// The id of its owner.
    pub user: u32,
    /// The id of its group.
    pub group: u32,
}

/// An entry of a folder.
pub struct Child {
    /// Its name in the folder.
    pub name: OsString,
    /// The listing tells this even if the metadata cannot be read.
    pub is_dir: bool,
    /// For a link, this describes the link itself.
    pub metadata: io::Result<Metadata>,
}

impl Metadata {
    pub(crate) fn is_file(&self) -> bool {
        self.kind == Some(Kind::File)
    }

    pub(crate) fn is_dir(&self) -> bool {
        self.kind == Some(Kind::Folder)
    }

    pub(crate) fn is_symlink(&self) -> bool {
        self.kind == Some(Kind::Link)
    }
}
