//! Keeps the commands of a different state machine out of the log.
//!
//! Peers normally report the name of their state machine when they connect. A *nameless* peer runs
//! release 0.1.0 (2026-12-25), which does not. While a server has such peers, it inspects the
//! commands instead, to see whether they are *foreign*: meant for a different state machine.
//!
//! Keeping foreign commands out of the log is enough. The server then never applies one. Nor can
//! the peers that have logged such a command elect this server, because its log is behind theirs.

use bytes::Bytes;
use jangada_net::Attachment;
use jangada_raft::internal::prelude::*;
use jangada_raft::{AppendEntries, MachineName, ServerId};

use super::Server;
use crate::messages::Rpc;

impl Server {
    /// Returns whether these entries belong to a different state machine, and must be dropped like
    /// a lost message.
    pub(super) fn has_foreign_entries(&self, rpc: &Rpc<AppendEntries>) -> bool {
        let Attachment::Entries(entries) = &rpc.attachment else { return false };
        let Some((own_machine, nameless_peers)) = self.network.nameless_peers() else {
            return false;
        };

        // Raft rejects entries after a gap anyway, and they cannot be classified without the
        // earlier ones.
        let prev_index = rpc.message.prev_log.index;
        let leaves_gap = prev_index > self.node.last_log().index;
        if entries.is_empty() || leaves_gap || !nameless_peers.contains(&rpc.from) {
            return false;
        }

        let is_foreign = (self.is_foreign)(own_machine, &*self.storage, (prev_index, entries));
        self.network.set_foreign(rpc.from, is_foreign);
        is_foreign
    }

    /// Returns whether a client's command shows that this server's nameless peers run a different
    /// state machine. This can happen only before the log has its first command. Also records the
    /// result for each of those peers.
    pub(super) fn is_foreign_command(
        &self,
        command: &Bytes,
        (own_machine, nameless_peers): &(MachineName, Vec<ServerId>),
    ) -> bool {
        let entries = self.entries_of([command.clone()].into_iter());
        let last_index = self.node.last_log().index;
        let is_foreign = (self.is_foreign)(*own_machine, &*self.storage, (last_index, &entries));
        for peer in nameless_peers {
            self.network.set_foreign(*peer, is_foreign);
        }
        is_foreign
    }
}
