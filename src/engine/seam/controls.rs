//! Through these two traits, a server consults a typed state machine without waiting for it, since
//! the state machine may be busy on another thread. [`MachineControls`] prepares its commands, and
//! a [`Gate`] keeps the server from serving until the state is verified.

use std::fmt;

use bytes::Bytes;
use jangada_raft::{Index, ServerId};

use crate::runtime::clock::Timestamp;

/// Prepares the entries of a machine, and says what it waits for. No method blocks.
pub trait MachineControls: Send + Sync {
    /// Turns a client's command into what a leader proposes. `date` reads the leader's clock.
    fn rewrite(&self, command: Bytes, date: &mut dyn FnMut() -> Timestamp) -> Bytes;

    /// Returns a command that a leader is to propose at a certain time, if there is one.
    fn alarm(&self) -> Option<(Timestamp, Bytes)>;

    /// Whether the machine applies nothing for a good reason, such as that it encodes a snapshot.
    fn is_pausing(&self) -> bool;

    /// Whether a query is to run on a thread of its own.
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

    /// Returns why it is closed, for an operator.
    fn reason(&self) -> String;

    /// Returns why the server should get no traffic although the gate is open, if there is a reason.
    fn warning(&self) -> Option<String>;

    /// Returns why the machine's last snapshot has failed, if it has. The server keeps serving.
    fn snapshot_error(&self) -> Option<String>;

    /// Returns the last command that may be applied while it is closed. As long as that is none, no
    /// snapshot is restored, either.
    fn applies_up_to(&self) -> Index;

    /// Whether stale reads are answered although it is closed.
    fn admits_stale_reads(&self) -> bool;

    /// Answers a query that is not for the machine, while it is closed.
    fn answer(&self, query: &Bytes) -> Option<Bytes>;

    /// Whether the server is wrong if its state differs from that of this leader, whatever the
    /// majority has. This is asked while the gate is open.
    fn yields_to(&self, leader: ServerId) -> bool;

    /// Returns the last entry whose reply may be sent. This is asked while the gate is open, too.
    fn confirmed(&self) -> Index;

    /// Takes the hash that the state of another server has had after an entry, while it is closed.
    fn on_hash(&self, from: ServerId, index: Index, hash: u64);
}

impl fmt::Debug for dyn Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate").field("is_open", &self.is_open()).finish()
    }
}
