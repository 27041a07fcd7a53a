//! This crate checks that a cluster behaves correctly. It has three parts: a monitor of the safety
//! properties, with one module for each property; a linearizability checker; and the [`blackbox`],
//! which records the inputs of a Raft core so that they can be replayed.
//!
//! A `Monitor` checks the servers. It observes every event, or `Fact`, that they report: what was
//! written, sent, committed, applied and answered. It reports a [`Violation`] as soon as a fact
//! breaks a [`Property`]. The properties are the five in figure 3 of the Raft paper, and others
//! that those five rely on. Any code that runs Raft cores can supply the facts: the actors of a
//! server, the replay of a recording, or the model checker that explores the Raft core alone.
//!
//! The monitor judges a server by what it has sent and written, not by its in-memory state. A
//! violation fails the scenario, and so does the panic of an actor. The monitor remembers every
//! entry, so its memory grows without bound. Interactive sessions in real time therefore run
//! without it.
//!
//! The clients' view is checked separately. The replicated file store must be
//! [`linearizable`](check_linearizable): to its clients, it behaves like a single copy on which
//! every call takes effect at one instant between its invocation and its response (section 8 of the
//! Raft paper; Herlihy and Wing 1990).
//!
//! The clients' calls may come from a script, from a randomized simulation, or from a user at the
//! prompt. All calls on files are recorded in a [`History`], which is checked at the end of the
//! run. This check does not depend on how the cluster works, only on the calls and their responses.

#![forbid(unsafe_code)]

mod acknowledged_is_kept;
pub mod blackbox;
mod cluster;
mod committed_is_fixed;
mod configuration;
mod configurations;
mod election_safety;
mod entry_link;
mod fact;
mod fencing;
mod fresh_reads;
mod history;
#[doc(hidden)]
pub mod internal;
mod leader_append_only;
mod leader_completeness;
mod linearizable;
mod locks;
mod log_matching;
mod memory_bounds;
mod monitor;
mod monotonic;
mod one_vote_a_term;
mod server;
mod sessions_apply_once;
mod stable_storage;
mod state_hash;
mod state_machine_safety;
mod violation;

pub use history::{
    Answer, AnsweredBeforeInvoked, Call, Content, History, Operation, Outcome, PendingCall,
};
pub use linearizable::{
    LinearizabilityError, NotLinearizable, Summary, Undecided, check_linearizable,
};
pub use violation::{Property, Violation};
