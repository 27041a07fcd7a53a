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
//! a cluster of processes. Handlers step the Raft core and perform its effects; none of them
//! blocks. No other crate has actors.
//!
//! Each folder uses only those above it:
//!
//! | folder | contents |
//! |---|---|
//! | `runtime/` | the actor system, real and virtual time, seeded random numbers |
//! | `messages/` | what the actors are sent, and what losing each message means |
//! | `observe/` | events, traces, metrics and statuses |
//! | `seam/` | [`StateMachine`] and its hooks: all that the actors know of a state machine |
//! | **`state_machine/`** | the [`StateMachineActor`] |
//! | **`server/`** | the [`Server`] |
//! | `client/` | finds the leader and retries, for any state machine |
//! | `network/` | carries messages, and injects faults |
//! | **`supervisor/`** | the [`Supervisor`] |
//! | `files/` | the file store's side of the seam, and its [`Client`] |
//! | `sandbox/`, `replica/` | start the actors, in one process or in several |
//!
//! [`ClockKind::Virtual`] needs the feature `virtual-time`. The crate `jangada-actors` is this one
//! with that feature.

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
