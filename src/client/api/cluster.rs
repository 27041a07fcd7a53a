//! The JSON types for the status of a cluster and for changes of its members. They use plain
//! numbers and strings, so that the API does not depend on the types of the Raft core. The
//! *number* of a server is its ID, such as 3 in `S3`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of a server, and of the cluster as it knows it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Status {
    /// The server's number.
    pub id: u64,
    /// The cluster's uuid.
    pub cluster: String,
    /// `follower`, `pre-candidate`, `candidate` or `leader`.
    pub role: String,
    /// The current term.
    pub term: u64,
    /// The leader of the current term, if the server knows it.
    pub leader: Option<u64>,
    /// The address of the leader's HTTP server, if it is known.
    pub leader_address: Option<String>,
    /// The index of the last entry in the log.
    pub last_log_index: u64,
    /// The term of the last entry in the log.
    pub last_log_term: u64,
    /// The index before the first entry in the log; 0 if nothing was compacted.
    pub log_base_index: u64,
    /// The index of the last entry known to be committed.
    pub commit_index: u64,
    /// The index of the last entry applied to the state machine.
    pub last_applied: u64,
    /// The index of the last entry that the snapshot includes; 0 without a snapshot.
    pub snapshot_index: u64,
    /// The server joins with a new disk, and a quorum has not recovered it yet. Until then it does
    /// not count towards a majority, and votes only to found a cluster.
    pub recovering: bool,
    /// The disk is full: it has no room for large contents, or for any write.
    pub disk_full: bool,
    /// The log index of the latest configuration: the condition of a membership change names it.
    pub configuration_index: u64,
    /// A membership change is in progress.
    pub changing: bool,
    /// The members, sorted by number.
    pub members: Vec<Member>,
    /// The version of jangada.
    pub version: String,
    /// Seconds since the process started to serve.
    pub uptime_seconds: u64,
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Member {
    /// The number of the server.
    pub id: u64,
    /// The role of the server in the membership.
    pub membership: Membership,
    /// Its priority as the leader. Servers with a higher one are preferred, and 0 never leads.
    pub priority: u8,
    /// The address of its HTTP server, if it is known.
    pub http: Option<String>,
    /// The address at which other servers reach it, if it is known.
    pub peer: Option<String>,
    /// Whether the reporting server has a connection to it. Always true for itself.
    pub connected: bool,
    /// Why there is no connection although the member runs: one of the two servers refuses the
    /// other.
    pub refusal: Option<String>,
    /// The latest round-trip time in microseconds, if it was measured.
    pub round_trip_micros: Option<u64>,
    /// The progress of its replication. Only the leader reports it.
    pub progress: Option<Progress>,
}

/// What a leader knows about the log of another server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Progress {
    /// The index of the last entry known to be replicated to it.
    pub match_index: u64,
    /// The leader has heard from it within the longest election timeout.
    pub alive: bool,
    /// The leader is sending it a snapshot.
    pub snapshot: bool,
}

/// The role of a server in the membership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Membership {
    /// It votes.
    Voter,
    /// It becomes a voter when it has caught up.
    Joining,
    /// It votes until the current membership change is complete.
    Leaving,
    /// It receives the log, and does not vote.
    Learner,
}

/// A membership change: exactly one of `voters`, `add`, `remove` and `priority`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ChangeMembers {
    /// Make exactly these servers the voters.
    pub voters: Option<Vec<u64>>,
    /// Add this server.
    pub add: Option<NewMember>,
    /// Remove this server.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 99))]
    pub remove: Option<u64>,
    /// Change the priority of a server.
    pub priority: Option<Priority>,
    /// Make the change only if the latest configuration has this log index.
    #[serde(rename = "if")]
    pub expected: Option<u64>,
}

/// A server to add to the members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    /// The number of the server.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 99))]
    pub id: u64,
    /// Add it as a learner, which receives the log and never votes.
    #[serde(default)]
    pub learner: bool,
}

/// The priority of a server as the leader. Servers with a higher one are preferred.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Priority {
    /// The number of the server.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 99))]
    pub id: u64,
    /// 1 by default. A server with priority 0 never leads.
    #[cfg_attr(feature = "openapi", schema(maximum = 255))]
    pub priority: u8,
}

/// What a program needs to know in order to offer only what will work.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Overview {
    /// The name of the sender's token, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Which of the roles `read`, `write` and `admin` the sender has.
    pub roles: Vec<String>,
    /// The prefixes of the sender's scope, if it has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<String>,
    /// The bytes that fit on the disks of this server and of those connected to it, by number.
    pub free_bytes: BTreeMap<u64, u64>,
    /// The scheme of this server's S3 port and the address on which it listens, if it has one.
    pub s3: Option<String>,
}
