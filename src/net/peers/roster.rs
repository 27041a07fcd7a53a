//! Each server reports its [`Roster`] to all others: which servers are members, and which have ever
//! been removed.
//!
//! A roster also carries *tickets*. After each removal, every server issues a new random ticket,
//! which only members receive. So if S3 can show S1 the ticket that S1 has last issued, this proves
//! that S3 has been a member at some time after that removal. `src/host/members/tickets.rs` issues
//! and checks them.

use std::collections::{BTreeMap, BTreeSet};

use jangada_raft::{Index, ServerId};
use serde::{Deserialize, Serialize};

/// A secret that a server issues after a removal. Only members receive it, so a server that knows
/// it can prove that it has been a member since then.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ticket {
    /// Only the members of configurations from this log index on may have the ticket.
    pub since: Index,
    /// The random part.
    pub secret: u64,
}

/// What a server knows about the membership.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Roster {
    /// The members of its latest configuration.
    pub members: BTreeSet<ServerId>,
    /// The servers that were removed at some time. They may have been added again.
    pub removed: BTreeSet<ServerId>,
    /// The tickets that the server knows, by issuer. They are sent only to the `members`.
    pub tickets: BTreeMap<ServerId, Ticket>,
}

impl Roster {
    /// Returns the roster to send to `receiver`. It has the tickets only if the receiver is a
    /// member.
    pub(super) fn for_receiver(&self, receiver: ServerId) -> Self {
        let mut roster = self.clone();
        if !self.members.contains(&receiver) {
            roster.tickets.clear();
        }
        roster
    }

    /// Returns whether all server IDs in the roster are in the valid range.
    pub(super) fn has_valid_ids(&self) -> bool {
        let mut ids = self.members.iter().chain(&self.removed).chain(self.tickets.keys());
        ids.all(|id| ServerId::from_number(id.0).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_receive_tickets() {
        let roster = Roster {
            members: [ServerId(1), ServerId(2)].into(),
            removed: [ServerId(3)].into(),
            tickets: [(ServerId(1), Ticket { since: Index(7), secret: 8 })].into(),
        };
        assert_eq!(roster.for_receiver(ServerId(2)), roster);
        assert_eq!(roster.for_receiver(ServerId(3)), Roster { tickets: [].into(), ..roster });
    }
}
