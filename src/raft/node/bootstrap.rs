//! To *bootstrap* a cluster is to elect its first leader from among its *initial members*. An
//! operator prepares the disk of each initial member with `jangada init`, but may also run that
//! command again after losing a disk. Such a *reinitialized* server cannot tell from its own disk
//! whether the cluster is new. So `jangada init` always marks the disk as recovering (`rejoin.rs`).
//!
//! A new cluster has no leader to recover from, so its first election needs an exception. The
//! exception must not let reinitialized servers bootstrap a second cluster. The *pre-vote*, a trial
//! election that changes no term, shows whether the cluster is really new:
//!
//! 1. A recovering initial member with an empty log may ask for pre-votes. It also grants them to
//!    other servers with empty logs. A member that has entries refuses.
//! 2. The server ends its recovery and starts an election if all voters have granted their
//!    pre-votes. For term 1, a majority is enough, if no other voter refuses before the election
//!    timer fires.
//! 3. A recovering server votes only in term 1, for a candidate that has won the pre-vote. The
//!    cluster is new then, so the vote ends the server's recovery.
//! 4. The driver sends the cluster's first entry only once it is durable. Otherwise the followers
//!    could commit it just after one of them has granted a pre-vote, and the leader could then lose
//!    it in a crash, and grant a pre-vote too.
//!
//! Term 1 is special because its candidate has never heard of an election. A later term means that
//! an election has been held, and may have had a winner. For example, S3 votes for S1 and receives
//! no entry, S1 and S2 commit entries, and S2 is reinitialized. S2 and S3 are now a majority with
//! empty logs, and only S1 knows that the cluster exists.
//!
//! # Limits
//!
//! A second cluster can still be bootstrapped if a majority of the initial members is in term 0,
//! because they were reinitialized or have never run, and none of the others can be reached. These
//! servers cannot tell that from a new cluster in which some members start late.
//!
//! For the same reason, a server that has missed the election of term 1 cannot replace a member
//! that fails before the server has recovered.
//!
//! If the option `pre_vote` is off, a voter cannot know that a candidate has won a pre-vote. So no
//! recovering server votes, and the bootstrap needs all initial members, as it does after any
//! failed election of term 1.

use easy_ext::ext;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::Node;
use super::role::Campaign;
use crate::{Index, Position, RequestVote, Term, Time};

/// The term of a cluster's first election.
const FIRST_TERM: Term = Term(1);

impl Node {
    /// Returns whether this recovering server may grant `request` in order to bootstrap the cluster
    /// (rules 1 and 3).
    pub(super) fn may_bootstrap_with(&self, request: &RequestVote) -> bool {
        // All servers have the same options. So with pre-vote on, a candidate that asks for a real
        // vote has won the pre-vote, unless it was told to start the election (`forced`).
        let has_won_pre_vote = self.options.pre_vote && request.forced.is_none();
        let mut is_first_election = request.term == FIRST_TERM;
        if is_on(Bug::ReinitializedServerVotes) {
            is_first_election = true;
        }

        self.may_bootstrap()
            && request.last_log == Position::default()
            && (request.pre_vote || (has_won_pre_vote && is_first_election))
    }

    /// Returns whether no voter opposes bootstrapping the cluster (rule 2). The caller has checked
    /// that a majority has granted its pre-votes.
    pub(super) fn is_unopposed(&self, campaign: &Campaign, now: Time) -> bool {
        let is_first_election = self.current_term.next() == FIRST_TERM;
        let accepts_silence = is_first_election && now >= campaign.election_deadline;
        let voters = self.log.configuration().voters();
        voters.into_iter().all(|voter| campaign.vote_of(voter).unwrap_or(accepts_silence))
    }
}

/// Methods of [`Node`] for the other crates of the workspace. Not part of the public API.
#[ext(NodeBootstrapExt)]
impl Node {
    /// Returns whether this server may take part in bootstrapping the cluster: it is recovering,
    /// its disk names it as an initial member, and its log is empty.
    pub fn may_bootstrap(&self) -> bool {
        let is_empty = self.log.last() == Position::default();
        self.recovery.is_some() && is_empty && self.log.configuration().is_voter(self.id)
    }

    /// Returns whether this server ended its recovery by bootstrapping the cluster. Only meaningful
    /// right after the recovery has ended. The other way to end it commits a recovery entry, which
    /// raises the commit index above 0.
    pub fn has_bootstrapped(&self) -> bool {
        self.commit_index == Index(0)
    }
}
