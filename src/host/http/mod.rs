//! Each process has an HTTP server. It serves the routes that administer the cluster, and carries
//! those that the state machine adds.
//!
//! `server` wraps each accepted socket in a `connection`. A `worker` takes each request from there,
//! checks its `access`, and calls the handler that the table in `routes` names. Handlers know
//! nothing of Raft's internals: they use the trait in `admin`.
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
