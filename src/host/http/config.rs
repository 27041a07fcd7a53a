//! The HTTP server is configured once, when the process starts. [`Limits`] is the part that
//! programs can set, and [`HttpConfig`] adds what the process has loaded or derived.

use std::sync::Arc;
use std::time::Duration;

use jangada_net::tls::Https;
use jangada_raft::{MachineName, ServerId};

use super::access::tokens::Tokens;
use crate::environment::Environment;

/// The configuration of the HTTP server.
pub struct HttpConfig {
    /// The network, the clock and the random numbers of the server.
    pub environment: Environment,
    /// The server that it belongs to, which answers stale reads and watches.
    pub server: ServerId,
    /// The name of its state machine, unless that is the file store.
    pub(crate) machine: Option<MachineName>,
    /// The certificates for HTTPS; `None` for plain HTTP.
    pub tls: Option<Arc<Https>>,
    /// The host names that requests may be addressed to, besides IP addresses and `localhost`:
    /// without port, case-insensitive. Others are refused, against DNS rebinding.
    pub hosts: Vec<String>,
    /// The origins whose pages may make cross-origin requests, such as `https://example.org`.
    pub(crate) origins: Vec<String>,
    /// The tokens of clients. Without them everyone may do everything.
    pub(crate) tokens: Option<Arc<Tokens>>,
    /// The certificate of the S3 port; `None` if that port speaks plain HTTP, or is off.
    pub(crate) s3_tls: Option<Arc<Https>>,
    pub(crate) workers: usize,
    /// Limits on size, number and time.
    pub limits: Limits,
}

/// The limits of the HTTP server. They apply to all its workers together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Open connections; more wait until one is closed. One host has at most seven eighths.
    pub connections: usize,
    /// Concurrent requests; more are answered with 503.
    pub requests: usize,
    /// Open watches; more are answered with 503.
    pub watches: usize,
    /// Memory for the bodies of requests and responses in flight, in bytes; beyond that, requests
    /// are answered with 503. A small body counts with its size, a larger upload with 5 MiB, a
    /// larger download with 512 KiB. Responses up to 32 KiB do not count. Requests and responses
    /// may each use at most three quarters, and one token 144 MiB.
    pub body_memory: usize,
    /// Bytes of the content in one request; more are refused with 413. From 1 GiB on, the default,
    /// it leaves a content of announced length to the cluster's limit of a file.
    pub body: u64,
    /// Requests per second of one token, or of all clients without a token together; more are
    /// answered with 429. A token may have its own limit.
    pub rate: Option<u32>,
    /// From the opening of a connection until the headers of a request are complete (408).
    pub header_timeout: Duration,
    /// How long a client may send nothing of a body (408), or read nothing of a response (the
    /// connection is closed).
    pub silence: Duration,
    /// The least average rate at which a body must arrive, after the first `silence`.
    pub min_bytes_per_second: u64,
    /// How long a connection may stay open without a request. Most proxies and load balancers keep
    /// idle connections for 60 s. They should close them first, so that no request meets a closing
    /// connection.
    pub keep_alive: Duration,
    /// How long the cluster may take for a request (503, or 504 if its outcome is unknown).
    pub request_timeout: Duration,
    /// How often a watch without changes sends a heartbeat.
    pub heartbeat: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 4096,
            requests: 4096,
            watches: 256,
            body_memory: 256 << 20,
            body: 1 << 30,
            rate: None,
            header_timeout: Duration::from_secs(5),
            silence: Duration::from_secs(15),
            min_bytes_per_second: 1024,
            keep_alive: Duration::from_secs(75),
            request_timeout: Duration::from_secs(5),
            heartbeat: Duration::from_secs(10),
        }
    }
}
