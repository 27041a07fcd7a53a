//! A [`ServerDisk`] is the disk of one server in a sandbox: either plain memory, or the segment log
//! on a simulated disk. The sandbox's supervisor owns the disk, so that it outlives crashes of the
//! server. The supervisor also uses it to inject disk faults.

use std::cell::RefCell;
use std::rc::Rc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Entries, Index, PersistentState, Position, ServerId, Term, Time};
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

use super::corruption::{can_corrupt, corrupt};
use super::salvage::{
    Salvage, SalvageError, copy_to_new_cluster, force_new_cluster, salvaged_state,
};
use super::segments::{Options, SegmentLog, Tolerance};
use super::simulated::{Faults, SimulatedDisk};
use super::{DiskFault, DiskFiles, DiskKind, DiskSpeed, MemoryDisk, Storage, StorageError};
use crate::disk::DiskUsage;
use crate::identity::Identity;

/// The disk of one server in a sandbox, which outlives crashes of that server.
pub enum ServerDisk {
    /// Plain memory, with the cluster and the server that it belongs to.
    Memory(MemoryDisk, Identity),
    /// The segment log on a disk that can have faults.
    Simulated(Box<Simulated>),
}

/// A simulated disk and the log on it.
pub struct Simulated {
    pub(super) disk: SimulatedDisk,
    pub(super) identity: Identity,
    /// The state that the disk was formatted with.
    founding: PersistentState,
    /// The log that the server writes to or, while the server is down, would start from.
    log: Opened,
}

/// An open log, or the reason why a server cannot start from it.
type Opened = Result<Rc<RefCell<SegmentLog<SimulatedDisk>>>, StorageError>;

/// Why an operation on a disk is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerDiskError {
    /// The disk is plain memory.
    Memory,
    /// There is nothing on the disk whose corruption recovery would notice.
    NothingToCorrupt,
    /// The operation is possible only while the server is down.
    Running,
    /// The disk is intact: its server can start.
    Sound,
}

impl ServerDisk {
    /// Creates the disk of a new server, and formats it with the state `founding`. That is the
    /// state of an initial member of the cluster, or of a server that joins it.
    pub fn new(
        kind: DiskKind,
        identity: Identity,
        founding: PersistentState,
        rng: ChaCha8Rng,
    ) -> Self {
        match kind {
            DiskKind::Memory => Self::Memory(MemoryDisk::new(&founding), identity),
            DiskKind::Simulated => {
                let disk = SimulatedDisk::new(rng);
                // This is a placeholder, because `format` needs the complete `Simulated`.
                let log = Err(StorageError::NotFormatted);
                let mut simulated = Simulated { disk, identity, founding, log };
                simulated.log = simulated.format();
                Self::Simulated(Box::new(simulated))
            }
        }
    }

    /// Returns whether the server could start from this disk as a member of `cluster`.
    pub fn is_usable_in(&self, cluster: Uuid) -> bool {
        match self {
            Self::Memory(_, identity) => identity.cluster == cluster,
            Self::Simulated(simulated) => {
                simulated.identity.cluster == cluster
                    && simulated.with_log(|log| log.verify_chunks().is_ok())
            }
        }
    }

    /// Erases and formats the disk, so that its server can join `cluster` with an empty log. That
    /// may be the server's own cluster, or a new one. The server neither votes nor acknowledges
    /// anything until it has recovered from a quorum.
    ///
    /// # Errors
    /// If the server is `running`, or the disk is [usable](Self::is_usable_in) in that cluster.
    /// Nothing is changed then.
    pub fn reformat(&mut self, cluster: Uuid, running: bool) -> Result<(), ServerDiskError> {
        if running {
            return Err(ServerDiskError::Running);
        }
        if self.is_usable_in(cluster) {
            return Err(ServerDiskError::Sound);
        }
        let joining = PersistentState::joining();
        match self {
            Self::Memory(disk, identity) => {
                let speed = disk.speed();
                *disk = MemoryDisk::new(&joining);
                disk.set_speed(speed);
                identity.cluster = cluster;
            }
            Self::Simulated(simulated) => {
                simulated.disk.destroy();
                simulated.identity.cluster = cluster;
                simulated.founding = joining;
                simulated.log = simulated.format();
            }
        }
        Ok(())
    }

    /// Turns a server whose cluster has permanently lost its majority into a cluster of its own,
    /// with the ID `new_cluster`. To do so, appends a configuration entry in the next term, with
    /// that server as the only member. This is a last resort; the returned report says what may be
    /// missing.
    ///
    /// # Errors
    /// If the server is running, or its disk cannot be read or written. Nothing is changed then.
    pub fn salvage(&mut self, new_cluster: Uuid, running: bool) -> Result<Salvage, SalvageError> {
        if running {
            return Err(SalvageError::Running);
        }
        match self {
            Self::Memory(disk, identity) => {
                let salvage = force_new_cluster(disk, identity, new_cluster)?;
                disk.flush();
                identity.cluster = new_cluster;
                Ok(salvage)
            }
            Self::Simulated(simulated) => simulated.salvage(new_cluster),
        }
    }

    /// Exchanges the disk with its spare, which begins as a copy of it. The server must be down.
    ///
    /// # Errors
    /// If the disk is plain memory.
    pub fn swap_with_spare(&mut self) -> Result<(), ServerDiskError> {
        let Self::Simulated(simulated) = self else { return Err(ServerDiskError::Memory) };
        simulated.disk.swap_with_spare();
        simulated.reopen();
        Ok(())
    }

    /// Returns how much space the disk takes; zero if its log cannot be read.
    pub fn sizes(&self) -> DiskUsage {
        match self {
            Self::Memory(disk, _) => disk.sizes(),
            Self::Simulated(simulated) => simulated.with_log(SegmentLog::sizes),
        }
    }

    /// Returns the storage for a server that starts.
    ///
    /// # Errors
    /// If the server must not start from this disk.
    pub fn storage(&self) -> Result<Box<dyn Storage>, StorageError> {
        match self {
            Self::Memory(disk, _) => Ok(Box::new(disk.clone())),
            Self::Simulated(simulated) => Ok(Box::new(simulated.log.clone()?)),
        }
    }

    /// Updates the disk after its server has stopped. An `orderly` shutdown syncs all writes first.
    /// Otherwise, the server has crashed, and the writes that were not synced are lost.
    pub fn server_stopped(&mut self, orderly: bool, now: Time) {
        match self {
            Self::Memory(disk, _) if orderly => disk.flush(),
            Self::Memory(disk, _) => disk.crash(),
            Self::Simulated(simulated) => {
                if orderly && let Ok(log) = &simulated.log {
                    log.borrow_mut().flush(now);
                }
                // After a flush, `crash` finds no unsynced writes to lose.
                simulated.disk.crash();
                simulated.reopen();
            }
        }
    }

    /// Returns the term, the vote and the last entry as they were written, whether durable or not.
    pub fn summary(&self) -> (Term, Option<ServerId>, Position) {
        match self {
            Self::Memory(disk, _) => disk.summary(),
            Self::Simulated(simulated) => simulated.with_log(SegmentLog::summary),
        }
    }

    /// Returns the index before the first entry of the log.
    pub fn log_base(&self) -> Index {
        match self {
            Self::Memory(disk, _) => disk.log_base(),
            Self::Simulated(simulated) => simulated.with_log(SegmentLog::log_base),
        }
    }

    /// Reads entries of the log, as [`Storage::read`].
    pub fn read(&self, after: Index, last: Index, max_bytes: u64) -> Entries {
        match self {
            Self::Memory(disk, _) => disk.read(after, last, max_bytes),
            Self::Simulated(simulated) => {
                simulated.with_log(|log| log.read(after, last, max_bytes))
            }
        }
    }

    /// Returns how long syncs take.
    pub fn speed(&self) -> DiskSpeed {
        match self {
            Self::Memory(disk, _) => disk.speed(),
            Self::Simulated(simulated) => simulated.disk.speed(),
        }
    }

    /// Changes how long syncs take, including the one in progress.
    pub fn set_speed(&self, speed: DiskSpeed) {
        match self {
            Self::Memory(disk, _) => disk.set_speed(speed),
            Self::Simulated(simulated) => simulated.disk.set_speed(speed),
        }
    }

    /// Returns whether a fault has left the disk without space, except perhaps for its *reserve*,
    /// which the log has set aside so that it can free space on a full disk.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Simulated(simulated) if simulated.disk.is_full())
    }

    /// Checks whether a fault can be injected now, given whether the server is `running`. Changes
    /// nothing.
    pub fn can_inject_fault(&self, fault: DiskFault, running: bool) -> Result<(), ServerDiskError> {
        match (self, fault) {
            (Self::Memory(..), _) if fault != DiskFault::Mend => Err(ServerDiskError::Memory),
            (Self::Simulated(_), DiskFault::Destroy) if running => Err(ServerDiskError::Running),
            (
                Self::Simulated(simulated),
                DiskFault::Flip | DiskFault::Rot | DiskFault::Lose | DiskFault::Misdirect,
            ) if !can_corrupt(&simulated.disk, &simulated.identity, fault) => {
                Err(ServerDiskError::NothingToCorrupt)
            }
            _ => Ok(()),
        }
    }

    /// Injects a fault. `running` says whether the disk's server is running.
    ///
    /// # Errors
    /// If [`can_inject_fault`](Self::can_inject_fault) refuses the fault. Nothing has happened
    /// then.
    pub fn inject_fault(&mut self, fault: DiskFault, running: bool) -> Result<(), ServerDiskError> {
        self.can_inject_fault(fault, running)?;
        let simulated = match self {
            Self::Simulated(simulated) => simulated,
            // A disk in memory accepts only `Mend`, which ends all faults. On such a disk, there is
            // nothing to reset but the speed.
            Self::Memory(disk, _) => {
                disk.set_speed(DiskSpeed::default());
                return Ok(());
            }
        };

        match fault {
            DiskFault::Full => simulated.disk.faults().full = true,
            DiskFault::Low => simulated.disk.run_low(),
            DiskFault::Free => simulated.disk.free(),
            DiskFault::FailSync => simulated.disk.faults().sync_fails = true,
            DiskFault::Tear => simulated.disk.faults().crash_tears = true,
            DiskFault::Mend => {
                simulated.disk.set_speed(DiskSpeed::default());
                *simulated.disk.faults() = Faults::default();
                simulated.disk.free();
            }
            DiskFault::Flip | DiskFault::Rot | DiskFault::Lose | DiskFault::Misdirect => {
                corrupt(&simulated.disk, &simulated.identity, fault);
                // If the server is down, the log for its next start was already recovered when it
                // stopped. Recover the log again, so that the next start sees the corruption.
                if !running {
                    simulated.reopen();
                }
            }
            DiskFault::Destroy => {
                simulated.disk.destroy();
                simulated.reopen();
            }
        }
        Ok(())
    }
}

impl Simulated {
    /// Calls `inspect` on the log, and returns its result. Returns the default value if the log
    /// could not be opened.
    fn with_log<T: Default>(&self, inspect: impl FnOnce(&SegmentLog<SimulatedDisk>) -> T) -> T {
        self.log.as_ref().map(|log| inspect(&log.borrow())).unwrap_or_default()
    }

    /// Creates a new log on the empty disk, and opens it.
    fn format(&self) -> Opened {
        SegmentLog::format(
            &mut self.disk.clone(),
            &self.identity,
            &self.founding,
            Options::default(),
        )?;
        open(&self.disk, self.identity)
    }

    /// Recovers the log from the disk, as a starting server would.
    fn reopen(&mut self) {
        // A known bug that can be switched on: the server formats a disk that has lost everything,
        // instead of refusing to start.
        if is_on(Bug::FormatsALostDisk) && self.disk.files().is_ok_and(|files| files.is_empty()) {
            self.log = self.format();
            return;
        }
        self.log = open(&self.disk, self.identity);
    }

    /// Copies everything to an empty disk that is formatted for the new cluster. Once the copy is
    /// complete, its files replace those of this disk.
    fn salvage(&mut self, new_cluster: Uuid) -> Result<Salvage, SalvageError> {
        let old = self.log.clone()?;
        let identity = Identity { cluster: new_cluster, ..self.identity };
        let mut disk = self.disk.new_empty();
        SegmentLog::format(&mut disk, &identity, &salvaged_state(&old), Options::default())?;
        let mut fresh = SegmentLog::open(disk.clone(), identity, Options::default())?;
        // `Tolerance::Chunks` accepts the loss of chunks of the snapshot, but of nothing else.
        let salvage =
            copy_to_new_cluster(&old, &mut fresh, &self.identity, new_cluster, Tolerance::Chunks)?;

        self.disk.take_files(&disk);
        self.identity = identity;
        self.log = open(&self.disk, identity);
        Ok(salvage)
    }
}

fn open(disk: &SimulatedDisk, identity: Identity) -> Opened {
    let log = SegmentLog::open(disk.clone(), identity, Options::default())?;
    Ok(Rc::new(RefCell::new(log)))
}
