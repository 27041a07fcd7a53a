//! The JSON types that report the feature level of a cluster and raise it. The level says which
//! commands the cluster may use. A server *understands* a level if its release of jangada supports
//! that level, and the level can be raised only when all members understand the new one.

use easy_ext::ext;
use serde::{Deserialize, Serialize};

/// The feature level of a cluster and what its members understand, as one server knows them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ClusterLevel {
    /// The level that every server must understand.
    pub level: u32,
    /// The newest level that this server understands.
    pub understands: u32,
    /// The members, sorted by number.
    pub members: Vec<MemberLevel>,
    /// The name of the state machine that the cluster replicates, unless that is the file store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
}

/// What a member understands.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MemberLevel {
    /// The number of the server.
    pub id: u64,
    /// The newest level that it understood when it was last reached, if that is known.
    pub understands: Option<u32>,
    /// Whether the reporting server has a connection to it. Always true for itself.
    pub connected: bool,
}

/// The level that a cluster is to have.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewLevel {
    /// Every member must be connected, and understand it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub level: u32,
}

/// Methods of [`ClusterLevel`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(ClusterLevelExt)]
pub impl ClusterLevel {
    /// Creates the report for a cluster that runs the file store. `level` is the cluster's feature
    /// level, and `understands` is the highest level that the reporting server supports.
    fn new(level: u32, understands: u32, members: Vec<MemberLevel>) -> Self {
        Self { level, understands, members, machine: None }
    }

    /// Returns a message for each member that prevents raising the feature level to `level`.
    fn obstacles(&self, level: u32) -> Vec<String> {
        let obstacle = |&MemberLevel { id, understands, connected }| match understands {
            // A disconnected member may have been downgraded since it last reported its level.
            _ if !connected => Some(format!("S{id} is unreachable")),
            Some(supported) if supported >= level => None,
            Some(supported) => Some(format!("S{id} understands only level {supported}")),
            None => Some(format!("S{id} has not reported which feature level it supports")),
        };
        self.members.iter().filter_map(obstacle).collect()
    }
}

/// Methods of [`MemberLevel`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(MemberLevelExt)]
pub impl MemberLevel {
    /// Creates the entry for the member `id`. `understands` is the highest feature level that the
    /// member supports, or `None` if it has not reported that.
    fn new(id: u64, understands: Option<u32>, connected: bool) -> Self {
        Self { id, understands, connected }
    }
}
