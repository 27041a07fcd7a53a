//! A [`Replica`](crate::Replica) reaches the servers of other processes through a
//! [`PeerTransport`]. The TCP connections of `jangada-net` implement it, and a program may bring
//! its own transport.

use std::time::Duration;

#[cfg(feature = "tcp")]
use jangada_net::Peers;
use jangada_net::internal::FreeSpace;
#[cfg(feature = "tcp")]
use jangada_net::internal::{Bootstrap, Machines, PeersExt};
use jangada_net::{Attachment, Audit, CallError, Request};
use jangada_raft::{Message, ServerId};

/// Sends messages and calls to the servers of other processes. No method may block.
pub trait PeerTransport: Send + Sync {
    /// Sends a Raft message, which may be lost.
    fn message(&self, to: ServerId, message: Message, attachment: Attachment);

    /// Sends a message about this server's state or disk, which may be lost.
    fn audit(&self, to: ServerId, audit: Audit);

    /// Forwards a client's request to the server `to`. The transport later delivers the outcome
    /// once, tagged with `number`, so that it can be matched with its request.
    ///
    /// # Errors
    /// If the call was not sent, so that no outcome will come.
    fn call(&self, to: ServerId, number: u64, request: Request) -> Result<(), CallError>;

    /// Returns whether a large message from a server is still arriving, or was at most `within`
    /// ago. A transport that implements this keeps slow links from causing elections.
    fn is_receiving(&self, _from: ServerId, _within: Duration) -> bool {
        false
    }

    /// Does the same as [`is_receiving`](Self::is_receiving), but only for the chunks of a
    /// snapshot, if the transport can tell them from other messages.
    #[doc(hidden)]
    fn is_receiving_bulk(&self, from: ServerId, within: Duration) -> bool {
        self.is_receiving(from, within)
    }

    /// Returns whether a large message is still being transferred to a server, or was at most
    /// `within` ago. Return `true` only if the data is known to be arriving, not merely because it
    /// was sent.
    fn is_sending(&self, _to: ServerId, _within: Duration) -> bool {
        false
    }

    /// Broadcasts the free space on this server's disk, if the transport supports that.
    #[doc(hidden)]
    fn report_free_space(&self, _free_space: FreeSpace) {}

    /// Returns the free space that a server last reported. This also works for the local server.
    #[doc(hidden)]
    fn free_space_of(&self, _server: ServerId) -> Option<FreeSpace> {
        None
    }

    /// Broadcasts this server's wall-clock time since the Unix epoch. Without this method and
    /// [`date_of`](Self::date_of), a leader expires files by its own clock alone.
    fn tell_date(&self, _date: Duration) {}

    /// Returns the wall-clock time that a server last reported through `tell_date`, and how long
    /// ago it did so. This also works for the local server.
    fn date_of(&self, _server: ServerId) -> Option<(Duration, Duration)> {
        None
    }

    /// Returns whether a server may be reachable, as far as the transport can tell.
    #[doc(hidden)]
    fn reaches(&self, _server: ServerId) -> bool {
        true
    }

    /// Returns the check that rejects peers which run another state machine, if the transport has
    /// one.
    #[cfg(feature = "tcp")]
    #[doc(hidden)]
    fn machines(&self) -> Option<&Machines> {
        None
    }

    /// Returns the check that rejects peers with another bootstrap ID, if the transport has one.
    /// That ID distinguishes two clusters that were started from the same configuration.
    #[cfg(feature = "tcp")]
    #[doc(hidden)]
    fn founding(&self) -> Option<&Bootstrap> {
        None
    }
}

#[cfg(feature = "tcp")]
impl PeerTransport for Peers {
    fn message(&self, to: ServerId, message: Message, attachment: Attachment) {
        self.send(to, message, attachment);
    }

    fn audit(&self, to: ServerId, audit: Audit) {
        Peers::audit(self, to, audit);
    }

    fn call(&self, to: ServerId, number: u64, request: Request) -> Result<(), CallError> {
        Peers::call(self, to, number, request)
    }

    fn is_receiving(&self, from: ServerId, within: Duration) -> bool {
        Peers::is_receiving(self, from, within)
    }

    fn is_receiving_bulk(&self, from: ServerId, within: Duration) -> bool {
        PeersExt::is_receiving_bulk(self, from, within)
    }

    fn is_sending(&self, to: ServerId, within: Duration) -> bool {
        Peers::is_sending(self, to, within)
    }

    fn report_free_space(&self, free_space: FreeSpace) {
        PeersExt::report_free_space(self, free_space);
    }

    fn free_space_of(&self, server: ServerId) -> Option<FreeSpace> {
        PeersExt::free_space_of(self, server)
    }

    fn tell_date(&self, date: Duration) {
        PeersExt::tell_date(self, date);
    }

    fn date_of(&self, server: ServerId) -> Option<(Duration, Duration)> {
        PeersExt::date_of(self, server)
    }

    fn reaches(&self, server: ServerId) -> bool {
        self.is_connected(server)
    }

    fn machines(&self) -> Option<&Machines> {
        Some(PeersExt::machines(self))
    }

    fn founding(&self) -> Option<&Bootstrap> {
        Some(PeersExt::bootstrap(self))
    }
}
