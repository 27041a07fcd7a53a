//! The network, without actors: what a link does to a message, and connections between processes.
//!
//! [`Peers`] is the interface for servers and clients. Below it are frames (`frame.rs`), their
//! contents (`packet.rs`, wire version 1, byte by byte), and the handshake in which both ends of a
//! connection identify themselves (`handshake.rs`).

#![forbid(unsafe_code)]
#![cfg_attr(not(feature = "tcp"), allow(dead_code, reason = "only processes use some parts"))]

mod attachment;
mod call;
mod charter;
#[cfg(feature = "tcp")]
pub mod frame;
pub mod handshake;
#[cfg(feature = "tcp")]
mod hosts;
mod link_rule;
pub mod packet;
#[cfg(feature = "tcp")]
mod peers;
mod room;
#[cfg(feature = "tcp")]
pub mod tls;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use attachment::{Attachment, Audit};
pub use call::{CallError, Consistency, Request, Response};
pub use handshake::{AdvertisedAddresses, Role};
pub use link_rule::LinkRule;
#[cfg(feature = "tcp")]
pub use peers::{
    BoxFuture, ByteStream, Caller, Delivery, Listener, PeerStats, Peers, PeersConfig, PeersError,
    Security, Tcp, TokenCheck, Transport,
};

// For the other crates of the workspace: hidden, and not promised to programs.
#[cfg(feature = "tcp")]
pub use hosts::host_of;
pub use link_rule::LinkOutcome;
#[cfg(feature = "tcp")]
pub use peers::{Founding, FoundingError, Levels, LogLimiter, Machines, NEWEST_LEVEL};
pub use room::Room;

/// Locks a mutex. Its value is valid even if a holder has panicked: every change is complete before
/// anything can panic.
#[doc(hidden)]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
