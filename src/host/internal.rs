//! Items of `jangada-host` that the other crates of the workspace need. They are not part of the
//! stable API under these paths, and may change in any release.

pub use crate::admin::control::Control;
pub use crate::bootstrap::bootstrap_id_in;
pub use crate::bootstrap::data_directory::{
    bootstrap_at, bootstrap_if_missing, join_at, rejoin_at,
};
pub use crate::bootstrap::series_identity;
pub use crate::config::Config;
pub use crate::config::archive::OpenArchive;
pub use crate::config::file::{is_stream, read_text};
pub use crate::config::layers::Layers;
pub use crate::config::peers::parse_address;
pub use crate::config::program::cluster_uuid;
pub use crate::config::s3_users::{DeclaredBucket, S3User};
pub use crate::config::standalone::{STANDALONE_SECRET, STANDALONE_SETTINGS, Standalone};
pub use crate::config::values::toml_string;
pub use crate::environment::network::{Acceptor, ClientSocket, Network, StopSignal, Workers};
pub use crate::environment::{Environment, FileStatus, FileSystem, Threads, Trigger};
pub use crate::error::unexpected_end;
pub use crate::hosted::{Hosted, Services};
pub use crate::http::access::auth::AuthContext;
pub use crate::http::access::roles::Role;
pub use crate::http::access::tokens::{RateLimiter, Token};
pub use crate::http::admin::{Admin, MachineAdmin};
pub use crate::http::connection::{InFlight, RefusalFormat, RequestTracker, Waiting};
pub use crate::http::message::body::Body;
pub use crate::http::message::etags::{Versions, parse_version};
pub use crate::http::message::prefer::preferred_wait;
pub use crate::http::message::query::{self, parse_json, percent_decode};
pub use crate::http::message::response::{HeadBody, json, to_json, without_body};
pub use crate::http::metrics::{Labels, durations, status_class};
pub use crate::http::problem::{Code, Details, Problem, RawResponse};
pub use crate::http::routes::cluster::{AdminParameters, HandOver, Health, Version, Why, health};
pub use crate::http::routes::file_paths::REFUSED_FILE_ROUTES;
pub use crate::http::routes::file_router::{
    FileRouter, Subject, checked_name, decode_name, is_verbatim,
};
pub use crate::http::routes::operation::{Call, Hosts, Media, Operation, Reply, Route};
pub use crate::http::routes::parameters::{
    CONSISTENCY, IF_LOCK, IF_MATCH, Kind, Location, Parameter, REDIRECT, in_header, in_path,
    in_query,
};
pub use crate::http::routes::{CLUSTER_ROUTES, LEADING, find_cluster_route};
pub use crate::http::server::{LocalFuture, Port, Responder};
#[cfg(feature = "testing")]
pub use crate::http::testing;
pub use crate::http::worker::Worker;
pub use crate::http::worker::memory::{Owner, Reservation};
pub use crate::http::worker::shared::{Shared, Wait, WatchPermits};
pub use crate::members::goal::{Goal, Missed};
pub use crate::members::grace_period::expired;
pub use crate::monitoring::audit::{ChangeFeed, ChangePage};
pub use crate::monitoring::logging::print_after_log;
pub use crate::monitoring::open_incidents::OpenIncidents;
pub use crate::run::embedded::{run_server, spawn};
pub use crate::run::foreground::run_in_foreground;
pub use crate::run::system::{print_panics_after_log, raise_file_limit};
pub use crate::serve::clocks::FILE as CLOCKS_FILE;

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::config::ConfigErrorExt as _;
    pub use crate::config::archive::ArchiveSettingsExt as _;
    pub use crate::config::s3::S3SettingsExt as _;
    pub use crate::http::access::tokens::TokensExt as _;
}

#[cfg(feature = "fuzzing")]
pub mod fuzzing {
    pub use crate::config::fuzzing::*;
}
