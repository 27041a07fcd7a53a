//! Lets a server prove that it was added again, to a member that knows only of its removal.
//!
//! After each removal, every server issues a new random ticket. The members pass all tickets on to
//! each other, and store them. So whoever shows a server its current ticket has been a member since
//! the last removal that this server knows of. A server checks at most two tickets per second from
//! each peer, which is too slow to guess one.
//!
//! Tickets travel in the *roster*, the message in which a server tells its peers what it knows
//! about the membership (see `removed.rs`).

use std::collections::BTreeMap;

use jangada_net::internal::{Roster, Ticket};
use jangada_raft::{Index, ServerId};

/// The latest known ticket of each server, by issuer.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct Tickets(pub(super) BTreeMap<ServerId, Ticket>);

impl Tickets {
    /// Replaces this server's ticket, which is valid from the log index `removal`. A lagging server
    /// may know of the removal only from its peers, with an index that is too low. So the index is
    /// raised to the highest index of any known ticket.
    pub(super) fn issue(&mut self, own: ServerId, removal: Index, secret: u64) {
        let since = self.0.values().map(|it| it.since).fold(removal, Index::max);
        self.0.insert(own, Ticket { since, secret });
    }

    /// Returns the tickets that the members of the configuration at this index may have.
    pub(super) fn for_members_at(&self, index: Index) -> BTreeMap<ServerId, Ticket> {
        self.0.iter().filter(|(_, it)| it.since <= index).map(|(id, it)| (*id, *it)).collect()
    }

    /// Stores a member's own ticket from its roster, and the tickets of third servers if they are
    /// newer than the known ones.
    pub(super) fn learn(&mut self, own: ServerId, member: ServerId, roster: &Roster) {
        for (&issuer, &ticket) in roster.tickets.iter().filter(|(issuer, _)| **issuer != own) {
            if issuer == member || self.0.get(&issuer).is_none_or(|it| it.since < ticket.since) {
                self.0.insert(issuer, ticket);
            }
        }
    }

    /// Whether a roster has this server's current ticket.
    pub(super) fn is_shown_by(&self, own: ServerId, roster: &Roster) -> bool {
        self.0.get(&own).is_some_and(|ticket| roster.tickets.get(&own) == Some(ticket))
    }
}
