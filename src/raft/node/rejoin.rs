//! A server whose disk was formatted after the cluster was bootstrapped must recover before it
//! votes or counts towards a quorum (entries 34 and 45 of `docs/traps.md`).
//!
//! The server may have voted and acknowledged entries before, but no longer remembers doing so. To
//! recover, the server sends `Rejoin` to the leader, the leader appends a *recovery entry*, and a
//! majority without the server commits it. That restores safety for two reasons:
//!
//! - No candidate that lacks the entry can be elected any more, even with an old vote of the
//!   recovering server. The servers that have the entry are a majority, and refuse to vote for such
//!   a candidate.
//! - Every entry that was committed with the help of the server's old disk precedes the recovery
//!   entry. So once the recovery entry is on the new disk, those entries are, too.
//!
//! Each run of a recovering server is an *incarnation* with a random ID, called `life`. The leader
//! appends a separate recovery entry for each incarnation.
//!
//! These rules assume that no message from before the loss of the disk is still in flight. In
//! practice, a connection closes when its process exits, or when nothing has arrived on it for some
//! seconds. `bootstrap.rs` has the exception that lets a new cluster elect its first leader.

use serde::{Deserialize, Serialize};

use super::role::{Follower, Role};
use super::{Context, Node};
use crate::node::progress::QuorumStatus;
use crate::{Configuration, Effect, Index, Position, Rejoin, RejoinReply, ServerId, Ticket};

/// The progress of a server's recovery.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// Identifies this incarnation of the server; never used before.
    life: Ticket,
    /// The recovery entry that the leader has appended for this incarnation.
    entry: Option<Position>,
}

impl Recovery {
    pub(super) fn new(life: Ticket) -> Self {
        Self { life, entry: None }
    }

    /// Forgets the recovery entry, so that the server asks for a new one. This is needed after a
    /// change of leader, because the new leader may not have the old entry.
    pub(super) fn reset(&mut self) {
        self.entry = None;
    }
}

impl Node {
    /// Ends the recovery, if one is in progress. Called when the recovery entry is committed and
    /// stored, or when a majority of the initial members turns out to have empty logs.
    pub(super) fn end_recovery(&mut self, context: &mut Context<'_>) {
        if self.recovery.take().is_some() {
            context.effects.push(Effect::SaveRecovered);
        }
    }

    /// Asks the leader for a recovery entry. The request is repeated with each message from the
    /// leader until the leader has assigned one.
    pub(super) fn ask_to_rejoin(&self, context: &mut Context<'_>) {
        let Some(Recovery { life, entry: None }) = self.recovery else { return };
        let Role::Follower(Follower { leader: Some(leader), .. }) = &self.role else { return };
        context.send(leader.id, Rejoin { term: self.current_term, life });
    }

    /// On the leader, tells a recovering peer its recovery entry, and appends one if necessary.
    pub(super) fn on_rejoin(
        &mut self,
        from: ServerId,
        Rejoin { life, .. }: Rejoin,
        context: &mut Context<'_>,
    ) {
        let term = self.current_term;
        let last = self.log.last().index;
        // Only a leader that accepts writes can append a recovery entry. The peer will ask again.
        if self.refusal().is_some() {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(peer) = leader.peer_mut(from) else { return };
        peer.heard_at = Some(context.now);

        // Assign one recovery entry to each incarnation of the peer, however often it asks.
        let entry = match peer.quorum_status {
            QuorumStatus::Recovering { life: known_life, entry } if known_life == life => entry,
            // This is a delayed request from an incarnation that has already recovered.
            QuorumStatus::Recovered { life: known_life } if known_life == life => return,
            // Allow one uncommitted recovery entry per peer, or a flood of requests would fill the
            // log. The peer continues asking, and gets a new entry once the pending entry is
            // committed.
            QuorumStatus::Recovering { entry, .. } if entry.index > self.commit_index => return,
            _ => {
                // A new incarnation has lost its log, so replication to it starts over.
                let entry = Position::new(term, last.next());
                peer.reset(last);
                peer.quorum_status = QuorumStatus::Recovering { life, entry };
                self.append_for_recovery(context);
                self.replicate(context);
                entry
            }
        };

        context.send(from, RejoinReply { term, life, entry });
    }

    /// Appends a recovery entry, which is usually a no-op.
    ///
    /// The recovering server must also learn who the members are. But the initial configuration is
    /// stored outside the log, at index 0, so replication does not restore it. If that is still the
    /// latest configuration, the recovery entry is a copy of it.
    fn append_for_recovery(&mut self, context: &mut Context<'_>) {
        if self.log.configured_at() > Index(0) {
            self.append_no_op(context);
        } else {
            let initial_configuration = Configuration::clone(self.log.configuration());
            self.append_configuration(initial_configuration, context);
        }
    }

    /// Records the recovery entry that the leader has assigned, unless the reply is meant for an
    /// earlier incarnation.
    pub(super) fn on_rejoin_reply(&mut self, reply: RejoinReply) {
        if let Some(recovery) = &mut self.recovery
            && recovery.life == reply.life
        {
            recovery.entry = Some(reply.entry);
        }
    }

    /// Ends the recovery once the recovery entry is committed and on this server's disk.
    #[inline]
    pub(super) fn maybe_end_recovery(&mut self, context: &mut Context<'_>) {
        let Some(Recovery { entry: Some(entry), .. }) = self.recovery else { return };
        if self.commit_index < entry.index {
            return;
        }

        // Check that the entry committed at that index really is the recovery entry. It may have
        // been compacted already. If the last compacted entry (`base`) has the same term, then the
        // same leader appended both, and the snapshot includes the recovery entry.
        let base = self.log.base();
        let is_in_snapshot = entry.term == base.term && entry.index <= base.index;
        if !is_in_snapshot && !self.log.contains(entry) {
            // Another leader has replaced the recovery entry, or may have. Ask for a new one.
            if let Some(recovery) = &mut self.recovery {
                recovery.reset();
            }
            return self.ask_to_rejoin(context);
        }

        if self.durable_index >= entry.index {
            self.end_recovery(context);
            // The reply tells the leader that this server is no longer recovering.
            self.reply_matched(context);
        }
    }
}
