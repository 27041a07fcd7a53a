//! Each process has an HTTP server. It serves the routes that administer the cluster, and any
//! routes that the state machine adds.
//!
//! A request passes through these modules:
//!
//! 1. `server` accepts a socket, and `connection` wraps it to guard against slow clients.
//! 2. `worker` takes each request from the connection, and has `access` check the sender.
//! 3. The table in `routes` names the handler to call. Handlers know nothing of Raft's internals:
//!    they use the trait in `admin`.
//!
//! Every error response is a `problem` with a stable code. Everything is bounded by configured
//! limits: connections, requests, memory for bodies, and the time that a slow client may take.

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
