//! These rules of the chain explain why a server heard nothing from another. They find the last
//! message that arrived, and those that were lost or delayed after it.

use std::collections::BTreeMap;

use jangada_raft::{Message, Round, ServerId, Time};
use jangada_script::internal::pluralize;

use super::{ChainBuilder, Rank, list};
use crate::run_log::{Event, MessageEvent, MessageStatus, Record};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Trouble {
    /// The messages were lost for this reason, which began at this time unless it was chance. The
    /// time separates links that were cut, or servers that went down, one after the other.
    Lost(String, Option<Time>),
    Late,
}

struct Troubled {
    seq: u64,
    at: Time,
    pairs: Vec<(ServerId, ServerId)>,
    messages: usize,
}

impl<'a> ChainBuilder<'a> {
    /// Returns the last message that a server accepted from this leader, or from any, before this
    /// sequence number. Messages of earlier terms are rejected.
    pub(super) fn last_heard(
        &self,
        server: ServerId,
        leader: Option<ServerId>,
        seq: u64,
    ) -> Option<&'a Record<MessageEvent>> {
        // The known terms of the server and the sequence numbers at which it entered them. They are
        // in reverse order, as the messages are, so that a single pass is enough.
        let became = |event: &Record<Event>| match &event.what {
            Event::Became { server: it, term, .. } if *it == server => Some((event.seq, *term)),
            _ => None,
        };
        let mut terms = self.run_log().events().rev().filter_map(became).peekable();
        self.run_log().messages().rev().find(|heard| {
            while terms.next_if(|(entered, _)| *entered >= heard.seq).is_some() {}
            let it = &heard.what;
            heard.seq < seq
                && (it.to, &it.status) == (server, &MessageStatus::Delivered)
                && leader.is_none_or(|leader| leader == it.from)
                && request_round(&it.message).is_some()
                && terms.peek().is_none_or(|(_, term)| it.message.term() >= *term)
        })
    }

    /// Explains why a leader had no answers from a majority.
    pub(super) fn quorum_lost(&mut self, leader: ServerId, seq: u64) {
        // Sort the peers by the last heartbeat that each has answered, oldest first.
        let peers = self.others(leader);
        let last_answer = |peer: ServerId| {
            self.message_before(seq, |it| {
                it.is_delivered(peer, leader) && reply_round(&it.message).is_some()
            })
        };
        let mut answers: Vec<(u64, ServerId, Option<&Record<MessageEvent>>)> = peers
            .iter()
            .map(|peer| {
                let answer = last_answer(*peer);
                let asked = answer.and_then(|it| self.asked(leader, *peer, it));
                (asked.map_or(0, |it| it.seq), *peer, answer)
            })
            .collect();
        answers.sort_unstable_by_key(|(asked, peer, _)| (*asked, *peer));

        // Treat the peers with the oldest responses as silent, and take just enough of them to
        // leave no quorum.
        let lacks_quorum = |silent: &usize| {
            let heard = |id: ServerId| {
                id == leader || answers[*silent..].iter().any(|(_, peer, _)| *peer == id)
            };
            !self.members.reached_by_quorum(heard)
        };
        let silent = (0..answers.len()).find(lacks_quorum).unwrap_or(answers.len());
        answers.truncate(silent);
        let silent: Vec<ServerId> = answers.iter().map(|(_, peer, _)| *peer).collect();

        // Add the last response from a silent peer, with its delay if that is a heartbeat interval
        // or more.
        let latest = answers.iter().filter_map(|(.., answer)| *answer).max_by_key(|it| it.seq);
        let mut after = 0;
        if let Some(answer) = latest {
            let from = answer.what.from;
            let late = self.asked(leader, from, answer).map(|asked| answer.at.since(asked.at));
            let late = match late.filter(|late| *late >= self.timing.heartbeat) {
                Some(late) => {
                    format!(", {} ms after the heartbeat that it answers", late.as_millis())
                }
                None => String::new(),
            };
            let text = format!("{from}'s last answer reached {leader}{late}");
            self.add(Rank::Near, answer.seq, answer.at, text);
            after = answers.iter().filter_map(|(.., it)| it.map(|it| it.seq)).min().unwrap_or(0);
        }

        // Explain what happened to the later messages, in both directions.
        let both = silent.iter().flat_map(|peer| [(leader, *peer), (*peer, leader)]);
        self.explain_lost_messages(&both.collect::<Vec<_>>(), after, seq);
    }

    /// Returns the heartbeat that a reply answers.
    fn asked(
        &self,
        leader: ServerId,
        peer: ServerId,
        reply: &Record<MessageEvent>,
    ) -> Option<&'a Record<MessageEvent>> {
        let round = reply_round(&reply.what.message)?;
        self.message_before(reply.seq, |it| {
            it.is_sent(leader, peer) && request_round(&it.message) == Some(round)
        })
    }

    /// Returns the messages that were sent on these links between two sequence numbers, and did not
    /// arrive in time.
    fn troubles(
        &self,
        links: &[(ServerId, ServerId)],
        after: u64,
        until: u64,
    ) -> BTreeMap<Trouble, Troubled> {
        // Index the fate of each message by its number.
        let mut arrived = BTreeMap::new();
        let mut lost = BTreeMap::new();
        for it in self.run_log().messages() {
            match &it.what.status {
                MessageStatus::Delivered if it.seq < until => {
                    arrived.entry(it.what.number).or_insert(it.at);
                }
                MessageStatus::Lost(why) => {
                    lost.insert(it.what.number, why);
                }
                _ => {}
            }
        }

        // Group the affected messages by their trouble. A message is late if it took a heartbeat
        // interval or more, or has not arrived yet.
        let mut troubles: BTreeMap<Trouble, Troubled> = BTreeMap::new();
        let mut began = BTreeMap::new();
        let within = |it: &&Record<MessageEvent>| it.seq > after && it.seq < until;
        for it in self.run_log().messages().filter(within) {
            let pair = (it.what.from, it.what.to);
            if it.what.status != MessageStatus::Sent || !links.contains(&pair) {
                continue;
            }
            let trouble = match (lost.get(&it.what.number), arrived.get(&it.what.number)) {
                (Some(why), None) => {
                    let link = (pair.0.min(pair.1), pair.0.max(pair.1));
                    let since = *began.entry((link, *why)).or_insert(it.at);
                    Trouble::Lost((*why).clone(), (*why != "lost on the way").then_some(since))
                }
                (_, Some(at)) if at.since(it.at) < self.timing.heartbeat => continue,
                _ => Trouble::Late,
            };

            let troubled = troubles.entry(trouble).or_insert_with(|| Troubled {
                seq: it.seq,
                at: it.at,
                pairs: Vec::new(),
                messages: 0,
            });
            troubled.messages += 1;
            if !troubled.pairs.contains(&pair) {
                troubled.pairs.push(pair);
            }
        }
        troubles
    }

    /// Adds what went wrong with the messages on these links between two sequence numbers.
    pub(super) fn explain_lost_messages(
        &mut self,
        links: &[(ServerId, ServerId)],
        after: u64,
        until: u64,
    ) {
        for (trouble, troubled) in self.troubles(links, after, until) {
            // Compare the number of affected messages with all that were sent on the same links.
            let sent = self.run_log().messages().filter(|it| {
                let pair = (it.what.from, it.what.to);
                (troubled.seq..until).contains(&it.seq)
                    && it.what.status == MessageStatus::Sent
                    && troubled.pairs.contains(&pair)
            });
            let messages = match (troubled.messages, sent.count()) {
                (all, sent) if all == sent => pluralize(all, "message"),
                (some, sent) => format!("{some} of {sent} messages"),
            };

            let who = describe_links(&troubled.pairs);
            let text = match trouble {
                Trouble::Lost(why, _) if why.starts_with("the server") => {
                    format!("from here on, {who} reached nobody ({messages}): {why}")
                }
                Trouble::Lost(why, _) => {
                    format!("from here on, {who} got lost ({messages}): {why}")
                }
                Trouble::Late => {
                    format!("from here on, {who} came late, or has not come yet ({messages})")
                }
            };
            self.add(Rank::Near, troubled.seq, troubled.at, text);
        }

        // Also add the outage of any server at either end of a link.
        for (from, to) in links {
            self.add_outage(*from, until);
            self.add_outage(*to, until);
        }
    }

    /// Adds that a server was down, and since when.
    pub(super) fn add_outage(&mut self, server: ServerId, until: u64) {
        if let Some(Record { at, seq, what: Event::Ended { how, .. } }) = self.outage(server, until)
        {
            // The named cause may have said so already, or the end of the server's leadership.
            let is_mentioned = self.links.range((*seq, 0)..=(*seq, usize::MAX)).next().is_some();
            if !is_mentioned && !self.ends.contains(at) {
                self.add(Rank::Far, *seq, *at, format!("{server} {how}"));
            }
        }
    }
}

/// The round of a leader's message to a follower.
fn request_round(message: &Message) -> Option<Round> {
    match message {
        Message::AppendEntries(append) => Some(append.round),
        Message::InstallSnapshot(install) => Some(install.round),
        _ => None,
    }
}

/// The round that a follower's reply to its leader belongs to.
fn reply_round(message: &Message) -> Option<Round> {
    match message {
        Message::AppendEntriesReply(reply) => Some(reply.round),
        Message::InstallSnapshotReply(reply) => Some(reply.round),
        _ => None,
    }
}

/// Formats `what S1 sent to S2 and S3`, `what S1 and S2 sent each other`, or, if one server is an
/// end of every link, `what S1 sent to S2 and S3, and they to it,`.
fn describe_links(pairs: &[(ServerId, ServerId)]) -> String {
    let mut from: Vec<ServerId> = pairs.iter().map(|(from, _)| *from).collect();
    let mut to: Vec<ServerId> = pairs.iter().map(|(_, to)| *to).collect();
    for side in [&mut from, &mut to] {
        side.sort_unstable();
        side.dedup();
    }
    if from.iter().all(|id| !to.contains(id)) {
        return format!("what {} sent to {}", list(&from), list(&to));
    }
    // A server that is an end of every link.
    let hub = from.iter().find(|id| pairs.iter().all(|(from, to)| from == *id || to == *id));
    let mut all: Vec<ServerId> = from.iter().chain(&to).copied().collect();
    all.sort_unstable();
    all.dedup();
    match hub {
        Some(hub) if all.len() > 2 => {
            all.retain(|id| id != hub);
            format!("what {hub} sent to {}, and they to it,", list(&all))
        }
        _ => format!("what {} sent each other", list(&all)),
    }
}
