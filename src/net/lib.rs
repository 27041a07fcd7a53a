//! This crate is the network between servers and their clients. For real processes it has
//! connections over TCP and TLS. For a sandbox it has [`LinkRule`], which says how a simulated link
//! delays, loses and duplicates messages. It has no actors.
//!
//! [`Peers`] is the only interface that a server or a native client has to TCP and TLS. Below it
//! are frames (`frame.rs`), their contents (`packet.rs`, wire version 1, byte by byte), and the
//! handshake in which both ends of a connection identify themselves (`handshake.rs`).
//!
//! Two servers have four connections: each connects to the other once for Raft messages, and once
//! for large transfers. The connections follow these rules:
//!
//! - Sending never blocks, and any message may be lost.
//! - A heartbeat never waits behind a snapshot, and never overtakes the entries sent before it.
//!   A heartbeat may therefore wait behind a large frame of entries. Both ends can tell that such a
//!   frame is still in transit, so that the delay does not make an election timer fire.
//! - A client's call has exactly one outcome: a response, a refusal, or *unknown*.
//! - No binary ever receives an entry that it does not understand. The version of the entries that
//!   a cluster may use is its *feature level*. A server announces that level before it sends
//!   anything else, and the receiver stores it on its disk before it reads further. A binary that
//!   is too old for the level is refused.
//! - Both ends send the name of their state machine, which each data directory also records. They
//!   refuse the connection if the names differ.
//! - A cluster that is bootstrapped a second time never mixes its log with that of the first. The
//!   initial members agree on a random *bootstrap ID* before the first vote. Servers with different
//!   IDs refuse each other, and only pre-votes pass until two servers have the same ID.
//! - The handshake begins with the same fields in every version. With TLS, a certificate must prove
//!   each identity.

#![forbid(unsafe_code)]
#![cfg_attr(not(feature = "tcp"), allow(dead_code, reason = "only processes use some parts"))]

mod attachment;
mod call;
mod charter;
#[cfg(feature = "tcp")]
pub mod frame;
mod free_space;
pub mod handshake;
#[cfg(feature = "tcp")]
mod hosts;
#[doc(hidden)]
pub mod internal;
mod link_rule;
mod mutex;
pub mod packet;
#[cfg(feature = "tcp")]
mod peers;
#[cfg(feature = "tcp")]
mod stream;
#[cfg(feature = "tcp")]
pub mod tls;
mod version;

pub use attachment::{Attachment, Audit};
pub use call::{CallError, Consistency, Request, Response};
pub use handshake::{AdvertisedAddresses, Role};
pub use link_rule::LinkRule;
#[cfg(feature = "tcp")]
pub use peers::{
    BoxFuture, Caller, Delivery, Listener, PeerStats, Peers, PeersConfig, PeersError, Security,
    Tcp, TokenCheck, Transport,
};
#[cfg(feature = "tcp")]
pub use stream::ByteStream;
