//! The part of the chain builder that explains why a server heard nothing from another. It finds
//! the last message that arrived, and the later messages that were lost or delayed.
//!
//! The *chain* is the list of events in an answer to `why`. In this file, a *link* is a network
//! link: a pair of sender and receiver. A `seq` is a sequence number in the run log, the record of
//! a run's events and messages.
//!
//! `ChainBuilder::add` adds an event to the chain. The event's `Rank` decides which events are kept
//! if there are too many: `Near` before `Far`.

use std::collections::BTreeMap;

use jangada_raft::{Message, Round, ServerId, Time};
use jangada_script::internal::pluralize;

use super::{ChainBuilder, Rank, list};
use crate::run_log::{Event, MessageEvent, MessageStatus, Record};

/// What went wrong with a message.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Trouble {
    /// The message was lost for this reason.
    ///
    /// Messages with an equal `Trouble` are reported together, but two links that were cut at
    /// different moments should be reported separately. So the second field is the time at which
    /// losses for this reason began on the message's link. It is `None` for random losses, which
    /// all form one group.
    Lost(String, Option<Time>),
    /// The message took a heartbeat interval or more, or has not arrived yet.
    Late,
}

/// A group of messages with the same `Trouble`.
struct AffectedMessages {
    /// The sequence number of the event in which the first message was sent.
    seq: u64,
    /// When the first message was sent.
    at: Time,
    /// The affected links.
    pairs: Vec<(ServerId, ServerId)>,
    /// The number of messages.
    messages: usize,
}

/// The last reply to a heartbeat that a leader has received from one peer.
struct LastReply<'a> {
    peer: ServerId,
    /// The delivery of the reply, or `None` if the peer has never replied.
    reply: Option<&'a Record<MessageEvent>>,
    /// The sequence number at which the answered heartbeat was sent, or 0 if none is known.
    heartbeat_seq: u64,
}

impl<'a> ChainBuilder<'a> {
    /// Returns the last message that `server` accepted from `leader` before the sequence number
    /// `seq`. If `leader` is `None`, any leader counts. A message does not count as accepted if its
    /// term was older than the server's term when it arrived.
    pub(super) fn last_heard(
        &self,
        server: ServerId,
        leader: Option<ServerId>,
        seq: u64,
    ) -> Option<&'a Record<MessageEvent>> {
        // `terms` yields the server's terms, each with the sequence number at which the server
        // entered it. Both the terms and the messages go from newest to oldest, so that a single
        // pass over them is enough.
        let term_change = |event: &Record<Event>| match &event.what {
            Event::Became { server: id, term, .. } if *id == server => Some((event.seq, *term)),
            _ => None,
        };
        let mut terms = self.run_log().events().rev().filter_map(term_change).peekable();
        self.run_log().messages().rev().find(|record| {
            // Skip to the term that the server was in when this message arrived.
            while terms.next_if(|(entered, _)| *entered >= record.seq).is_some() {}

            let event = &record.what;
            let has_arrived =
                record.seq < seq && event.to == server && event.status == MessageStatus::Delivered;
            // Only `AppendEntries` and `InstallSnapshot`, which leaders send, have a request round.
            let is_from_leader = leader.is_none_or(|leader| leader == event.from)
                && request_round(&event.message).is_some();
            has_arrived
                && is_from_leader
                && terms.peek().is_none_or(|(_, term)| event.message.term() >= *term)
        })
    }

    /// Explains why `leader` had no replies from a majority when it stepped down, in the event
    /// `seq`.
    pub(super) fn quorum_lost(&mut self, leader: ServerId, seq: u64) {
        // Sort the peers by the last heartbeat that each has answered, oldest first.
        let mut peers: Vec<LastReply<'a>> =
            self.others(leader).iter().map(|peer| self.last_reply(leader, *peer, seq)).collect();
        peers.sort_unstable_by_key(|it| (it.heartbeat_seq, it.peer));

        // Blame the peers with the oldest replies, and take just enough of them to leave no quorum.
        // With five voters, for example, three of the leader's four peers are blamed.
        let leaves_no_quorum = |blamed_count: &usize| {
            let remaining = &peers[*blamed_count..];
            let is_responsive =
                |id: ServerId| id == leader || remaining.iter().any(|it| it.peer == id);
            !self.members.reached_by_quorum(is_responsive)
        };
        let blamed_count = (0..peers.len()).find(leaves_no_quorum).unwrap_or(peers.len());
        let blamed = &peers[..blamed_count];

        // Add the last reply from a blamed peer, with its delay if that is a heartbeat interval or
        // more.
        let replies = || blamed.iter().filter_map(|it| it.reply);
        if let Some(reply) = replies().max_by_key(|it| it.seq) {
            let from = reply.what.from;
            let heartbeat = self.heartbeat_answered_by(leader, from, reply);
            let delay = heartbeat.map(|heartbeat| reply.at.since(heartbeat.at));
            let late = match delay {
                Some(delay) if delay >= self.timing.heartbeat => {
                    format!(", {} ms after the heartbeat that it answers", delay.as_millis())
                }
                _ => String::new(),
            };
            let text = format!("{from}'s last answer reached {leader}{late}");
            self.add(Rank::Near, reply.seq, reply.at, text);
        }

        // Explain what happened to the messages since the oldest of these replies, in both
        // directions.
        let oldest_reply_seq = replies().map(|it| it.seq).min().unwrap_or(0);
        let links: Vec<_> =
            blamed.iter().flat_map(|it| [(leader, it.peer), (it.peer, leader)]).collect();
        self.explain_lost_messages(&links, oldest_reply_seq, seq);
    }

    /// Finds the last reply that `leader` received from `peer` before the sequence number `seq`.
    fn last_reply(&self, leader: ServerId, peer: ServerId, seq: u64) -> LastReply<'a> {
        let reply = self.message_before(seq, |event| {
            event.is_delivered(peer, leader) && reply_round(&event.message).is_some()
        });
        let heartbeat = reply.and_then(|reply| self.heartbeat_answered_by(leader, peer, reply));
        LastReply { peer, reply, heartbeat_seq: heartbeat.map_or(0, |it| it.seq) }
    }

    /// Returns the heartbeat that a reply answers. A leader numbers its rounds of heartbeats, and a
    /// reply repeats the number of its round.
    fn heartbeat_answered_by(
        &self,
        leader: ServerId,
        peer: ServerId,
        reply: &Record<MessageEvent>,
    ) -> Option<&'a Record<MessageEvent>> {
        let round = reply_round(&reply.what.message)?;
        self.message_before(reply.seq, |event| {
            event.is_sent(leader, peer) && request_round(&event.message) == Some(round)
        })
    }

    /// Returns the messages that were sent on these links between two sequence numbers, and did not
    /// arrive in time, grouped by what went wrong. The range excludes both `after` and `until`.
    fn troubles(
        &self,
        links: &[(ServerId, ServerId)],
        after: u64,
        until: u64,
    ) -> BTreeMap<Trouble, AffectedMessages> {
        // Index the fate of each message by its number.
        let mut arrived = BTreeMap::new();
        let mut lost = BTreeMap::new();
        for record in self.run_log().messages() {
            match &record.what.status {
                MessageStatus::Delivered if record.seq < until => {
                    arrived.entry(record.what.number).or_insert(record.at);
                }
                MessageStatus::Lost(why) => {
                    lost.insert(record.what.number, why);
                }
                _ => {}
            }
        }

        // Group the affected messages by their trouble. A message is late if it took a heartbeat
        // interval or more, or has not arrived yet.
        let mut troubles: BTreeMap<Trouble, AffectedMessages> = BTreeMap::new();
        let mut first_losses = BTreeMap::new();
        let within = |it: &&Record<MessageEvent>| it.seq > after && it.seq < until;
        for record in self.run_log().messages().filter(within) {
            let pair = (record.what.from, record.what.to);
            if record.what.status != MessageStatus::Sent || !links.contains(&pair) {
                continue;
            }
            let number = record.what.number;
            let trouble = match (lost.get(&number), arrived.get(&number)) {
                (Some(why), None) => {
                    // Both directions share the time of the first loss, so that they form one
                    // group.
                    let undirected = (pair.0.min(pair.1), pair.0.max(pair.1));
                    let since = *first_losses.entry((undirected, *why)).or_insert(record.at);
                    let is_random_loss = *why == "lost on the way";
                    Trouble::Lost((*why).clone(), if is_random_loss { None } else { Some(since) })
                }
                (_, Some(arrival)) if arrival.since(record.at) < self.timing.heartbeat => continue,
                _ => Trouble::Late,
            };

            let affected = troubles.entry(trouble).or_insert_with(|| AffectedMessages {
                seq: record.seq,
                at: record.at,
                pairs: Vec::new(),
                messages: 0,
            });
            affected.messages += 1;
            if !affected.pairs.contains(&pair) {
                affected.pairs.push(pair);
            }
        }
        troubles
    }

    /// Adds to the chain which messages on these links were lost or late, between the sequence
    /// numbers `after` and `until`.
    pub(super) fn explain_lost_messages(
        &mut self,
        links: &[(ServerId, ServerId)],
        after: u64,
        until: u64,
    ) {
        for (trouble, affected) in self.troubles(links, after, until) {
            // Compare the number of affected messages with all that were sent on the same links.
            let sent = self.run_log().messages().filter(|record| {
                let pair = (record.what.from, record.what.to);
                (affected.seq..until).contains(&record.seq)
                    && record.what.status == MessageStatus::Sent
                    && affected.pairs.contains(&pair)
            });
            let messages = match (affected.messages, sent.count()) {
                (all, sent) if all == sent => pluralize(all, "message"),
                (some, sent) => format!("{some} of {sent} messages"),
            };

            let who = describe_links(&affected.pairs);
            let text = match trouble {
                // The reason is "the server crashed" or "the server is down", about the receiver.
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
            self.add(Rank::Near, affected.seq, affected.at, text);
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
            // Skip the event if the chain mentions it already, which can happen in two ways:
            //
            // - The event has ended the server's leadership. Then `self.links`, the events of the
            //   chain so far, has an item with the same sequence number.
            // - The chain names the command that ended the server, such as `crash 2`, as a cause.
            //   `self.ends` has the times of such commands.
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

/// Describes the traffic on these links, as the subject of a sentence. There are three forms:
///
/// - `what S1 sent to S2 and S3`, if no server both sends and receives
/// - `what S1 sent to S2 and S3, and they to it,`, if one server exchanges messages with several
/// - `what S1 and S2 sent each other`, in any other case
fn describe_links(pairs: &[(ServerId, ServerId)]) -> String {
    let mut from: Vec<ServerId> = pairs.iter().map(|(from, _)| *from).collect();
    let mut to: Vec<ServerId> = pairs.iter().map(|(_, to)| *to).collect();
    for side in [&mut from, &mut to] {
        side.sort_unstable();
        side.dedup();
    }
    let is_one_way = from.iter().all(|id| !to.contains(id));
    if is_one_way {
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
