//! Clusters of server processes, for scenarios and the console.
//!
//! A [`LocalCluster`] creates servers in a local directory and runs them as child processes: a
//! crash is `kill -9`, a pause is `SIGSTOP`. A [`RemoteCluster`] is an existing cluster, whose
//! processes it does not control. In both, clients use the native port, the servers themselves
//! inject faults into their links (`POST /v1/chaos`), administrative orders go to the leader over
//! HTTP, and the status of the servers comes from `/v1/cluster` of each.

mod connections;
mod folder;
mod launcher;
mod local;
mod orders;
mod process;
mod remote;
mod unsupported;
mod view;

pub use connections::Credentials;
pub use local::{LocalCluster, LocalClusterOptions};
pub use remote::{RemoteCluster, RemoteClusterOptions};
pub use unsupported::unsupported_lines;

// For the other crates of the workspace: hidden, and not promised to programs.
pub use folder::ServerFolder;
pub use launcher::{ChildProcess, ReservedPort, init_server};
pub use view::server as server_status;
