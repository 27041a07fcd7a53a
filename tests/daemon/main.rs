//! These tests run servers as processes, with real disks, sockets and signals.
//!
//! No test sleeps for a guessed time: conditions are polled until a deadline. The system chooses
//! the ports.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "processes take real time, and are waited for; threads stand between them and us"
)]

mod blackbox;
mod bootstrap;
mod certificates;
mod config;
mod console;
mod corruption;
#[cfg(target_os = "linux")]
mod costs;
mod durability;
mod execution_modes;
mod faults;
mod fsync;
mod guards;
mod identity;
mod levels;
mod lifecycle;
mod load;
mod local_cluster;
mod machines;
mod manual;
mod metrics_page;
mod missing_data;
mod monitoring;
mod node_backups;
mod nodes;
mod platforms;
mod released_backups;
mod runtimes;
mod s3;
mod script;
mod second_day;
mod standalone;
#[path = "../support/mod.rs"]
mod support;
mod torture;
mod web;
mod write_table;

use support::{generated, process, raw_client, released, signer, terminal};
