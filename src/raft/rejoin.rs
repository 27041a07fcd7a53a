//! A server whose disk was formatted after the cluster was founded must recover before it votes or
//! counts towards a quorum (TRAPS 34 and 45).
//!
//! The server may have voted and acknowledged entries before, and does not know which. So it
//! neither votes nor counts until a quorum has recovered it: it asks the leader, the leader appends
//! an entry, and a majority without the server commits it. Then
//! - no server that lacks the entry can be elected any more, even if it still holds a vote of the
//!   recovering server from before: the servers that have the entry are a majority, and refuse;
//! - everything that was committed with the help of the server's old disk precedes the entry in the
//!   log, so once the entry is on the new disk, all of that is, too.
//!
//! **Founding members recover as well** if their disk says so, and `jangada init` formats it like
//! this: it may be run again because the disk was lost. The logs of the other members tell which is
//! the case.
//! - In a new cluster, all logs are empty. Servers with empty logs grant each other pre-votes and
//!   votes. A server that wins the pre-votes of a majority, or votes for one that did, founds the
//!   cluster and has nothing to recover. So the first leader is elected by a majority that does not
//!   depend on the other members, and that recovers those that start late.
//! - While a majority of the founding members has entries on disk, no server with an empty log wins
//!   the pre-votes of a majority. It may campaign without them, if told to or if pre-vote is off.
//!   It is refused then, and a reinitialized server recovers like any other.
//! - Fewer founding members may have entries, if others have left the cluster or never started.
//!   Then it is enough if one of them can be reached: a recovering server with the pre-votes of a
//!   majority waits until all members have answered or the campaign is over, and founds nothing if
//!   any of them refuses.
//!
//! This assumes that no message from before the loss of the disk is still in flight: connections
//! end with their process, and when nothing arrives for seconds. There is no protection if none of
//! the founding members that have entries can be reached, or if the only founding member is
//! initialized again: a second cluster begins. Nor does a refusal stop a server that took part in
//! the first election and never received an entry: it has recovered, and does not wait. Together
//! with reinitialized servers, it can be a majority.
//!
//! A server that starts late cannot be told from a reinitialized one. So it cannot replace a
//! founder that fails before the late server has recovered.

use easy_ext::ext;
use serde::{Deserialize, Serialize};

use super::node::{Context, Node};
use super::progress::QuorumStatus;
use super::role::{Campaign, Follower, Role};
use super::{
    Configuration, Effect, Index, Position, Rejoin, RejoinReply, RequestVote, ServerId, Ticket,
    Time,
};

/// The progress of a server's recovery.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// Identifies this incarnation of the server; never used before.
    life: Ticket,
    /// The entry that the leader has appended for it.
    entry: Option<Position>,
}

impl Recovery {
    pub(super) fn new(life: Ticket) -> Self {
        Self { life, entry: None }
    }

    /// Starts over: another leader may not know the entry, and appends one of its own.
    pub(super) fn reset(&mut self) {
        self.entry = None;
    }
}

impl Node {
    /// Whether this server supports the candidate in founding the cluster. A vote ends its
    /// recovery, so only a candidate that has won pre-votes gets it: others do not know whether a
    /// majority has empty logs.
    pub(super) fn may_bootstrap_with(&self, request: &RequestVote) -> bool {
        let has_won_them = self.options.pre_vote && request.forced.is_none();
        self.may_bootstrap()
            && request.last_log == Position::default()
            && (request.pre_vote || has_won_them)
    }

    /// Whether no member opposes founding the cluster: all have granted their pre-votes, or have
    /// been silent until the end of the campaign.
    pub(super) fn is_unopposed(&self, campaign: &Campaign, now: Time) -> bool {
        let is_over = now >= campaign.election_deadline;
        let voters = self.log.configuration().voters();
        voters.into_iter().all(|voter| campaign.vote_of(voter).unwrap_or(is_over))
    }

    /// Ends the recovery: a quorum has recovered this server, or a majority of the founding members
    /// has empty logs.
    pub(super) fn end_recovery(&mut self, context: &mut Context<'_>) {
        if self.recovery.take().is_some() {
            context.effects.push(Effect::SaveRecovered);
        }
    }

    /// Asks the leader for an entry, in response to each of its messages until there is one.
    pub(super) fn ask_to_rejoin(&self, context: &mut Context<'_>) {
        let Some(Recovery { life, entry: None }) = self.recovery else { return };
        let Role::Follower(Follower { leader: Some(leader), .. }) = &self.role else { return };
        context.send(leader.id, Rejoin { term: self.current_term, life });
    }

    pub(super) fn on_rejoin(
        &mut self,
        from: ServerId,
        Rejoin { life, .. }: Rejoin,
        context: &mut Context<'_>,
    ) {
        let term = self.current_term;
        let last = self.log.last().index;
        if self.refusal().is_some() {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(peer) = leader.peer_mut(from) else { return };
        peer.heard_at = Some(context.now);
        let entry = match peer.quorum_status {
            QuorumStatus::Recovering { life: given, entry } if given == life => entry,
            QuorumStatus::Recovered { life: given } if given == life => return,
            // One uncommitted entry for each peer, or a flood of requests would fill the log. The
            // peer goes on asking, and gets another one when this one is committed.
            QuorumStatus::Recovering { entry, .. } if entry.index > self.commit_index => return,
            _ => {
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

    /// Appends the entry that a recovering server waits for: a no-op, or the founding configuration
    /// if the log does not contain one. The lost disk of a founding member had that outside the
    /// log.
    fn append_for_recovery(&mut self, context: &mut Context<'_>) {
        if self.log.configured_at() > Index(0) {
            self.append_no_op(context);
        } else {
            let founding = Configuration::clone(self.log.configuration());
            self.append_configuration(founding, context);
        }
    }

    pub(super) fn on_rejoin_reply(&mut self, reply: RejoinReply) {
        if let Some(recovery) = &mut self.recovery
            && recovery.life == reply.life
        {
            recovery.entry = Some(reply.entry);
        }
    }

    /// Ends the recovery once the entry is committed and on this server's disk.
    #[inline]
    pub(super) fn maybe_end_recovery(&mut self, context: &mut Context<'_>) {
        let Some(Recovery { entry: Some(entry), .. }) = self.recovery else { return };
        if self.commit_index < entry.index {
            return;
        }
        // A snapshot that ends with a later entry of the same leader covers it as well.
        let base = self.log.base();
        let covered = entry.term == base.term && entry.index <= base.index;
        if !covered && !self.log.contains(entry) {
            // Another leader's entry is at this index, or it is not known whose: ask again.
            if let Some(recovery) = &mut self.recovery {
                recovery.reset();
            }
            return self.ask_to_rejoin(context);
        }
        if self.durable_index >= entry.index {
            self.end_recovery(context);
            self.reply_matched(context);
        }
    }
}

/// The methods of [`Node`] that are for the other crates, and not for programs.
#[ext(NodeRejoinExt)]
pub impl Node {
    /// Whether this server may take part in founding the cluster: its disk names it as a founding
    /// member, and its log is empty.
    fn may_bootstrap(&self) -> bool {
        let is_empty = self.log.last() == Position::default();
        self.recovery.is_some() && is_empty && self.log.configuration().is_voter(self.id)
    }

    /// Whether the recovery that has just ended did so because the cluster is being founded.
    /// Otherwise something would be committed.
    fn has_bootstrapped(&self) -> bool {
        self.commit_index == Index(0)
    }
}
