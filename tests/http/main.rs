//! These tests use the HTTP API as clients do, with real servers, real sockets and curl.
//!
//! docs/http.md describes it. `support/raw_client.rs` sends requests that are as slow and as
//! malformed as a test needs.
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
mod properties;
mod protocol;
mod scopes;
#[path = "../support/mod.rs"]
mod support;
mod uploads;
mod watch;

use support::{process, raw_client};
