//! The JSON types of a server's health report (its *checkup*), which `jangada doctor` evaluates.
//!
//! The doctor fetches a `Checkup` from every server. In the descriptions of its fields, "it" is the
//! server that reports, and an *authority* is a certificate authority (CA).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ArchivePoint, ArchiveStatus, Incident, Status};

/// The URL path of a server's health report.
pub const CHECKUP: &str = "/v1/cluster/checkup";
/// A client sends this header to ask for the HTTP addresses of all members. The response lists them
/// in the same header.
pub const SERVERS: &str = "x-jangada-servers";

/// What one server knows of its own health.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Checkup {
    /// Its state, and that of the cluster as it knows it.
    pub status: Status,
    /// Why it is not ready for clients.
    pub unready: Vec<String>,
    /// What is wrong with its certificates, tokens, addresses and audit log.
    pub warnings: Vec<String>,
    /// What its clock shows, in milliseconds of Unix time.
    pub clock_ms: i64,
    /// When the first of its certificates expires, in seconds of Unix time.
    pub certificate_valid_until: Option<i64>,
    /// The authorities that it trusts, each as the last digits of its signature.
    pub authorities: Vec<String>,
    /// The one of those that has signed its certificate.
    pub issuer: Option<String>,
    /// The state of its disk.
    pub disk: DiskHealth,
    /// The bytes of files that still fit on the disk of each member that has told it, by number.
    pub room: BTreeMap<u64, u64>,
    /// The feature level of a cluster of file servers.
    pub level: Option<u32>,
    /// The newest feature level that it understands.
    pub understands: u32,
    /// Its shortest election timeout, in milliseconds.
    pub election_timeout_ms: u64,
    /// The settings that must be the same on all servers. A file is represented by a short hash.
    pub shared_settings: BTreeMap<String, String>,
    /// The servers to which it has connections, including those that are not members.
    pub connected: Vec<u64>,
    /// The state of the archive, if this server leads and has one.
    pub archive: Option<ArchiveStatus>,
    /// What has gone wrong lately.
    #[serde(default)]
    pub incidents: RecentIncidents,
    /// Whether it trusts several authorities that jangada has made for its cluster.
    #[serde(default)]
    pub is_rotating: bool,
    /// What it keeps because of a jump of the clock, if it leads.
    #[serde(default)]
    pub postponed_expiry: PostponedExpiry,
    /// The files that it cannot read.
    #[serde(default)]
    pub corrupted_files: CorruptedFiles,
    /// The incidents that no administrator has dismissed.
    #[serde(default)]
    pub open_incidents: Vec<Incident>,
    /// The cluster's last restore point, if this server knows no leader, and can read the archive.
    #[serde(default)]
    pub last_point: Option<ArchivePoint>,
    /// Why the last snapshot of its custom state machine has failed, if it has.
    #[serde(default)]
    pub snapshot_error: Option<String>,
}

/// The files that are corrupted on a server's disk, and of which it has found no intact copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CorruptedFiles {
    /// How many there are; at most 100,000 are counted.
    pub count: u64,
    /// The names of the first 100.
    pub names: Vec<String>,
}

/// The files and uploads that have expired by the leader's present clock, but not by a former one.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PostponedExpiry {
    /// Their number.
    pub count: u64,
    /// How far the clock has jumped forward, or for how long the server was off.
    pub jump_seconds: u64,
    /// For how long the server must run until all of them have expired.
    pub wait_seconds: u64,
}

/// The recent incidents of a server. It forgets them when it restarts.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecentIncidents {
    /// The elections that it has started in the last hour.
    pub elections: u64,
    /// The hours since it has last repaired data that its disk had lost.
    pub hours_since_repair: Option<u64>,
    /// The S3 requests that it has answered in the last five minutes.
    pub s3_requests: u64,
    /// Those of them that have failed with a server error.
    pub s3_errors: u64,
}

/// The state of a server's disk, as far as it is known.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DiskHealth {
    /// The free bytes.
    pub free_bytes: Option<u64>,
    /// In how many hours it is full, if it has been filling up for some time.
    pub full_in_hours: Option<u64>,
    /// The mean time of a write with its sync in the last ten minutes, in milliseconds.
    pub sync_ms: Option<u64>,
}
