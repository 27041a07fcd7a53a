//! A client reaches the servers through the trait in this module. It is implemented by the network
//! of a sandbox, by a replica for the clients in its process, and by a connection over TCP.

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
    /// Sends a call to a server. The call is answered, or its reply dropped.
    fn call(&self, to: ServerId, call: Call);

    /// Returns every server, running or not.
    fn servers(&self) -> Vec<ServerId>;

    /// Returns how many voters are running, and how many there are, if somebody counts them and
    /// knows no leader. Otherwise, the servers say themselves that they have no quorum.
    fn voters_up(&self) -> Option<(usize, usize)> {
        None
    }

    /// Returns an error if a server is known to be of another bootstrap, or not to run the state
    /// machine that a call is for: the `wanted` one, or else that of the transport.
    fn mismatch(&self, _server: ServerId, _wanted: Option<MachineName>) -> Option<NotDone> {
        None
    }

    /// Returns the window that the uploads of all its clients share, if they do.
    fn upload_window(&self) -> Option<&UploadWindow> {
        None
    }

    /// Returns the server that the client runs beside, if that knows that it is not a member.
    fn non_member(&self) -> Option<ServerId> {
        None
    }

    /// Returns whether the disk of a server is known to be nearly full after so many more bytes.
    fn is_short_of_space(&self, _rest: u64) -> bool {
        false
    }

    /// Whether a command has the stored bytes verified that it reuses. A sandbox does without that
    /// query, so that its traces and lessons show only the command.
    fn verifies_reused_bytes(&self) -> bool {
        true
    }

    /// Returns the time of the wall clock, if the client runs beside a server.
    fn date(&self) -> Option<Timestamp> {
        None
    }

    /// Whether the client runs beside a server that has found corruption which it cannot repair.
    fn has_corruption(&self) -> bool {
        false
    }

    /// Whether the client runs beside a server that repairs corruption from an archive.
    fn has_archive(&self) -> bool {
        false
    }

    /// Returns who leads, if the client runs beside a server that knows.
    fn leader(&self) -> Option<&watch::Receiver<Option<ServerId>>> {
        None
    }

    /// Whether data that a call to this server may be waiting behind is moving.
    fn is_busy(&self, server: ServerId) -> bool;

    /// Returns a way to the same servers for another thread, if there is one.
    fn portable(&self) -> Option<PortableTransport> {
        None
    }

    /// Returns the server to ask first.
    fn default_server(&self) -> ServerId {
        self.servers().first().copied().unwrap_or(ServerId(1))
    }
}
