//! The table of all settings. Each row gives a setting its flag, its environment variable, its key
//! in the configuration file and its help.
//!
//! A new setting gets a row here, a field in [`Config`](super::Config), and a line in `layers.rs`
//! that parses it. The compiler then reports the other places that must handle the new field:
//! `Layers::settings`, and the public `Config` of `daemon/config.rs`.

use super::archive;

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The setting's name in the configuration file, such as `snapshot-entries`. The flag is `--`
    /// followed by this name.
    pub name: &'static str,
    /// The placeholder for the value in usage lines, such as `FILE`; `None` for a boolean switch.
    pub value: Option<&'static str>,
    /// The help text.
    pub help: &'static str,
    /// The default; `None` if there is none, or if it depends on other settings.
    pub default: Option<&'static str>,
}

/// Every setting.
pub const KEYS: &[Key] = &[
    key(
        "id",
        "N",
        "The ID of this server, a number from 1 [default: the ID in the data directory]",
        None,
    ),
    key("data", "DIR", "The data directory, created by `jangada init` or `jangada join`", None),
    key(
        "cluster",
        "UUID",
        "The UUID of the cluster. The server refuses a data directory of another cluster",
        None,
    ),
    switch(
        "standalone",
        "Run a cluster of one server, and bootstrap it if `data` is missing or empty. `s3` then \
         defaults to 127.0.0.1:9000, `s3-secret` is generated, and the native port is closed \
         unless `listen` is set",
    ),
    key(
        "founders",
        "N,N,...",
        "The IDs of the cluster's initial members. If this is set, the server creates its data \
         directory when it is missing. It bootstraps the cluster if no initial member has data, \
         and otherwise joins it",
        None,
    ),
    key(
        "pod",
        "NAME.DOMAIN",
        "The DNS name of this pod in a Kubernetes StatefulSet. The server derives its ID, its \
         addresses and `peers` from this name and `replicas-file`",
        None,
    ),
    key(
        "replicas-file",
        "FILE",
        "A file that contains the desired number of servers. The leader adds every server that \
         connects, and removes stopped servers whose ID is above that number. Without `founders`, \
         a server with no data joins the existing cluster",
        None,
    ),
    switch(
        "portable",
        "Resolve paths in the configuration file relative to that file. `data` then defaults to \
         the directory `data` next to the file or, under systemd, to the server's ID in the \
         unit's state directory",
    ),
    key(
        "listen",
        "ADDR",
        "The address to listen on for other servers and native clients [default: its own address \
         in `peers`, or 127.0.0.1:4000 + id]",
        None,
    ),
    key(
        "http",
        "ADDR",
        "The address to listen on for HTTP clients [default: 127.0.0.1:3000 + id]",
        None,
    ),
    key(
        "advertise",
        "HOST:PORT",
        "The address at which other servers reach this one [default: the value of `listen`]",
        None,
    ),
    key(
        "advertise-http",
        "HOST:PORT",
        "The address at which HTTP clients reach this server; required if `http` is 0.0.0.0 \
         [default: the value of `http`]",
        None,
    ),
    key(
        "peers",
        "N=HOST:PORT,...",
        "The IDs and addresses of the other servers. The list may include this server",
        Some(""),
    ),
    key("tls", "DIR", "The directory with the certificates that `jangada cert` creates", None),
    key(
        "tls-ca",
        "FILE",
        "The certificate of the cluster's certificate authority (CA) [default: ca.pem in `tls`]",
        None,
    ),
    key("tls-cert", "FILE", "The server's certificate [default: serverN.pem in `tls`]", None),
    key("tls-key", "FILE", "The private key for `tls-cert` [default: serverN.key in `tls`]", None),
    switch(
        "insecure",
        "Turn off TLS between servers, so that their traffic is neither encrypted nor \
         authenticated",
    ),
    key(
        "tokens",
        "FILE",
        "The file that lists the tokens of HTTP clients. Without it, `http` must be a loopback \
         address, unless `http-open` is set",
        None,
    ),
    switch("https", "Serve HTTPS instead of HTTP, with the certificate of `tls` or `https-cert`"),
    key(
        "https-cert",
        "FILE",
        "A certificate for HTTPS from any CA, followed by its intermediate certificates. Setting \
         it turns on `https`",
        None,
    ),
    key("https-key", "FILE", "The private key for `https-cert`", None),
    switch(
        "http-open",
        "Serve HTTP to other hosts without requiring tokens. Use this only behind a proxy that \
         controls access",
    ),
    key(
        "http-hosts",
        "NAME,...",
        "Host names that clients may use for this server, besides `localhost`, its own addresses \
         and the names in its certificate",
        Some(""),
    ),
    key(
        "http-origins",
        "URL,...",
        "The origins from which browsers may send requests (CORS), such as `https://example.org`",
        Some(""),
    ),
    key(
        "http-workers",
        "N",
        "The number of HTTP worker threads. `auto` is half the number of CPUs, from 2 to 4, or 1 \
         with a single CPU",
        Some("auto"),
    ),
    key(
        "http-connections",
        "N",
        "The maximum number of open HTTP connections; further connections wait",
        Some("4096"),
    ),
    key(
        "http-rate",
        "N",
        "The maximum number of requests per second for each token, or for all clients if there \
         are no tokens",
        None,
    ),
    key(
        "http-body",
        "SIZE",
        "The maximum size of an upload that does not state its length. A value below 1GiB applies \
         to all uploads",
        Some("1GiB"),
    ),
    key(
        "http-headers-timeout",
        "TIME",
        "How long a client may take to send the headers of a request",
        Some("5s"),
    ),
    key(
        "http-silence",
        "TIME",
        "How long a client may stall while it sends a body or receives a response",
        Some("15s"),
    ),
    key(
        "s3",
        "ADDR",
        "The address to listen on for S3 clients; `:PORT` means all addresses. Needs `s3-secret`",
        Some("off"),
    ),
    key(
        "s3-access-key",
        "ID",
        "The ID of an access key that has all rights in all buckets; needs `s3-secret-key`",
        None,
    ),
    key(
        "s3-secret-key",
        "SECRET",
        "The secret of `s3-access-key`, with 8 or more characters. Other users of the host can \
         see a flag, so prefer the environment variable or a file",
        None,
    ),
    key("s3-access-key-file", "FILE", "A file that contains `s3-access-key`", None),
    key("s3-secret-key-file", "FILE", "A file that contains `s3-secret-key`", None),
    key(
        "s3-users",
        "FILE",
        "A file with further access keys, one per line, such as `app SECRET write=media read=logs`",
        None,
    ),
    key(
        "buckets",
        "NAME,...",
        "The buckets to create at startup if they are missing. With `NAME:public`, anyone can \
         read the bucket's objects",
        Some(""),
    ),
    key(
        "s3-secret",
        "FILE",
        "A file with 32 or more random characters, from which the secrets of access keys are \
         derived. It must be the same on all servers",
        None,
    ),
    key(
        "s3-previous-secret",
        "FILE",
        "During a rotation, the file that was `s3-secret` before. Access keys that were created \
         with it work until you revoke them",
        None,
    ),
    key(
        "s3-domains",
        "NAME,...",
        "The domains for virtual-hosted-style S3 requests. With `s3.example.org`, a bucket is at \
         `BUCKET.s3.example.org`",
        Some(""),
    ),
    key(
        "s3-anonymous-rate",
        "N",
        "The maximum number of unsigned S3 reads per second. The same limit applies to CORS \
         preflight requests",
        Some("1000"),
    ),
    key(
        "s3-cert",
        "FILE",
        "A certificate for the S3 port from any CA, followed by its intermediate certificates, or \
         `off` for plain HTTP [default: the certificate of the HTTP port, if it has one]",
        None,
    ),
    key("s3-key", "FILE", "The private key for `s3-cert`", None),
    key(
        "archive",
        "URL",
        "Where to store restore points for point-in-time recovery: `s3://BUCKET/PREFIX`, \
         `https://HOST/BUCKET/PREFIX` or `file:///FOLDER`; needs `archive-key`. `off` in the \
         configuration file overrides the environment variable",
        Some("off"),
    ),
    key(
        "archive-key",
        "FILE",
        "A file with the archive's encryption key: 32 or more random characters. It must be the \
         same on all servers",
        None,
    ),
    key(
        "archive-credentials",
        "FILE",
        "A file with AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=... for the archive's bucket \
         [default: `archive-credentials` next to the key file, or else those environment \
         variables]",
        None,
    ),
    key("archive-interval", "TIME", "The interval between restore points", Some("1m")),
    key(
        "archive-keep",
        "RULE,...",
        "The retention rules for restore points. For example, `1h for 7d` keeps one restore point \
         per hour for a week",
        Some(archive::DEFAULT_KEEP),
    ),
    key(
        "archive-grace",
        "TIME",
        "How long a pruned restore point stays readable, so that a restore in progress can finish",
        Some("1d"),
    ),
    key(
        "election-timeout",
        "MIN..MAX",
        "How long a server waits for a leader before it starts an election. Each timeout is \
         chosen at random from this range",
        Some("300ms..600ms"),
    ),
    key("heartbeat", "TIME", "The interval between a leader's heartbeats", Some("50ms")),
    switch(
        "leases",
        "Serve `lease` reads from the leader's lease, without contacting a majority. Leases delay \
         elections. The value must be the same on all servers",
    ),
    key(
        "snapshot-entries",
        "N",
        "Take a snapshot when the log has grown by this many entries; sooner if the state is small",
        Some("131072"),
    ),
    key(
        "snapshot-bytes",
        "SIZE",
        "Take a snapshot when the log has grown by this many bytes; sooner if the state is small",
        Some("24MiB"),
    ),
    key(
        "snapshot-keep",
        "N",
        "The number of log entries to keep before a snapshot, so that a follower that is slightly \
         behind can catch up without the snapshot",
        Some("4096"),
    ),
    key(
        "scrub",
        "TIME",
        "The period in which the server reads all stored contents once, to find and repair \
         corruption. `off` disables scrubbing",
        Some("7d"),
    ),
    key(
        "blackbox",
        "SIZE",
        "The maximum size of the black box, which records the inputs of the Raft core for replay. \
         `off` disables it",
        Some("64MiB"),
    ),
    key("shutdown-timeout", "TIME", "How long a graceful shutdown may take", Some("5s")),
    switch("chaos", "Let clients with the role `chaos` inject faults into this server"),
    key(
        "log",
        "FILTER",
        "The log level, either overall or per module, as in `warn,jangada::net=debug`. The \
         environment variable RUST_LOG also sets it",
        // Log jangada's own events from `info` up, but only warnings and errors of its
        // dependencies.
        Some("warn,jangada=info"),
    ),
    key(
        "audit-log",
        "FILE",
        "A file to which the server appends each change and administrative request, with its \
         author, as a line of JSON",
        None,
    ),
    key("log-format", "FORMAT", "The format of log messages: `text` or `json`", Some("text")),
];

/// Creates the row of a setting that takes a value.
pub(super) const fn key(
    name: &'static str,
    value: &'static str,
    help: &'static str,
    default: Option<&'static str>,
) -> Key {
    Key { name, value: Some(value), help, default }
}

/// Creates the row of a boolean setting, which is off by default.
const fn switch(name: &'static str, help: &'static str) -> Key {
    Key { name, value: None, help, default: Some("false") }
}

/// Returns the name of a setting's environment variable.
pub(super) fn env_var_name(key: &str) -> String {
    format!("JANGADA_{}", key.replace('-', "_").to_uppercase())
}
