//! [`Status`] summarizes the state of a server at one moment, for the console, the tests, the
//! traces and the invariant checks.

use std::fmt;

use easy_ext::ext;
use serde::{Deserialize, Serialize};

use super::{Configuration, Fetched, Index, Position, ServerId, Term, Time};

/// The state of a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The server's ID.
    pub id: ServerId,
    /// The server's role.
    pub role: RoleKind,
    /// The server's current term.
    pub term: Term,
    /// The candidate that the server has voted for in that term.
    pub voted_for: Option<ServerId>,
    /// The leader of that term, if the server knows it.
    pub leader: Option<ServerId>,
    /// The last entry of the server's log.
    pub last_log: Position,
    /// The index just before the first entry of the server's log; 0 if nothing was compacted.
    pub log_base: Index,
    /// The last entry that the server's snapshot covers; 0 if it has none.
    pub snapshot: Index,
    /// The latest configuration in the server's log, committed or not.
    pub configuration: Configuration,
    /// The index of that configuration.
    pub configured_at: Index,
    /// Whether the server is recovering: it does not know what it voted for or acknowledged before
    /// its disk was formatted, and votes only to bootstrap a cluster.
    pub recovering: bool,
    /// The target of the leadership transfer, if this server is a leader and has one in progress.
    pub hands_over_to: Option<ServerId>,
    /// Set if an operator forced this leader's election. Until this time, it commits nothing,
    /// because the previous leader may still serve reads under its lease.
    pub no_commit_before: Option<Time>,
    /// All entries up to this index are on the server's disk.
    pub durable_index: Index,
    /// The highest index that the server knows to be committed.
    pub commit_index: Index,
    /// When the server's next timer fires.
    pub deadline: Time,
    /// A leader's view of its peers; otherwise empty.
    pub peers: Vec<PeerStatus>,
}

/// What a leader knows of a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerStatus {
    /// The peer's ID.
    pub id: ServerId,
    /// The index of the next entry to send to the peer.
    pub next_index: Index,
    /// The highest index that is known to be on the peer's disk.
    pub match_index: Index,
    /// How much of a snapshot the peer has received, if it is being sent one.
    pub fetched: Option<Fetched>,
    /// Whether the peer was heard from within the maximum election timeout.
    pub alive: bool,
}

/// A role without its state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum RoleKind {
    /// Follows a leader, and votes.
    Follower,
    /// Asks for pre-votes.
    PreCandidate,
    /// Requests votes in order to become leader.
    Candidate,
    /// Accepts proposals and replicates them.
    Leader,
}

/// Methods of [`RoleKind`] for the other crates of the workspace. Not part of the public API.
#[ext(RoleKindExt)]
impl RoleKind {
    /// Parses the name that `Display` writes, such as `follower`.
    pub fn parse(text: &str) -> Option<RoleKind> {
        let all = [Self::Follower, Self::PreCandidate, Self::Candidate, Self::Leader];
        all.into_iter().find(|role| role.to_string() == text)
    }
}

impl fmt::Display for RoleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            RoleKind::Follower => "follower",
            RoleKind::PreCandidate => "pre-candidate",
            RoleKind::Candidate => "candidate",
            RoleKind::Leader => "leader",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_is_parsed_by_its_name() {
        assert_eq!(RoleKind::parse("pre-candidate"), Some(RoleKind::PreCandidate));
        assert_eq!(RoleKind::parse("learner"), None);
    }
}
