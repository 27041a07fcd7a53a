//! A [`Packet`] is a message in the network of the explorer (the model checker).
//!
//! The Raft core's messages do not contain entries or snapshots: they only name a part of the
//! sender's log. That log may change before the message arrives, so a packet also holds a copy.

use std::fmt;

use jangada_raft::internal::prelude::*;
use jangada_raft::{
    AppendOutcome, Entry, Message, Payload, Round, ServerId, SnapshotMeta, VoteRefusal,
};

use super::symmetry::Permutation;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Packet {
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) message: Message,
    pub(crate) attachment: Attachment,
}

/// The data that a message refers to: some entries, or a snapshot and the entries that it covers.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Attachment {
    pub(crate) entries: Vec<Entry>,
    pub(crate) snapshot: Option<SnapshotMeta>,
}

impl Attachment {
    pub(crate) fn of_entries(entries: &[Entry]) -> Self {
        Self { entries: entries.to_vec(), snapshot: None }
    }
}

impl Packet {
    /// Removes two details that have no effect in the explorer, so that messages that differ only
    /// in them are equal. One is who told a candidate to start its election. The other is how far a
    /// leader's heartbeats are beyond `last_round`, the last one that a read has needed.
    pub(crate) fn normalize(&mut self, last_round: Round) {
        let round = match &mut self.message {
            Message::AppendEntries(append) => &mut append.round,
            Message::InstallSnapshot(offer) => &mut offer.round,
            Message::TimeoutNow(order) => &mut order.round,
            Message::RequestVote(request) => {
                request.forced = None;
                return;
            }
            _ => return,
        };
        *round = last_round.min(*round);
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
        if let Some(snapshot) = &mut packet.attachment.snapshot {
            snapshot.configuration = snapshot.configuration.renamed(|id| permutation.apply(id));
        }
        for entry in &mut packet.attachment.entries {
            if let Payload::Configuration(configuration) = &mut entry.payload {
                *configuration = configuration.renamed(|id| permutation.apply(id)).into();
            }
        }
        packet
    }

    /// Returns whether the server is the packet's sender or its receiver.
    pub(crate) fn concerns(&self, server: ServerId) -> bool {
        self.from == server || self.to == server
    }

    /// Returns whether the message denies a vote or a read, or rejects an AppendEntries.
    pub(crate) fn is_refusal(&self) -> bool {
        match &self.message {
            Message::RequestVoteReply(reply) => reply.vote.is_err(),
            Message::ReadIndexReply(reply) => reply.index.is_none(),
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
                | Message::InstallSnapshotReply(_)
                | Message::ReadIndexReply(_)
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
            Message::InstallSnapshotReply(reply) => reply.recovering,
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
        // Omit the heartbeat round if it is 0, as it is in every message before the first read.
        let text = self.message.to_string();
        f.write_str(&text.replace(" round=0", ""))
    }
}
