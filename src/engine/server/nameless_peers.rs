//! Keeps the commands of another state machine out of the log.
//!
//! Peers name their machine when they connect, but those of release a9fd7c1e do not. While there
//! are such peers, the server judges by the commands themselves. If it never logs a foreign
//! command, it never applies one, and cannot be elected by servers that have.

use bytes::Bytes;
use jangada_net::Attachment;
use jangada_raft::internal::NodeInspectExt;
use jangada_raft::{AppendEntries, MachineName, ServerId};

use super::Server;
use crate::messages::Rpc;

impl Server {
    /// Whether these entries are of another machine, and must be dropped like a lost message.
    pub(super) fn has_foreign_entries(&self, rpc: &Rpc<AppendEntries>) -> bool {
        let Attachment::Entries(entries) = &rpc.attachment else { return false };
        let Some((own, nameless)) = self.network.nameless_peers() else { return false };
        let after = rpc.message.prev_log.index;
        // Entries behind a gap are refused anyway, and would be judged without what precedes them.
        if entries.is_empty() || after > self.node.last_log().index || !nameless.contains(&rpc.from)
        {
            return false;
        }
        let is_other = self.admission.is_foreign(own, &*self.storage, (after, entries));
        self.network.set_foreign(rpc.from, is_other);
        is_other
    }

    /// Whether a client's command shows that this server leads peers of another machine. That can
    /// happen only before the first command.
    pub(super) fn is_foreign_command(
        &self,
        command: &Bytes,
        (own, nameless): &(MachineName, Vec<ServerId>),
    ) -> bool {
        let entries = self.entries_of([command.clone()].into_iter());
        let new = (self.node.last_log().index, &entries);
        let is_other = self.admission.is_foreign(*own, &*self.storage, new);
        nameless.iter().for_each(|peer| self.network.set_foreign(*peer, is_other));
        is_other
    }
}
