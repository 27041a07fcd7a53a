//! This crate runs the process of one jangada server, for any state machine. `jangada-daemon`
//! builds the file server on it, and `jangada-node` builds a node for a custom state machine.
//! Programs need not depend on it, because `jangada-daemon` re-exports all its public items.
//!
//! The process reads its settings (`config`), creates or opens its data directory (`bootstrap`),
//! and starts the actors and their connections (`serve`). While it runs, it keeps track of the
//! other servers (`members`), reports on itself (`monitoring`), and accepts administrative commands
//! (`admin`) through an HTTP server (`http`), to which the state machine can add routes (`hosted`).
//!
//! The process gets its network, files, clock, random numbers and threads from an `environment`.
//! The module `run` starts it in the environment of the real operating system.

#![forbid(unsafe_code)]

mod admin;
mod bootstrap;
mod config;
mod environment;
mod error;
mod hosted;
mod http;
#[doc(hidden)]
pub mod internal;
mod members;
mod monitoring;
mod run;
mod serve;

// `jangada-daemon` re-exports these items, so they are stable, unlike those of `internal`.
pub use bootstrap::data_directory::{BootstrapError, bootstrap, join, rejoin};
pub use config::archive::ArchiveSettings;
pub use config::keys::{KEYS, Key};
pub use config::limits::Limits;
pub use config::peers::{PeerAddresses, server_ids};
pub use config::s3::S3Settings;
pub use config::values::log_filter;
pub use config::{ConfigError, HttpSettings, LogFormat, Settings};
pub use error::{ServerError, rejoin_instructions};
pub use http::access::tokens::{Tokens, hash_token};
pub use monitoring::logging::start_logging;

jangada_engine::impl_debug!(internal::Control, internal::Hosted);
