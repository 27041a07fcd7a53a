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
    /// All messages by number, including those that were sent before the beginning of the diagram
    /// and are still in flight then.
    pub(super) messages: BTreeMap<u64, Transmission>,
    /// The time of the first line that was omitted because of `MAX_LINES`.
    pub(super) rest: Option<Time>,
    /// The time of the last line that is included.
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
    /// How many times the server sent heartbeats. All heartbeats with one timestamp count as one
    /// round.
    pub(super) rounds: u64,
    /// The number of heartbeat messages.
    pub(super) sent: u64,
    /// The number of heartbeat messages that were lost.
    pub(super) lost: u64,
    /// The number of pre-vote attempts that had the same outcome as the attempt before.
    pub(super) attempts: u64,
    /// The time of the latest heartbeat, to detect when a new round begins.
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
    /// The arrival or loss of a message that was in flight for some time. `lost` is the reason for
    /// a loss.
    Ends {
        number: u64,
        lost: Option<String>,
    },
    Server {
        id: ServerId,
        event: Event,
    },
    /// A command that acts on the cluster itself, such as `crash 2`.
    Order(String),
    /// A refused order.
    Refusal(String),
    /// A violated property.
    Violation(String),
    Note(String),
}

/// A message, with its sender, its receiver and its fate.
#[derive(Debug)]
pub(super) struct Transmission {
    pub(super) from: ServerId,
    pub(super) to: ServerId,
    pub(super) message: Message,
    /// When the message was sent.
    sent: Time,
    /// When the message was first delivered or lost. `None` if it is still in flight.
    ended: Option<Time>,
    /// The reason for the loss, if the message was lost.
    pub(super) lost: Option<String>,
}

/// How many lines after a message are searched for related ones: enough for 64 servers.
const NEAR: usize = 512;
/// The maximum number of trace lines in one diagram.
const MAX_LINES: usize = 200_000;

impl Default for State {
    fn default() -> Self {
        Self { role: RoleKind::Follower, term: Term(0), up: false, paused: false }
    }
}

impl State {
    /// Returns the server's state after this event.
    pub(super) fn after(self, event: &Event) -> Self {
        match event {
            // A server keeps its term across a restart, but always starts as a follower.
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
    /// Returns whether the message arrived or was lost at the instant at which it was sent.
    fn at_once(&self) -> bool {
        self.ended == Some(self.sent)
    }
}

impl Timeline {
    /// Reads the part of a trace that `view` selects. Fails if there is nothing to draw in it.
    pub(super) fn read(trace: impl BufRead, view: &View) -> io::Result<Self> {
        let from = Time::default() + view.from;
        let to = view.to.map(|to| Time::default() + to);

        // Read up to the end of the view. Lines before its start are not shown, but they determine
        // the initial state.
        let mut lines = TraceLines::new(trace);
        let mut known_servers = BTreeSet::new();
        let mut initial = InitialState::default();
        let mut visible = Vec::new();
        let mut first_omitted = None;
        let mut end = Time::default();
        while let Some(line) = lines.next()? {
            let Some(line) = Line::new(line) else { continue };
            known_servers.extend(servers_of(&line.content));
            let is_after_view = to.is_some_and(|to| line.at > to);
            if is_after_view || visible.len() == MAX_LINES {
                first_omitted = Some(line.at);
                break;
            }
            end = line.at;
            // `record` tracks the fate of every message. Only a line before the view is also
            // applied to the initial state of the servers.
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
        if let Some(unknown) = view.servers.iter().find(|server| !known_servers.contains(server)) {
            let known: Vec<_> = known_servers.iter().map(ToString::to_string).collect();
            let known = known.join(", ");
            return nothing(format!("there is no {unknown} in this part of the trace: {known}"));
        }
        if visible.is_empty() {
            return nothing(match (first_omitted, known_servers.is_empty()) {
                (None, true) => "the trace is empty".to_owned(),
                (None, false) => format!("the trace ends at {end} s"),
                (Some(next), _) => format!("the next line is at {next} s"),
            });
        }

        let shown = |server: &ServerId| view.servers.is_empty() || view.servers.contains(server);
        let servers = known_servers.into_iter().filter(shown).collect();
        // Only the line limit cuts the diagram off. Lines after the view's end were not requested.
        let rest = if visible.len() == MAX_LINES { first_omitted } else { None };
        let mut timeline = Self {
            servers,
            before: initial.states,
            moments: Vec::new(),
            messages: initial.messages,
            rest,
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

        // Redundant lines at the very end get a moment without steps.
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
            // A heartbeat, or the reply to one. Only the heartbeats are counted.
            Content::Sent { number, from, message, .. } if message.reported_index.is_some() => {
                if message.is_reply {
                    return;
                }
                let activity = folded.entry(*from).or_default();
                if activity.latest != Some(at) {
                    activity.rounds += 1;
                }
                activity.latest = Some(at);
                activity.sent += 1;
                if self.messages[number].lost.is_some() {
                    activity.lost += 1;
                }
            }
            // The only event of a server that can be redundant is the start of a pre-vote attempt.
            Content::Server { id, .. } => folded.entry(*id).or_default().attempts += 1,
            _ => {}
        }
    }

    /// Returns whether a line belongs in the diagram, which shows only the selected servers and the
    /// messages between them.
    fn shows(&self, content: &Content) -> bool {
        let shown = |server: &ServerId| self.servers.binary_search(server).is_ok();
        match content {
            // A line can be about a message that `messages` lacks, such as the duplicate of one
            // that arrived before the view began. Such a line is not drawn.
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
        // `placed` has the steps for the sent messages, keyed by their positions in `lines`.
        // `ended` has the messages that arrived or were lost at once, which those steps already
        // show.
        let (mut placed, mut ended) = self.group_sent(&lines);

        // Every line that is not part of a group becomes a step of its own.
        for (at, line) in lines.into_iter().enumerate() {
            let step = match line {
                Content::Sent { .. } => continue,
                Content::Ended { number, lost, .. } => {
                    // The network may deliver a message twice. The step that sends the message
                    // shows only its first arrival or loss, so a duplicate gets a step of its own.
                    let is_already_shown = ended.remove(&number);
                    if is_already_shown {
                        continue;
                    }
                    Step::Ends { number, lost }
                }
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

    /// Groups the sent messages of one moment into broadcasts and sets of equal replies. Returns
    /// these steps by position, and the messages whose step also shows their end.
    fn group_sent(&self, lines: &[Content]) -> (BTreeMap<usize, Step>, BTreeSet<u64>) {
        // The steps, each under the position in `lines` at which it is drawn.
        let mut placed: BTreeMap<usize, Step> = BTreeMap::new();
        // The messages whose sending is already part of a step.
        let mut grouped = BTreeSet::<u64>::new();
        // The messages whose step also shows their arrival or loss, which happened at once.
        let mut ended = BTreeSet::<u64>::new();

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
            let (answers, last_answer_offset) = match &numbers[..] {
                [_] if at_once && transmission.lost.is_none() => self.answers(near, transmission),
                _ => (Vec::new(), 0),
            };

            let (place, step) = if answers.len() > 1 {
                (at + last_answer_offset, Step::Answers { to: transmission.to, numbers: answers })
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

        (placed, ended)
    }

    /// Returns the numbers of the messages in the broadcast that begins in the first line, with the
    /// message `first`. The broadcast continues as long as `from` sends messages with the same
    /// label, and ends when anything else happens to that server. Messages that arrive at once are
    /// not grouped with messages that stay in flight.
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
                line if acting_server(line) == Some(from) => break,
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
                    if !same || senders.contains(from) {
                        break;
                    }
                    senders.insert(*from);
                    numbers.push(*number);
                    last = at;
                }
                // The arrival of one of these replies does not end the group.
                Content::Ended { number, lost: None, .. } if numbers.contains(number) => {}
                line => {
                    let involved = |id: ServerId| id == first.to || senders.contains(&id);
                    if acting_server(line).is_some_and(involved) {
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
    /// The messages that are in flight when the view begins, and all messages sent within the view.
    messages: BTreeMap<u64, Transmission>,
    /// The latest heartbeats before the view, to tell whether the first ones in it are redundant.
    link_history: LinkHistory,
}

impl InitialState {
    /// Records the sending, arrival or loss of a message, whether the line is shown or not.
    fn record(&mut self, line: &Line) {
        match &line.content {
            Content::Sent { number, from, to, message } => {
                let transmission = Transmission {
                    from: *from,
                    to: *to,
                    message: message.clone(),
                    sent: line.at,
                    ended: None,
                    lost: None,
                };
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

/// Returns the server at which a line's event happens. That is the sender when a message is sent,
/// and the receiver when it arrives. A loss happens at no server.
fn acting_server(line: &Content) -> Option<ServerId> {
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

/// Returns all servers that a line mentions.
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
