//! Through the trait in this module, a server sends to its peers, and learns what the connections
//! know about them. `network/` implements it, for sandboxes and for real processes alike.

use std::sync::Arc;
use std::time::Duration;

use jangada_net::internal::Room;
use jangada_net::{Attachment, Audit};
use jangada_raft::{Configuration, Index, MachineName, Message, ServerId};
use jangada_storage::StorageError;
use uuid::Uuid;

/// A server's way to the others. No method may block.
pub(crate) trait Links {
    /// Sends a Raft message from one server to another. It may be lost.
    fn send(&self, from: ServerId, to: ServerId, message: Message, attachment: Attachment);

    /// Sends a message about a server's state or disk, which may be lost.
    fn audit(&self, from: ServerId, to: ServerId, audit: Audit);

    /// Whether data is moving from one server to another, or was at most `within` ago, so that
    /// messages wait behind it.
    fn is_busy(&self, from: ServerId, to: ServerId, within: Duration) -> bool;

    /// Tells all servers how much room the disk of one has. It may be lost.
    fn tell_room(&self, _from: ServerId, _room: Room) {}

    /// Counts a large command that was refused before the disks are full.
    fn count_lack_of_room(&self) {}

    /// Returns what a server has last reported about the room on its disk, this server included.
    fn room_of(&self, _server: ServerId) -> Option<Room> {
        None
    }

    /// Tells all servers what the clock of one shows, counted from the Unix epoch. It may be lost.
    fn tell_date(&self, _from: ServerId, _date: Duration) {}

    /// Returns the date that a server has last told, this one included, and how long ago it did.
    fn date_of(&self, _server: ServerId) -> Option<(Duration, Duration)> {
        None
    }

    /// Returns the server's machine and the peers that do not name theirs, if there are any.
    fn nameless_peers(&self) -> Option<(MachineName, Vec<ServerId>)> {
        None
    }

    /// Sets whether the commands of a peer that names no machine are for another machine.
    fn set_foreign(&self, _peer: ServerId, _is_other: bool) {}

    /// Returns the id that tells this founding of the cluster from others, if it has one.
    fn founding(&self) -> Option<Uuid> {
        None
    }

    /// Records a committed configuration, and its index.
    fn update_configuration(&self, at: Index, configuration: Arc<Configuration>);

    /// Disconnects a server that has failed.
    fn fail(&self, id: ServerId, error: StorageError);
}
