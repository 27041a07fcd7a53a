//! The process of one jangada server, for any state machine. Programs do not use this crate
//! directly: `jangada-daemon` makes a file server of it, and `jangada-node` a node for a machine of
//! your own.
//!
//! The process reads its settings (`config`), creates or opens its data directory (`founding`), and
//! starts the actors and their connections (`serve`). While it runs, it keeps track of the other
//! servers (`members`), reports on itself (`monitoring`), and takes the orders of operators
//! (`admin`) through an HTTP server (`http`), to which the state machine can add routes (`hosted`).
//!
//! The process gets its network, files, clock, random numbers and threads from an `environment`.
//! The module `run` starts it in that of the real machine.

#![forbid(unsafe_code)]

mod admin;
mod config;
mod environment;
mod error;
mod founding;
mod hosted;
mod http;
mod members;
mod monitoring;
mod run;
mod serve;

/// What the other crates of jangada use. It may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::admin::control::Control;
    pub use crate::config::limits::Limits;
    pub use crate::config::peers::{PeerAddresses, parse_address, server_ids};
    pub use crate::config::program::cluster_uuid;
    pub use crate::config::s3::S3Settings;
    pub use crate::config::values::{log_filter, toml_string};
    pub use crate::config::{
        Config, ConfigError, HttpSettings, KEYS, Key, Layers, LogFormat, Settings, is_stream,
        read_text,
    };
    pub use crate::environment::network::{
        Acceptor, ClientSocket, ConnectionService, Network, StopSignal, Workers,
    };
    pub use crate::environment::{Environment, FileStatus, FileSystem, Threads, Trigger};
    pub use crate::error::{ServerError, rejoin_instructions, unexpected_end};
    pub use crate::founding::bootstrap::{
        BootstrapError, bootstrap, bootstrap_if_missing, join, rejoin,
    };
    pub use crate::hosted::{Hosted, Services};
    pub use crate::http::access::auth::AuthContext;
    pub use crate::http::access::tokens::{Role, Token, Tokens, hash_token};
    pub use crate::http::admin::{Admin, AdminFuture, HealthResult, Leader, MachineAdmin};
    pub use crate::http::config::HttpConfig;
    pub use crate::http::connection::{InFlight, RefusalFormat, RequestTracker, Waiting};
    pub use crate::http::message::body::Body;
    pub use crate::http::message::etags::{Versions, parse_version};
    pub use crate::http::message::query::{self, parse_json, percent_decode};
    pub use crate::http::message::response::{HeadBody, PAGE_BYTES, json, to_json, without_body};
    pub use crate::http::metrics::{HttpMetrics, Labels, durations, status_class};
    pub use crate::http::problem::{Code, Details, Problem, RawResponse};
    pub use crate::http::routes::cluster::{AdminParameters, HandOver, Health, Version, Why};
    pub use crate::http::routes::file_paths::file_operation;
    pub use crate::http::routes::operation::{
        Call, Hosts, Media, Operation, Reply, Route, choose_by_method,
    };
    pub use crate::http::routes::parameters::{
        CONSISTENCY, IF_LOCK, IF_MATCH, Kind, Location, Parameter, REDIRECT, in_header, in_path,
        in_query,
    };
    pub use crate::http::routes::{CLUSTER_ROUTES, LEADING, find_cluster_route};
    pub use crate::http::server::{LocalFuture, Port, Responder};
    #[cfg(feature = "testing")]
    pub use crate::http::testing;
    pub use crate::http::worker::Worker;
    pub use crate::http::worker::exchange::Exchange;
    pub use crate::http::worker::shared::{MemoryPermits, Shared, Wait, WatchPermits};
    pub use crate::members::goal::{Goal, Missed};
    pub use crate::members::grace_period::expired;
    pub use crate::monitoring::logging::start_logging;
    pub use crate::run::embedded::spawn;
    pub use crate::run::foreground::run_in_foreground;
}

jangada_actors::impl_debug!(internal::Control, internal::Hosted);
