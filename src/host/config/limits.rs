//! The HTTP server bounds every resource that a client can consume: connections, memory and time.
//! Settings change some of these limits, and a program can change all of them.

use std::time::Duration;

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
    /// are answered with 503. A small body counts with its size, and a larger upload or download
    /// with 512 KiB. A fast upload takes up to 5 MiB while memory is spare. Responses up to 32 KiB
    /// do not count. Requests and responses may each use at most three quarters, and one token or
    /// access key three quarters of what the others leave. Requests of up to 256 KiB have a reserve
    /// of another sixteenth.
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
