//! A [`DataPath`] locates a data directory, or a file in one: it is a path on a [`Volume`]. The
//! functions of [`DataDir`](super::DataDir) that take an operating system path delegate to methods
//! of this type, so that a simulation can run the same code on a volume of its own.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::FILE_OPTIONS;
use super::volume::{Access, Metadata, SystemVolume, Volume, VolumeFile};
use crate::segments::Options;

/// A path on a volume.
#[derive(Clone)]
pub struct DataPath {
    pub(super) volume: Arc<dyn Volume>,
    pub(super) path: PathBuf,
    /// The limits of a log that is created or opened here.
    pub(super) options: Options,
    /// Set only in a simulation.
    pub(super) simulator: Option<Arc<dyn Simulator>>,
}

/// Replaces the disk thread and the random numbers of a data directory in a simulation, where the
/// seed must determine both.
pub trait Simulator: Send + Sync {
    /// Returns a random salt for a new log. The salt is an input to the checksums of the log's
    /// records.
    fn salt(&self) -> u32;

    /// Schedules a job to run later, as the disk thread would. At most one job is pending.
    fn start(&self, job: DiskJob);

    /// Runs the pending job now, if there is one.
    fn finish(&self);
}

/// Writes and syncs one batch of the log. The argument is how long the batch took in virtual time.
pub type DiskJob = Box<dyn FnOnce(Duration) + Send>;

impl DataPath {
    /// Returns a path on the real file system of the operating system.
    pub fn real(path: &Path) -> Self {
        Self::on(Arc::new(SystemVolume), path)
    }

    /// Returns a path on this volume.
    pub fn on(volume: Arc<dyn Volume>, path: &Path) -> Self {
        Self { volume, path: path.to_owned(), options: FILE_OPTIONS, simulator: None }
    }

    /// Makes a directory at this path use `simulator` instead of a disk thread, and scales its log
    /// down to segments and packs of this size.
    pub fn simulated(self, simulator: Arc<dyn Simulator>, segment_bytes: u64) -> Self {
        let options = Options { segment_bytes, pack_bytes: segment_bytes, ..Options::default() };
        Self { options, simulator: Some(simulator), ..self }
    }

    /// Returns the free bytes and the total bytes of the disk, or `None` if they are unknown.
    pub fn space(&self) -> Option<(u64, u64)> {
        self.volume.space(&self.path)
    }

    /// Reads the whole file as text.
    pub fn read_to_string(&self) -> io::Result<String> {
        io::read_to_string(&self.read()?[..])
    }

    /// Replaces the file atomically and durably, by renaming a temporary file with the extension
    /// `new`.
    pub fn replace(&self, text: &str) -> io::Result<()> {
        self.replace_with_bytes(text.as_bytes())
    }

    /// Does the same as [`replace`](Self::replace) with any bytes.
    pub fn replace_with_bytes(&self, bytes: &[u8]) -> io::Result<()> {
        let new = self.path.with_extension("new");
        let file = self.volume.open(&new, Access::Create)?;
        file.write_at(0, bytes)?;
        file.sync_all()?;
        self.volume.rename(&new, &self.path)?;
        self.parent().sync_dir()
    }

    /// Returns the path on its volume.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the file or subdirectory `name` in this directory.
    pub fn join(&self, name: impl AsRef<Path>) -> Self {
        self.with_path(self.path.join(name))
    }

    /// Returns the parent directory, or `.` if the path names none.
    pub(super) fn parent(&self) -> Self {
        let parent = self.path.parent().filter(|it| !it.as_os_str().is_empty());
        self.with_path(parent.unwrap_or(Path::new(".")).to_owned())
    }

    /// Returns another path on the same volume, with the same options and simulator.
    pub(super) fn with_path(&self, path: PathBuf) -> Self {
        Self {
            volume: self.volume.clone(),
            path,
            options: self.options,
            simulator: self.simulator.clone(),
        }
    }

    /// Opens the file.
    pub fn open_file(&self, access: Access) -> io::Result<Box<dyn VolumeFile>> {
        self.volume.open(&self.path, access)
    }

    /// Reads the whole file.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        const BLOCK: usize = 64 << 10;
        // Read until the end instead of asking for the size. The size would be looked up by path,
        // and another file may have replaced this one since it was opened.
        let file = self.open_file(Access::Read)?;
        let mut bytes = Vec::new();
        let mut block = Vec::new();
        loop {
            file.read_at(bytes.len() as u64, BLOCK, &mut block)?;
            if block.is_empty() {
                return Ok(bytes);
            }
            bytes.append(&mut block);
        }
    }

    /// Describes what is at the path, following links.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.volume.metadata(&self.path)
    }

    pub(super) fn exists(&self) -> bool {
        self.metadata().is_ok()
    }

    pub(super) fn is_dir(&self) -> bool {
        self.metadata().is_ok_and(|it| it.is_dir)
    }

    pub(super) fn read_dir(&self) -> io::Result<Vec<PathBuf>> {
        self.volume.read_dir(&self.path)
    }

    /// Creates the directory, unless it exists.
    pub fn ensure_dir(&self) -> io::Result<()> {
        match self.volume.create_dir(&self.path) {
            Err(_) if self.is_dir() => Ok(()),
            result => result,
        }
    }

    /// Renames a file or subdirectory of this directory.
    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.volume.rename(&self.path.join(from), &self.path.join(to))
    }

    /// Removes the file, if it exists.
    pub fn remove_file(&self) -> io::Result<()> {
        self.volume.remove_file(&self.path).or_else(ignore_not_found)
    }

    /// Removes the directory with everything in it, if it exists.
    pub(super) fn remove_dir_all(&self) -> io::Result<()> {
        self.volume.remove_dir_all(&self.path).or_else(ignore_not_found)
    }

    /// Fsyncs the directory, which makes the creation, renaming and removal of its files durable.
    pub fn sync_dir(&self) -> io::Result<()> {
        self.open_file(Access::Read)?.sync_all()
    }
}

/// Treats a missing file as success, and returns any other error.
fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
