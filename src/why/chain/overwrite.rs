//! The part of the chain builder that explains why a log entry was overwritten: how far the entry
//! had been replicated, and which leader was elected without it. The *chain* is the list of events
//! in an answer to `why`, and each event is a *link*.
//!
//! A `seq` is a sequence number in the run log, the record of a run's events and messages. An
//! *order* is a console command such as `heal`. A link's `Rank` decides which links are kept if
//! there are too many: `End` before `Far`. Section numbers refer to the Raft paper.

use std::collections::BTreeSet;

use jangada_engine::Order;
use jangada_raft::{Message, Position, RoleKind, ServerId, Term};

use super::{ChainBuilder, Rank, list};
use crate::phrase;
use crate::run_log::{Event, MessageStatus, Record};

impl ChainBuilder<'_> {
    /// Explains the event with this sequence number, in which a server discarded an entry.
    pub(super) fn overwritten(&mut self, seq: u64) {
        let Some(&Record { at, what: Event::Overwritten { server, entry, by, committed }, .. }) =
            self.run_log().events().find(|event| event.seq == seq)
        else {
            return;
        };

        // Add how far the entry was replicated, and how a leader was elected without it. That is
        // the leader from which the server has last heard, whose message caused the overwrite.
        let holders = self.explain_spread(entry, seq);
        let leader_message = self.last_heard(server, None, seq);
        if let Some(record) = leader_message {
            self.explain_election_without(entry, record.what.from, record.what.message.term());
        }

        // Say whether Raft was allowed to discard the entry.
        let who = list(&holders);
        let text = if committed {
            format!("{who} had {entry}, and it was committed: Raft must never lose such an entry")
        } else if self.members.reached_by_quorum(|id| holders.contains(&id)) {
            format!(
                "{who} had {entry}, but a majority of copies commits an entry only in its own term \
                 (section 5.4.2)"
            )
        } else {
            format!("only {who} had {entry}, so it was not committed: it takes {}", self.quorum())
        };
        self.add(Rank::End, seq, at, text);

        // End with the overwrite itself.
        let leader =
            leader_message.map_or("its leader".to_owned(), |record| record.what.from.to_string());
        let what =
            by.map_or(format!("deleted {entry}"), |by| format!("replaced {entry} with {by}"));
        let text = format!(
            "{server} heard from {leader}, and {what}: a follower gives up its log from the first \
             conflict on (section 5.3)"
        );
        self.add(Rank::End, seq, at, text);
    }

    /// Explains how far `entry` was replicated before the sequence number `until`, and returns the
    /// servers that stored it. Adds links for the leader that appended the entry, for what kept it
    /// from the other servers, and for the last order that repaired a fault.
    fn explain_spread(&mut self, entry: Position, until: u64) -> Vec<ServerId> {
        let run_log = self.run_log();
        let copies = || run_log.copies(entry).take_while(|(_, event)| event.seq < until);
        let holders: BTreeSet<ServerId> = copies().map(|(server, _)| server).collect();
        let Some((author, first)) = copies().next() else { return Vec::new() };

        // The first server that is seen with the entry is its author only if it led the entry's
        // term. It may be a follower instead, if the leader's recording begins later or is missing.
        if run_log.elected().get(&entry.term) == Some(&author) {
            let text = format!("{author} appended {entry}, as the leader of term {}", entry.term);
            self.add(Rank::End, first.seq, first.at, text);

            // Explain what kept the entry from the servers that lack it. The author could send the
            // entry only until it changed its role or went down. `end` is exclusive, so add 1 to
            // include that event. Here, `links` are network links: pairs of sender and receiver.
            let ends_leadership =
                |it: &&Record<Event>| it.seq > first.seq && it.what.changes() == Some(author);
            let end =
                run_log.events().find(ends_leadership).map_or(until, |it| until.min(it.seq + 1));
            let lacking = self.others(author).into_iter().filter(|id| !holders.contains(id));
            let links: Vec<_> = lacking.map(|id| (author, id)).collect();
            self.explain_lost_messages(&links, first.seq, end);
        }

        // Add the last repair, such as `heal`, since the entry was first stored.
        let is_repair = |event: &Event| {
            use Order::{Heal, HealLinks, Recover, Resume, Start};
            let Event::Ordered { order, refused: false } = event else { return false };
            matches!(order, Heal | HealLinks { .. } | Recover(_) | Resume(_) | Start(_))
        };
        if let Some(Record { at, seq, what: Event::Ordered { order, .. } }) =
            self.event_before(until, is_repair).filter(|it| it.seq > first.seq)
        {
            let text = phrase::describe(std::slice::from_ref(order), &run_log.started(*seq));
            self.add(Rank::Far, *seq, *at, text);
        }
        holders.into_iter().collect()
    }

    /// Adds a link that says who elected `leader` in `term`, although its log lacked `entry`.
    fn explain_election_without(&mut self, entry: Position, leader: ServerId, term: Term) {
        let is_election = |event: &Event| {
            matches!(event, Event::Became { server, role: RoleKind::Leader, term: won, .. }
                if *server == leader && *won == term)
        };
        let Some(election) = self.event_before(u64::MAX, is_election) else { return };

        // Collect the votes that the leader received. Its `RequestVote` also reveals `last`, the
        // last entry of its log at that time.
        let mut voters = BTreeSet::new();
        let mut last = None;
        let earlier = self.run_log().messages().take_while(|it| it.seq < election.seq);
        for event in earlier.map(|it| &it.what).filter(|it| it.message.term() == term) {
            match event.message {
                Message::RequestVote(request) if event.from == leader => {
                    last = Some(request.last_log);
                }
                Message::RequestVoteReply(reply)
                    if event.to == leader
                        && event.status == MessageStatus::Delivered
                        && reply.vote.is_ok()
                        && !reply.pre_vote =>
                {
                    voters.insert(event.from);
                }
                _ => {}
            }
        }

        let mut text = format!("{leader} became the leader of term {term} without {entry}");
        if let Some(last) = last
            && !voters.is_empty()
        {
            let voters = list(&Vec::from_iter(voters));
            text.push_str(&format!(
                ": its log, up to {last}, was up-to-date enough for {voters} (section 5.4.1)"
            ));
        }
        self.add(Rank::End, election.seq, election.at, text);
    }
}
