//! [`Admission`] is the set of hooks that the `Server` calls before commands enter its log. Through
//! them, a state machine such as the file store can delay commands, or add a timestamp to them.
//!
//! A *call* is a client's request together with its reply channel. The server takes calls from its
//! queue in *batches*, and proposes the commands of one batch together.

use std::time::Duration;

use bytes::Bytes;
use jangada_raft::{Entries, Node};

use crate::messages::call::Call;
use crate::messages::links::Links;
use crate::runtime::clock::Timestamp;

/// Makes a server's decisions that depend on what a command means. By default, every
/// command is proposed at once and unchanged.
pub(crate) trait Admission {
    /// Inspects the calls that the server is about to handle. The hook may hold some calls back,
    /// and add them to a later batch. If it returns a delay, the server begins another batch after
    /// that delay.
    fn begin_batch(
        &mut self,
        _calls: &mut Vec<Call>,
        _node: &Node,
        _network: &dyn Links,
    ) -> Option<Duration> {
        None
    }

    /// Inspects the Raft core after the server has handled a message. Returns whether the server
    /// should begin another batch, for calls that were held back.
    fn end_turn(&mut self, _node: &Node) -> bool {
        false
    }

    /// Returns the form in which a command of the current batch enters the log, for example with a
    /// timestamp added. `date` reads the server's wall clock.
    fn rewrite(&self, command: Bytes, _date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        command
    }

    /// Returns whether the servers must exchange their wall-clock times, in order to agree on a
    /// date.
    fn needs_dates(&self) -> bool {
        false
    }

    /// Returns the condition under which a command that
    /// [frees space](crate::StateMachine::makes_room) is still accepted once half of the reserve is
    /// used up. The *reserve* is disk space that is set aside so that deletions still work when the
    /// disk is full.
    fn reserve_claim(&self, _command: &Bytes) -> ReserveClaim {
        ReserveClaim::Always
    }

    /// Returns how many consecutive entries at the end of `entries` are *routine*, as lock renewals
    /// are. A server with a full disk normally takes snapshots after new entries, to free the data
    /// that they deleted. Routine entries arrive continually and delete nothing, so they must not
    /// trigger such snapshots.
    fn routine_tail(&self, _entries: &Entries) -> usize {
        0
    }
}

/// The condition under which a command is accepted once a full disk has used up half of its
/// reserve. The second half is kept for commands that really delete something.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReserveClaim {
    /// The command is always accepted.
    Always,
    /// The command is refused. A lock renewal is an example, because it frees nothing.
    Never,
    /// Only if [`Upkeep::would_remove`](super::Upkeep::would_remove) says that the command frees
    /// something.
    IfItRemoves,
    /// The command opens a session, which a client needs in order to delete. Sessions get a small
    /// share of the reserve.
    Session,
    /// The command only checks that the cluster accepts writes. Such probes get a small share, too.
    Probe,
}
