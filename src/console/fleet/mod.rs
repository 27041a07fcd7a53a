//! Lets scenarios and the console work on real server processes instead of a sandbox.
//!
//! A [`LocalCluster`] creates servers in a local directory and runs them as child processes: a
//! crash is `kill -9`, a pause is `SIGSTOP`. A [`RemoteCluster`] is an existing cluster, whose
//! processes the console does not control. Both talk to their servers in the same way:
//!
//! - Client requests use the native port, which carries jangada's binary protocol.
//! - A fault is sent to the servers with `POST /v1/chaos`. Each injects it into its own links.
//! - Administrative commands go to the leader over HTTP.
//! - Each server reports its status at `/v1/cluster`.
//!
//! A scenario runs a little differently on processes than in a sandbox:
//!
//! - A leader is elected before the first line runs.
//! - The fault `delay` holds messages back in their sender. They are lost if the sender crashes,
//!   and wait while it is paused.
//! - The fault `speed`, which slows a server down, does not delay client requests.
//! - Clients consider a server down once it has been paused for 2 s.

mod connections;
pub(crate) mod folder;
pub(crate) mod launcher;
mod local;
mod orders;
mod process;
mod remote;
mod unsupported;
pub(crate) mod view;

pub use connections::Credentials;
pub use local::{LocalCluster, LocalClusterOptions};
pub use remote::{RemoteCluster, RemoteClusterOptions};
pub use unsupported::unsupported_lines;
