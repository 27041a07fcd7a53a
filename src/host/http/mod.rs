//! The HTTP API of a server process.
//!
//! This module uses actix-web, and nothing of Raft's internals. It reads and changes files through
//! [`Client`](jangada_actors::Client)s, of which each worker thread has its own, and administers the
//! cluster through the trait `Admin`. docs/http.md describes the API for its users.
//!
//! [`daemon::Server`](crate::Server) is a file server with this API, and
//! [`client::Client`](jangada_client::Client) uses it.
//!
//! - **Names have one canonical form.** `route.rs` parses the raw path, decodes it once, and makes
//!   the name a [`FileName`](jangada_files::FileName) before anything else uses it.
//! - **Every error response** is a `Problem` with a stable `Code`.
//! - **Everything is bounded** by [`Limits`]: connections, requests, memory for bodies, open
//!   watches, and the time that a slow client may take.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod message;
pub(crate) mod metrics;
pub(crate) mod problem;
pub(crate) mod routes;
pub(crate) mod server;
pub(crate) mod worker;

#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(feature = "testing"), allow(unused, unreachable_pub, reason = "not exported"))]
pub mod testing;
