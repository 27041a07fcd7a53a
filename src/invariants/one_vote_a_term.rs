//! The monitor checks that each server votes for at most one candidate in a given term (section
//! 5.2), regardless of crashes and of what its disk remembers: what counts is what it told other
//! servers.

use std::collections::BTreeMap;

use jangada_raft::{Message, ServerId, Term};

use super::server::Server;
use super::violation::{Check, Property};
use crate::fact::Vote;

/// The latest vote of each server.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct OneVoteATerm {
    given: BTreeMap<ServerId, (Term, ServerId)>,
}

/// Returns the candidate that the sender has voted for, if the message reveals a vote. A vote
/// request is a vote for the sender, and a granted reply is a vote for the receiver. Pre-votes are
/// not binding.
pub fn vote_in(message: &Message, from: ServerId, to: ServerId) -> Option<ServerId> {
    match message {
        Message::RequestVote(request) if !request.pre_vote => Some(from),
        Message::RequestVoteReply(reply) if !reply.pre_vote && reply.vote.is_ok() => Some(to),
        _ => None,
    }
}

impl OneVoteATerm {
    /// Checks a message that may show a vote.
    pub(super) fn sent(&mut self, voter: ServerId, to: ServerId, message: &Message) -> Check {
        let Some(candidate) = vote_in(message, voter, to) else { return Ok(()) };
        let term = message.term();
        let property = Property::OneVoteATerm;
        if let Some((latest, earlier)) = self.given.get(&voter) {
            property.holds(term >= *latest, || {
                format!("{voter} votes in term {term} after it voted in term {latest}")
            })?;
            property.holds(term > *latest || candidate == *earlier, || {
                format!("{voter} votes for {candidate} and for {earlier} in term {term}")
            })?;
        }
        self.given.insert(voter, (term, candidate));
        Ok(())
    }

    /// Forgets the vote of a server that reports the loss of its disk. Such a server does not vote
    /// until a quorum has recovered it. After that, its earlier votes can no longer elect a
    /// candidate.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.given.remove(&server);
    }

    /// Checks a vote that a server is about to write.
    pub(super) fn written(server: &Server, vote: Vote) -> Check {
        let may_vote = vote.term != server.vote.term || server.vote.voted_for.is_none();
        Property::OneVoteATerm.holds(may_vote || vote.voted_for == server.vote.voted_for, || {
            format!("{} changes its vote of term {}", server.id, vote.term)
        })
    }
}
