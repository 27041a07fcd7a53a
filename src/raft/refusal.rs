//! These types say why a server has refused a command, a membership change or a leadership
//! transfer.

use serde::{Deserialize, Serialize};

use super::{Index, ServerId};
use crate::ids::ServerIdExt;

/// Why a leader does not transfer leadership; it remains the leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandoverRefusal {
    /// Only the leader can transfer leadership.
    #[error("{0}")]
    NotLeader(Refusal),
    /// The target is the leader already.
    #[error("{0} is already the leader")]
    Leads(ServerId),
    /// Only voters can lead.
    #[error("{0} is not a voter")]
    NotVoter(ServerId),
    /// The target has priority 0.
    #[error("{0} has priority 0 and never leads")]
    NeverLeads(ServerId),
    /// The target has not been heard from for an election timeout.
    #[error("{0} does not answer")]
    Silent(ServerId),
    /// There is no suitable voter.
    #[error("there is no other voter that answers")]
    Nobody,
    /// The leader is transferring leadership already.
    #[error("the leader already hands over to {0}")]
    UnderWay(ServerId),
}

/// Why a proposal or a read is refused; it was not carried out and will not be.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The given server is the leader; send the request there.
    NotLeader(ServerId),
    /// This server knows no leader; an election may be in progress.
    ElectionRunning,
    /// No server can lead: this one heard from too few others in its last election.
    NoQuorum {
        /// Servers heard from, including this one.
        heard: usize,
        /// The number of voters.
        voters: usize,
    },
    /// Too many requests are in progress; retry later.
    Busy,
    /// The leader is transferring leadership to the given server; retry soon.
    HandingOver(ServerId),
    /// The disk of the leader or of a majority is full: the leader accepts only writes that free
    /// space. If only its own disk is full, it transfers leadership as soon as it can.
    DiskFull,
    /// The command, the query or its answer is too large to be sent between processes.
    TooLarge,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Refusal::NotLeader(leader) => write!(f, "not the leader; {leader} is"),
            Refusal::ElectionRunning => {
                f.write_str("no leader is known: an election may be running")
            }
            Refusal::NoQuorum { heard, voters } => {
                write!(f, "no quorum: heard from {heard} of {voters} servers in the last election")
            }
            Refusal::Busy => f.write_str("busy: too many requests are in progress"),
            Refusal::TooLarge => f.write_str("the request, or its answer, is too large"),
            Refusal::HandingOver(to) => write!(f, "the leader hands over to {to}"),
            Refusal::DiskFull => f.write_str(
                "the disk of the leader or of a majority is full: delete files, or free some disk \
                 space",
            ),
        }
    }
}

/// Why a membership change is refused; nothing has changed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefusal {
    /// Only the leader changes the membership.
    #[error("{0}")]
    NotLeader(Refusal),
    /// The previous change is not committed yet (TRAPS 44 in `docs/traps.md`).
    #[error("another membership change is in progress; wait until it is complete")]
    UnderWay,
    /// The leader has not committed an entry of its own term yet (TRAPS 31).
    #[error("the leader has just been elected; try again in a moment")]
    TooEarly,
    /// The request names the configuration that it expects to change, and that is no longer the
    /// latest one.
    #[error(
        "the members have changed in the meantime: the latest configuration has index {found}, not \
         {expected}; check the members and try again"
    )]
    Changed {
        /// The expected index.
        expected: Index,
        /// The actual index.
        found: Index,
    },
    /// A cluster needs a voter.
    #[error("a cluster needs at least one voter")]
    NoVoters,
    /// A cluster needs a voter that responds and may lead.
    #[error("every voter that responds would have priority 0, and nobody could lead")]
    NobodyLeads,
    /// A configuration has a maximum number of members.
    #[error("a cluster has at most {0} members")]
    TooMany(usize),
    /// The server is not a member.
    #[error("{0} is not a member")]
    NotMember(ServerId),
    /// The server to be added already is a member of the requested kind (voter or learner).
    #[error("{0} is a member already")]
    Member(ServerId),
    /// The new configuration needs a majority that responds, and would not have one.
    #[error(
        "of the voters {}, {} would respond, and a majority is {needed}: the cluster would lose \
         its quorum. Start servers that are down, or leave out others",
        ServerId::comma_separated(voters),
        only(alive)
    )]
    LosesMajority {
        /// The future voters.
        voters: Vec<ServerId>,
        /// The future voters that respond, or are new.
        alive: Vec<ServerId>,
        /// The size of a majority.
        needed: usize,
    },
}

/// Formats the responding voters for an error message: "none", or "only" and their IDs.
fn only(servers: &[ServerId]) -> String {
    match servers {
        [] => "none".to_owned(),
        servers => format!("only {}", ServerId::comma_separated(servers)),
    }
}
