//! The part of the chain builder that explains why an entry is not committed: which servers have
//! the entry, and what has kept it from the others. The *chain* is the list of events in an answer
//! to `why`, and each event is a *link*.
//!
//! A `seq` is a sequence number in the run log, the record of a run's events and messages.
//! `u64::MAX` stands for the end of the run. A link's `Rank` decides which links are kept if there
//! are too many: `End` before `Near`.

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
        // After a forced election, a leader commits nothing until the previous leader's read lease
        // has run out.
        let waits_for_lease =
            leader.raft.as_ref().is_some_and(|raft| raft.no_commit_before.is_some());
        // These servers have an entry at the index, but not necessarily the same one.
        let holders: Vec<ServerId> =
            status.servers.iter().filter(has_index).map(|it| it.id).collect();

        // If the leader lacks the entry, an earlier leader has appended it. Add the election of the
        // current leader, and how far the server that last sent the entry has replicated it.
        if leader.last_log.index < index {
            let text = format!(
                "entry {index} is in the log of {} alone; {id} leads, and its log ends at {}",
                list(&holders),
                leader.last_log.index
            );
            self.elected(id, leader.term, Rank::Near);
            let sends_entry = |event: &MessageEvent| {
                holders.contains(&event.from)
                    && event.status == MessageStatus::Sent
                    && carries_index(event, index)
            };
            if let Some(sent) = self.message_before(u64::MAX, sends_entry) {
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
        // Consider only the term in which the leader last sent this index. In an earlier term, it
        // may have sent a different entry for the same index.
        let term = latest.map(|it| it.what.message.term());
        let carries_entry = |event: &MessageEvent| {
            event.from == leader
                && Some(event.message.term()) == term
                && carries_index(event, index)
        };

        // Add when the leader first sent the entry.
        let run_log = self.run_log();
        let messages = || run_log.messages();
        let first =
            messages().find(|it| it.what.status == MessageStatus::Sent && carries_entry(&it.what));
        let first_seq = first.map_or(0, |it| it.seq);
        if let Some(first) = first {
            let text = format!("{leader} began to send entry {index}");
            self.add(Rank::Near, first.seq, first.at, text);
        }

        // The leader counts itself only once the entry is durable on its own disk.
        let mut replicas = Vec::new();
        let leader_raft = self
            .observation
            .statuses
            .last()
            .and_then(|status| status.server(leader)?.raft.as_ref());
        if leader_raft.is_some_and(|raft| raft.durable_index >= index) {
            replicas.push(leader);
        }

        // A peer counts once the leader has its acknowledgement. For every other peer, note the
        // sender and the receiver of the missing message: the entry, or its acknowledgement. Raft
        // does not count the replies of a peer that is `recovering` from the loss of its disk.
        let mut missing = Vec::new();
        for peer in self.others(leader) {
            let acknowledgement = messages().find(|record| {
                record.seq > first_seq
                    && record.what.is_delivered(peer, leader)
                    && matches!(record.what.message, Message::AppendEntriesReply(reply)
                        if !reply.recovering
                            && matches!(reply.outcome, AppendOutcome::Matched(to) if to >= index))
            });
            let delivery = messages().find(|record| {
                record.what.to == peer
                    && record.what.status == MessageStatus::Delivered
                    && carries_entry(&record.what)
            });
            match (acknowledgement, delivery) {
                (Some(_), _) => replicas.push(peer),
                (None, Some(delivery)) => {
                    let text = format!(
                        "{peer} got entry {index}; {leader} has not heard since that its disk has it"
                    );
                    self.add(Rank::Near, delivery.seq, delivery.at, text);
                    missing.push((peer, leader));
                }
                (None, None) => missing.push((leader, peer)),
            }
        }

        // The range excludes its start, so subtract 1 to include the first message with the entry.
        self.explain_lost_messages(&missing, first_seq.saturating_sub(1), u64::MAX);
        replicas.sort_unstable();
        replicas
    }
}

/// Returns whether the message of this event carries an entry for `index`.
fn carries_index(event: &MessageEvent, index: Index) -> bool {
    matches!(event.message, Message::AppendEntries(append)
        if append.prev_log.index < index && append.last >= index)
}
