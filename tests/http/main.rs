//! These tests use the HTTP API as clients do, with real servers, real sockets and curl.
//!
//! docs/http.md describes it. `raw_client.rs` sends requests that are as slow and as malformed as a
//! test needs.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "processes take real time, and are waited for"
)]

mod attributes;
mod auth;
mod cluster;
mod files;
mod https;
mod limits;
mod locks;
mod manual;
#[path = "../daemon/process.rs"]
#[allow(dead_code, reason = "the tests of the servers use the rest of it")]
mod process;
mod properties;
mod protocol;
mod raw_client;
mod uploads;
mod watch;
