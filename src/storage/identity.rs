//! An [`Identity`] says which server of which cluster a disk belongs to.

use std::fmt;

use jangada_raft::ServerId;
use uuid::Uuid;

/// The owner of a log. A log is only ever opened with the identity that it was formatted with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster, the same for all its servers.
    pub cluster: Uuid,
    /// The server.
    pub server: ServerId,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of cluster {}", self.server, self.cluster)
    }
}
