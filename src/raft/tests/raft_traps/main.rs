//! These tests show that the core avoids the known mistakes of other Raft implementations. Each
//! test is named after a bug in one of them, or after a misleading description of Raft, and cites
//! the source. "TRAPS 8" in the code refers to the tests named `trap_08_...`. Tests of storage and
//! of the file store are next to that code.

#[path = "../support/mod.rs"]
mod support;

mod bootstrap;
mod clients;
mod liveness;
mod log;
mod members;
mod misleading_descriptions;
mod openraft_family;
mod reads;
mod rollback;
mod snapshots;
