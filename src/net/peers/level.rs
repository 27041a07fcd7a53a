//! A *feature level* is the version of the commands and snapshots that a cluster may use. During a
//! rolling upgrade, this module keeps the data of a level away from servers that do not understand
//! it.
//!
//! Servers say in the handshake which level they understand. Each server also has a *current*
//! level, and stores no data of a higher level. Before a server sends anything to another, it
//! announces its current level, or closes the connection if the other server does not understand
//! that level. The receiver records the level on its disk before it reads further. So the level
//! spreads ahead of the entries and snapshots that need it, and a server that has such data refuses
//! older servers, even after a crash.
//!
//! The level is announced by a [ping](super::pings).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use jangada_raft::ServerId;

use super::connection::ConnectionError;
use super::report::REPORT_LEVEL;
use crate::handshake::FIRST_LEVEL;
use crate::mutex::lock;

pub use jangada_raft::internal::NEWEST_LEVEL;

/// Durably records a level, or says why it cannot.
type Record = Box<dyn FnMut(u32) -> Result<(), String> + Send>;

/// The current feature level of a server, and the levels that others understand.
pub struct Levels {
    current: AtomicU32,
    record: Mutex<Record>,
    /// The level that each known server understood at its latest handshake.
    understood: Mutex<BTreeMap<ServerId, u32>>,
}

/// A server is too old for its cluster.
#[derive(Debug, thiserror::Error)]
#[error("it understands feature level {understands}, but the cluster is at {current}: upgrade it")]
pub(super) struct LevelTooLow {
    understands: u32,
    pub(super) current: u32,
}

/// The feature levels on one connection between servers.
pub(super) struct LinkLevel {
    levels: Arc<Levels>,
    /// The newest level that the other end understands.
    understands: u32,
    /// The level that was last announced to the other end.
    last_announced: AtomicU32,
}

impl Levels {
    /// Creates the state of a server at the level `current`, which must be on its disk already.
    /// `record` is called to durably store each higher level.
    pub fn new(
        current: u32,
        record: impl FnMut(u32) -> Result<(), String> + Send + 'static,
    ) -> Arc<Self> {
        let record = Mutex::new(Box::new(record) as Record);
        Arc::new(Self { current: current.into(), record, understood: Mutex::default() })
    }

    /// Returns this server's current level, which other servers must understand.
    pub fn current(&self) -> u32 {
        self.current.load(Ordering::SeqCst)
    }

    /// Raises the current level to `level`, unless it is at least that high already. Blocks until
    /// the new level is on the disk.
    pub fn raise(&self, level: u32) -> Result<(), String> {
        let record = &mut *lock(&self.record);
        if level > NEWEST_LEVEL {
            return Err(format!("this server understands only feature level {NEWEST_LEVEL}"));
        }
        if level > self.current() {
            record(level)?;
            self.current.store(level, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Returns the newest level that a server understood at its latest handshake, or `None` if
    /// there has been no handshake.
    pub fn understood_by(&self, id: ServerId) -> Option<u32> {
        lock(&self.understood).get(&id).copied()
    }

    /// Stores the newest level that the server `id` understands, as stated in its handshake.
    pub(super) fn remember(&self, id: ServerId, understands: u32) {
        lock(&self.understood).insert(id, understands);
    }

    pub(super) fn forget(&self, id: ServerId) {
        lock(&self.understood).remove(&id);
    }

    /// Returns the current level. Fails if it is higher than `understands`, the newest level that
    /// another server understands.
    fn check(&self, understands: u32) -> Result<u32, LevelTooLow> {
        let current = self.current();
        if understands < current { Err(LevelTooLow { understands, current }) } else { Ok(current) }
    }

    /// Returns the state for a new connection with a server whose newest level is `understands`.
    /// Fails if that is below the current level.
    pub(super) fn admit(self: &Arc<Self>, understands: u32) -> Result<LinkLevel, LevelTooLow> {
        self.check(understands)?;
        Ok(LinkLevel { levels: self.clone(), understands, last_announced: FIRST_LEVEL.into() })
    }
}

impl LinkLevel {
    /// Returns the current level if it has not been announced on this connection yet, and marks it
    /// as announced. The caller must send it before anything that is queued.
    pub(super) fn notice(&self) -> Result<Option<u32>, LevelTooLow> {
        let current = self.levels.check(self.understands)?;
        let previous = self.last_announced.swap(current, Ordering::Relaxed);
        Ok(if previous < current { Some(current) } else { None })
    }

    /// Returns whether the other end is recent enough to announce its level in pings. If not, its
    /// pings are only keepalives.
    pub(super) fn is_announced(&self) -> bool {
        self.understands > FIRST_LEVEL
    }

    /// Returns whether the other end can decode the frame of a `Report`.
    pub(super) fn reads_reports(&self) -> bool {
        self.understands >= REPORT_LEVEL
    }

    /// Raises this server's level to the one that the other end has announced.
    pub(super) fn take(&self, level: u32) -> Result<(), ConnectionError> {
        self.levels.raise(level).map_err(ConnectionError::Unrecorded)
    }
}
