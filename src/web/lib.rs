//! The laboratory in a browser.
//!
//! The page (`page/`) has no Raft of its own. It sends requests to an engine and draws the answers;
//! `page/protocol.d.ts` describes both. There are three engines: a sandbox in virtual time, a
//! cluster of processes, and the recordings of one. `jangada web` serves the page and any of them.
//! The sandbox is also built as WebAssembly, for a page that needs no server.

#![cfg_attr(unix, forbid(unsafe_code))]
#![cfg_attr(not(unix), allow(dead_code, reason = "the single file has only the sandbox"))]

mod chronicle;
#[cfg(unix)]
mod cluster;
mod examples;
mod figures;
mod frame;
mod message;
mod narration;
mod protocol;
#[cfg(unix)]
mod recording;
mod sandbox;
#[cfg(unix)]
mod server;
#[cfg(target_family = "wasm")]
mod worker;

pub use sandbox::talk::Talk;
#[cfg(unix)]
pub use server::{Server, Subject};
