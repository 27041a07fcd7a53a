//! A server process: `jangada serve`.
//!
//! The server's two actors, its connections and signal handling share the main thread. The disk has
//! its own thread, and so has each worker of the HTTP server. If the process ends for any other
//! reason than a signal, that is a [`ServerError`], which has an exit code.
//!
//! [`Server`] embeds the same server in another program, and `jangada-node` runs it with a state
//! machine other than the file store.

#![forbid(unsafe_code)]

mod address_book;
mod admin;
mod bootstrap;
mod check;
pub mod config;
mod control;
mod error;
mod foreign_keys;
mod founding;
mod goal;
mod grace_period;
mod health;
mod hosted;
pub mod http;
mod idle_uploads;
mod jobs;
mod level;
mod logging;
mod machine;
mod metrics;
mod peers;
mod relay;
mod replicas;
mod salvage;
mod serve;
mod server;
mod signals;
mod stale_peers;
mod why;

pub use bootstrap::{BootstrapError, bootstrap, bootstrap_if_missing, join, rejoin};
pub use check::check;
pub use error::{ServerError, rejoin_instructions};
pub use logging::start as start_logging;
pub use peers::{PeerAddresses, server_ids};
pub use salvage::salvage;
pub use serve::serve;
pub use server::Server;

// For `jangada-node`: hidden, and not promised to programs.
pub use control::Control;
pub use goal::{Goal, Missed};
pub use hosted::{Hosted, MachineAdmin};
pub use peers::address as parse_address;
pub use server::spawn;

// For the command: hidden, too.
pub use salvage::{damage_remedy, damage_report, inspect_damage, salvage_damaged};

jangada_actors::impl_debug!(Control, Hosted, Server);
