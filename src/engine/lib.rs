//! This crate implements the three actors of jangada: [`Server`], [`Supervisor`] and
//! [`StateMachineActor`].
//!
//! ```text
//!              Supervisor           slows, cuts off, crashes and restarts servers
//!             /    |     \
//!       Server - Server - Server    elect a leader, and replicate its log
//!          |       |        |
//!      a StateMachineActor each     applies the committed entries to a StateMachine
//! ```
//!
//! A [`Sandbox`] runs a supervisor and its servers in one process; a [`Replica`] runs one server of
//! a cluster of processes. A server's message handlers pass each input to the Raft core of
//! `jangada-raft`, and perform the effects that the core returns. No handler blocks. No other crate
//! has actors.
//!
//! Each folder uses only the folders above it in this table:
//!
//! | folder | contents |
//! |---|---|
//! | `runtime/` | the actor system, real and virtual time, seeded random numbers |
//! | `messages/` | the messages that the actors receive, and what losing each one means |
//! | `observe/` | events, traces, metrics and statuses |
//! | `seam/` | the interface between the actors and a state machine: [`StateMachine`] and its hooks |
//! | **`state_machine/`** | the [`StateMachineActor`] |
//! | **`server/`** | the [`Server`] |
//! | `client/` | finds the leader and retries, for any state machine |
//! | `network/` | carries messages, and injects faults |
//! | **`supervisor/`** | the [`Supervisor`] |
//! | `files/` | implements the traits of `seam/` for the file store, and has its [`Client`] |
//! | `sandbox/`, `replica/` | start the actors, in one process or in several |
//!
//! [`ClockKind::Virtual`] needs the feature `virtual-time`. The crate `jangada-actors` re-exports
//! this crate with that feature enabled.

#![forbid(unsafe_code)]
#![cfg_attr(not(feature = "tcp"), allow(dead_code, reason = "only processes use some parts"))]

mod client;
mod files;
#[doc(hidden)]
pub mod internal;
mod messages;
mod network;
mod observe;
#[cfg(feature = "tcp")]
mod replica;
mod runtime;
mod sandbox;
mod seam;
mod server;
mod state_machine;
mod supervisor;

#[cfg(feature = "tcp")]
pub use client::connection::Connection;
pub use client::{NotDone, RequestError, StateMachineClient};
pub use files::{Client, ClientError, ClientResponse, Holder, Lock, Loss, Source, Staged};
pub use messages::Observation;
pub use messages::call::Proposer;
pub use messages::order::{Meant, Order, OrderError, Servers};
pub use messages::peer_transport::PeerTransport;
pub use network::InFlight;
pub use observe::event::{Event, EventKind};
pub use observe::metrics::MetricsSink;
pub use observe::record::Recorder;
pub use observe::status::{ClusterStatus, Condition, LogLine, Membership, ServerStatus};
pub use observe::trace::{ParseTraceError, TraceEvent, TraceKind};
pub use observe::traffic::Traffic;
#[cfg(feature = "tcp")]
pub use replica::{ClusterView, DisturbError, Replica, ReplicaHandle, ReplicaOptions};
pub use runtime::clock::{Clock, ClockSkew};
pub use runtime::start_error::StartError;
pub use runtime::system::{ClockKind, run};
pub use sandbox::{Sandbox, SandboxOptions};
pub use seam::machine::{StateMachine, StateMachineFactory, StateRestorer, StateSnapshot};
pub use server::{Server, SnapshotPolicy};
pub use state_machine::StateMachineActor;
pub use supervisor::Supervisor;

pub use jangada_net::{CallError, Consistency, Response};

pub use runtime::background::block_on;

/// Implements `Debug` for handle types, so that programs can derive `Debug` for structs that
/// contain them. The output is only the type's name.
#[doc(hidden)]
#[macro_export]
macro_rules! impl_debug {
    ($($handle:ty),+) => {$(
        impl std::fmt::Debug for $handle {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($handle)).finish_non_exhaustive()
            }
        }
    )+};
}

#[cfg(feature = "tcp")]
impl_debug!(Connection, Replica, ReplicaHandle);
impl_debug!(Client, Proposer, Recorder, Sandbox, StateMachineClient);
impl_debug!(Server, StateMachineActor, Supervisor);
