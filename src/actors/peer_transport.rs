//! How a server reaches the servers of other processes.

#[cfg(feature = "tcp")]
use jangada_net::Peers;
use jangada_net::{Attachment, Audit, CallError, Request};
use jangada_raft::{Message, ServerId};

/// Sends messages and calls to the servers of other processes. No method may block.
pub trait PeerTransport: Send + Sync {
    /// Sends a Raft message, which may be lost.
    fn message(&self, to: ServerId, message: Message, attachment: Attachment);

    /// Sends a message about this server's state or disk, which may be lost.
    fn audit(&self, to: ServerId, audit: Audit);

    /// Sends a call. Its outcome is delivered once, with this number.
    ///
    /// # Errors
    /// If the call was not sent, so that no outcome will come.
    fn call(&self, to: ServerId, number: u64, request: Request) -> Result<(), CallError>;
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
}
