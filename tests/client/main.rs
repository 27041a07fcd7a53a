//! These tests use the client commands as people and scripts do: they run the real program against
//! real servers.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "processes take real time, and are waited for; threads stand between them and us"
)]

#[path = "../support/mod.rs"]
mod support;

mod archives;
mod attributes;
mod backups;
mod blocking;
mod buckets;
mod commands;
mod downloads;
mod failures;
mod fake_servers;
mod folders;
mod helpers;
mod holders;
mod locks;
mod manual;
mod mirrors;
mod nginx;
mod patterns;
mod program;
mod races;
mod restores;
mod runtimes;
mod shell;
mod signals;
mod sync;
mod unreachable;
mod verbs;
mod wrapper;

use support::process;
