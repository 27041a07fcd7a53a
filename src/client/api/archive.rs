//! The JSON types for the status of the archive, and for requesting a restore point from the
//! leader. The *archive* is the continuous copy of a cluster in an external object store. A
//! *restore point* is a full snapshot in the archive, and a *series* is the sequence of restore
//! points that one cluster wrote.
//!
//! Writing a restore point, or *point*, can take longer than one HTTP request, so the client polls.
//! While the point is unfinished, the leader's `PointProgress` contains a *ticket*, an opaque
//! string that identifies the attempt. The client sends the ticket in its next `PointRequest`, to
//! keep waiting for the same attempt.

use serde::{Deserialize, Serialize};

/// The URL path for requesting a restore point.
pub const ARCHIVE: &str = "/v1/cluster/archive";

/// A state that an archive has.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ArchivePoint {
    /// Its name: the series of its cluster, a dot, and its number.
    pub id: String,
    /// When it was taken by the leader's clock, in milliseconds of Unix time.
    pub time_ms: i64,
    /// The last log entry that it includes.
    pub index: u64,
    /// The number of its files; 0 for another state machine.
    pub files: u64,
    /// The size of its files, or of its state.
    pub bytes: u64,
}

/// What a leader knows of its archive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ArchiveStatus {
    /// The latest point that is known to be stored.
    pub last_point: Option<ArchivePoint>,
    /// How long ago the archive had all changes. A new leader counts from the store's last answer.
    pub lag_seconds: u64,
    /// The time between two points.
    pub interval_seconds: u64,
    /// Why the last attempt at a point has failed, if it has.
    pub error: Option<String>,
    /// Why old objects could not be deleted, or stored ones are missing.
    pub warning: Option<String>,
    /// The number of chunks that the point under way has sent.
    pub sent_chunks: u64,
    /// The number of chunks that it has to send.
    pub total_chunks: u64,
    /// The files whose contents the last point lacks, because they are corrupted; at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub corrupted_files: Vec<String>,
}

/// Asks for a point, or goes on waiting for one.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PointRequest {
    /// The ticket of the last answer.
    pub ticket: Option<String>,
    /// The names of corrupted objects. The point does not use them, and sends their chunks again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resend: Vec<String>,
}

/// How far a point has got.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PointProgress {
    /// What to send next, unless the attempt has ended.
    pub ticket: Option<String>,
    /// The state of the archive.
    pub status: ArchiveStatus,
}

impl ArchiveStatus {
    /// Returns whether the archive's lag exceeds the interval between restore points by more than
    /// 15 minutes. That margin keeps a few slow restore points from counting as a problem.
    pub fn is_late(&self) -> bool {
        self.lag_seconds > self.interval_seconds + 15 * 60
    }
}
