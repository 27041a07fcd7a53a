//! The timeline of a diagram groups the lines of a trace by their timestamps. It also joins the
//! messages that are drawn in one row, such as a broadcast or the replies to it.
//!
//! The lines with one timestamp form a [`Moment`], and each row of a moment is a [`Step`].
//! Redundant events, such as repeated heartbeats, are *folded*: they are counted instead of drawn.
//! A message is identified by its number in the trace.

mod redundancy;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead};
use std::time::Duration;

use jangada_raft::{RoleKind, ServerId, Term, Time};

use super::View;
use super::trace::{Content, Event, Line, Message, TraceLines};
use redundancy::{LinkHistory, Redundant};

/// A trace that is ready for layout.
pub(super) struct Timeline {
    pub(super) servers: Vec<ServerId>,
    /// The states of the servers at the beginning.
    pub(super) before: BTreeMap<ServerId, State>,
    pub(super) moments: Vec<Moment>,
    /// All messages by number, including those that were in flight at the beginning and arrive
    /// later.
    pub(super) messages: BTreeMap<u64, Transmission>,
    /// The time of the first line that was omitted because of `MAX_LINES`.
    pub(super) rest: Option<Time>,
    pub(super) end: Time,
}

/// The state of a server as shown in a diagram.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct State {
    pub(super) role: RoleKind,
    pub(super) term: Term,
    pub(super) up: bool,
    pub(super) paused: bool,
}

/// The events with one timestamp that are not redundant.
pub(super) struct Moment {
    pub(super) at: Time,
    /// The redundant events since the previous moment.
    pub(super) folded: BTreeMap<ServerId, FoldedActivity>,
    pub(super) steps: Vec<Step>,
}

/// The redundant events of a server, which are folded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct FoldedActivity {
    /// Heartbeat rounds.
    pub(super) rounds: u64,
    /// The number of heartbeat messages.
    pub(super) sent: u64,
    /// The number of heartbeat messages that were lost.
    pub(super) lost: u64,
    /// Pre-votes with the same outcome as the previous one.
    pub(super) attempts: u64,
    /// The time of the latest heartbeat. Heartbeats with the same time are one round.
    latest: Option<Time>,
}

/// An event, or several that share a row.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// A message to several servers, which arrives or is lost immediately.
    Broadcast {
        from: ServerId,
        numbers: Vec<u64>,
    },
    /// The same reply from several servers, which arrives immediately.
    Answers {
        to: ServerId,
        numbers: Vec<u64>,
    },
    /// A message to several servers that remains in flight for some time.
    Departs {
        from: ServerId,
        numbers: Vec<u64>,
    },
    /// The arrival or loss of a message that was in flight for some time.
    Ends {
        number: u64,
        lost: Option<String>,
    },
    Server {
        id: ServerId,
        event: Event,
    },
    Order(String),
    Refusal(String),
    Violation(String),
    Note(String),
}

/// A message, with its sender, its receiver and its fate.
#[derive(Debug)]
pub(super) struct Transmission {
    pub(super) from: ServerId,
    pub(super) to: ServerId,
    pub(super) message: Message,
    /// When it was sent, and when it was first delivered or lost.
    sent: Time,
    ended: Option<Time>,
    /// The reason for the loss, if the message was lost.
    pub(super) lost: Option<String>,
}

/// How many lines after a message are searched for related ones: enough for 64 servers.
const NEAR: usize = 512;
const MAX_LINES: usize = 200_000;

impl Default for State {
    fn default() -> Self {
        Self { role: RoleKind::Follower, term: Term(0), up: false, paused: false }
    }
}

impl State {
    pub(super) fn after(self, event: &Event) -> Self {
        match event {
            // The term is on disk; the role is not.
            Event::Started => Self { up: true, paused: false, role: RoleKind::Follower, ..self },
            Event::Crashed | Event::Stopped | Event::Failed(_) => {
                Self { up: false, paused: false, ..self }
            }
            Event::Paused => Self { paused: true, ..self },
            Event::Resumed => Self { paused: false, ..self },
            Event::Became { role, term, .. } => Self { role: *role, term: *term, ..self },
            Event::Commit(_) | Event::Applied { .. } => self,
        }
    }
}

impl Transmission {
    /// Whether the message arrived or was lost at the instant at which it was sent.
    fn at_once(&self) -> bool {
        self.ended == Some(self.sent)
    }
}

impl Timeline {
    pub(super) fn read(trace: impl BufRead, view: &View) -> io::Result<Self> {
        let from = Time::default() + view.from;
        let to = view.to.map(|to| Time::default() + to);

        // Read up to the end of the view. Lines before its start are not shown, but they determine
        // the initial state.
        let mut lines = TraceLines::new(trace);
        let mut known = BTreeSet::new();
        let mut initial = InitialState::default();
        let mut visible = Vec::new();
        let mut rest = None;
        let mut end = Time::default();
        while let Some(line) = lines.next()? {
            let Some(line) = Line::new(line) else { continue };
            known.extend(servers_of(&line.content));
            if to.is_some_and(|to| line.at > to) || visible.len() == MAX_LINES {
                rest = Some(line.at);
                break;
            }
            end = line.at;
            initial.record(&line);
            if line.at < from {
                initial.apply(&line.content);
            } else {
                visible.push(line);
            }
        }

        // If there is nothing to draw, tell the user what the trace contains instead.
        let nothing =
            |why: String| Err(io::Error::other(format!("there is nothing to draw: {why}")));
        if let Some(unknown) = view.servers.iter().find(|server| !known.contains(server)) {
            let known: Vec<_> = known.iter().map(ToString::to_string).collect();
            let known = known.join(", ");
            return nothing(format!("there is no {unknown} in this part of the trace: {known}"));
        }
        if visible.is_empty() {
            return nothing(match (rest, known.is_empty()) {
                (None, true) => "the trace is empty".to_owned(),
                (None, false) => format!("the trace ends at {end} s"),
                (Some(next), _) => format!("the next line is at {next} s"),
            });
        }

        let shown = |server: &ServerId| view.servers.is_empty() || view.servers.contains(server);
        let servers = known.into_iter().filter(shown).collect();
        let mut timeline = Self {
            servers,
            before: initial.states,
            moments: Vec::new(),
            messages: initial.messages,
            // Lines after `--to` were not requested.
            rest: rest.filter(|_| visible.len() == MAX_LINES),
            end,
        };
        let redundant = redundancy::find(&visible, &timeline.messages, initial.link_history);
        timeline.build_moments(visible, &redundant);
        Ok(timeline)
    }

    /// Groups the shown lines by timestamp. Redundant lines are only counted, in the next moment.
    fn build_moments(&mut self, lines: Vec<Line>, redundant: &Redundant) {
        let mut folded: BTreeMap<ServerId, FoldedActivity> = BTreeMap::new();
        let mut lines = lines.into_iter().enumerate().peekable();
        while let Some((_, Line { at, .. })) = lines.peek() {
            let at = *at;
            let mut moment = Vec::new();
            while let Some((place, line)) = lines.next_if(|(_, line)| line.at == at) {
                if !self.shows(&line.content) {
                    continue;
                }
                if redundant.contains(place, &line.content) {
                    self.count_folded(&line.content, at, &mut folded);
                } else {
                    moment.push(line.content);
                }
            }
            let steps = self.steps(moment);
            if !steps.is_empty() {
                self.moments.push(Moment { at, folded: std::mem::take(&mut folded), steps });
            }
        }
        if !folded.is_empty() {
            self.moments.push(Moment { at: self.end, folded, steps: Vec::new() });
        }
    }

    /// Counts a redundant line as a heartbeat or as a pre-vote attempt of its server.
    fn count_folded(
        &self,
        content: &Content,
        at: Time,
        folded: &mut BTreeMap<ServerId, FoldedActivity>,
    ) {
        match content {
            Content::Sent { number, from, message, .. } if message.reported_index.is_some() => {
                if message.is_reply {
                    return;
                }
                let folded = folded.entry(*from).or_default();
                folded.rounds += u64::from(folded.latest != Some(at));
                folded.latest = Some(at);
                folded.sent += 1;
                folded.lost += u64::from(self.messages[number].lost.is_some());
            }
            Content::Server { id, .. } => folded.entry(*id).or_default().attempts += 1,
            _ => {}
        }
    }

    fn shows(&self, content: &Content) -> bool {
        let shown = |server: &ServerId| self.servers.binary_search(server).is_ok();
        match content {
            Content::Sent { number, from, to, .. } | Content::Ended { number, from, to, .. } => {
                shown(from) && shown(to) && self.messages.contains_key(number)
            }
            Content::Server { id, .. } => shown(id),
            Content::Order(_) | Content::Refusal(_) | Content::Violation(_) | Content::Note(_) => {
                true
            }
        }
    }

    /// Groups the lines of one moment into steps. A broadcast is placed at its first message, and a
    /// group of replies at its last one, so that no step precedes its cause.
    fn steps(&self, lines: Vec<Content>) -> Vec<Step> {
        let mut placed: BTreeMap<usize, Step> = BTreeMap::new();
        // The messages that are already part of a step, and those whose arrival or loss is, too.
        let mut grouped = BTreeSet::<u64>::new();
        let mut ended = BTreeSet::<u64>::new();

        // Group the sent messages into broadcasts and sets of equal replies.
        for at in 0..lines.len() {
            let Content::Sent { number, from, .. } = &lines[at] else { continue };
            if grouped.contains(number) {
                continue;
            }

            let transmission = &self.messages[number];
            let at_once = transmission.at_once();
            let near = &lines[at..lines.len().min(at + NEAR)];
            let numbers = self.broadcast(near, *from, transmission);
            // A single message that arrives at once may be one of several equal replies.
            let (answers, last) = match &numbers[..] {
                [_] if at_once && transmission.lost.is_none() => self.answers(near, transmission),
                _ => (Vec::new(), 0),
            };

            let (place, step) = if answers.len() > 1 {
                (at + last, Step::Answers { to: transmission.to, numbers: answers })
            } else if at_once {
                (at, Step::Broadcast { from: *from, numbers })
            } else {
                (at, Step::Departs { from: *from, numbers })
            };

            if let Step::Broadcast { numbers, .. }
            | Step::Answers { numbers, .. }
            | Step::Departs { numbers, .. } = &step
            {
                grouped.extend(numbers);
                if at_once {
                    ended.extend(numbers);
                }
            }
            placed.insert(place, step);
        }

        // Every line that is not part of a group becomes a step of its own.
        for (at, line) in lines.into_iter().enumerate() {
            let step = match line {
                Content::Sent { .. } => continue,
                Content::Ended { number, .. } if ended.remove(&number) => continue,
                Content::Ended { number, lost, .. } => Step::Ends { number, lost },
                Content::Server { id, event } => Step::Server { id, event },
                Content::Order(text) => Step::Order(text),
                Content::Refusal(text) => Step::Refusal(text),
                Content::Violation(text) => Step::Violation(text),
                Content::Note(text) => Step::Note(text),
            };
            placed.insert(at, step);
        }

        placed.into_values().collect()
    }

    /// Returns the messages of the broadcast that begins in the first line: the consecutive
    /// messages like `first` that `from` sends before anything else happens to that server.
    fn broadcast(&self, lines: &[Content], from: ServerId, first: &Transmission) -> Vec<u64> {
        let mut numbers = Vec::new();
        for line in lines {
            match line {
                Content::Sent { number, from: sender, .. } if *sender == from => {
                    let transmission = &self.messages[number];
                    let same = transmission.message.label == first.message.label
                        && transmission.at_once() == first.at_once();
                    if !same {
                        break;
                    }
                    numbers.push(*number);
                }
                line if actor(line) == Some(from) => break,
                _ => {}
            }
        }
        numbers
    }

    /// Returns the replies that equal `first` and go to the same receiver, and the position of the
    /// last one in `lines`. The group ends when anything else happens to the receiver or to a
    /// sender.
    fn answers(&self, lines: &[Content], first: &Transmission) -> (Vec<u64>, usize) {
        let mut numbers = Vec::new();
        let mut senders = BTreeSet::new();
        let mut last = 0;
        for (at, line) in lines.iter().enumerate() {
            match line {
                Content::Sent { number, from, to, message } if *to == first.to => {
                    let transmission = &self.messages[number];
                    let same = message.label == first.message.label
                        && message.term == first.message.term
                        && transmission.at_once()
                        && transmission.lost.is_none();
                    if !same || !senders.insert(*from) {
                        break;
                    }
                    numbers.push(*number);
                    last = at;
                }
                Content::Ended { number, lost: None, .. } if numbers.contains(number) => {}
                line => {
                    let involved = |id: ServerId| id == first.to || senders.contains(&id);
                    if actor(line).is_some_and(involved) {
                        break;
                    }
                }
            }
        }
        (numbers, last)
    }
}

/// The state before the first line that is shown.
#[derive(Default)]
struct InitialState {
    states: BTreeMap<ServerId, State>,
    /// Messages in flight, and those of the lines that are shown.
    messages: BTreeMap<u64, Transmission>,
    link_history: LinkHistory,
}

impl InitialState {
    /// Records the sending, arrival or loss of a message, whether the line is shown or not.
    fn record(&mut self, line: &Line) {
        match &line.content {
            Content::Sent { number, from, to, message } => {
                let from = *from;
                let to = *to;
                let message = message.clone();
                let sent = line.at;
                let ended = None;
                let lost = None;
                let transmission = Transmission { from, to, message, sent, ended, lost };
                self.messages.insert(*number, transmission);
            }
            Content::Ended { number, lost, .. } => {
                // Only the first copy of a duplicated message counts.
                if let Some(transmission) = self.messages.get_mut(number)
                    && transmission.ended.is_none()
                {
                    transmission.ended = Some(line.at);
                    transmission.lost = lost.clone();
                }
            }
            _ => {}
        }
    }

    /// Updates the initial state with a line from before the view. Call `record` for it first.
    fn apply(&mut self, content: &Content) {
        match content {
            Content::Server { id, event } => {
                let state = self.states.entry(*id).or_default();
                *state = state.after(event);
            }
            Content::Ended { number, .. } => {
                if let Some(transmission) = self.messages.remove(number) {
                    self.link_history.record(&transmission);
                }
            }
            _ => {}
        }
    }
}

/// The server that a line is about.
fn actor(line: &Content) -> Option<ServerId> {
    match line {
        Content::Sent { from, .. } => Some(*from),
        Content::Ended { to, lost: None, .. } => Some(*to),
        Content::Server { id, .. } => Some(*id),
        Content::Ended { .. }
        | Content::Order(_)
        | Content::Refusal(_)
        | Content::Violation(_)
        | Content::Note(_) => None,
    }
}

fn servers_of(content: &Content) -> impl Iterator<Item = ServerId> + use<> {
    let (one, other) = match content {
        Content::Sent { from, to, .. } | Content::Ended { from, to, .. } => {
            (Some(*from), Some(*to))
        }
        Content::Server { id, .. } => (Some(*id), None),
        Content::Order(_) | Content::Refusal(_) | Content::Violation(_) | Content::Note(_) => {
            (None, None)
        }
    };
    one.into_iter().chain(other)
}

/// Formats a duration in a suitable unit.
pub(super) fn span(duration: Duration) -> String {
    match duration.as_micros() {
        micros @ 0..1_000 => format!("{micros} µs"),
        micros @ 1_000..1_000_000 => format!("{} ms", micros / 1_000),
        micros => format!("{}.{:02} s", micros / 1_000_000, micros % 1_000_000 / 10_000),
    }
}
