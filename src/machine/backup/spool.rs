//! A spool is an unnamed, append-only temporary file, for data that may be too large for memory.
//! The import of a backup uses a spool in two ways:
//!
//! - It collects the parts of the backup that have arrived so far.
//! - Before it replaces a state on disk, it saves the unread chunks of any snapshot that is still
//!   being read from the old state's files.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::{Read, Seek, SeekFrom, Write};
use std::rc::Rc;

use bytes::Bytes;
use jangada_engine::internal::{ExportedChunks, TemporaryFile};
use jangada_storage::MAX_CHUNK_BYTES;

use super::portable::Home;

/// An append-only temporary file. A clone shares the file, but sees only the bytes that had been
/// appended when it was made. So a clone can be read while the original keeps growing.
#[derive(Clone)]
pub(super) struct Spool {
    file: Rc<RefCell<Box<dyn TemporaryFile>>>,
    /// The number of bytes that this value sees. The shared file may be longer.
    length: u64,
}

impl Spool {
    /// Creates an empty spool on the same disk as the state machine's directory, `home.directory`.
    pub(super) fn new(home: &Home) -> Result<Self, String> {
        let file = (home.temporary_files)(&home.directory).map_err(failed)?;
        Ok(Self { file: Rc::new(RefCell::new(file)), length: 0 })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), String> {
        let mut file = self.file.borrow_mut();
        file.seek(SeekFrom::End(0)).map_err(failed)?;
        file.write_all(bytes).map_err(failed)?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    fn read(&self, offset: u64, length: usize) -> Result<Bytes, String> {
        let mut file = self.file.borrow_mut();
        let mut bytes = vec![0; length];
        file.seek(SeekFrom::Start(offset)).map_err(failed)?;
        file.read_exact(&mut bytes).map_err(failed)?;
        Ok(bytes.into())
    }

    /// Returns the contents in chunks of the maximum size.
    pub(super) fn into_chunks(self) -> impl Iterator<Item = Result<Bytes, String>> {
        let offsets = (0..self.length).step_by(MAX_CHUNK_BYTES);
        offsets.map(move |offset| {
            let length = (self.length - offset).min(MAX_CHUNK_BYTES as u64);
            self.read(offset, length as usize)
        })
    }

    /// Copies the remaining `chunks` into a new spool, and returns an iterator that reads the same
    /// chunks back from it. The files that the chunks came from can then be removed.
    pub(super) fn buffer(
        home: &Home,
        chunks: &mut ExportedChunks,
    ) -> Result<ExportedChunks, String> {
        let mut spool = Self::new(home)?;
        let mut extents = Vec::new();
        for chunk in chunks {
            let chunk = chunk?;
            extents.push((spool.length, chunk.len()));
            spool.append(&chunk)?;
        }
        Ok(Box::new(extents.into_iter().map(move |(offset, length)| spool.read(offset, length))))
    }
}

fn failed(error: impl Display) -> String {
    format!("cannot use a temporary file in the node's data directory: {error}")
}
