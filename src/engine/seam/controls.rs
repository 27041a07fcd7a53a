//! A *typed* state machine is a custom one that is built with `jangada-machine`. It may be busy on
//! another thread, so a server consults it through these two traits, which never wait for it.
//! [`MachineControls`] prepares its commands, and a [`Gate`] keeps the server from serving until
//! its state is verified.

use std::fmt;

use bytes::Bytes;
use jangada_raft::{Index, ServerId};

use crate::runtime::clock::Timestamp;

/// Prepares the commands of a state machine, and tells the server how to schedule its work. No
/// method blocks.
pub trait MachineControls: Send + Sync {
    /// Turns a client's command into what a leader proposes. `date` reads the leader's clock.
    fn rewrite(&self, command: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes;

    /// Returns a command that a leader is to propose at a certain time, if there is one.
    fn alarm(&self) -> Option<(Timestamp, Bytes)>;

    /// Whether the machine has deliberately paused applying entries, for example to encode a
    /// snapshot.
    fn is_pausing(&self) -> bool;

    /// Whether a query is long-running, and so should run on its own thread.
    fn is_long(&self, query: &[u8]) -> bool;
}

/// Keeps a server from serving until the state of its machine is known to be right. No method
/// blocks.
///
/// While the gate is closed, the server votes and replicates. But it takes no command, answers no
/// query, takes no snapshot, and has no part in the comparison of states. Once open, it stays open.
pub trait Gate: Send + Sync {
    /// Whether the server may serve.
    fn is_open(&self) -> bool;

    /// Returns why the gate is closed, as a message for an operator.
    fn reason(&self) -> String;

    /// Returns why the server should get no traffic although the gate is open, if there is a reason.
    fn warning(&self) -> Option<String>;

    /// Returns why the machine's last snapshot has failed, if it has. The server keeps serving.
    fn snapshot_error(&self) -> Option<String>;

    /// Returns the index of the last command that may be applied while the gate is closed. As long
    /// as no command may be applied, no snapshot is restored either.
    fn applies_up_to(&self) -> Index;

    /// Whether stale reads are answered although the gate is closed.
    fn admits_stale_reads(&self) -> bool;

    /// While the gate is closed, answers a query that is not meant for the state machine itself.
    fn answer(&self, query: &Bytes) -> Option<Bytes>;

    /// Whether this leader's state is authoritative: if the server's state differs from it, the
    /// server is wrong, whatever state the majority has. This is called while the gate is open.
    fn yields_to(&self, leader: ServerId) -> bool;

    /// Returns the last entry whose response may be sent. This is also called while the gate is
    /// open.
    fn confirmed(&self) -> Index;

    /// While the gate is closed, receives the hash of another server's state after the entry at
    /// `index`.
    fn on_hash(&self, from: ServerId, index: Index, hash: u64);
}

impl fmt::Debug for dyn Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate").field("is_open", &self.is_open()).finish()
    }
}
