//! These tests pin what programs, scripts and dashboards that were written against a release rely
//! on. A later release may add to it, but neither removes nor changes anything.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "processes take real time, and are waited for"
)]

mod api;
mod chart;
mod command_line;
mod crates;
mod exit_codes;
mod facts;
mod fingerprints;
mod journals;
mod language;
mod log_filters;
mod log_targets;
mod metrics;
mod openapi;
#[path = "../daemon/process.rs"]
#[allow(dead_code, reason = "the tests of the servers use the rest of it")]
mod process;
#[path = "../http/raw_client.rs"]
#[allow(dead_code, reason = "the tests of the HTTP API use the rest of it")]
mod raw_client;
mod routes;
mod s3;
mod schemas;
mod seals;
mod settings;
#[path = "../daemon/s3/signer.rs"]
#[allow(dead_code, reason = "the tests of the S3 port use the rest of it")]
mod signer;
mod stored_files;
mod stored_nodes;
