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
    /// Returns the form in which a client's command enters the log. `date` reads the leader's wall
    /// clock.
    fn rewrite(&self, command: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes;

    /// Returns a command that a leader is to propose at a certain time, if there is one.
    fn alarm(&self) -> Option<(Timestamp, Bytes)>;

    /// Returns whether the machine has deliberately paused applying entries, for example to encode
    /// a snapshot.
    fn is_pausing(&self) -> bool;

    /// Returns whether a query is long-running, and so should run on its own thread.
    fn is_long(&self, query: &[u8]) -> bool;
}

/// Keeps a server from serving until the state of its machine is known to be right. No method
/// blocks.
///
/// The program that contains the machine may have changed since the last start, so replaying the
/// log could produce a different state than clients have seen. The gate stays closed until the
/// state is verified.
///
/// While the gate is closed, the server votes and replicates. But it accepts no command, answers no
/// query, takes no snapshot, and does not take part in the servers' comparison of state hashes.
/// Once the gate is open, it stays open.
pub trait Gate: Send + Sync {
    /// Returns whether the server may serve clients.
    fn is_open(&self) -> bool;

    /// Returns why the gate is closed, as a message for an operator.
    fn reason(&self) -> String;

    /// Returns why the server should get no traffic although the gate is open, if there is a
    /// reason.
    fn warning(&self) -> Option<String>;

    /// Returns why the machine's last snapshot has failed, if it has. The server keeps serving.
    fn snapshot_error(&self) -> Option<String>;

    /// Returns the index of the last command that may be applied while the gate is closed. As long
    /// as that is zero, no snapshot is restored either.
    fn applies_up_to(&self) -> Index;

    /// Returns whether stale reads are answered although the gate is closed.
    fn admits_stale_reads(&self) -> bool;

    /// While the gate is closed, answers a query that is meant for the gate, such as a peer's
    /// request for a report on this server's state. Returns `None` for any other query, or if there
    /// is no answer yet.
    fn answer(&self, query: &Bytes) -> Option<Bytes>;

    /// Returns whether this server counts as wrong if its state differs from that of `leader`.
    ///
    /// Normally the majority decides which state is right. But during a rolling upgrade, `leader`
    /// may still run the previous program, whose results clients have seen. The upgraded server
    /// then yields, even if a majority shares its state. This is called while the gate is open.
    fn yields_to(&self, leader: ServerId) -> bool;

    /// Returns the last entry whose response may be sent. While the servers run different programs,
    /// a response is held back until a majority has confirmed that it computed the same state. This
    /// is also called while the gate is open.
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
