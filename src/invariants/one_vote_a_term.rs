//! The monitor checks that each server votes for at most one candidate in a given term (section
//! 5.2 of the Raft paper). The check tracks the votes in the messages that a server sends, so it
//! also catches a server that forgets its vote in a crash and votes again.

use std::collections::BTreeMap;

use jangada_raft::{Message, ServerId, Term};

use super::server::Server;
use super::violation::{Check, Property};
use crate::fact::Vote;

/// The latest vote of each server.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct OneVoteATerm {
    /// For each voter, the term of its latest vote and the candidate that it voted for.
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
    /// Checks the vote in a message that `voter` sends, if there is one, against the previous vote.
    pub(super) fn sent(&mut self, voter: ServerId, to: ServerId, message: &Message) -> Check {
        let Some(candidate) = vote_in(message, voter, to) else { return Ok(()) };
        let term = message.term();
        let property = Property::OneVoteATerm;
        if let Some((previous_term, previous_candidate)) = self.given.get(&voter) {
            property.holds(term >= *previous_term, || {
                format!("{voter} votes in term {term} after it voted in term {previous_term}")
            })?;
            property.holds(term > *previous_term || candidate == *previous_candidate, || {
                format!("{voter} votes for {candidate} and for {previous_candidate} in term {term}")
            })?;
        }
        self.given.insert(voter, (term, candidate));
        Ok(())
    }

    /// Forgets the vote of a server that has lost its disk, and with it the record of that vote.
    /// This is safe: the server does not vote until it has recovered its state from a quorum, and
    /// by then its earlier votes can no longer elect a candidate.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.given.remove(&server);
    }

    /// Checks that the vote that a server is about to write does not change a vote that the server
    /// has already cast in the same term.
    pub(super) fn written(server: &Server, vote: Vote) -> Check {
        let may_vote = vote.term != server.vote.term || server.vote.voted_for.is_none();
        Property::OneVoteATerm.holds(may_vote || vote.voted_for == server.vote.voted_for, || {
            format!("{} changes its vote of term {}", server.id, vote.term)
        })
    }
}
