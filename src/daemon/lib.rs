//! A server process: `jangada serve`.
//!
//! The server's two actors, its connections and signal handling share the main thread. The disk has
//! its own thread, and so has each worker of the HTTP server. If the process ends for any other
//! reason than a signal, that is a [`ServerError`], which has an exit code.
//!
//! [`Server`] embeds the same server in another program.

#![forbid(unsafe_code)]

mod admin;
mod bootstrap;
mod check;
pub mod config;
mod error;
mod foreign_keys;
mod founding;
mod grace_period;
mod health;
pub mod http;
mod idle_uploads;
mod jobs;
mod level;
mod logging;
mod machine;
mod metrics;
mod peers;
mod replicas;
mod serve;
mod server;
mod signals;
mod stale_peers;
mod why;

pub use bootstrap::{BootstrapError, bootstrap, bootstrap_if_missing, join, rejoin, salvage};
pub use check::check;
pub use error::{ServerError, rejoin_instructions};
pub use logging::start as start_logging;
pub use peers::{PeerAddresses, server_ids};
pub use serve::serve;
pub use server::Server;

jangada_actors::impl_debug!(Server);
