//! This module salvages a data directory: it copies what can be read of it into a new one, whose
//! server is the only member of a new cluster. The old directory is not changed.

use std::cell::RefCell;
use std::rc::Rc;

use jangada_raft::{PersistentState, ServerId};
use uuid::Uuid;

use super::creation::{create_directory, create_log};
use super::disk::{InlineDisk, ReadOnlyDisk};
use super::identity_file::{self, Founders, Levels};
use super::reader::Reader;
use super::{DataDirError, DataPath, ExpectedIdentity, LOG, NEW_LOG, node_files};
use crate::identity::Identity;
use crate::salvage::{
    DiskLosses, Salvage, SalvageError, copy_to_new_cluster, flush_log, salvaged_state,
};
use crate::segments::{CorrectedDisk, LostEntries, Options, SegmentLog, Tolerance};
use crate::{Storage, StorageError};

/// What the old directory of a salvage recorded about its cluster.
pub struct FormerCluster {
    /// The members in its last configuration.
    pub members: Vec<ServerId>,
    /// The directory's record of how the cluster was bootstrapped.
    pub charter: Option<String>,
}

impl DataPath {
    /// Salvages the data directory at this path into a new one at `new`. This implements
    /// [`DataDir::salvage`](super::DataDir::salvage).
    ///
    /// `cluster` is the UUID of the new cluster, and `tolerance` says which kinds of data loss are
    /// acceptable. If any data was lost, `repair` is called with the new storage, to make the
    /// server able to start without that data.
    pub fn salvage(
        &self,
        new: &Self,
        cluster: Uuid,
        tolerance: Tolerance,
        repair: impl FnOnce(&mut dyn Storage, &DiskLosses) -> Result<(), StorageError>,
    ) -> Result<(Salvage, FormerCluster), DataDirError> {
        // Take only a read lock, because a failing disk has often been remounted read-only.
        let old_identity = self.identify(ExpectedIdentity::default())?;
        let _lock = self.volume.lock_to_read(&self.path)?;
        let old = open_to_salvage(self, old_identity, tolerance)?;

        self.check_salvage_target(new, old_identity.cluster, cluster)?;

        // The new directory has the same server as its only initial member.
        let identity = Identity { cluster, ..old_identity };
        // The charter is the directory's record of how the cluster was bootstrapped. The value
        // `salvaged TERM` tells the server that it has yet to bootstrap the new cluster, which
        // begins in `TERM`. A server whose term is already higher knows that the new cluster has
        // started, and ignores the value.
        let first_term = old.log.load().persistent.current_term.0 + 1;
        let charter = Some(format!("salvaged {first_term}"));
        let servers = vec![old_identity.server];
        let founders = Founders { servers, unanimous: false, charter };
        // Keep the old directory's feature level, because the data is the same.
        let levels = Levels { founding: None, ..identity_file::levels(self)? };

        let old_charter = identity_file::founders(self)?.charter;
        let former = FormerCluster { members: last_members(&old.log), charter: old_charter };

        // Create the new directory. The callback copies the log and, for a custom state machine,
        // the files that it keeps beside the log (`node_files`).
        let salvage = create_directory(new, &identity, &founders, levels, self.machine()?, || {
            create_log(new, &identity, &salvaged_state(&old.log))?;
            let folder = new.join(NEW_LOG);
            let copied = copy_log(&folder, &old, &old_identity, cluster, repair);

            let failed = |error: SalvageError| DataDirError::SalvageFailed {
                path: self.path.clone(),
                error: error.to_string(),
            };
            let result: Result<Salvage, DataDirError> = copied.map_err(failed).and_then(|report| {
                node_files::copy(self, new, report.last.index)?;
                Ok(report)
            });

            if result.is_err() {
                // Remove an incomplete copy, which would only take up space.
                node_files::remove(new);
                let _ = folder.remove_dir_all();
            }
            result
        })?;
        Ok((salvage, former))
    }

    /// Checks that the new cluster shares neither its directory nor its UUID with the old one.
    fn check_salvage_target(
        &self,
        new: &Self,
        old_cluster: Uuid,
        new_cluster: Uuid,
    ) -> Result<(), DataDirError> {
        let needs_its_own = |what: &str| {
            let error = format!("the new cluster needs a {what} of its own");
            Err(DataDirError::SalvageFailed { path: self.path.clone(), error })
        };

        // The new directory must differ from the old one. Without this check, locking the new
        // directory would fail on this process's own read lock, and the error would blame another
        // process.
        if self.volume.is_same(&self.path, &new.path) {
            return needs_its_own("directory");
        }

        // The new cluster must have a new UUID. With the old UUID, a majority of the old members
        // could come back, elect a leader, and make this server delete what the new cluster has
        // written.
        if new_cluster == old_cluster {
            return needs_its_own("uuid");
        }
        Ok(())
    }
}

/// Returns the members of the latest configuration in the log, or else in the snapshot.
fn last_members(log: &dyn Storage) -> Vec<ServerId> {
    let PersistentState { log, snapshot, .. } = log.load().persistent;
    let in_log = log.iter().rev().find_map(|entry| entry.configuration.as_deref());
    in_log.unwrap_or(&snapshot.configuration).members()
}

/// The log of a directory that is to be salvaged. Nothing is written to it.
pub(super) struct OldLog {
    pub(super) log: SegmentLog<CorrectedDisk<ReadOnlyDisk>>,
    /// The entries after the snapshot that could not be read.
    pub(super) lost_entries: LostEntries,
    /// Which kinds of data loss the salvage accepts.
    tolerance: Tolerance,
}

impl OldLog {
    /// Opens the log, after correcting in memory whatever corruption can be corrected.
    pub(super) fn open(
        reader: Reader,
        identity: Identity,
        options: Options,
        tolerance: Tolerance,
    ) -> Result<Self, StorageError> {
        let mut disk = CorrectedDisk::new(ReadOnlyDisk(reader));
        disk.correct_log(&identity, &options);
        disk.correct_packs(&identity);

        let (log, lost_entries) = SegmentLog::open_to_salvage(disk, identity, options, tolerance)?;
        Ok(Self { log, lost_entries, tolerance })
    }
}

/// Opens the log of the data directory `data` for a salvage, and converts any error to a
/// `DataDirError`.
fn open_to_salvage(
    data: &DataPath,
    identity: Identity,
    tolerance: Tolerance,
) -> Result<OldLog, DataDirError> {
    let folder = data.join(LOG);
    if !folder.is_dir() {
        return Err(DataDirError::storage(&folder, identity, StorageError::NotFormatted));
    }
    OldLog::open(Reader::new(&folder), identity, data.options, tolerance).map_err(|error| {
        match error {
            StorageError::RecordLost { .. } => {
                let error = SalvageError::NeedsRecord(error).to_string();
                DataDirError::SalvageFailed { path: data.path.clone(), error }
            }
            error => DataDirError::storage(&folder, identity, error),
        }
    })
}

/// Copies a server's whole state to the new log in `folder`, which belongs to another cluster. If
/// data was lost, `repair` is called to make the server able to start without that data.
fn copy_log(
    folder: &DataPath,
    OldLog { log: old, lost_entries, tolerance }: &OldLog,
    old_identity: &Identity,
    cluster: Uuid,
    repair: impl FnOnce(&mut dyn Storage, &DiskLosses) -> Result<(), StorageError>,
) -> Result<Salvage, SalvageError> {
    let disk = InlineDisk::open(folder).map_err(StorageError::from)?;
    let mut log = SegmentLog::open(disk, Identity { cluster, ..*old_identity }, folder.options)?;
    let salvage = copy_to_new_cluster(old, &mut log, old_identity, cluster, *tolerance)?;
    // The copy treats an unreadable entry as the end of the log, so check that no read has failed.
    old.check_reads()?;

    let losses = DiskLosses { chunks: salvage.lost_chunks.clone(), entries: *lost_entries };
    if !losses.is_empty() {
        let mut log = Rc::new(RefCell::new(log));
        let repaired = repair(&mut log, &losses);
        repaired.map_err(|error| match error {
            // The server cannot do without a lost chunk. Report where that chunk was on the old
            // disk.
            StorageError::ChunkLost { chunk, .. } => {
                SalvageError::NeedsChunk(old.chunk_error(chunk))
            }
            error => error.into(),
        })?;
        flush_log(&mut log.borrow_mut())?;
    }
    Ok(salvage)
}
