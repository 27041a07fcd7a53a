//! This crate shows Raft clusters in a web browser, where they can be watched, disturbed and
//! rewound.
//!
//! The page (`page/`) contains no Raft code. It sends one JSON request at a time to an *engine*,
//! its back end, and draws the response; `page/protocol.d.ts` describes both. There are three
//! engines: one runs a sandbox in virtual time, as the console does, one polls a real cluster, and
//! one replays the black box recordings of a cluster. The page never changes a real cluster.
//!
//! `jangada web` serves the page on loopback, and gives each tab an engine on its own thread. The
//! page's files are embedded in the binary unchanged. If the environment variable `JANGADA_PAGE` is
//! set, a debug build serves the files from that directory instead.
//!
//! The page can also run without a server. `scripts/page` builds the sandbox for `wasm32-wasip1`,
//! and puts it into one file with the page. Every example has the same trace there as in a native
//! build.
//!
//! `jangada browse` serves a second page (`browse/`), with the same look and the same access
//! checks, on which the owner of a file store sees and changes its files.

#![cfg_attr(unix, forbid(unsafe_code))]
#![cfg_attr(not(unix), allow(dead_code, reason = "the single file has only the sandbox"))]

mod chronicle;
#[cfg(unix)]
mod cluster;
mod examples;
mod figures;
mod frame;
#[doc(hidden)]
pub mod internal;
mod message;
mod protocol;
#[cfg(unix)]
mod recording;
mod sandbox;
#[cfg(unix)]
mod server;
#[cfg(target_family = "wasm")]
mod worker;

#[cfg(unix)]
pub use server::{Server, Subject};
