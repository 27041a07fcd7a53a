//! A client reaches the servers through the trait in this module. It is implemented by the network
//! of a sandbox, by a server for the clients in its process, and by a connection over TCP.
//!
//! A client *runs beside* a server if both are in the same process. Such a client can use what the
//! server knows, such as the leader. The default methods describe a client without that knowledge.

use std::rc::Rc;

use jangada_raft::{MachineName, ServerId};

use super::{NotDone, UploadWindow};
use crate::messages::call::Call;
use crate::runtime::clock::Timestamp;
use crate::runtime::watch;

/// Builds a transport on the thread that will use it.
pub(crate) type PortableTransport = Box<dyn FnOnce() -> Rc<dyn ClientTransport> + Send>;

/// Sends calls to the servers of one cluster.
pub(crate) trait ClientTransport {
    /// Sends a call to a server. The transport either answers through the call's reply channel, or
    /// drops that channel.
    fn call(&self, to: ServerId, call: Call);

    /// Returns every server, running or not.
    fn servers(&self) -> Vec<ServerId>;

    /// Returns the number of running voters and the number of all voters, if the transport tracks
    /// them and knows no leader. Without this, a client learns of a missing quorum only from the
    /// servers' refusals.
    fn voters_up(&self) -> Option<(usize, usize)> {
        None
    }

    /// Returns an error if the server is known to have another bootstrap ID, or to run the wrong
    /// state machine. The right state machine is `wanted`. If that is `None`, it is the one for
    /// which the transport was created.
    fn mismatch(&self, _server: ServerId, _wanted: Option<MachineName>) -> Option<NotDone> {
        None
    }

    /// Returns the upload window that all clients of this transport share, if there is one. The
    /// window limits how many bytes of their uploads are in flight.
    fn upload_window(&self) -> Option<&UploadWindow> {
        None
    }

    /// Returns the server that the client runs beside, if that server knows that it is not a
    /// member.
    fn non_member(&self) -> Option<ServerId> {
        None
    }

    /// Returns whether some server's disk is known to be nearly full once the `rest` of an upload,
    /// in bytes, has been written to it.
    fn is_short_of_space(&self, _rest: u64) -> bool {
        false
    }

    /// Returns whether the client checks stored bytes for corruption before a command, such as a
    /// copy, reuses them. A sandbox skips that query, so that its traces and lessons show only the
    /// command.
    fn verifies_reused_bytes(&self) -> bool {
        true
    }

    /// Returns the time of the wall clock, if the client runs beside a server.
    fn date(&self) -> Option<Timestamp> {
        None
    }

    /// Returns whether the client runs beside a server that has found corruption which it cannot
    /// repair.
    fn has_corruption(&self) -> bool {
        false
    }

    /// Returns whether the client runs beside a server that repairs corruption from an archive.
    fn has_archive(&self) -> bool {
        false
    }

    /// Returns a channel with the current leader, if the client runs beside a server. The value in
    /// the channel is `None` while that server knows no leader.
    fn leader(&self) -> Option<&watch::Receiver<Option<ServerId>>> {
        None
    }

    /// Returns whether the link to this server is moving data, so that a call may just be queued
    /// behind that data.
    fn is_busy(&self, server: ServerId) -> bool;

    /// Returns a function that builds an equivalent transport on another thread, if that is
    /// possible.
    fn portable(&self) -> Option<PortableTransport> {
        None
    }

    /// Returns the server to ask first.
    fn default_server(&self) -> ServerId {
        self.servers().first().copied().unwrap_or(ServerId(1))
    }
}
