//! Stores a server's black box on its simulated drive, where it competes with the log for space.
//! The black box is a ring of files, each named by its number.

use std::io;
use std::path::PathBuf;

use jangada_invariants::internal::{RingFile, RingFolder};
use jangada_storage::internal::{Access, Volume, VolumeFile};

use super::Mount;

/// The directory of a black box.
pub(super) struct Recording {
    pub(super) mount: Mount,
    pub(super) folder: PathBuf,
}

/// An open file of the black box.
struct Appender {
    file: Box<dyn VolumeFile>,
    /// The offset at which the next bytes are appended.
    end: u64,
}

impl Recording {
    fn path_of(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number:08}"))
    }
}

impl RingFolder for Recording {
    /// Creates the folder if it is missing. Returns the number and the size of each file.
    fn open(&self) -> io::Result<Vec<(u64, u64)>> {
        let Ok(names) = self.mount.read_dir(&self.folder) else {
            self.mount.create_dir(&self.folder)?;
            return Ok(Vec::new());
        };
        let numbers = names.iter().filter_map(|name| name.to_str()?.parse().ok());
        numbers
            .map(|number| Ok((number, self.mount.metadata(&self.path_of(number))?.bytes)))
            .collect()
    }

    fn create(&self, number: u64) -> io::Result<Box<dyn RingFile>> {
        let file = self.mount.open(&self.path_of(number), Access::CreateNew)?;
        Ok(Box::new(Appender { file, end: 0 }))
    }

    fn remove(&self, number: u64) -> io::Result<()> {
        self.mount.remove_file(&self.path_of(number))
    }
}

impl RingFile for Appender {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(self.end, bytes)?;
        self.end += bytes.len() as u64;
        Ok(())
    }

    fn truncate(&mut self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }
}
