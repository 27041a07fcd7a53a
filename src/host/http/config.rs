//! The HTTP server is configured once, when the process starts. [`Limits`] is the part that
//! programs can set, and [`HttpConfig`] adds what the process has loaded or derived.

use std::sync::Arc;

use jangada_net::internal::Https;
use jangada_raft::{MachineName, ServerId};

use super::access::tokens::Tokens;
use crate::config::limits::Limits;
use crate::environment::Environment;

/// The configuration of the HTTP server.
pub struct HttpConfig {
    /// The network, the clock and the random numbers of the server.
    pub environment: Environment,
    /// The ID of the local server. Stale reads and watches are answered from this server's state.
    pub server: ServerId,
    /// The name of the custom state machine, or `None` for the file store.
    pub(crate) machine: Option<MachineName>,
    /// The certificates for HTTPS; `None` for plain HTTP.
    pub tls: Option<Arc<Https>>,
    /// The host names that requests may be addressed to, besides IP addresses and `localhost`.
    /// They have no port, and their case is ignored. Other names are refused, to prevent DNS
    /// rebinding.
    pub hosts: Vec<String>,
    /// The origins whose pages may make cross-origin requests, such as `https://example.org`.
    pub(crate) origins: Vec<String>,
    /// The bearer tokens of clients. With `None`, everyone may do everything.
    pub tokens: Option<Arc<Tokens>>,
    /// The certificate of the S3 port; `None` if that port speaks plain HTTP, or is off.
    pub(crate) s3_tls: Option<Arc<Https>>,
    /// The number of workers that serve HTTP connections.
    pub(crate) workers: usize,
    /// The limits on requests and connections, such as sizes, rates and timeouts.
    pub limits: Limits,
}
