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
//! # Bootstrapping
//!
//! To *bootstrap* a cluster is to elect its first leader from among its *initial members*. An
//! operator prepares the disk of each initial member with `jangada init`, but may also run that
//! command again after losing a disk. Such a *reinitialized* server cannot tell from its own disk
//! whether the cluster is new. So `jangada init` always marks the disk as recovering.
//!
//! A new cluster has no leader to recover from, so its first election needs an exception. The
//! exception must not let reinitialized servers bootstrap a second cluster. The *pre-vote*, a trial
//! election that changes no term, shows whether the cluster is really new:
//!
//! 1. A recovering initial member with an empty log may ask for pre-votes. It also grants them to
//!    other servers with empty logs. A member that has entries refuses.
//! 2. After a majority has granted its pre-votes, the server waits until all voters have replied or
//!    its election timer fires. If any of them has refused, it does not bootstrap.
//! 3. Otherwise, the server starts the real election. The cluster is new, so neither the candidate
//!    nor the servers that vote for it have anything to recover.
//!
//! An election skips the pre-vote if pre-vote is off, or if the candidate was told to start it.
//! Recovering servers never vote in such an election.
//!
//! The outcome depends on how many initial members have entries on disk:
//!
//! - None: a majority elects the first leader, and does not need the other members. Members that
//!   start late then recover through that majority.
//! - A majority: no server with an empty log can win the pre-vote. A reinitialized server recovers
//!   like any other.
//! - A minority, because the others have left the cluster or never started: the servers with empty
//!   logs are a majority. Rule 2 stops them, as long as one member with entries is reachable.
//!
//! # Limits
//!
//! These rules assume that no message from before the loss of the disk is still in flight. In
//! practice, a connection closes when its process exits, or when nothing has arrived on it for some
//! seconds.
//!
//! A second cluster can still be bootstrapped by mistake in these cases:
//!
//! - None of the initial members that have entries can be reached.
//! - The only initial member is initialized again.
//! - A server took part in the first election, but never received an entry. Its log is empty, but
//!   it is no longer recovering, so rule 2 does not apply to it. It can win an election with the
//!   votes of reinitialized servers, even if a member with entries refuses.
//!
//! A server that starts late cannot be distinguished from a reinitialized one. So it cannot replace
//! an initial member that fails before the late server has recovered.

use easy_ext::ext;
use serde::{Deserialize, Serialize};

use super::role::{Campaign, Follower, Role};
use super::{Context, Node};
use crate::node::progress::QuorumStatus;
use crate::{
    Configuration, Effect, Index, Position, Rejoin, RejoinReply, RequestVote, ServerId, Ticket,
    Time,
};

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
    /// Returns whether this recovering server may grant `request` in order to bootstrap the
    /// cluster. Both servers' logs must be empty. A real vote ends this server's recovery, so it
    /// goes only to a candidate that has won the pre-vote. Only such a candidate knows that a
    /// majority has empty logs.
    pub(super) fn may_bootstrap_with(&self, request: &RequestVote) -> bool {
        // All servers have the same options. So with pre-vote on, a candidate that asks for a real
        // vote has won the pre-vote, unless it was told to start the election (`forced`).
        let has_won_pre_vote = self.options.pre_vote && request.forced.is_none();
        self.may_bootstrap()
            && request.last_log == Position::default()
            && (request.pre_vote || has_won_pre_vote)
    }

    /// Returns whether no voter opposes bootstrapping the cluster: each one has either granted its
    /// pre-vote, or has not replied within the election timeout.
    pub(super) fn is_unopposed(&self, campaign: &Campaign, now: Time) -> bool {
        let has_timed_out = now >= campaign.election_deadline;
        let voters = self.log.configuration().voters();
        voters.into_iter().all(|voter| campaign.vote_of(voter).unwrap_or(has_timed_out))
    }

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

/// Methods of [`Node`] for the other crates of the workspace. Not part of the public API.
#[ext(NodeRejoinExt)]
pub impl Node {
    /// Returns whether this server may take part in bootstrapping the cluster: it is recovering,
    /// its disk names it as an initial member, and its log is empty.
    fn may_bootstrap(&self) -> bool {
        let is_empty = self.log.last() == Position::default();
        self.recovery.is_some() && is_empty && self.log.configuration().is_voter(self.id)
    }

    /// Returns whether this server ended its recovery by bootstrapping the cluster. Only meaningful
    /// right after the recovery has ended. The other way to end it commits a recovery entry, which
    /// raises the commit index above 0.
    fn has_bootstrapped(&self) -> bool {
        self.commit_index == Index(0)
    }
}
