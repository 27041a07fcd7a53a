//! Defines the trait through which a server sends messages and gets information about its peers.
//! `network/` implements it, for sandboxes and for real processes alike.

use std::sync::Arc;
use std::time::Duration;

use jangada_net::internal::FreeSpace;
use jangada_net::{Attachment, Audit};
use jangada_raft::{Configuration, Index, MachineName, Message, ServerId};
use jangada_storage::StorageError;
use uuid::Uuid;

/// A server's connections to its peers. No method may block.
pub(crate) trait Links {
    /// Sends a Raft message from one server to another. It may be lost.
    fn send(&self, from: ServerId, to: ServerId, message: Message, attachment: Attachment);

    /// Sends an audit: a message outside Raft, with which servers compare their states, report full
    /// disks and repair lost data. It may be lost.
    fn audit(&self, from: ServerId, to: ServerId, audit: Audit);

    /// Returns whether the link from one server to another is transferring data, or was at most
    /// `within` ago. Messages may be delayed behind that data.
    fn is_busy(&self, from: ServerId, to: ServerId, within: Duration) -> bool;

    /// Does the same as [`is_busy`](Self::is_busy), but ignores data that cannot be a chunk, if the
    /// link can tell. `to` must be the server that asks.
    fn is_bringing_bulk(&self, from: ServerId, to: ServerId, within: Duration) -> bool {
        self.is_busy(from, to, within)
    }

    /// Broadcasts a server's free disk space. The message may be lost.
    fn report_free_space(&self, _from: ServerId, _free_space: FreeSpace) {}

    /// Counts a large command that was refused because the disks are nearly full.
    fn count_lack_of_space(&self) {}

    /// Returns the free space that a server last reported. This also works for the local server.
    fn free_space_of(&self, _server: ServerId) -> Option<FreeSpace> {
        None
    }

    /// Broadcasts a server's wall-clock time since the Unix epoch. The message may be lost.
    fn tell_date(&self, _from: ServerId, _date: Duration) {}

    /// Returns the wall-clock time that a server last reported through `tell_date`, and how long
    /// ago it did so. This also works for the local server.
    fn date_of(&self, _server: ServerId) -> Option<(Duration, Duration)> {
        None
    }

    /// Returns the name of this server's state machine, and the *nameless* peers, or `None` if
    /// there are none. A peer is nameless if it has not reported which state machine it runs.
    /// Servers of release 0.1.0 never report that.
    fn nameless_peers(&self) -> Option<(MachineName, Vec<ServerId>)> {
        None
    }

    /// Records whether one of the `nameless_peers` appears, from the commands in the log, to run a
    /// different state machine than this server.
    fn set_foreign(&self, _peer: ServerId, _is_other: bool) {}

    /// Returns the cluster's bootstrap ID, if it has one.
    fn founding(&self) -> Option<Uuid> {
        None
    }

    /// Records a committed membership configuration, whose log entry has the index `at`.
    fn update_configuration(&self, at: Index, configuration: Arc<Configuration>);

    /// Disconnects a server that has ended by itself.
    fn disconnect(&self, _id: ServerId) {}

    /// Disconnects a server whose disk has failed.
    fn fail(&self, id: ServerId, error: StorageError);
}
