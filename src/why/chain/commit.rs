//! The part of the chain builder that explains why an entry is not committed: which servers have
//! the entry, and what has kept it from the others. The *chain* is the list of events in an answer
//! to `why`.

use jangada_engine::ServerStatus;
use jangada_raft::{AppendOutcome, Index, Message, ServerId, Time};
use jangada_script::internal::pluralize;

use super::{ChainBuilder, Rank, list};
use crate::run_log::{MessageEvent, MessageStatus};

impl ChainBuilder<'_> {
    /// Explains why the entry at `index` is not committed at the time `at`.
    pub(super) fn not_committed(&mut self, index: Index, at: Time) {
        let Some(status) = self.observation.statuses.last() else { return };
        let has_index = |it: &&ServerStatus| it.last_log.index >= index;
        // Take the view of the leader, which counts the replicas. If there is none, use the server
        // with the highest term among those that have the entry.
        let leader =
            status.leader().or(status.servers.iter().filter(has_index).max_by_key(|it| it.term));
        let Some(leader) = leader else { return };
        let id = leader.id;
        let has_leader = status.leader().is_some();
        let waits_for_lease =
            leader.raft.as_ref().is_some_and(|raft| raft.no_commit_before.is_some());
        // These servers have an entry at the index, but not necessarily the same one.
        let holders: Vec<ServerId> =
            status.servers.iter().filter(has_index).map(|it| it.id).collect();

        // If the leader lacks the entry, explain its election and how far the entry's last sender
        // replicated it.
        if leader.last_log.index < index {
            let text = format!(
                "entry {index} is in the log of {} alone; {id} leads, and its log ends at {}",
                list(&holders),
                leader.last_log.index
            );
            self.elected(id, leader.term, Rank::Near);
            let sent = |it: &MessageEvent| {
                holders.contains(&it.from)
                    && it.status == MessageStatus::Sent
                    && carries_index(it, index)
            };
            if let Some(sent) = self.message_before(u64::MAX, sent) {
                self.explain_replication(sent.what.from, index);
            }
            return self.conclude(Rank::End, at, text);
        }

        // Otherwise, say what keeps the leader from committing the entry.
        let copies = self.explain_replication(id, index);
        let is_replicated = self.members.reached_by_quorum(|id| copies.contains(&id));
        let text = if !has_leader {
            let have = if holders.len() == 1 { "has" } else { "have" };
            format!(
                "{} {have} an entry {index}, and there is no leader that could commit it",
                list(&holders)
            )
        } else if is_replicated && waits_for_lease {
            format!(
                "{} have entry {index}, but {id} was elected on request, and commits nothing while \
                 the previous leader may still serve reads from its lease (thesis 6.4.1)",
                list(&copies)
            )
        } else if is_replicated {
            format!(
                "{} have entry {index}, but {id} has not committed an entry of its own term, and \
                 commits older ones only with such a one (section 5.4.2)",
                list(&copies)
            )
        } else {
            let (have, which) = match copies.as_slice() {
                [] => ("no server".to_owned(), String::new()),
                some => (pluralize(some.len(), "server"), format!(" ({})", list(some))),
            };
            let quorum = self.quorum();
            format!("{id} knows of {have} with entry {index} on disk{which}; it takes {quorum}")
        };
        self.conclude(Rank::End, at, text);
    }

    /// Adds links that show how `leader` replicated the entry at `index`. Returns the servers that
    /// have the entry on disk, as far as the leader knows.
    fn explain_replication(&mut self, leader: ServerId, index: Index) -> Vec<ServerId> {
        let latest =
            self.message_before(u64::MAX, |it| it.from == leader && carries_index(it, index));
        // In an earlier term, the leader may have sent a different entry for this index.
        let term = latest.map(|it| it.what.message.term());
        let carries = |it: &MessageEvent| {
            it.from == leader && Some(it.message.term()) == term && carries_index(it, index)
        };

        // Add when the leader first sent the entry.
        let run_log = self.run_log();
        let messages = || run_log.messages();
        let first =
            messages().find(|it| it.what.status == MessageStatus::Sent && carries(&it.what));
        let first_seq = first.map_or(0, |it| it.seq);
        if let Some(first) = first {
            let text = format!("{leader} began to send entry {index}");
            self.add(Rank::Near, first.seq, first.at, text);
        }

        // The leader counts itself only once the entry is durable on its own disk.
        let mut have = Vec::new();
        let own = self
            .observation
            .statuses
            .last()
            .and_then(|status| status.server(leader)?.raft.as_ref());
        if own.is_some_and(|raft| raft.durable_index >= index) {
            have.push(leader);
        }

        // A peer counts once the leader has its acknowledgement. For every other peer, note the
        // direction in which a message is missing.
        let mut missing = Vec::new();
        for peer in self.others(leader) {
            let answered = messages().find(|it| {
                it.seq > first_seq
                    && it.what.is_delivered(peer, leader)
                    && matches!(it.what.message, Message::AppendEntriesReply(reply)
                        if !reply.recovering
                            && matches!(reply.outcome, AppendOutcome::Matched(to) if to >= index))
            });
            let got = messages().find(|it| {
                it.what.to == peer
                    && it.what.status == MessageStatus::Delivered
                    && carries(&it.what)
            });
            match (answered, got) {
                (Some(_), _) => have.push(peer),
                (None, Some(got)) => {
                    let text = format!(
                        "{peer} got entry {index}; {leader} has not heard since that its disk has it"
                    );
                    self.add(Rank::Near, got.seq, got.at, text);
                    missing.push((peer, leader));
                }
                (None, None) => missing.push((leader, peer)),
            }
        }

        self.explain_lost_messages(&missing, first_seq.saturating_sub(1), u64::MAX);
        have.sort_unstable();
        have
    }
}

/// Whether this message carries an entry for this index.
fn carries_index(it: &MessageEvent, index: Index) -> bool {
    matches!(it.message, Message::AppendEntries(append)
        if append.prev_log.index < index && append.last >= index)
}
