//! `jangada::daemon` of release 0.1.0. Never edit this file to make it compile.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use jangada::daemon::{
    BootstrapError, PeerAddresses, Server, ServerError, bootstrap, check, join, rejoin,
    rejoin_instructions, salvage, serve, server_ids, start_logging,
};
use jangada::{actors, daemon, files, net, raft, storage};
use uuid::Uuid;

use super::{Auto, Value};

structs! {
    PeerAddresses(BTreeMap<raft::ServerId, String>);
}

variants! {
    BootstrapError { NotAmongVoters(raft::ServerId), Directory(storage::DataDirError) }
    ServerError {
        Config(daemon::config::ConfigError), Directory(storage::DataDirError),
        Peers(net::PeersError), Tls(net::tls::TlsError), Http { address: String, error: io::Error },
        Storage { data: PathBuf, identity: storage::Identity, error: Box<storage::StorageError> },
        Assertion(String), System { what: &'static str, error: io::Error },
    }
}

implements! {
    for BootstrapError { Auto + Debug + Error + From<storage::DataDirError> }
    for PeerAddresses { Value + Default + Display + FromStr<Err = String> }
    for Server { Debug + Send + Sync + Unpin }
    for ServerError { Debug + Error + From<daemon::config::ConfigError> + From<net::PeersError>
        + From<net::tls::TlsError> + From<storage::DataDirError> + Send + Sync + Unpin }
}

functions! {
    fn bootstrap(data: &Path, identity: &storage::Identity, voters: &[raft::ServerId])
        -> Result<(), BootstrapError>;
    fn check(settings: &daemon::config::Settings) -> Result<(), ServerError>;
    fn join(data: &Path, identity: &storage::Identity) -> Result<(), BootstrapError>;
    fn rejoin(data: &Path, identity: &storage::Identity) -> Result<Option<PathBuf>, BootstrapError>;
    fn rejoin_instructions(data: &Path, arg1: storage::Identity) -> String;
    fn salvage(old: &Path, data: &Path, cluster: Uuid)
        -> Result<(storage::Salvage, u64, Vec<files::FileName>), BootstrapError>;
    fn serve(settings: daemon::config::Settings,
        read: impl Fn() -> Result<daemon::config::Settings, daemon::config::ConfigError> + 'static)
        -> Result<(), ServerError>;
    fn server_ids(text: &str) -> Result<Vec<raft::ServerId>, String>;
    fn start_logging(filter: &str, format: daemon::config::LogFormat);
}

functions! { Server:
    fn start(settings: daemon::config::Settings) -> Result<Server, ServerError>;
    fn handle(it: &Server) -> actors::ReplicaHandle;
    fn http_address(it: &Server) -> &str;
    fn peer_address(it: &Server) -> &str;
    fn stop(it: Server) -> Result<(), ServerError>;
}

functions! { ServerError:
    fn exit_code(it: &ServerError) -> u8;
}
