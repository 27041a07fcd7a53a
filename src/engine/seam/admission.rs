//! The hooks that the `Server` calls before commands enter its log. The file store implements them.

use std::time::Duration;

use bytes::Bytes;
use jangada_raft::{Entries, Node};

use crate::messages::call::Call;
use crate::messages::links::Links;
use crate::runtime::clock::Timestamp;

/// Makes the decisions of a server that depend on what a command means. By default, every command
/// is proposed at once and as it is.
pub(crate) trait Admission {
    /// Looks at the calls that the server is about to handle. It may hold some back, and put them
    /// into a later batch. If it returns a delay, the server begins another batch after that.
    fn begin_batch(
        &mut self,
        _calls: &mut Vec<Call>,
        _node: &Node,
        _network: &dyn Links,
    ) -> Option<Duration> {
        None
    }

    /// Looks at the node at the end of a turn. Returns whether the server is to begin another batch,
    /// for calls that were held back.
    fn end_turn(&mut self, _node: &Node) -> bool {
        false
    }

    /// Turns a command of the current batch into what is proposed. `date` reads the server's clock.
    fn rewrite(&self, command: Bytes, _date: &mut dyn FnMut() -> Timestamp) -> Bytes {
        command
    }

    /// Whether the servers are to tell each other their dates, and agree on one.
    fn needs_dates(&self) -> bool {
        false
    }

    /// Returns what claim a command that [makes room](crate::StateMachine::makes_room) has to the
    /// second half of a full disk's reserve.
    fn reserve_claim(&self, _command: &Bytes) -> ReserveClaim {
        ReserveClaim::Always
    }

    /// Returns how many entries at the end of these are routine: such entries keep coming and free
    /// no space, so a server with a full disk takes no snapshots for them.
    fn routine_tail(&self, _entries: &Entries) -> usize {
        0
    }
}

/// When a command may use the second half of a full disk's reserve, which is kept for deletions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReserveClaim {
    Always,
    Never,
    /// Only if [`Upkeep::would_remove`](super::Upkeep::would_remove) says that it frees something.
    IfItRemoves,
    /// It opens a session, which a client needs in order to delete. Sessions get a small share.
    Session,
    /// It only checks that the cluster accepts writes. Probes get a small share, too.
    Probe,
}
