//! The actors that run a cluster, and the orders they take. No other module has actors.
//!
//! A [`Sandbox`] holds one supervisor and its servers. Each server is two actors: `Server` (the
//! protocol, the log and client calls) and `StateMachineActor` (the replicated state). Handlers
//! step the core and perform its effects; none of them blocks. `messages.rs` lists the messages,
//! and what losing each of them means.

#![forbid(unsafe_code)]
#![cfg_attr(not(feature = "tcp"), allow(dead_code, reason = "only processes use some parts"))]

mod call;
mod client;
mod client_transport;
mod clock;
#[cfg(feature = "tcp")]
mod connection;
mod file_store;
mod link_orders;
mod messages;
mod metrics;
mod network;
mod order;
mod panic;
mod pending_calls;
mod random;
mod record;
#[cfg(feature = "tcp")]
mod replica;
mod sandbox;
mod server;
mod shared_status;
mod snapshot_transfer;
mod state_machine;
mod status;
mod supervisor;
#[doc(hidden)]
pub mod text;
mod traffic;
mod virtual_time;

pub use call::Proposer;
pub use client::{
    Client, ClientError, ClientResponse, NotDone, RequestError, Source, StateMachineClient,
};
pub use clock::{Clock, ClockSkew};
#[cfg(feature = "tcp")]
pub use connection::Connection;
pub use messages::Observation;
pub use metrics::MetricsSink;
pub use network::PeerTransport;
pub use order::{Meant, Order, Servers};
pub use record::{Event, EventKind, Recorder};
#[cfg(feature = "tcp")]
pub use replica::{ClusterView, DisturbError, Replica, ReplicaHandle, ReplicaOptions};
pub use sandbox::{ClockKind, Sandbox, SandboxOptions, SnapshotPolicy, StartError, run};
pub use state_machine::{StateMachine, StateRestorer, StateSnapshot};
pub use status::{ClusterStatus, Condition, LogLine, Membership, ServerStatus};
pub use supervisor::{OrderError, StateMachineFactory};
pub use traffic::Traffic;

pub use jangada_net::{CallError, Consistency, Response};

// For the other crates of the workspace: hidden, and not promised to programs.
pub use file_store::recover_files;
pub use virtual_time::VirtualTime;

/// Implements `Debug` for handles, so that programs can derive it for what holds them. The name is
/// all that it shows.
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
