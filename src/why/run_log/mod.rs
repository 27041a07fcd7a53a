//! A [`RunLog`] is the record of a run from which `why` questions are answered. It is not a Raft
//! log. It collects the events and messages from the run's trace, and gives each a sequence number
//! (`seq`), which orders even those that happen at the same time.
//!
//! An *order* is a console command that acts on the cluster, such as `crash 2`. A *step* is one
//! item of the session's timeline, and may give several orders.
//!
//! A trace does not show the entries in the servers' Raft logs. For a question about an overwritten
//! entry, the run log therefore follows one *watched index*, and records every change of the entry
//! that a server has there.

mod entry;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jangada_engine::internal::Intervention;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Order, Servers, TraceEvent, TraceKind};
use jangada_invariants::internal::Fact;
use jangada_raft::{
    Configuration, HandoverReason, Index, Message, Node, Position, RoleChangeReason, RoleKind,
    ServerId, Term, Time,
};
use jangada_script::internal::{Statement, Variables};

use entry::EntryWatch;

/// An input to a run log, reported while the run is in progress.
#[derive(Clone, Copy, Debug)]
pub enum TraceItem<'a> {
    /// This step of the timeline begins.
    Step(usize),
    /// The trace has gained this line.
    Line(&'a TraceEvent),
}

/// Everything that was recorded, in order. At most `RunLog::MAX` events and as many messages are
/// kept; the oldest are dropped.
#[derive(Default)]
pub struct RunLog {
    /// The events that are not about messages, oldest first.
    events: VecDeque<Record<Event>>,
    /// The sendings, deliveries and losses of messages, oldest first.
    messages: VecDeque<Record<MessageEvent>>,
    /// The messages that were sent, by their numbers. The record of a delivery or a loss gets its
    /// message from here.
    sent: BTreeMap<u64, Message>,
    /// Whether to keep all messages, or only those about votes.
    keeps_all_messages: bool,
    /// The sequence number of the last record.
    last_seq: u64,
    /// The highest index that a server has known to be committed.
    committed: Index,
    /// The roles of the servers, to resolve orders about the leader or the followers.
    roles: BTreeMap<ServerId, (RoleKind, Term)>,
    /// Whether old events were dropped because of the limit `MAX`.
    has_dropped_events: bool,
    /// Whether old messages were dropped because of the limit `MAX`.
    has_dropped_messages: bool,
    /// Follows one log index in all servers, for a question about an overwritten entry.
    watch: Option<EntryWatch>,
}

/// An event or a message event, with its time and sequence number.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Record<T> {
    /// The time of the record, in whole microseconds.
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
    /// An order was given. If it names the `leader` or the `followers`, those words are replaced
    /// with the servers that had these roles at the time.
    Ordered {
        order: Order,
        refused: bool,
    },
    /// An order was given that only a sandbox can carry out.
    Intervened {
        order: Intervention,
        refused: bool,
    },
    Started(ServerId),
    /// A server has ended. `how` says whether it crashed, stopped or failed, and why it failed.
    Ended {
        server: ServerId,
        how: String,
    },
    /// A server has changed its role, its term or the leader that it follows.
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
    /// A server has this entry at the watched index from now on.
    Stored {
        server: ServerId,
        entry: Position,
    },
    /// A server discarded its entry at the watched index. `by` is the entry that replaced it, if
    /// any. `committed` says whether the discarded entry was committed, which Raft must prevent.
    Overwritten {
        server: ServerId,
        entry: Position,
        by: Option<Position>,
        committed: bool,
    },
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

/// The sending, delivery or loss of a message between servers.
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
    /// Returns whether this event is the sending of a message from `from` to `to`.
    pub(super) fn is_sent(&self, from: ServerId, to: ServerId) -> bool {
        (self.from, self.to) == (from, to) && self.status == MessageStatus::Sent
    }

    /// Returns whether this event is the delivery of a message from `from` to `to`.
    pub(super) fn is_delivered(&self, from: ServerId, to: ServerId) -> bool {
        (self.from, self.to) == (from, to) && self.status == MessageStatus::Delivered
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum MessageStatus {
    Sent,
    Delivered,
    /// The message was lost, for this reason.
    Lost(String),
}

impl RunLog {
    /// The most events that are kept, and the most messages.
    pub(super) const MAX: usize = 1 << 20;

    /// Creates an empty log. Unless `keeps_all_messages` is set, the only messages that it records
    /// are requests for votes and their replies.
    pub fn new(keeps_all_messages: bool) -> Self {
        Self { keeps_all_messages, ..Self::default() }
    }

    /// Makes the log also record which entry each server has at this index. The entries must be
    /// supplied through `record_fact` or `record_core`.
    #[must_use]
    pub fn watching(self, index: Option<Index>) -> Self {
        Self { watch: index.map(EntryWatch::new), ..self }
    }

    /// Records any change of the entry at the watched index that `fact` reveals. A fact is what a
    /// sandbox's server reports to the invariant monitor, such as a write to its log.
    pub fn record_fact(&mut self, at: Time, fact: &Fact<'_>) {
        let Some(watch) = &mut self.watch else { return };
        let events = watch.see_fact(fact);
        for event in events {
            self.add_event(at, event);
        }
    }

    /// Records the commit index of a Raft core that is being replayed, and its entry at the watched
    /// index.
    pub fn record_core(&mut self, at: Time, node: &Node) {
        self.committed = self.committed.max(node.commit_index());
        let Some(watch) = &mut self.watch else { return };
        let events = watch.see_core(node);
        for event in events {
            self.add_event(at, event);
        }
    }

    /// Creates a log from the lines of a trace, up to the time `until`.
    pub fn of(lines: &[TraceEvent], until: Time) -> Self {
        let mut run_log = Self::new(true);
        for line in lines.iter().filter(|line| line.at <= until) {
            run_log.record_line(line);
        }
        run_log
    }

    /// Records the beginning of a step, or a line of the trace.
    pub fn record(&mut self, item: TraceItem<'_>) {
        match item {
            TraceItem::Step(step) => {
                let at = self.latest().unwrap_or_default();
                self.add_event(at, Event::Step(step));
            }
            TraceItem::Line(line) => self.record_line(line),
        }
    }

    /// Returns the events, oldest first.
    pub(super) fn events(&self) -> impl DoubleEndedIterator<Item = &Record<Event>> {
        self.events.iter()
    }

    /// Returns the servers that stored this entry, each with its event, oldest first.
    pub(super) fn copies(
        &self,
        position: Position,
    ) -> impl Iterator<Item = (ServerId, &Record<Event>)> {
        self.events().filter_map(move |event| match event.what {
            Event::Stored { server, entry } if entry == position => Some((server, event)),
            _ => None,
        })
    }

    /// Returns the orders that were carried out, and when they were given.
    pub fn orders(&self) -> impl Iterator<Item = (Time, &Order)> {
        self.events().filter_map(|event| match &event.what {
            Event::Ordered { order, refused: false } => Some((event.at, order)),
            _ => None,
        })
    }

    /// Returns how many steps of the timeline had begun or been skipped before this sequence
    /// number. That is the index of the last step that began, plus one.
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

    /// Returns the highest index that a server has known to be committed.
    pub(super) fn committed(&self) -> Index {
        self.committed
    }

    /// Returns whether the log still has all events, because their number has not exceeded `MAX`.
    pub fn has_all_events(&self) -> bool {
        !self.has_dropped_events
    }

    /// Returns whether the log has dropped neither an event nor a message because of `MAX`.
    pub(super) fn is_whole(&self) -> bool {
        !self.has_dropped_events && !self.has_dropped_messages
    }

    /// Returns the highest ID of a server that has started.
    pub fn servers(&self) -> u64 {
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

    /// Returns the leader of each term that has had one.
    pub fn elected(&self) -> BTreeMap<Term, ServerId> {
        let elected = self.events().filter_map(|event| match event.what {
            Event::Became { server, role: RoleKind::Leader, term, .. } => Some((term, server)),
            _ => None,
        });
        elected.collect()
    }

    /// Returns when `leader` was last elected, at or before the time `until`.
    pub fn last_elected(&self, leader: ServerId, until: Time) -> Option<Time> {
        let mut earlier = self.events().rev().skip_while(|event| event.at > until);
        let elected = earlier.find(|event| {
            matches!(event.what, Event::Became { server, role: RoleKind::Leader, .. }
                if server == leader)
        });
        elected.map(|event| event.at)
    }

    /// Returns the server that all events are about, if there is only one. That is the case when a
    /// server process has recorded its own events.
    pub(super) fn sole_observer(&self) -> Option<ServerId> {
        let mut servers = self.events().filter_map(|event| match event.what {
            Event::Started(server) | Event::Became { server, .. } => Some(server),
            _ => None,
        });
        let first = servers.next()?;
        servers.all(|other| other == first).then_some(first)
    }

    /// Returns the latest configuration that a server knew to be committed before this sequence
    /// number. If there is none, returns the initial members: servers 1 to `founders`.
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

    /// Returns the time of the latest event or message.
    pub(super) fn latest(&self) -> Option<Time> {
        let event = self.events.back().map(|event| event.at);
        event.max(self.messages.back().map(|message| message.at))
    }

    /// Records one line of the trace as an event or a message event. Ignores the kinds of line that
    /// no explanation needs.
    fn record_line(&mut self, &TraceEvent { at, ref kind, .. }: &TraceEvent) {
        let event = match *kind {
            TraceKind::Sent { from, to, number, message, .. } => {
                let is_vote =
                    matches!(message, Message::RequestVote(_) | Message::RequestVoteReply(_));
                if self.keeps_all_messages || is_vote {
                    self.sent.insert(number, message);
                    if self.sent.len() > Self::MAX {
                        self.sent.pop_first();
                    }
                    self.add_message(at, number, from, to, MessageStatus::Sent);
                }
                return;
            }
            TraceKind::Delivered { from, to, number, .. } => {
                return self.add_message(at, number, from, to, MessageStatus::Delivered);
            }
            TraceKind::Lost { from, to, number, ref why, .. } => {
                return self.add_message(at, number, from, to, MessageStatus::Lost(why.clone()));
            }
            TraceKind::OrderIssued { ref order, .. } => return self.record_order(at, order),
            TraceKind::OrderRefused { .. } => return self.mark_last_order_refused(),
            TraceKind::Applied { index, .. } | TraceKind::Committed { index, .. } => {
                self.committed = self.committed.max(index);
                return;
            }
            TraceKind::Started { server, .. } => {
                // `Term(0)` is a placeholder. Only the terms of leaders are ever compared, to find
                // the newest leader.
                self.roles.insert(server, (RoleKind::Follower, Term(0)));
                Event::Started(server)
            }
            TraceKind::Crashed { server, .. } => self.forget_server(server, "crashed"),
            TraceKind::Stopped { server, .. } => self.forget_server(server, "stopped"),
            TraceKind::Failed { server, ref why, .. } => {
                self.forget_server(server, &format!("failed: {why}"))
            }
            TraceKind::Became { server, role, term, why, .. } => {
                let leader = (role == RoleKind::Leader).then_some(server);
                Event::Became { server, role, term, leader, why }
            }
            TraceKind::Follows { server, leader, term, why, .. } => {
                Event::Became { server, role: RoleKind::Follower, term, leader: Some(leader), why }
            }
            TraceKind::Configured { index, ref configuration, .. } => {
                Event::Configured { at: index, configuration: Configuration::clone(configuration) }
            }
            TraceKind::HandingOver { server, to, why, .. } => {
                Event::HandingOver { server, to, why }
            }
            TraceKind::HandoverAborted { server, to, .. } => Event::HandoverAborted { server, to },
            TraceKind::Recovered { server, .. } => Event::Recovered(server),
            _ => return,
        };

        // Track the roles, to resolve later orders that name the leader or the followers.
        if let Event::Became { server, role, term, .. } = event {
            self.roles.insert(server, (role, term));
        }
        self.add_event(at, event);
    }

    /// Records what happened to the message `number`. Does nothing if its sending was not recorded.
    fn add_message(
        &mut self,
        at: Time,
        number: u64,
        from: ServerId,
        to: ServerId,
        status: MessageStatus,
    ) {
        let Some(message) = self.sent.get(&number).copied() else { return };
        let what = MessageEvent { number, from, to, message, status };
        self.last_seq += 1;
        self.messages.push_back(Record { at, seq: self.last_seq, what });
        if self.messages.len() > Self::MAX {
            self.messages.pop_front();
            self.has_dropped_messages = true;
        }
    }

    fn mark_last_order_refused(&mut self) {
        // In a trace, a refusal directly follows its order.
        if let Some(Event::Ordered { refused, .. } | Event::Intervened { refused, .. }) =
            self.events.back_mut().map(|event| &mut event.what)
        {
            *refused = true;
        }
    }

    /// Parses the text of an order, and records it.
    fn record_order(&mut self, at: Time, text: &str) {
        let mut order = match jangada_script::internal::parse(text, &Variables::new()) {
            Ok(Some(Statement::Order(order))) => order,
            Ok(Some(Statement::Intervene(order))) => {
                return self.add_event(at, Event::Intervened { order, refused: false });
            }
            _ => return,
        };

        // Replace `leader` and `followers` with server IDs, except in a disk fault. A disk fault
        // for `followers` skips any follower whose disk cannot have that fault, so a list of all
        // followers could name servers that were not affected.
        if !matches!(order, Order::DiskFault { .. }) {
            for servers in order.servers_mut() {
                self.resolve(servers);
            }
        }
        self.add_event(at, Event::Ordered { order, refused: false });
    }

    /// Replaces `leader` and `followers` with the servers that have these roles now.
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

    /// Stops tracking a server that has ended, and returns the event for its end.
    fn forget_server(&mut self, server: ServerId, how: &str) -> Event {
        self.roles.remove(&server);
        if let Some(watch) = &mut self.watch {
            watch.forget(server);
        }
        // Keep only the first sentence. The rest of an error message is advice.
        let how = how.split(". ").next().unwrap_or(how).to_owned();
        Event::Ended { server, how }
    }

    fn add_event(&mut self, at: Time, what: Event) {
        self.last_seq += 1;
        self.events.push_back(Record { at, seq: self.last_seq, what });
        if self.events.len() > Self::MAX {
            self.events.pop_front();
            self.has_dropped_events = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_membership_events() {
        let mut run_log = RunLog::new(true);
        for line in [
            "0.000001 S1 knows the members as of entry 4: voters S1 S2 S3 from S1 S2 learners S7",
            "0.000002 S1 hands over to S3: its disk has stalled",
            "0.000003 S1 leads on: S3 did not take over",
            "0.000004 S2 recovered from a quorum",
        ] {
            run_log.record(TraceItem::Line(&line.parse().unwrap()));
        }
        let one = ServerId(1);
        let three = ServerId(3);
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
