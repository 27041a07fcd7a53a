//! Collects the history that the laboratory page shows, such as recent messages, votes and
//! overwritten entries. A cluster's status describes only the present.
//!
//! A [`Chronicle`] has two inputs:
//!
//! - The lines of the *trace*, which lists the messages and events of a run.
//! - *Facts*: the reports, such as log writes, that servers make to the monitor that checks Raft's
//!   invariants.
//!
//! It produces *happenings*, which are the sentences of the page's narration. It also produces a
//! [`Track`], which is the data for the *tape*, the timeline at the bottom of the page.
//!
//! A happening is *notable*, such as an election, or routine, such as a heartbeat. A *mark* is an
//! event that the tape shows, such as a crash. A *stop* is a moment to which the page's step button
//! can move.

mod narration;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::time::Duration;

use jangada_engine::{ClusterStatus, TraceEvent, TraceKind};
use jangada_invariants::internal::{EntryDigest, Fact};
use jangada_raft::{Entry, Index, Message, Payload, RoleKind, ServerId, Term, Time};

use crate::message::Sent;
use crate::protocol::{self, Happening, Mark, Moment, Overwritten, Stride, TermSpan, Votes};

/// How long a message is shown after it has arrived or was lost.
const AFTERGLOW: Duration = Duration::from_millis(100);
/// The maximum number of messages that the page draws at one moment.
pub(crate) const MAX_MESSAGES: usize = 400;
/// The maximum number of entries that the page shows of each server's log.
pub(crate) const MAX_ENTRIES: usize = 40;
/// How many sent messages are remembered, so that a delivery or loss can be matched to its message.
const MAX_SENT: usize = 16_384;
/// For how many entries of each log the term is remembered, to detect when an entry is overwritten.
const MAX_TERMS: usize = 1024;
/// The maximum number of happenings that wait to be sent to the page; the oldest are dropped.
const MAX_HAPPENINGS: usize = 200;
/// The maximum number of terms, and of marks, on a tape; the oldest are dropped.
const MAX_MARKS: usize = 2000;
/// How many stops of each kind are remembered, as targets for stepping backwards.
const MAX_MOMENTS: usize = 1 << 18;

/// The history of one run, up to the moment that the page shows.
#[derive(Default)]
pub(crate) struct Chronicle {
    pub(crate) track: Track,
    pub(crate) servers: BTreeMap<ServerId, Past>,
    /// The latest messages that were sent, by their number in the trace.
    sent: BTreeMap<u64, Sent>,
    /// The latest messages that have arrived or were lost. Each comes with the time at which that
    /// happened, and a lost message also with the reason.
    ended: VecDeque<(Sent, Time, Option<String>)>,
    /// The happenings that have not been sent to the page yet.
    happenings: VecDeque<Happening>,
    /// The latest happening.
    pub(crate) latest: Option<Happening>,
    /// The latest notable happening.
    pub(crate) headline: Option<Happening>,
    pub(crate) violations: Vec<Violated>,
    /// The highest commit index that any server has reached. Servers forget theirs when they
    /// restart.
    pub(crate) committed: Index,
}

/// A violation of a safety property.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct Violated {
    pub(crate) at: Moment,
    pub(crate) property: String,
    pub(crate) text: String,
}

/// The data that the tape shows. It is kept when the run is rewound, so that the tape still shows
/// the future.
#[derive(Default)]
pub(crate) struct Track {
    /// How many lines of the trace have been recorded.
    pub(crate) lines: u64,
    /// The time of the last recorded line.
    pub(crate) end: Time,
    pub(crate) terms: VecDeque<TermSpan>,
    pub(crate) marks: VecDeque<Mark>,
    /// The moments at which a message arrived.
    arrivals: VecDeque<Time>,
    /// The moments of notable happenings.
    events: VecDeque<Time>,
}

/// Appends an item, and drops the oldest one if the queue already has `limit` items.
pub(crate) fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, limit: usize) {
    if queue.len() == limit {
        queue.pop_front();
    }
    queue.push_back(item);
}

impl Track {
    /// Returns the moments at which the page's step button stops, in order. `stride` says whether
    /// it steps from message to message, or from one notable happening to the next.
    pub(crate) fn stops(&self, stride: Stride) -> &VecDeque<Time> {
        match stride {
            Stride::Message => &self.arrivals,
            Stride::Event => &self.events,
        }
    }

    /// Returns the last stop before `now`.
    pub(crate) fn stop_before(&self, stride: Stride, now: Time) -> Option<Time> {
        let stops = self.stops(stride);
        let earlier_count = stops.partition_point(|at| *at < now);
        stops.get(earlier_count.checked_sub(1)?).copied()
    }

    fn add_stop(stops: &mut VecDeque<Time>, at: Time) {
        if stops.back() != Some(&at) {
            push_bounded(stops, at, MAX_MOMENTS);
        }
    }

    fn mark(&mut self, at: Time, kind: &'static str, server: Option<ServerId>, text: &dyn Display) {
        let mark = Mark { at: Moment(at), kind, server, text: text.to_string() };
        push_bounded(&mut self.marks, mark, MAX_MARKS);
    }

    /// Records that `server` has `role` in `term`. A new term begins a new span on the tape, and
    /// the first leader of a term is noted in its span.
    fn enter(&mut self, at: Time, server: ServerId, role: RoleKind, term: Term) {
        if term > self.terms.back().map_or(Term(0), |last| last.term) {
            let span = TermSpan { term, from: Moment(at), leader: None, elected: None };
            push_bounded(&mut self.terms, span, MAX_MARKS);
        }
        if role == RoleKind::Leader
            && let Some(span) = self.terms.iter_mut().rfind(|span| span.term == term)
            && span.leader.is_none()
        {
            span.leader = Some(server);
            span.elected = Some(Moment(at));
        }
    }
}

impl Chronicle {
    /// Records a line of the trace.
    pub(crate) fn add_line(&mut self, line: &TraceEvent) {
        if let TraceKind::Committed { index, .. } = line.kind {
            self.committed = self.committed.max(index);
        }
        self.track.lines += 1;
        self.track.end = line.at;

        // Find the message that this line delivers or loses.
        let ended_message = match &line.kind {
            TraceKind::Delivered { number, .. } | TraceKind::Lost { number, .. } => {
                self.sent.get(number).copied()
            }
            _ => None,
        };

        // Narrate the line first, because its sentence depends on the state before it.
        if let Some(happening) = narration::of_line(line, ended_message.as_ref(), &self.servers) {
            // The expiry of a lock also gets a mark on the tape.
            if let TraceKind::Applied { command, .. } = &line.kind
                && narration::is_expiry(command)
            {
                self.track.mark(line.at, "expiry", happening.server, &happening.text);
            }
            self.add_happening(happening);
        }

        self.update_from_line(line, ended_message);
    }

    /// Updates what is remembered of the messages and the servers, and marks the tape. If the line
    /// delivers or loses a message, `ended_message` is that message.
    fn update_from_line(&mut self, line: &TraceEvent, ended_message: Option<Sent>) {
        let at = line.at;
        match line.kind {
            TraceKind::Sent { from, to, number, message, .. } => {
                self.sent.insert(number, Sent { number, from, to, message, at });
                if self.sent.len() > MAX_SENT {
                    self.sent.pop_first();
                }
                if let Message::RequestVoteReply(reply) = message {
                    self.past(from).refused_vote |= reply.vote.is_err();
                }
            }
            TraceKind::Delivered { .. } => {
                Track::add_stop(&mut self.track.arrivals, at);
                if let Some(sent) = ended_message {
                    self.past(sent.to).receive(&sent);
                    push_bounded(&mut self.ended, (sent, at, None), MAX_MESSAGES);
                }
            }
            TraceKind::Lost { ref why, .. } => {
                if let Some(sent) = ended_message {
                    push_bounded(&mut self.ended, (sent, at, Some(why.clone())), MAX_MESSAGES);
                }
            }
            TraceKind::Became { server, role, term, .. } => self.enter(at, server, role, term),
            TraceKind::Follows { server, term, .. } => {
                self.enter(at, server, RoleKind::Follower, term);
            }
            TraceKind::Started { server, .. } => {
                let past = self.past(server);
                past.set_role(Some(RoleKind::Follower));
                let is_restart = std::mem::replace(&mut past.has_run, true);
                if is_restart {
                    self.track.mark(at, "up", Some(server), &line.kind);
                }
            }
            TraceKind::Stopped { server, .. }
            | TraceKind::Crashed { server, .. }
            | TraceKind::Failed { server, .. } => {
                self.past(server).set_role(None);
                self.track.mark(at, "down", Some(server), &line.kind);
            }
            TraceKind::Violated { ref property, ref text, .. } => {
                self.violations.push(Violated {
                    at: Moment(at),
                    property: property.clone(),
                    text: text.clone(),
                });
                self.track.mark(at, "violation", None, &line.kind);
            }
            _ => {}
        }
    }

    /// Records a server's report about its log, which the trace does not contain.
    pub(crate) fn add_fact(&mut self, at: Time, fact: &Fact<'_>) {
        match *fact {
            Fact::WroteEntries { server, first, entries, .. } if !entries.is_empty() => {
                let past = self.past(server);
                let first_overwritten = past.replace(at, first, entries);

                // While `just_elected` is set, the write is narrated as a new leader's no-op. But
                // the servers may run a student's own Raft, whose leaders need not begin with a
                // no-op. So clear the flag unless the first entry is one.
                let no_op = Entry { term: past.term, payload: Payload::NoOp };
                past.just_elected &= entries[0] == EntryDigest::of(&no_op);
                let last = Index(first.0 + entries.len() as u64 - 1);
                let happening =
                    narration::of_write(at, server, past, first..=last, first_overwritten);
                past.just_elected = false;
                self.add_happening(happening);
            }
            Fact::Started { server, disk } => {
                let past = self.past(server);
                past.term = disk.term;
                past.replace(at, disk.base.index.next(), disk.log);
            }
            Fact::WroteSnapshot { server, last_included, .. } => {
                let past = self.past(server);
                // The leader's snapshot has replaced the whole log. Only the entries after the
                // snapshot are shown as removed. Those that it covers are simply forgotten.
                past.replace(at, last_included.index.next(), &[]);
                past.log.clear();
            }
            _ => {}
        }
    }

    /// Records the differences between two statuses of a real cluster, for which there is no trace.
    pub(crate) fn add_status(&mut self, before: &ClusterStatus, status: &ClusterStatus) {
        for server in &status.servers {
            let old = before.server(server.id);
            let Some(happening) = narration::of_status(status.at, old, server) else { continue };
            if old.is_some_and(|old| old.is_up() != server.is_up()) {
                let kind = if server.is_up() { "up" } else { "down" };
                self.track.mark(status.at, kind, Some(server.id), &happening.text);
            }
            self.past(server.id).set_role(server.role);
            if let Some(role) = server.role {
                self.track.enter(status.at, server.id, role, server.term);
            }
            self.add_happening(happening);
        }
    }

    fn past(&mut self, server: ServerId) -> &mut Past {
        self.servers.entry(server).or_default()
    }

    /// Records that a server takes a role in a term, and resets its vote count to its own vote.
    fn enter(&mut self, at: Time, server: ServerId, role: RoleKind, term: Term) {
        let past = self.past(server);
        past.set_role(Some(role));
        past.term = term;
        past.has_run = true;
        past.votes = Votes { granted: vec![server], refused: Vec::new() };
        self.track.enter(at, server, role, term);
    }

    /// Adds a happening to the narration.
    fn add_happening(&mut self, happening: Happening) {
        if happening.notable {
            Track::add_stop(&mut self.track.events, happening.at.0);
            self.headline = Some(happening.clone());
        }
        self.latest = Some(happening.clone());
        push_bounded(&mut self.happenings, happening, MAX_HAPPENINGS);
    }

    /// Returns what has happened since this was last called.
    pub(crate) fn take_happenings(&mut self) -> Vec<Happening> {
        std::mem::take(&mut self.happenings).into()
    }

    /// Returns the messages that have just arrived or were just lost, the latest first.
    pub(crate) fn ended_messages(&self, now: Time) -> impl Iterator<Item = protocol::Message> {
        let recent = self.ended.iter().rev().take_while(move |(_, at, _)| *at + AFTERGLOW >= now);
        recent.map(|(sent, at, why)| {
            let state = if why.is_some() { "lost" } else { "delivered" };
            protocol::Message { why: why.clone(), ..sent.view(state, Some(*at)) }
        })
    }
}

/// What is remembered of one server.
#[derive(Default)]
pub(crate) struct Past {
    /// The server's role, or `None` while it is down.
    pub(crate) role: Option<RoleKind>,
    pub(crate) term: Term,
    /// Whether the server has run before, so that its next start is a restart.
    pub(crate) has_run: bool,
    /// The votes and refusals that it has received in its latest election.
    pub(crate) votes: Votes,
    /// For each sender, the term of the latest `AppendEntries` that this server has received from
    /// it.
    pub(crate) heard: BTreeMap<ServerId, Term>,
    /// Whether it leads, and has appended nothing yet.
    pub(crate) just_elected: bool,
    /// Whether it has ever stopped being the leader.
    pub(crate) lost_leadership: bool,
    /// Whether it has ever refused a vote.
    pub(crate) refused_vote: bool,
    /// The terms of its latest entries.
    log: BTreeMap<Index, Term>,
    /// The latest entries that were overwritten in its log, or removed from it.
    pub(crate) overwritten: VecDeque<Overwritten>,
}

impl Past {
    fn set_role(&mut self, role: Option<RoleKind>) {
        self.just_elected = role == Some(RoleKind::Leader);
        self.lost_leadership |= self.role == Some(RoleKind::Leader);
        self.role = role;
    }

    /// Returns whether `sent` is a vote reply for the server's current election, from a server that
    /// has not replied yet.
    pub(crate) fn counts_vote(&self, sent: &Sent) -> bool {
        let Message::RequestVoteReply(reply) = sent.message else { return false };
        if self.votes.granted.contains(&sent.from) || self.votes.refused.contains(&sent.from) {
            return false;
        }
        match self.role {
            Some(RoleKind::Candidate) => !reply.pre_vote && reply.term == self.term,
            Some(RoleKind::PreCandidate) => reply.pre_vote,
            _ => false,
        }
    }

    /// Records that this server has received a message.
    fn receive(&mut self, sent: &Sent) {
        match sent.message {
            Message::RequestVoteReply(reply) if self.counts_vote(sent) => match reply.vote {
                Ok(()) => self.votes.granted.push(sent.from),
                Err(_) => self.votes.refused.push(sent.from),
            },
            Message::AppendEntries(request) => {
                self.heard.insert(sent.from, request.term);
            }
            _ => {}
        }
    }

    /// Replaces the server's log from index `first` on. Returns the first entry that is overwritten
    /// or truncated, if any.
    fn replace(&mut self, at: Time, first: Index, entries: &[EntryDigest]) -> Option<Overwritten> {
        let old_suffix = self.log.split_off(&first);
        self.log.extend((first.0..).map(Index).zip(entries.iter().map(|entry| entry.term)));

        // An old entry is lost unless the new log has the same term at its index.
        let mut first_lost = None;
        for (index, term) in old_suffix {
            if self.log.get(&index) != Some(&term) {
                let lost = Overwritten { index, term, at: Moment(at) };
                first_lost.get_or_insert(lost);
                push_bounded(&mut self.overwritten, lost, MAX_ENTRIES);
            }
        }

        while self.log.len() > MAX_TERMS {
            self.log.pop_first();
        }
        first_lost
    }
}
