//! A [`Packet`] is a message in the network of the explorer (the model checker).
//!
//! The Raft core's AppendEntries does not contain entries: it only names a range of the sender's
//! log. That log may change before the message arrives, so a packet also holds a copy of the
//! entries.

use std::fmt;

use jangada_raft::internal::prelude::*;
use jangada_raft::{AppendOutcome, Entry, Message, Payload, Round, ServerId, VoteRefusal};

use super::symmetry::Permutation;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Packet {
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) message: Message,
    pub(crate) entries: Vec<Entry>,
}

impl Packet {
    /// Creates a packet. Clears two fields that have no effect in the explorer, so that messages
    /// that differ only in them are equal: `round`, the sequence number of the leader's heartbeat,
    /// and `forced`, which says who told a candidate to start its election.
    pub(crate) fn new(
        from: ServerId,
        to: ServerId,
        mut message: Message,
        entries: Vec<Entry>,
    ) -> Self {
        match &mut message {
            Message::AppendEntries(append) => append.round = Round(0),
            Message::AppendEntriesReply(reply) => reply.round = Round(0),
            Message::TimeoutNow(order) => order.round = Round(0),
            Message::RequestVote(request) => request.forced = None,
            _ => {}
        }
        Self { from, to, message, entries }
    }

    /// Returns this packet with every server ID in it permuted.
    pub(crate) fn renamed(&self, permutation: &Permutation) -> Self {
        let mut packet = self.clone();
        packet.from = permutation.apply(self.from);
        packet.to = permutation.apply(self.to);
        if let Message::RequestVoteReply(reply) = &mut packet.message
            && let Err(VoteRefusal::LeaderAlive(named) | VoteRefusal::AlreadyVoted(named)) =
                &mut reply.vote
        {
            *named = permutation.apply(*named);
        }
        for entry in &mut packet.entries {
            if let Payload::Configuration(configuration) = &mut entry.payload {
                *configuration = configuration.renamed(|id| permutation.apply(id)).into();
            }
        }
        packet
    }

    /// Returns whether the message denies a vote or rejects an AppendEntries.
    pub(crate) fn is_refusal(&self) -> bool {
        match &self.message {
            Message::RequestVoteReply(reply) => reply.vote.is_err(),
            Message::AppendEntriesReply(reply) => {
                matches!(reply.outcome, AppendOutcome::Rejected { .. })
            }
            _ => false,
        }
    }

    /// Returns whether the message is useless once its receiver has moved past the message's term.
    pub(crate) fn is_of_one_term(&self) -> bool {
        matches!(
            self.message,
            Message::RequestVoteReply(_)
                | Message::AppendEntriesReply(_)
                | Message::TimeoutNow(_)
                | Message::Rejoin(_)
                | Message::RejoinReply(_)
        )
    }

    /// Returns whether the message says that its sender is *recovering*: it has started with an
    /// empty disk, and does not count towards a quorum yet. Only such a server sends `Rejoin`.
    pub(crate) fn is_from_recovering_sender(&self) -> bool {
        match &self.message {
            Message::AppendEntriesReply(reply) => reply.recovering,
            Message::Rejoin(_) => true,
            _ => false,
        }
    }

    /// Returns whether the message makes its receiver start an election, and thus the next term.
    pub(crate) fn begins_a_term(&self) -> bool {
        matches!(self.message, Message::TimeoutNow(_))
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit the heartbeat round, which `Packet::new` has set to 0 in every message.
        let text = self.message.to_string();
        f.write_str(&text.replace(" round=0", ""))
    }
}
