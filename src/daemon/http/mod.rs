//! The HTTP API of a server process.
//!
//! This module uses actix-web, and nothing of Raft's internals. It reads and changes files through
//! [`Client`](jangada_actors::Client)s, of which each worker thread has its own, and administers the
//! cluster through the trait `Admin`. docs/http.md describes the API for its users.
//!
//! [`daemon::Server`](crate::Server) is a file server with this API, and
//! [`client::Client`](jangada_client::Client) uses it.
//!
//! - **Names have one canonical form.** `route.rs` parses the raw path, decodes it once, and makes
//!   the name a [`FileName`](jangada_files::FileName) before anything else uses it.
//! - **Every error response** is a `Problem` with a stable `Code`.
//! - **Everything is bounded** by [`Limits`]: connections, requests, memory for bodies, open
//!   watches, and the time that a slow client may take.

mod admin;
mod answers;
mod attributes;
mod auth;
mod body;
mod cluster;
mod config;
mod connection;
mod connection_permit;
mod content;
mod dates;
mod expect_continue;
mod fence;
mod files;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod home;
mod idempotency;
mod keys;
mod limits;
mod locks;
mod machine;
mod metrics;
mod openapi;
mod parameters;
mod preconditions;
mod prefer;
mod problem;
mod read_pace;
mod reads;
mod route;
mod s3;
mod server;
#[cfg(test)]
mod testing;
mod tokens;
mod uploads;
mod watch;
mod worker;

pub(crate) use admin::{Admin, AdminFuture, HealthResult, Leader};
pub(crate) use config::Config;
pub use config::Limits;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use fuzzing::{http_body, http_path};
pub(crate) use problem::{Code, Problem};
pub(crate) use s3::S3Port;
pub(crate) use server::{Http, Listeners, listen, start};
pub use tokens::{Tokens, hash_token};
