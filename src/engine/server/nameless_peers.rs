//! Keeps the commands of a different state machine out of the log.
//!
//! Peers report the name of their state machine when they connect, except those that run release
//! 0.1.0 (2026-12-25). While it has such peers, the server inspects the commands instead. A server
//! that never logs a foreign command never applies one, and cannot be elected by servers that have
//! logged one.

use bytes::Bytes;
use jangada_net::Attachment;
use jangada_raft::internal::prelude::*;
use jangada_raft::{AppendEntries, MachineName, ServerId};

use super::Server;
use crate::messages::Rpc;

impl Server {
    /// Whether these entries belong to a different state machine, and must be dropped like a lost
    /// message.
    pub(super) fn has_foreign_entries(&self, rpc: &Rpc<AppendEntries>) -> bool {
        let Attachment::Entries(entries) = &rpc.attachment else { return false };
        let Some((own, nameless)) = self.network.nameless_peers() else { return false };
        let after = rpc.message.prev_log.index;
        // Raft rejects entries after a gap anyway, and they cannot be classified without the
        // earlier ones.
        if entries.is_empty() || after > self.node.last_log().index || !nameless.contains(&rpc.from)
        {
            return false;
        }
        let is_other = (self.is_foreign)(own, &*self.storage, (after, entries));
        self.network.set_foreign(rpc.from, is_other);
        is_other
    }

    /// Whether a client's command shows that this server's nameless peers run a different state
    /// machine. This can happen only before the log has its first command. Also records the result
    /// for each of those peers.
    pub(super) fn is_foreign_command(
        &self,
        command: &Bytes,
        (own, nameless): &(MachineName, Vec<ServerId>),
    ) -> bool {
        let entries = self.entries_of([command.clone()].into_iter());
        let new = (self.node.last_log().index, &entries);
        let is_other = (self.is_foreign)(*own, &*self.storage, new);
        for peer in nameless {
            self.network.set_foreign(*peer, is_other);
        }
        is_other
    }
}
