//! The events and messages of a run, parsed from its trace.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jangada_actors::{Order, Servers};
use jangada_raft::{
    Configuration, HandoverReason, Index, Message, MessageLine, RoleChangeReason, RoleKind,
    Seconds, ServerId, Term, Time,
};
use jangada_script::{Statement, Variables};

use super::message;

/// What a run reports while it goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum TraceItem<'a> {
    /// This step of the timeline begins.
    Step(usize),
    Line(&'a str),
}

/// Everything that was recorded, in order. At most [`RunLog::MAX`] events and as many messages are
/// kept; the oldest are dropped.
#[derive(Default)]
#[doc(hidden)]
pub struct RunLog {
    /// Everything but messages.
    events: VecDeque<Record<Event>>,
    /// What happened to messages.
    messages: VecDeque<Record<MessageEvent>>,
    /// The messages that were sent, by their numbers.
    sent: BTreeMap<u64, Message>,
    /// Whether to keep all messages, or only those about votes.
    thorough: bool,
    /// The sequence number of the last record.
    last_seq: u64,
    /// The highest index whose command a leader applied.
    applied: Index,
    /// The roles of the servers, to resolve orders about the leader or the followers.
    roles: BTreeMap<ServerId, (RoleKind, Term)>,
    /// Whether an order was refused because it named a server that does not exist.
    lacks_server: bool,
}

/// Something that happened.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Record<T> {
    /// When, in whole microseconds.
    pub(super) at: Time,
    /// Its sequence number among all events and messages.
    pub(super) seq: u64,
    pub(super) what: T,
}

/// An event that is not about a message.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Event {
    /// A step of the timeline begins.
    Step(usize),
    /// An order was given. `leader` and `followers` are replaced with the servers that were meant.
    Ordered {
        order: Order,
        refused: bool,
    },
    Started(ServerId),
    /// `how` it ended: crashed, stopped, or failed with the reason.
    Ended {
        server: ServerId,
        how: String,
    },
    Became {
        server: ServerId,
        role: RoleKind,
        term: Term,
        leader: Option<ServerId>,
        why: RoleChangeReason,
    },
    /// A server learned that this configuration, which is at this index, is committed.
    Configured {
        at: Index,
        configuration: Configuration,
    },
    /// A leader begins to hand over.
    HandingOver {
        server: ServerId,
        to: ServerId,
        why: HandoverReason,
    },
    /// A leader could not hand over.
    HandoverAborted {
        server: ServerId,
        to: ServerId,
    },
    /// A server that had lost its disk votes again.
    Recovered(ServerId),
}

impl Event {
    /// Returns the server whose previous role ends with this event.
    pub(super) fn changes(&self) -> Option<ServerId> {
        match self {
            Self::Became { server, .. } | Self::Ended { server, .. } => Some(*server),
            _ => None,
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct MessageEvent {
    /// The number of the message, which is the same in all events about it.
    pub(super) number: u64,
    pub(super) from: ServerId,
    pub(super) to: ServerId,
    pub(super) message: Message,
    pub(super) status: MessageStatus,
}

impl MessageEvent {
    /// Whether it says that `from` sent the message to `to`.
    pub(super) fn is_sent(&self, from: ServerId, to: ServerId) -> bool {
        (self.from, self.to) == (from, to) && self.status == MessageStatus::Sent
    }

    /// Whether it says that the message from `from` reached `to`.
    pub(super) fn is_delivered(&self, from: ServerId, to: ServerId) -> bool {
        (self.from, self.to) == (from, to) && self.status == MessageStatus::Delivered
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum MessageStatus {
    Sent,
    Delivered,
    /// The reason.
    Lost(String),
}

impl RunLog {
    /// The most events that are kept, and the most messages.
    pub(super) const MAX: usize = 1 << 20;

    /// Creates an empty log, for all messages or only for those about votes.
    pub fn new(thorough: bool) -> Self {
        Self { thorough, ..Self::default() }
    }

    /// Parses these lines of a trace, up to this moment.
    pub fn of(lines: &[String], until: Time) -> Self {
        let mut run_log = Self::new(true);
        for line in lines {
            if Self::parse_time(line).is_none_or(|at| at <= until) {
                run_log.record(TraceItem::Line(line));
            }
        }
        run_log
    }

    pub fn record(&mut self, item: TraceItem<'_>) {
        match item {
            TraceItem::Step(step) => {
                let at = self.latest().unwrap_or_default();
                self.add_event(at, Event::Step(step));
            }
            TraceItem::Line(line) => {
                // Lines that do not parse are of no interest here.
                let _ = self.line(line);
            }
        }
    }

    /// Returns the events, oldest first.
    pub(super) fn events(&self) -> impl DoubleEndedIterator<Item = &Record<Event>> {
        self.events.iter()
    }

    /// Returns the orders that were carried out, and when they were given.
    pub fn orders(&self) -> impl Iterator<Item = (Time, &Order)> {
        self.events().filter_map(|event| match &event.what {
            Event::Ordered { order, refused: false } => Some((event.at, order)),
            _ => None,
        })
    }

    /// Returns how many steps of the timeline had begun or been skipped before this sequence
    /// number.
    pub fn steps_before(&self, seq: u64) -> usize {
        let steps = self.events().take_while(|event| event.seq < seq);
        let begun = steps.filter_map(|event| match event.what {
            Event::Step(step) => Some(step + 1),
            _ => None,
        });
        begun.last().unwrap_or(0)
    }

    /// Returns the messages, oldest first.
    pub(super) fn messages(&self) -> impl DoubleEndedIterator<Item = &Record<MessageEvent>> {
        self.messages.iter()
    }

    /// Returns the highest index whose command a leader applied.
    pub(super) fn applied(&self) -> Index {
        self.applied
    }

    /// Whether an order was refused because it named a server that does not exist.
    pub fn lacks_server(&self) -> bool {
        self.lacks_server
    }

    /// Returns the highest number of a server that has started.
    pub(super) fn servers(&self) -> u64 {
        self.started(u64::MAX).last().map_or(0, |server| server.0)
    }

    /// Returns the servers that had started before this sequence number.
    pub(super) fn started(&self, before: u64) -> BTreeSet<ServerId> {
        let earlier = self.events().take_while(|event| event.seq < before);
        let started = earlier.filter_map(|event| match event.what {
            Event::Started(server) => Some(server),
            _ => None,
        });
        started.collect()
    }

    pub fn elected(&self) -> BTreeMap<Term, ServerId> {
        let elected = self.events().filter_map(|event| match event.what {
            Event::Became { server, role: RoleKind::Leader, term, .. } => Some((term, server)),
            _ => None,
        });
        elected.collect()
    }

    /// Returns when this server was last elected, up to this moment.
    pub fn last_elected(&self, leader: ServerId, until: Time) -> Option<Time> {
        let mut earlier = self.events().rev().skip_while(|event| event.at > until);
        let elected = earlier.find(|event| {
            matches!(event.what, Event::Became { server, role: RoleKind::Leader, .. }
                if server == leader)
        });
        elected.map(|event| event.at)
    }

    /// Returns the server that all events are about, if there is only one.
    pub(super) fn sole_observer(&self) -> Option<ServerId> {
        let mut servers = self.events().filter_map(|event| match event.what {
            Event::Started(server) | Event::Became { server, .. } => Some(server),
            _ => None,
        });
        let first = servers.next()?;
        servers.all(|other| other == first).then_some(first)
    }

    /// Returns the latest configuration that a server knew to be committed before this sequence
    /// number. By default, it is that of the founders.
    pub(super) fn configuration(&self, founders: u64, before: u64) -> Configuration {
        let earlier = self.events().take_while(|event| event.seq < before);
        let known = earlier.filter_map(|event| match &event.what {
            Event::Configured { at, configuration } => Some((*at, configuration)),
            _ => None,
        });
        let latest =
            known.max_by_key(|(at, _)| *at).map(|(_, configuration)| configuration.clone());
        latest.unwrap_or_else(|| Configuration::new((1..=founders).map(ServerId)))
    }

    pub(super) fn latest(&self) -> Option<Time> {
        let event = self.events.back().map(|event| event.at);
        event.max(self.messages.back().map(|message| message.at))
    }

    pub fn parse_time(line: &str) -> Option<Time> {
        Seconds::parse(line.split_once(' ')?.0)
    }

    fn line(&mut self, line: &str) -> Option<()> {
        let (at, text) = line.split_once(' ')?;
        let at = Seconds::parse(at)?;
        if let Some(line) = MessageLine::parse(text) {
            return self.message(at, line);
        }
        if let Some(order) = text.strip_prefix("order: ") {
            return self.order(at, order);
        }
        if text.starts_with("order refused: ") {
            self.lacks_server |= text.starts_with("order refused: there is no S");
            // The order is the event before this.
            if let Event::Ordered { refused, .. } = &mut self.events.back_mut()?.what {
                *refused = true;
            }
            return Some(());
        }
        let (server, event) = text.split_once(' ')?;
        self.server(at, ServerId::parse(server)?, event)
    }

    fn message(&mut self, at: Time, line: MessageLine<'_>) -> Option<()> {
        let MessageLine { kind, from, to, number, text } = line;
        let status = match kind {
            "->" => {
                if !self.thorough && !text.starts_with("Request") {
                    return Some(());
                }
                self.sent.insert(number, message::read(text)?);
                if self.sent.len() > Self::MAX {
                    self.sent.pop_first();
                }
                MessageStatus::Sent
            }
            "<-" => MessageStatus::Delivered,
            _ => MessageStatus::Lost(text.to_owned()),
        };
        let Some(message) = self.sent.get(&number).copied() else { return Some(()) };
        let what = MessageEvent { number, from, to, message, status };
        self.last_seq += 1;
        self.messages.push_back(Record { at, seq: self.last_seq, what });
        if self.messages.len() > Self::MAX {
            self.messages.pop_front();
        }
        Some(())
    }

    fn order(&mut self, at: Time, text: &str) -> Option<()> {
        let Ok(Some(Statement::Order(mut order))) = jangada_script::parse(text, &Variables::new())
        else {
            return None;
        };
        // For a disk fault, a group means only the servers whose disks can have it.
        if !matches!(order, Order::DiskFault { .. }) {
            for servers in order.servers_mut() {
                self.resolve(servers);
            }
        }
        self.add_event(at, Event::Ordered { order, refused: false });
        Some(())
    }

    fn resolve(&self, servers: &mut Servers) {
        let leads = |(_, (role, _)): &(&ServerId, &(RoleKind, Term))| *role == RoleKind::Leader;
        let leader = self.roles.iter().filter(leads).max_by_key(|(_, (_, term))| *term);
        let leader = leader.map(|(id, _)| *id);
        match servers {
            Servers::Leader => {
                if let Some(leader) = leader {
                    *servers = Servers::Only(vec![leader]);
                }
            }
            Servers::Followers => {
                let follows = |id: &&ServerId| Some(**id) != leader;
                *servers = Servers::Only(self.roles.keys().filter(follows).copied().collect());
            }
            Servers::All | Servers::Only(_) => {}
        }
    }

    /// Parses events of a server, such as `S1 started`.
    fn server(&mut self, at: Time, server: ServerId, text: &str) -> Option<()> {
        let event = match text.split_once(' ') {
            None if text == "started" => {
                self.roles.insert(server, (RoleKind::Follower, Term(0)));
                Event::Started(server)
            }
            None if matches!(text, "crashed" | "stopped") => self.ended(server, text),
            Some(("failed:", _)) => self.ended(server, text),
            Some((verb @ ("is" | "follows"), rest)) => {
                let (subject, rest) = rest.split_once(" (term ")?;
                let (term, why) = rest.split_once("): ")?;
                let term = Term(term.parse().ok()?);
                let (role, leader) = match verb {
                    "follows" => (RoleKind::Follower, Some(ServerId::parse(subject)?)),
                    _ => {
                        let role = RoleKind::parse(subject)?;
                        (role, (role == RoleKind::Leader).then_some(server))
                    }
                };
                self.roles.insert(server, (role, term));
                Event::Became { server, role, term, leader, why: reason(why)? }
            }
            Some(("applied", rest)) => {
                let index = rest.split_once(':')?.0.parse().ok()?;
                self.applied = self.applied.max(Index(index));
                return Some(());
            }
            Some(("knows", rest)) => {
                let (at, members) =
                    rest.strip_prefix("the members as of entry ")?.split_once(": ")?;
                let (at, configuration) = (Index(at.parse().ok()?), configuration(members));
                Event::Configured { at, configuration }
            }
            Some(("hands", rest)) => {
                let (to, why) = rest.strip_prefix("over to ")?.split_once(": ")?;
                Event::HandingOver { server, to: ServerId::parse(to)?, why: handover(why)? }
            }
            Some(("leads", rest)) => {
                let to = rest.strip_prefix("on: ")?.split_once(' ')?.0;
                Event::HandoverAborted { server, to: ServerId::parse(to)? }
            }
            Some(("recovered", _)) => Event::Recovered(server),
            // Other events are of no interest here.
            _ => return Some(()),
        };
        self.add_event(at, event);
        Some(())
    }

    fn ended(&mut self, server: ServerId, how: &str) -> Event {
        self.roles.remove(&server);
        // The advice after the first sentence is not part of what happened.
        let how = how.split(". ").next().unwrap_or(how).to_owned();
        Event::Ended { server, how }
    }

    fn add_event(&mut self, at: Time, what: Event) {
        self.last_seq += 1;
        self.events.push_back(Record { at, seq: self.last_seq, what });
        if self.events.len() > Self::MAX {
            self.events.pop_front();
        }
    }
}

/// Parses what [`RoleChangeReason`] displays.
fn reason(text: &str) -> Option<RoleChangeReason> {
    let plain = [
        RoleChangeReason::ElectionTimeout,
        RoleChangeReason::LeaderEnded,
        RoleChangeReason::Forced,
        RoleChangeReason::PreVotesWon,
        RoleChangeReason::VotesWon,
        RoleChangeReason::HeardLeader,
        RoleChangeReason::QuorumLost,
        RoleChangeReason::Removed,
    ];
    if let Some(why) = plain.into_iter().find(|why| why.to_string() == text) {
        return Some(why);
    }
    if let Some(candidate) = text.strip_prefix("voted for ") {
        return ServerId::parse(candidate).map(RoleChangeReason::Voted);
    }
    if let Some(candidate) = text.strip_prefix("made way for ") {
        return ServerId::parse(candidate).map(RoleChangeReason::MadeWay);
    }
    if let Some(leader) = text.strip_suffix(" handed over to it") {
        return ServerId::parse(leader).map(RoleChangeReason::HandedOver);
    }
    if let Some(reason) = text.strip_suffix(", and nobody took over") {
        return handover(reason).map(RoleChangeReason::Stalled);
    }
    ServerId::parse(text.strip_suffix(" has a higher term")?).map(RoleChangeReason::HigherTerm)
}

/// Parses what [`HandoverReason`] displays.
fn handover(text: &str) -> Option<HandoverReason> {
    let all = [
        HandoverReason::Ordered,
        HandoverReason::Priority,
        HandoverReason::Removed,
        HandoverReason::DiskStalled,
        HandoverReason::ApplyStalled,
    ];
    all.into_iter().find(|reason| reason.to_string() == text)
}

/// Parses the voters and the learners from what [`Configuration`] displays.
fn configuration(text: &str) -> Configuration {
    let (mut voters, mut outgoing, mut learners) = (Vec::new(), Vec::new(), Vec::new());
    let mut list = "";
    for word in text.split(' ') {
        match (ServerId::parse(word), list) {
            (Some(server), "voters") => voters.push(server),
            (Some(server), "from") => outgoing.push(server),
            (Some(server), "learners") => learners.push(server),
            (Some(_), _) => {}
            (None, _) => list = word,
        }
    }
    Configuration::joint(outgoing, voters, learners)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_reasons_of_role_changes() {
        for reason in [
            HandoverReason::Ordered,
            HandoverReason::Priority,
            HandoverReason::Removed,
            HandoverReason::DiskStalled,
            HandoverReason::ApplyStalled,
        ] {
            assert_eq!(handover(&reason.to_string()), Some(reason));
            let why = RoleChangeReason::Stalled(reason);
            assert_eq!(super::reason(&why.to_string()), Some(why));
        }
        for why in [
            RoleChangeReason::Removed,
            RoleChangeReason::HandedOver(ServerId(3)),
            RoleChangeReason::HigherTerm(ServerId(2)),
            RoleChangeReason::MadeWay(ServerId(1)),
        ] {
            assert_eq!(reason(&why.to_string()), Some(why));
        }
    }

    #[test]
    fn parses_membership_events() {
        let mut run_log = RunLog::new(true);
        for line in [
            "0.000001 S1 knows the members as of entry 4: voters S1 S2 S3 from S1 S2 learners S7 to S1 \
             priority S2 9",
            "0.000002 S1 hands over to S3: its disk has stalled",
            "0.000003 S1 leads on: S3 did not take over",
            "0.000004 S2 recovered from a quorum",
        ] {
            run_log.record(TraceItem::Line(line));
        }
        let (one, three) = (ServerId(1), ServerId(3));
        let configuration =
            Configuration::joint([1, 2].map(ServerId), [1, 2, 3].map(ServerId), [ServerId(7)]);
        let events: Vec<Event> = run_log.events().map(|event| event.what.clone()).collect();
        let expected = [
            Event::Configured { at: Index(4), configuration: configuration.clone() },
            Event::HandingOver { server: one, to: three, why: HandoverReason::DiskStalled },
            Event::HandoverAborted { server: one, to: three },
            Event::Recovered(ServerId(2)),
        ];
        assert_eq!(events, expected);
        assert_eq!(run_log.configuration(9, u64::MAX), configuration);
    }
}
