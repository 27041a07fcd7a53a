//! What commit 87e592b3 promises beyond cfe76432, with a file for each crate: new paths, items,
//! fields, variants and traits. The crate `jangada-allocator` and the traits named `...Ext` are left
//! out, because their documentation says that they are not for programs.
#![allow(unused_imports, reason = "to import a name is to check that it exists")]
#![allow(clippy::type_complexity, reason = "the signatures are those of the release")]

mod actors;
mod client;
mod client_blocking;
mod daemon;
mod files;
mod invariants;
mod lab;
mod log;
mod machine;
mod museum;
mod net;
mod node;
mod raft;
mod storage;
mod web;

use super::cfe76432::prelude;
