//! The explorer is a model checker that tries every schedule of a few servers, within bounds. It
//! checks the production core, [`raft::Node`](jangada_raft::Node), instead of a model of the
//! protocol. The monitor from [`invariants`](jangada_invariants) checks the safety properties after
//! every event.
//!
//! These events may happen at any time and in any order: a timer fires; a message arrives; a client
//! proposes a command; an operator requests a membership change; a disk completes its oldest write;
//! a server crashes, loses its pending writes and restarts. Terms, commands, membership changes and
//! crashes are bounded. jangada's own checks also let servers bootstrap the cluster, lose their
//! disks, take and download snapshots, and serve reads.
//!
//! The state space is reduced without losing any behaviour:
//!
//! * **Time stands still**, and every timeout is zero: any timer may fire at any time. Two features
//!   need a clock, and are therefore off: check-quorum (a leader steps down if it does not hear
//!   from a quorum) and leader stickiness (a server refuses to vote while it hears from a leader).
//!   The sequence numbers of heartbeats, called *rounds*, then matter only to reads. So a leader's
//!   round advances only when a read needs a new one.
//! * **The set of messages only grows.** A delivered message remains in the network: it may arrive
//!   again, late, or in any order, and a message that is never delivered is lost. So loss,
//!   duplication, delay and reordering need no transitions of their own, and the number of messages
//!   in flight is not bounded. If two states have the same servers, and one has a superset of the
//!   other's messages, the smaller state need not be explored. Messages that can be sent without
//!   changing any server are sent immediately.
//! * **Symmetry.** States that differ only in the IDs of equivalent servers count as the same. The
//!   initial members that stay are equivalent, and so are the servers that join. If a server may be
//!   removed, however, no two servers are equivalent, because a removed leader breaks ties by ID
//!   when it chooses its successor.
//! * **Memoization** (`cache`). The effect of an event on the state of a single server is computed
//!   once and then looked up.
//!
//! There are these simplifications:
//!
//! * A message is dropped once its sender and its receiver have moved past its term, if the
//!   receiver would only ignore or refuse it.
//! * A server that joins with an empty disk is *recovering*: it does not count towards a quorum
//!   yet, and says so in its messages. Those messages are dropped once the server has recovered,
//!   and its requests to rejoin are also dropped when it restarts.
//! * A forwarded read reaches the leader at most once.
//! * A snapshot is downloaded in one step, and covers only entries that are on the server's disk.
//! * The term and the vote are durable immediately. A real server sends nothing until they are
//!   durable, so a crash in between is equivalent to a crash before the event.
//!
//! To *expand* a state is to try every possible event in it. That work is wasted if the search
//! later reaches the same servers with more messages. To make this rare, the search expands the
//! least advanced states first (low terms, short logs).
//!
//! After a violation, a second, breadth-first search finds a shortest counterexample, which is
//! reported in words.

mod bit_set;
mod cache;
mod counterexample;
mod disk;
mod interner;
mod packet;
pub(crate) mod report;
pub(crate) mod search;
mod server;
mod server_fact;
mod setup;
mod spent;
mod state;
mod symmetry;
#[cfg(test)]
mod tests;
mod visited;

pub use report::{Bounds, Progress, Report, Verdict};
pub use search::explore;
