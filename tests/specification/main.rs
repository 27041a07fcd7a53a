//! These tests check the specification in `raft.qnt` from both sides: its steps keep its
//! invariants, and the real servers take no other steps. `docs/testing.md` says what it covers.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test that called")]

mod processes;
mod search;
mod seeds;
#[path = "../support/mod.rs"]
mod support;
mod trace;
mod validator;
