//! Each server tells all others which servers are members, and which have ever been removed.
//!
//! A [`Roster`] travels as four pings, and two more for each ticket. The highest byte of each is 0x11,
//! and the next four bits say which part it is. A server of an earlier release just sends them back.

use std::collections::{BTreeMap, BTreeSet};

use jangada_raft::{Index, ServerId};

const TAG: u64 = 0x11;
/// Each ping has one bit for so many servers of one set.
const BITS: u64 = 52;
const _: () = assert!(ServerId::MAX_NUMBER < 2 * BITS);
/// The size of each field of a ticket. The other seven bits of its pings name the issuer.
const FIELD_BITS: u64 = BITS - 7;
const FIELD: u64 = (1 << FIELD_BITS) - 1;

/// A secret that a server has issued for the members of later configurations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// The log index from which on members may have it.
    pub since: Index,
    /// The random part.
    pub secret: u64,
}

impl Ticket {
    /// Creates a ticket from the low bits of a random number.
    pub fn new(since: Index, random: u64) -> Self {
        Self { since: since.min(Index(FIELD)), secret: random & FIELD }
    }
}

/// What a server knows about the membership.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// The members of its latest configuration.
    pub members: BTreeSet<ServerId>,
    /// The servers that were removed at some time. They may have been added again.
    pub removed: BTreeSet<ServerId>,
    /// The tickets that it has, by issuer. Only its members receive them.
    pub tickets: BTreeMap<ServerId, Ticket>,
}

/// The roster of another server, as far as it has arrived.
#[derive(Debug, Default)]
pub(super) struct ReceivedRoster {
    pub(super) roster: Roster,
    /// The first half of the next ticket.
    since: Index,
}

impl Roster {
    pub(super) fn is_part(ping: u64) -> bool {
        ping >> 56 == TAG
    }

    pub(super) fn to_pings(&self, receiver: ServerId) -> Vec<u64> {
        let sets = [0, 1, 2, 3].map(|part| {
            let set = if part < 2 { &self.members } else { &self.removed };
            let ids = set.iter().filter(|id| id.0 / BITS == part % 2);
            ids.fold(TAG << 56 | part << BITS, |ping, id| ping | 1 << (id.0 % BITS))
        });
        let tickets = self.tickets.iter().filter(|_| self.members.contains(&receiver));
        let tickets = tickets.flat_map(|(issuer, ticket)| {
            [(4, ticket.since.0), (5, ticket.secret)]
                .map(|(part, field)| TAG << 56 | part << BITS | issuer.0 << FIELD_BITS | field)
        });
        sets.into_iter().chain(tickets).collect()
    }
}

impl ReceivedRoster {
    /// Replaces one part of the roster.
    pub(super) fn update(&mut self, ping: u64) {
        let part = ping >> BITS & 0xf;
        let set = match part {
            0 | 1 => &mut self.roster.members,
            2 | 3 => &mut self.roster.removed,
            4 => return self.since = Index(ping & FIELD),
            5 => {
                let issuer = ServerId::from_number(ping >> FIELD_BITS & 0x7f);
                return self.roster.tickets.extend(issuer.zip(Some(Ticket::new(self.since, ping))));
            }
            _ => return,
        };
        set.retain(|id| id.0 / BITS != part % 2);
        let bits = (0..BITS).filter(|bit| ping >> bit & 1 == 1);
        set.extend(bits.filter_map(|bit| ServerId::from_number(part % 2 * BITS + bit)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_replace_the_previous_roster_and_only_members_get_tickets() {
        let ids = |numbers: &[u64]| numbers.iter().copied().map(ServerId).collect();
        let tickets = [(ServerId(99), Ticket::new(Index(7), u64::MAX))].into();
        let sent = Roster { members: ids(&[1, 51, 52]), removed: ids(&[3, 99]), tickets };
        let pings = [0x1108 << 48 | 2, 0x1110 << 48 | 1, 0x1120 << 48 | 8, 0x1130_8000 << 32];
        assert_eq!(sent.to_pings(ServerId(3)), pings);
        let pings = sent.to_pings(ServerId(1));
        assert_eq!(pings[4..], [0x114c_6000_0000_0007, 0x115c_7fff_ffff_ffff]);
        let mut received = ReceivedRoster::default();
        received.roster.members = ids(&[3, 99]);
        for ping in pings {
            received.update(ping);
        }
        assert_eq!(received.roster, sent);
    }
}
