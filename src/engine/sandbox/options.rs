//! Defines the options with which a sandbox is started.

use std::io::Write;
use std::rc::Rc;

use jangada_files::{FeatureLevel, FileStore};
use jangada_storage::DiskKind;

use crate::seam::machine::{StateMachine, StateMachineFactory};
use crate::server::SnapshotPolicy;

/// What a [`Sandbox`](super::Sandbox) is started with.
pub struct SandboxOptions {
    /// The number of servers, at most 64. Their IDs start at 1.
    pub servers: u64,
    /// The seed of all random numbers.
    pub seed: u64,
    /// The options of the servers' Raft cores.
    pub raft: jangada_raft::Options,
    /// The kind of disks that the servers have.
    pub disks: DiskKind,
    /// When servers take snapshots by themselves.
    pub snapshots: SnapshotPolicy,
    /// Whether servers are notified when another server ends, as real processes are by their closed
    /// connections. If the leader ends, the others then do not wait for an election timeout.
    pub announces_exits: bool,
    /// Whether an event is recorded for every applied command.
    pub record_commands: bool,
    /// Where to write the trace, with one line for every message and event.
    pub trace: Option<Box<dyn Write>>,
    /// Whether every step of every server is checked against the invariants of Raft; see
    /// [`Sandbox::violation`](super::Sandbox::violation). This takes time, and memory for every
    /// entry ever logged.
    pub monitor: bool,
    /// Builds an empty state machine for a server that is starting.
    pub machine: StateMachineFactory,
}

impl Default for SandboxOptions {
    /// Five servers with a file store each, at the newest feature level, and a monitor.
    fn default() -> Self {
        Self {
            servers: 5,
            seed: 0,
            raft: jangada_raft::Options::default(),
            disks: DiskKind::default(),
            snapshots: SnapshotPolicy::default(),
            announces_exits: false,
            record_commands: true,
            trace: None,
            monitor: true,
            machine: Rc::new(|| Box::new(FileStore::default().with_level(FeatureLevel::NEWEST))),
        }
    }
}

impl SandboxOptions {
    /// Replicates this state machine in place of the file store.
    pub fn with_state_machine<M: StateMachine>(
        mut self,
        machine: impl Fn() -> M + 'static,
    ) -> Self {
        self.machine = Rc::new(move || Box::new(machine()));
        self
    }
}
