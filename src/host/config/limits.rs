//! The HTTP server bounds every resource that a client can consume: connections, memory and time.
//! Settings change some of these limits, and a program that embeds the server can change all of
//! them.

use std::time::Duration;

/// The limits of the HTTP server. They apply to all its workers together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The maximum number of open connections; more wait until one is closed. A single host may use
    /// at most seven eighths of them.
    pub connections: usize,
    /// The maximum number of concurrent requests; more are answered with 503.
    pub requests: usize,
    /// The maximum number of open watches; more are answered with 503.
    pub watches: usize,
    /// Memory for the bodies of requests and responses in flight, in bytes; beyond that, requests
    /// are answered with 503.
    ///
    /// - A small body counts with its size, and a larger upload or download counts as 512 KiB.
    ///   Responses of up to 32 KiB do not count.
    /// - A fast upload takes up to 5 MiB while there is spare memory.
    /// - Requests may use at most three quarters of the memory. The same holds for responses.
    /// - One token or access key may use at most three quarters of the memory that the other tokens
    ///   and keys are not using.
    /// - Requests of up to 256 KiB have an additional reserve of one sixteenth of the memory.
    pub body_memory: usize,
    /// The maximum size of a request body, in bytes; a larger one is refused with 413. If the limit
    /// is at least 1 GiB, the default, it applies only to bodies of unknown length. A body with a
    /// declared length is then bounded by the cluster's limit on file size.
    pub body: u64,
    /// The maximum number of requests per second for each token, or for all clients without a token
    /// together; more are answered with 429. A token may have its own limit.
    pub rate: Option<u32>,
    /// How long a client may take from opening a connection to completing the headers of a request.
    /// A slower client is answered with 408.
    pub header_timeout: Duration,
    /// How long a client may stall. A client that stalls while it sends a body is answered with
    /// 408. If it stalls while it reads a response, the connection is closed.
    pub silence: Duration,
    /// The minimum average rate at which a body must arrive, after a grace period as long as
    /// `silence`.
    pub min_bytes_per_second: u64,
    /// How long a connection may stay open without a request. Most proxies and load balancers keep
    /// idle connections for 60 s. They should be the side that closes first, so that they never
    /// send a request on a connection that is being closed.
    pub keep_alive: Duration,
    /// How long the cluster may take for a request. After that, the request is answered with 503,
    /// or with 504 if its outcome is unknown.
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
