//! The part of the chain builder that explains why a server heard nothing from another. It finds
//! the last message that arrived, and the later messages that were lost or delayed.
//!
//! The *chain* is the list of events in an answer to `why`. In this file, a *link* is a network
//! link: a pair of sender and receiver. A `seq` is a sequence number in the run log.

use std::collections::BTreeMap;

use jangada_raft::{Message, Round, ServerId, Time};
use jangada_script::internal::pluralize;

use super::{ChainBuilder, Rank, list};
use crate::run_log::{Event, MessageEvent, MessageStatus, Record};

/// What went wrong with a message.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Trouble {
    /// The message was lost for this reason. Unless the loss was random, the time says when such
    /// losses began on its link. It separates links that were cut, or servers that went down, at
    /// different times.
    Lost(String, Option<Time>),
    /// The message took a heartbeat interval or more, or has not arrived yet.
    Late,
}

/// A group of messages with the same `Trouble`.
struct Troubled {
    /// The sequence number of the event in which the first message was sent.
    seq: u64,
    /// When the first message was sent.
    at: Time,
    /// The affected links.
    pairs: Vec<(ServerId, ServerId)>,
    /// The number of messages.
    messages: usize,
}

impl<'a> ChainBuilder<'a> {
    /// Returns the last message that `server` accepted from `leader`, or with `None` from any
    /// leader, before the sequence number `seq`. A server does not accept messages of earlier
    /// terms.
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
            // Skip to the term that the server was in when this message arrived.
            while terms.next_if(|(entered, _)| *entered >= heard.seq).is_some() {}
            let it = &heard.what;
            heard.seq < seq
                && it.to == server
                && it.status == MessageStatus::Delivered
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
                let asked = answer.and_then(|it| self.heartbeat_answered_by(leader, *peer, it));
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
        let silent_count = (0..answers.len()).find(lacks_quorum).unwrap_or(answers.len());
        answers.truncate(silent_count);
        let silent: Vec<ServerId> = answers.iter().map(|(_, peer, _)| *peer).collect();

        // Add the last response from a silent peer, with its delay if that is a heartbeat interval
        // or more.
        let latest = answers.iter().filter_map(|(.., answer)| *answer).max_by_key(|it| it.seq);
        let mut after = 0;
        if let Some(answer) = latest {
            let from = answer.what.from;
            let asked = self.heartbeat_answered_by(leader, from, answer);
            let late = asked.map(|asked| answer.at.since(asked.at));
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
    fn heartbeat_answered_by(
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
                    let is_random_loss = *why == "lost on the way";
                    Trouble::Lost((*why).clone(), if is_random_loss { None } else { Some(since) })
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

    /// If `server` was down at the sequence number `until`, adds the event with which it ended.
    pub(super) fn add_outage(&mut self, server: ServerId, until: u64) {
        if let Some(Record { at, seq, what: Event::Ended { how, .. } }) = self.outage(server, until)
        {
            // The chain may have this event already: as a cause, or as the end of the server's
            // leadership.
            let is_mentioned = self.links.range((*seq, 0)..=(*seq, usize::MAX)).next().is_some();
            if !is_mentioned && !self.ends.contains(at) {
                self.add(Rank::Far, *seq, *at, format!("{server} {how}"));
            }
        }
    }
}

/// Returns the heartbeat round of a leader's message to a follower, or `None` for other messages.
fn request_round(message: &Message) -> Option<Round> {
    match message {
        Message::AppendEntries(append) => Some(append.round),
        Message::InstallSnapshot(install) => Some(install.round),
        _ => None,
    }
}

/// Returns the heartbeat round that a follower's reply answers, or `None` for other messages.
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
