//! The state machine that a server carries.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use jangada_actors::{Consistency, ReplicaHandle, StateMachine, StateMachineFactory};
use jangada_client::api::{MachineVersions, Restored};
use jangada_files::{FileStore, HistoryLimits};
use jangada_raft::MachineName;
use tokio::sync::{mpsc, oneshot};

use crate::goal::Missed;

/// A state machine for a server: the file store, or that of another program.
///
/// The commands and queries of the file store would be garbage to another machine. So whatever
/// sends one by itself, or for an HTTP client, asks for `own_name` first.
#[doc(hidden)]
pub struct Hosted {
    name: MachineName,
    make: Box<dyn Fn() -> Box<dyn StateMachine> + Send>,
    pub(crate) admin: Option<Arc<dyn MachineAdmin>>,
}

/// What the admin port asks of a program's own machine. No method blocks, and each channel is closed if
/// the server ends.
#[doc(hidden)]
pub trait MachineAdmin: Send + Sync {
    /// Asks the members for their versions.
    fn versions(&self, server: &ReplicaHandle) -> oneshot::Receiver<MachineVersions>;

    /// Puts a version in force.
    fn raise(&self, server: &ReplicaHandle, version: u32) -> oneshot::Receiver<Result<(), Missed>>;

    /// Returns the pieces of a backup. An error is the last of them.
    fn export(
        &self,
        server: &ReplicaHandle,
        consistency: Consistency,
    ) -> mpsc::Receiver<Result<Bytes, String>>;

    /// Restores the backup that arrives in these pieces.
    fn import(
        &self,
        server: &ReplicaHandle,
        backup: mpsc::Receiver<Bytes>,
        replace: bool,
    ) -> oneshot::Receiver<Result<Restored, Missed>>;
}

/// How much file history a server keeps. It takes some 12 MiB if only small files are replaced.
const HISTORY: HistoryLimits =
    HistoryLimits { changes: 16_384, bytes: 256 << 20, tail_bytes: 8 << 20 };

impl Hosted {
    pub(crate) fn files() -> Self {
        Self::new(MachineName::FILES, || Box::new(FileStore::default().with_history(HISTORY)))
    }

    /// The machine of this name, which the server's thread makes.
    pub fn new(
        name: MachineName,
        make: impl Fn() -> Box<dyn StateMachine> + Send + 'static,
    ) -> Self {
        Self { name, make: Box::new(make), admin: None }
    }

    /// Gives the admin port the versions and the backups of the machine.
    pub fn with_admin(self, admin: Arc<dyn MachineAdmin>) -> Self {
        Self { admin: Some(admin), ..self }
    }

    pub(crate) fn name(&self) -> MachineName {
        self.name
    }

    /// Its name, unless it is the file store.
    pub(crate) fn own_name(&self) -> Option<MachineName> {
        Some(self.name).filter(|name| *name != MachineName::FILES)
    }

    pub(crate) fn into_factory(self) -> StateMachineFactory {
        Rc::new(self.make)
    }
}
