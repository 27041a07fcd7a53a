//! Lets a server that was removed and then added again prove that it is a member.
//!
//! Suppose that S1 has seen the removal of S3, but was down when S3 was added again. S1 still
//! treats S3 as removed, and cannot simply believe what S3 says about itself.
//!
//! A *ticket* is a random secret that only members learn. After each removal, every server issues a
//! new ticket. The members pass all tickets on to each other, and store them. So if S3 can present
//! S1's current ticket to S1, then S3 has been a member at some time after the last removal that S1
//! knows of. A server checks at most two tickets per second from each peer, which is too slow for
//! guessing the secret.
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
    /// Replaces this server's ticket with a new one, after a member was removed.
    ///
    /// The removed server must not learn the new ticket. So each ticket has a log index, `since`,
    /// and is sent only to the members of a configuration at that index or later. Normally `since`
    /// is `removal`, the index of the last configuration that this server knows to be committed.
    ///
    /// That index is too low if this server lags, and knows of the removal only from its peers.
    /// Suppose that S3 was removed at index 50, and this server is still at the configuration of
    /// index 40, which includes S3. A ticket with `since` 40 would be sent to S3. But the peers
    /// have issued tickets with `since` 50, so this method raises `since` to the highest index of
    /// any known ticket.
    pub(super) fn issue(&mut self, own_id: ServerId, removal: Index, secret: u64) {
        let since = self.0.values().map(|ticket| ticket.since).fold(removal, Index::max);
        self.0.insert(own_id, Ticket { since, secret });
    }

    /// Returns the tickets that may be sent to the members of the configuration at the log index
    /// `index`. Later tickets are left out, because one of these members may have been removed
    /// since.
    pub(super) fn for_members_at(&self, index: Index) -> BTreeMap<ServerId, Ticket> {
        self.0.iter().filter(|(_, it)| it.since <= index).map(|(id, it)| (*id, *it)).collect()
    }

    /// Stores the tickets from the roster of the member `sender`.
    ///
    /// The ticket that the sender itself has issued is always stored. A ticket that the sender only
    /// passes on is stored if it is newer than the known ticket of its issuer. This server's own
    /// ticket is never replaced.
    pub(super) fn learn(&mut self, own_id: ServerId, sender: ServerId, roster: &Roster) {
        for (&issuer, &ticket) in roster.tickets.iter().filter(|(issuer, _)| **issuer != own_id) {
            let is_newer = self.0.get(&issuer).is_none_or(|known| known.since < ticket.since);
            if issuer == sender || is_newer {
                self.0.insert(issuer, ticket);
            }
        }
    }

    /// Returns whether a peer's roster contains this server's current ticket.
    pub(super) fn is_shown_by(&self, own_id: ServerId, roster: &Roster) -> bool {
        self.0.get(&own_id).is_some_and(|ticket| roster.tickets.get(&own_id) == Some(ticket))
    }
}
