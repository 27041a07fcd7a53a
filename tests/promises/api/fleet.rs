//! `jangada::fleet` of release 0.1.0. Never edit this file to make it compile.

use std::fmt::Debug;
use std::path::{Path, PathBuf};

use jangada::fleet::{
    Credentials, LocalCluster, LocalClusterOptions, RemoteCluster, RemoteClusterOptions,
    unsupported_lines,
};
use jangada::{actors, client, script};

use super::Auto;

structs! {
    Credentials { authority: Option<PathBuf>, token: Option<String> };
    LocalClusterOptions {
        folder: PathBuf, program: PathBuf, servers: u64, seed: u64, snapshots: script::Snapshots,
    };
    RemoteClusterOptions {
        endpoints: Vec<client::Endpoint>, credentials: Credentials, tls: Option<PathBuf>,
    };
}

implements! {
    for Credentials { Auto + Clone + Default }
    for LocalCluster { Unpin + script::Cluster }
    for LocalClusterOptions { Auto + Clone + Debug }
    for RemoteCluster { Unpin + script::Cluster }
    for RemoteClusterOptions { Auto + Clone }
}

functions! {
    fn unsupported_lines(scenario: &script::Scenario, path: &Path) -> Vec<String>;
}

functions! { LocalCluster:
    async fn bootstrap(options: LocalClusterOptions) -> Result<LocalCluster, actors::OrderError>;
}

functions! { RemoteCluster:
    async fn connect(options: RemoteClusterOptions) -> Result<RemoteCluster, actors::OrderError>;
    async fn why(it: &RemoteCluster, inquiry: &script::Inquiry) -> Result<String, client::Error>;
}
