//! This crate is the file server: the process that `jangada serve` runs, and that [`Server`] embeds
//! in another program.
//!
//! The crate `jangada-host` provides the process, with its settings, its data directory and its
//! HTTP server. This crate gives it the file store as its state machine, and the two ways in which
//! clients reach the store over HTTP: jangada's own API (`api/`) and S3 (`s3/`).
//!
//! The server's two actors (one for Raft, one for the state machine), its connections and signal
//! handling share the main thread. The disk and each HTTP worker have a thread of their own. Any
//! exit that a signal did not cause is reported as a [`ServerError`], which has an exit code.

#![forbid(unsafe_code)]

mod api;
mod change_feed;
mod clients;
pub mod config;
mod corrupted_files;
mod durable;
mod hosting;
mod idle_uploads;
mod incident_records;
#[doc(hidden)]
pub mod internal;
mod missing_data;
mod queries;
mod renewal;
mod replicated_tokens;
mod s3;
mod salvage;
mod server;

#[doc(inline)]
pub use jangada_host::{
    BootstrapError, PeerAddresses, ServerError, bootstrap, join, rejoin, rejoin_instructions,
    server_ids, start_logging,
};
pub use salvage::salvage;
pub use server::{Server, check, serve};

/// The limits and the tokens of the HTTP API.
///
/// [`Server`] is a file server with this API, and [`client::Client`](jangada_client::Client) uses
/// it. docs/http.md describes the API for its users.
pub mod http {
    #[doc(inline)]
    pub use jangada_host::{Limits, Tokens, hash_token};
}

jangada_engine::impl_debug!(Server);
