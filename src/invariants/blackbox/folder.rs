//! The black box stores a recording as a *ring* of numbered files, of which the oldest is deleted
//! to make room. Its writer accesses them through the trait [`RingFolder`]. `PathBuf` implements it
//! with the files of the operating system, and a simulation with files in memory.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const SUFFIX: &str = ".box";

/// The folder of a recording.
pub trait RingFolder: Send {
    /// Creates the folder if it is missing. Returns the number and the size of each file, in order.
    fn open(&self) -> io::Result<Vec<(u64, u64)>>;

    /// Creates a file that does not exist yet.
    fn create(&self, number: u64) -> io::Result<Box<dyn RingFile>>;

    /// Removes a file.
    fn remove(&self, number: u64) -> io::Result<()>;
}

/// The file of a recording that is being written.
pub trait RingFile: Send {
    /// Writes these bytes at the end.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Cuts the file off at this size. Nothing is appended afterwards.
    fn truncate(&mut self, bytes: u64) -> io::Result<()>;
}

impl RingFolder for PathBuf {
    fn open(&self) -> io::Result<Vec<(u64, u64)>> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        builder.mode(0o700);
        builder.recursive(true).create(self)?;
        let files = files_in(self)?.into_iter();
        files.map(|(number, path)| Ok((number, fs::metadata(path)?.len()))).collect()
    }

    fn create(&self, number: u64) -> io::Result<Box<dyn RingFile>> {
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        options.mode(0o600);
        Ok(Box::new(options.write(true).create_new(true).open(path_of(self, number))?))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        fs::remove_file(path_of(self, number))
    }
}

impl RingFile for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn truncate(&mut self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes)
    }
}

fn path_of(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{number:08}{SUFFIX}"))
}

/// Returns the number and the path of each file of a recording, in the order of the numbers.
pub(super) fn files_in(folder: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let number = name.and_then(|name| name.strip_suffix(SUFFIX)).and_then(|it| it.parse().ok());
        if let Some(number) = number {
            files.push((number, path));
        }
    }
    files.sort_unstable();
    Ok(files)
}
