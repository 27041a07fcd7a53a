//! These tests pin what programs, scripts and dashboards that were written against a release rely
//! on. A later release may add to it, but neither removes nor changes anything.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]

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
mod routes;
mod s3;
mod schemas;
mod seals;
mod settings;
mod stored_files;
mod stored_nodes;
#[cfg(feature = "sqlite")]
mod stored_sqlite;
mod stored_standalone;
#[path = "../support/mod.rs"]
mod support;

use support::{process, raw_client, signer, terminal};
