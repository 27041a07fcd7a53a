//! This crate is the network between servers and their clients. For real processes it has
//! connections over TCP and TLS. For a sandbox it has [`LinkRule`], which says how a simulated link
//! delays, loses and duplicates messages. It has no actors.
//!
//! [`Peers`] is the only interface that a server or a native client has to TCP and TLS. Below it
//! are frames (`frame.rs`), their contents (`packet.rs`, wire version 1, byte by byte), and the
//! handshake in which both ends of a connection identify themselves (`handshake.rs`).
//!
//! Two servers have four connections: each connects to the other once for the protocol, and once
//! for large transfers. The connections follow these rules:
//!
//! - Sending never blocks, and any message may be lost.
//! - A heartbeat never waits behind a snapshot, and never overtakes the entries sent before it.
//!   A heartbeat may therefore wait behind a large frame of entries. Both ends can tell that such a
//!   frame is still in transit, so that the delay does not make an election timer fire.
//! - A client's call has exactly one outcome: a response, a refusal, or *unknown*.
//! - A server announces its feature level before it sends anything else, and the receiver stores
//!   that level on its disk before it reads further. Older binaries are refused at that point, so
//!   no binary ever receives an entry that it does not understand.
//! - Both ends send the name of their state machine, which each data directory also records. They
//!   refuse the connection if the names differ.
//! - The initial members of a cluster agree on a random ID before the first vote. Only pre-votes
//!   pass between servers that do not have the same ID, so Raft never sees the log of a cluster
//!   that was bootstrapped again.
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
