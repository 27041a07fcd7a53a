//! An inspection reads a data directory without starting a server or changing a file, and reports
//! its contents and any corruption. It also works while a server is using the directory.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

use jangada_raft::MachineName;
use jangada_raft::internal::prelude::*;

use super::reader::Reader;
use super::salvage::OldLog;
use super::{DataDirError, DataPath, ExpectedIdentity, Identity, LOG};
use crate::salvage::DiskLosses;
use crate::segments::{CorrectedDisk, LogDumpLine, LogSummary, Tolerance, summarize};
use crate::{Storage, StorageError};

/// The contents of a data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inspection {
    /// The identity of its server.
    pub identity: Identity,
    /// The contents of its log, as far as they can be read.
    pub summary: LogSummary,
    /// The corruption that was found, if any. It may prevent a server from starting.
    pub damage: Option<StorageError>,
    /// `Some` if a server is using the directory, with the server's process ID if that can be read.
    /// Data that the server is writing may then look torn, and files may disappear.
    pub in_use: Option<Option<u32>>,
}

/// Reads a data directory without changing it, and passes every record of the log to `on_line`, in
/// order. The whole log is read twice, and more often if it looks corrupted while a server is using
/// it.
///
/// # Errors
/// If there is no data directory, or it has another format.
pub fn inspect(path: &Path, on_line: impl FnMut(&LogDumpLine)) -> Result<Inspection, DataDirError> {
    DataPath::real(path).inspect(on_line)
}

impl DataPath {
    /// Inspects the data directory at this path. This implements the function [`inspect`].
    pub fn inspect(
        &self,
        mut on_line: impl FnMut(&LogDumpLine),
    ) -> Result<Inspection, DataDirError> {
        let identity = self.identify(ExpectedIdentity::default())?;
        let in_use = self.volume.holder(&self.path);
        let folder = self.join(LOG);
        if !folder.is_dir() {
            let summary = LogSummary::default();
            let damage = Some(StorageError::NotFormatted);
            return Ok(Inspection { identity, summary, damage, in_use });
        }

        let disk = Reader::read_only(&folder);
        let mut found = summarize(&disk, &identity, &self.options, &mut on_line);
        if in_use.is_some() {
            // A running server changes files during the inspection, which can look like corruption.
            found =
                confirm_corruption(found, || summarize(&disk, &identity, &self.options, |_| {}));
        }
        let (summary, damage) = found;
        Ok(Inspection { identity, summary, damage, in_use })
    }

    /// Returns whether a server of the file store can start from this directory, even if its log is
    /// corrupted.
    pub fn starts_despite_corruption(&self, identity: Identity) -> bool {
        // `admits` also accepts a directory that records no state machine, as in release 0.1.0.
        let is_file_store = self.machine().is_ok_and(|name| MachineName::FILES.admits(name));
        let mut disk = CorrectedDisk::new(Reader::read_only(&self.join(LOG)));
        is_file_store && disk.has_usable_log(&identity, &self.options)
    }

    /// Finds out what a salvage with this `tolerance` would lose, without changing anything.
    /// Returns the directory's storage, opened read-only, and the chunks and entries that cannot be
    /// read.
    ///
    /// # Errors
    /// If the log itself is so corrupted that it cannot be salvaged.
    pub fn find_losses(
        &self,
        identity: Identity,
        tolerance: Tolerance,
    ) -> Result<(impl Storage, DiskLosses), StorageError> {
        let reader = Reader::read_only(&self.join(LOG));
        let OldLog { log, lost_entries, .. } =
            OldLog::open(reader, identity, self.options, tolerance)?;
        let losses = DiskLosses { chunks: log.unreadable_chunks(), entries: lost_entries };
        Ok((Rc::new(RefCell::new(log)), losses))
    }
}

/// Repeats an inspection until it finds no corruption, or the same corruption twice in a row. Files
/// that a running server creates and removes during an inspection may look like corruption, but
/// only real corruption is the same the next time.
///
/// Each pair is the result of one inspection: its summary, and the corruption that it found. The
/// first argument is the first result, and the last result is returned.
fn confirm_corruption<T>(
    (mut summary, mut corruption): (T, Option<StorageError>),
    mut inspect_again: impl FnMut() -> (T, Option<StorageError>),
) -> (T, Option<StorageError>) {
    while corruption.is_some() {
        let (new_summary, new_corruption) = inspect_again();
        let is_confirmed = new_corruption == corruption;
        summary = new_summary;
        corruption = new_corruption;
        if is_confirmed {
            break;
        }
    }
    (summary, corruption)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FileId;

    #[test]
    fn transient_corruption_is_ignored() {
        let cut = |bytes| Some(StorageError::Truncated { file: FileId::Log(1), bytes });
        let found = |seen: &[Option<StorageError>]| {
            let mut seen = seen.iter().map(|damage| ((), damage.clone()));
            let first = seen.next().unwrap();
            confirm_corruption(first, || seen.next().unwrap()).1
        };
        assert_eq!(found(&[None]), None);
        assert_eq!(found(&[cut(1), cut(2), None]), None);
        assert_eq!(found(&[cut(1), cut(2), cut(2)]), cut(2));
    }
}
