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
    /// Returns the effective user ID with which files are accessed.
    fn user(&self) -> u32;

    /// Returns the metadata of a file. A symbolic link is followed.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// Returns the metadata of a file. A symbolic link is not followed.
    fn symlink_metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// Lists a folder, in any order.
    fn children(&self, folder: &Path) -> io::Result<Vec<Child>>;

    /// Returns whether the parent folder lists the file under exactly this name. For example, a
    /// case-insensitive file system finds `README` under the name `readme`, but does not list it
    /// so.
    fn is_listed(&self, path: &Path) -> bool;

    /// Opens a file for an upload.
    fn content(&self, path: &Path) -> Result<Content, Error>;

    /// Returns the target of a link.
    fn read_link(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Creates a folder with this mode, less the umask.
    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()>;

    /// Creates a folder and its missing parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates a file that appears at `path` only when `NewFile::rename` is called. `old` is the
    /// regular file that it will replace, if any.
    ///
    /// With a `default_mode`, the new file gets the permissions of `old`, or else `default_mode`
    /// minus the umask. Without one, the file is private, and the caller sets its mode.
    fn create_file(
        &self,
        path: PathBuf,
        old: Option<&Metadata>,
        default_mode: Option<u32>,
    ) -> io::Result<Box<dyn NewFile + '_>>;

    /// Creates a symbolic link. Fails if the name is taken, unless `replace` is set.
    fn create_link(&self, path: &Path, target: &[u8], replace: bool) -> io::Result<()>;

    /// Sets the permissions of a file or a folder.
    fn set_mode(&self, path: &Path, mode: u32) -> io::Result<()>;

    /// Sets the modification time of a file, a folder or a link, which is not followed.
    fn set_time(&self, path: &Path, time: Timestamp) -> io::Result<()>;

    /// Renames a file that a case-insensitive file system lists under another spelling, so that it
    /// has exactly the name in `path`.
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

    /// Flushes the file to disk, as `fsync` does.
    fn sync(&mut self) -> io::Result<()>;

    /// Gives the file its final name. Unless `replace` is set, this fails if the name is taken,
    /// provided that the file system can check that atomically.
    fn rename(self: Box<Self>, replace: bool) -> io::Result<()>;
}

/// The types of file that a transfer can copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A regular file.
    File,
    /// A local directory, or a folder in the file store. The latter is represented by its *marker*,
    /// an empty file whose name ends in `/`.
    Folder,
    /// A symbolic link.
    Link,
}

/// What `stat` says about a file.
#[derive(Clone, Copy, Debug)]
pub struct Metadata {
    /// The type of the file, or `None` for a device, a pipe or a socket.
    pub kind: Option<Kind>,
    /// The size in bytes.
    pub size: u64,
    /// The permissions, at most `0o7777`.
    pub mode: u32,
    /// The modification time.
    pub modified: Timestamp,
    /// The time of the last status change (ctime), in seconds and nanoseconds.
    pub changed: (i64, i64),
    /// The number of its inode.
    pub inode: u64,
    /// The number of hard links to it.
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
    /// Whether the entry is a directory. This is known even if the metadata cannot be read.
    pub is_dir: bool,
    /// The entry's metadata. A symbolic link is not followed.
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
