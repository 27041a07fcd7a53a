//! Tells in advance that a content cannot fit on the disks.

use jangada_files::ByteSize;
use jangada_raft::ServerId;

use super::ReplicaHandle;
use crate::server::too_full;

impl ReplicaHandle {
    /// Names the disks that are too full, if no majority has room for a content of this size. What
    /// they are about to free counts as room if `hopeful`. Contacts no other server.
    #[doc(hidden)]
    pub async fn lack_of_room(&self, bytes: u64, hopeful: bool) -> Option<String> {
        let transport = self.0.transport.get()?;
        let room_of = |server| {
            let room = transport.room_of(server)?;
            Some(room.bytes.saturating_add(if hopeful { room.freeing } else { 0 }))
        };
        let is_short = |server: &ServerId| room_of(*server).is_some_and(|room| room < bytes);
        if !is_short(&self.id()) && !self.cluster_view().members.iter().any(is_short) {
            return None;
        }
        let members = self.observe().await?.raft.configuration;
        let is_up = |server| server == self.id() || transport.reaches(server);
        let describe = |server: ServerId| {
            let room = ByteSize(room_of(server).unwrap_or(0));
            format!("the disk of {server} is too full ({room} left)")
        };
        let disks: Vec<_> =
            too_full(&members, is_up, room_of, bytes).into_iter().map(describe).collect();
        (!disks.is_empty()).then(|| disks.join(", "))
    }
}
