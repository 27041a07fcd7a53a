//! The layout turns a timeline into a [`Scene`], in which every lifeline, arrow and text of the
//! sequence diagram has its position in pixels.
//!
//! Time runs downwards. Column 0 has notes and *orders*, which are commands that act on the cluster
//! itself, such as `crash 2`. Each server has a column with its vertical *lifeline*, and the last
//! column has the commands that the leader applied.
//!
//! The layout keeps a *skyline*: how far down each column is filled. Each new element goes below
//! the skyline of the columns that it spans, so unrelated elements can share a row.
//!
//! The layout uses these terms:
//!
//! * A *moment* is the set of events with one timestamp. A *step* is one event of a moment, or a
//!   group of messages that share a row.
//! * A *fold* is a row that replaces a pause or redundant events.
//! * A *pill* is a rounded label on a lifeline.
//! * A *hub* is the sender of a broadcast, or the receiver of the replies.
//!
//! Messages are identified by their numbers in the trace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_raft::{RoleKind, ServerId, Term, Time};

use super::View;
use super::timeline::{FoldedActivity, Moment, State, Step, Timeline, Transmission, span};
use super::trace::Event;

/// Everything to draw, from back to front.
#[derive(Default)]
pub(super) struct Scene {
    pub(super) width: i32,
    pub(super) height: i32,
    pub(super) title: String,
    pub(super) subtitle: String,
    /// The terms in the diagram, for the colour legend.
    pub(super) terms: Vec<Term>,
    pub(super) rules: Vec<Rule>,
    pub(super) lifelines: Vec<Lifeline>,
    pub(super) arrows: Vec<Arrow>,
    pub(super) marks: Vec<Mark>,
    pub(super) texts: Vec<Text>,
    /// The time at which the diagram was cut off for being too long. `None` if it is complete.
    pub(super) cut: Option<Duration>,
}

/// A horizontal line across all columns.
pub(super) struct Rule {
    pub(super) y: i32,
    pub(super) kind: RuleKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleKind {
    /// A faint line beside a timestamp.
    Moment,
    /// The line of an order, such as `crash 2`.
    Order,
    /// The line of a refused order or of a violated property.
    Alarm,
    /// The background of a fold: a band of this height.
    Fold(i32),
}

/// A section of a server's lifeline in one state.
pub(super) struct Lifeline {
    pub(super) x: i32,
    pub(super) top: i32,
    pub(super) bottom: i32,
    pub(super) state: State,
}

/// A message, from its sender to its receiver.
pub(super) struct Arrow {
    pub(super) from: (i32, i32),
    pub(super) to: (i32, i32),
    pub(super) head: Head,
    pub(super) term: Term,
    pub(super) is_reply: bool,
    /// The full text from the trace.
    pub(super) title: String,
}

/// How an arrow ends, which shows what became of the message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Head {
    Arrives,
    Lost,
    /// The message is still in flight at the end of the diagram.
    Open,
}

/// A label on a lifeline. Its `title` is the tooltip.
pub(super) struct Mark {
    pub(super) x: i32,
    pub(super) y: i32,
    pub(super) kind: MarkKind,
    pub(super) title: String,
}

pub(super) enum MarkKind {
    /// A new role, in the colour of the term.
    Role { text: String, width: i32, term: Term },
    /// A start, a crash and the like. `bad` marks a fault, which is drawn in red.
    Lifecycle { text: String, width: i32, bad: bool },
    /// The name of the column.
    Name { text: String },
    /// The server enters a term.
    Term(Term),
    /// The server's commit index.
    Commit(String),
}

/// Text beside the lifelines, or at an arrow.
pub(super) struct Text {
    pub(super) x: i32,
    pub(super) y: i32,
    pub(super) anchor: Anchor,
    pub(super) kind: TextKind,
    pub(super) text: String,
}

/// Which end of a text is at its x coordinate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Anchor {
    Start,
    End,
}

/// What a text is about, which determines its style.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TextKind {
    Time,
    Message,
    /// The label of a message that refuses or rejects a request.
    Refusal,
    Order,
    /// A problem, such as a refused order, a violated property or a failed server.
    Alarm,
    Note,
    Applied,
    Fold,
}

/// The position of orders and notes, and how many characters fit into a line.
const NOTES_X: i32 = 84;
const NOTES_CHARS: usize = 30;
/// The position of the first lifeline, and the distance between two.
const FIRST_X: i32 = 340;
const SPACING: i32 = 150;
/// The space to the right of the last lifeline, for the commands that the leader applied.
const RIGHT: i32 = 300;
/// How many characters of an applied command fit into a line.
const APPLIED_CHARS: usize = 34;
/// The space above the first row: title, legend, names.
const TOP: i32 = 104;
/// The height of a message with its label.
const MESSAGE: i32 = 28;
/// The vertical distance between the arrows that share a label.
const ARROW_SPACING: i32 = 7;
/// The maximum total height of the arrows that share a label.
const MAX_STACK_HEIGHT: i32 = 126;
/// The heights of a row with a pill, of a line of text, and of a fold.
const PILL: i32 = 24;
const TEXT_LINE: i32 = 14;
const FOLD: i32 = 26;
/// The space above a moment.
const MOMENT: i32 = 10;
/// The distance after which the column names are repeated.
const PAGE: i32 = 900;
/// The height at which the diagram is cut.
const MAX_HEIGHT: i32 = 15_000;
/// The shortest pause that gets its own row.
const PAUSE: Duration = Duration::from_millis(25);
/// The distance between a lifeline and the end of an arrow.
const GAP: i32 = 8;

/// Estimates the width of a text at 6.5 pixels per character. The exact width depends on the
/// viewer's font.
fn width(text: &str) -> i32 {
    text.chars().count() as i32 * 13 / 2
}

/// Positions the moments of the timeline from top to bottom, and stops at `MAX_HEIGHT`.
pub(super) fn lay_out(timeline: &Timeline, view: &View) -> Scene {
    let mut layout = Layout::new(timeline);
    layout.add_server_names(TOP - 20);
    layout.headings(TOP - 16);
    // The legend includes the terms that the servers are in when the diagram begins.
    for state in timeline.before.values() {
        layout.note_term(state.term);
    }
    layout.skyline.fill(TOP);

    let mut previous_time: Option<Time> = None;
    // The timeline may already be cut, because the trace had too many lines. `rest` is then the
    // time of the first line that it omits.
    let mut cut = timeline.rest;
    for moment in &timeline.moments {
        layout.add_moment(moment, previous_time);
        previous_time = Some(moment.at);
        if layout.bottom() > MAX_HEIGHT {
            cut = Some(moment.at);
            break;
        }
    }
    layout.finish(view, cut)
}

/// The state of a layout in progress, which adds elements to `scene` from top to bottom.
struct Layout<'s> {
    timeline: &'s Timeline,
    scene: Scene,
    /// The lower edge of the content of each column: notes, the servers, applied commands.
    skyline: Vec<i32>,
    /// The upper edge of the current moment.
    top: i32,
    /// The current state of each server, and the y coordinate at which that state began.
    states: BTreeMap<ServerId, (State, i32)>,
    /// The position at which each message left its sender.
    departures: BTreeMap<u64, (i32, i32)>,
    /// The numbers of the messages in flight.
    in_flight: BTreeSet<u64>,
    /// The y coordinate of the latest row of column names.
    named_at: i32,
}

impl<'s> Layout<'s> {
    fn new(timeline: &'s Timeline) -> Self {
        let columns = timeline.servers.len() as i32;
        let width = FIRST_X + (columns - 1) * SPACING + RIGHT;
        let state = |id: &ServerId| timeline.before.get(id).copied().unwrap_or_default();
        Self {
            scene: Scene { width, ..Scene::default() },
            skyline: vec![TOP; timeline.servers.len() + 2],
            top: TOP,
            states: timeline.servers.iter().map(|id| (*id, (state(id), TOP))).collect(),
            departures: BTreeMap::new(),
            in_flight: BTreeSet::new(),
            named_at: TOP,
            timeline,
        }
    }

    /// Returns the lower edge of everything that is positioned so far.
    fn bottom(&self) -> i32 {
        self.skyline.iter().copied().max().unwrap_or(TOP)
    }

    /// Returns the column of a server. The first server has column 1, because column 0 has the
    /// notes.
    fn column(&self, id: ServerId) -> usize {
        self.timeline.servers.binary_search(&id).map_or(0, |place| place + 1)
    }

    /// Returns the x coordinate of a server's lifeline.
    fn x(&self, id: ServerId) -> i32 {
        FIRST_X + (self.column(id) as i32 - 1) * SPACING
    }

    /// Returns the columns of the servers whose lifelines are between the x coordinates `left` and
    /// `right`, with a margin of 4 pixels.
    fn columns_between(&self, left: i32, right: i32) -> std::ops::RangeInclusive<usize> {
        let is_inside = |id: &&ServerId| (left - 4..=right + 4).contains(&self.x(**id));
        let mut columns = self.timeline.servers.iter().filter(is_inside).map(|id| self.column(*id));
        let first = columns.next().unwrap_or(0);
        first..=columns.next_back().unwrap_or(first)
    }

    /// Allocates space below everything in these columns, and returns its lower edge.
    fn place(&mut self, columns: std::ops::RangeInclusive<usize>, height: i32) -> i32 {
        let taken = &mut self.skyline[columns];
        let y = taken.iter().copied().max().unwrap_or(TOP) + height;
        taken.fill(y);
        y
    }

    /// Returns the y coordinate of this moment's latest event in a server's column. Allocates a row
    /// if the column has no event in this moment yet.
    fn current_row(&mut self, id: ServerId) -> i32 {
        let column = self.column(id);
        if self.skyline[column] == self.top {
            self.place(column..=column, TEXT_LINE);
        }
        self.skyline[column]
    }

    /// Adds a row with the names of the servers.
    fn add_server_names(&mut self, y: i32) {
        for id in &self.timeline.servers {
            let x = self.x(*id);
            let kind = MarkKind::Name { text: id.to_string() };
            self.scene.marks.push(Mark { x, y, kind, title: String::new() });
        }
        self.named_at = y;
    }

    /// Adds the headings of the two columns that do not belong to a server.
    fn headings(&mut self, y: i32) {
        let applied = self.applied_x();
        self.text(NOTES_X, y, Anchor::Start, TextKind::Note, "orders");
        self.text(applied, y, Anchor::Start, TextKind::Note, "applied by the leader");
    }

    /// Returns the x coordinate of the column with the applied commands.
    fn applied_x(&self) -> i32 {
        self.scene.width - RIGHT + 70
    }

    fn text(&mut self, x: i32, y: i32, anchor: Anchor, kind: TextKind, text: impl Into<String>) {
        self.scene.texts.push(Text { x, y, anchor, kind, text: text.into() });
    }

    /// Positions the events of a moment. `previous_time` is the time of the previous moment.
    fn add_moment(&mut self, moment: &Moment, previous_time: Option<Time>) {
        let pause = previous_time.map_or(Duration::ZERO, |previous| moment.at.since(previous));
        let has_fold = pause >= PAUSE || !moment.folded.is_empty();
        if has_fold {
            self.add_fold(pause, &moment.folded);
        }

        // Start below everything drawn so far, and repeat the column names after each page.
        let mut top = self.bottom() + if has_fold { 0 } else { MOMENT };
        if top - self.named_at > PAGE && !moment.steps.is_empty() {
            self.add_server_names(top + 12);
            top += 28;
        }
        self.top = top;
        self.skyline.fill(top);

        // Position the steps, and find the topmost one.
        let first_text = self.scene.texts.len();
        let first_rule = self.scene.rules.len();
        let mut topmost_y = None;
        for step in &moment.steps {
            let y = self.add_step(step);
            topmost_y = Some(topmost_y.map_or(y, |topmost: i32| topmost.min(y)));
            // Check the height after each step, because one moment can have enough steps to exceed
            // it.
            if self.bottom() > MAX_HEIGHT {
                break;
            }
        }

        // The moment's rule and timestamp go beside the topmost step, whose position is known only
        // now. They must be drawn behind the steps' own rules and texts, so put them before those
        // in the scene's lists.
        if let Some(y) = topmost_y {
            self.scene.rules.insert(first_rule, Rule { y, kind: RuleKind::Moment });
            self.text(NOTES_X - 12, y + 4, Anchor::End, TextKind::Time, moment.at.to_string());
            self.scene.texts[first_text..].rotate_right(1);
        }
    }

    /// Adds a band across all columns that shows the pause and counts the redundant events.
    fn add_fold(&mut self, pause: Duration, folded: &BTreeMap<ServerId, FoldedActivity>) {
        let last = self.skyline.len() - 1;
        let top = self.bottom() + MOMENT;
        self.skyline.fill(top);
        let y = self.place(0..=last, FOLD);
        self.scene.rules.push(Rule { y: y - FOLD, kind: RuleKind::Fold(FOLD) });

        let middle = y - FOLD / 2 + 4;
        if !pause.is_zero() {
            let text = format!("{} pass", span(pause));
            self.text(NOTES_X, middle, Anchor::Start, TextKind::Fold, text);
        }

        // Summarize each server's folded events beside its lifeline. The server has either made
        // `attempts` to win a pre-vote, or broadcast `rounds` of heartbeats. Those rounds consisted
        // of `sent` messages, of which `lost` did not arrive.
        for (id, activity) in folded {
            let FoldedActivity { rounds, sent, lost, attempts, .. } = *activity;
            let lost = match lost {
                0 => String::new(),
                lost if lost == sent => ", lost".to_owned(),
                lost => format!(", {}% lost", (100 * lost).div_ceil(sent)),
            };
            let text = match attempts {
                0 => format!("heartbeat ×{rounds}{lost}"),
                attempts => format!("pre-vote ×{attempts}, no majority"),
            };
            self.text(self.x(*id) + 12, middle, Anchor::Start, TextKind::Fold, text);
        }
    }

    /// Positions a step, and returns its y coordinate.
    fn add_step(&mut self, step: &Step) -> i32 {
        match step {
            // Messages from one server that arrive or are lost at once.
            Step::Broadcast { from, numbers } => {
                self.add_arrow_stack(*from, numbers, |sent| sent.to)
            }
            // Equal replies to one server that arrive at once.
            Step::Answers { to, numbers } => self.add_arrow_stack(*to, numbers, |reply| reply.from),
            // Messages that stay in flight until a later moment.
            Step::Departs { from, numbers } => {
                // Only the label is drawn here, on the side of the nearest receiver. Each arrow is
                // drawn when its message arrives or is lost, so remember where the arrows begin.
                let receivers: Vec<_> =
                    self.transmissions(numbers).map(|(_, sent)| sent.to).collect();
                let nearest =
                    receivers.iter().copied().min_by_key(|to| self.x(*from).abs_diff(self.x(*to)));
                let y = self.add_message_row(*from, nearest.as_slice(), numbers, 0);
                let origin = self.x(*from);
                self.departures.extend(numbers.iter().map(|number| (*number, (origin, y))));
                self.in_flight.extend(numbers);
                y
            }
            // A message that was in flight arrives or is lost.
            Step::Ends { number, lost } => {
                let transmission = &self.timeline.messages[number];
                // A message sent before the beginning of the diagram comes from the top edge.
                let from = self.departures.get(number).copied();
                let from = from.unwrap_or((self.x(transmission.from), TOP));
                let y = self.current_row(transmission.to);
                let head = if lost.is_some() { Head::Lost } else { Head::Arrives };
                self.in_flight.remove(number);
                self.arrow(transmission, from, (self.x(transmission.to), y), head);
                y
            }
            Step::Server { id, event } => self.add_event(*id, event),
            Step::Order(text) => self.note(text, TextKind::Order, Some(RuleKind::Order)),
            Step::Refusal(text) => self.note(text, TextKind::Alarm, Some(RuleKind::Alarm)),
            // A violation must be shown in full, so it gets up to 9 lines instead of the usual 3.
            Step::Violation(text) => {
                self.long_note(text, 9, TextKind::Alarm, Some(RuleKind::Alarm))
            }
            Step::Note(text) => self.note(text, TextKind::Note, None),
        }
    }

    /// Looks up the messages with these numbers. The iterator copies `numbers`, so that it borrows
    /// only the timeline.
    fn transmissions(
        &self,
        numbers: &[u64],
    ) -> impl Iterator<Item = (u64, &'s Transmission)> + use<'s> {
        let messages = &self.timeline.messages;
        let numbers = numbers.to_vec();
        numbers.into_iter().map(|number| (number, &messages[&number]))
    }

    /// Allocates a row for messages between a hub and other servers, and puts their label next to
    /// the hub. Reserves `below` more pixels under the row, and returns the row's y coordinate.
    fn add_message_row(
        &mut self,
        hub: ServerId,
        others: &[ServerId],
        numbers: &[u64],
        below: i32,
    ) -> i32 {
        let Some((_, transmission)) = self.transmissions(numbers).next() else { return self.top };
        let x = self.x(hub);
        let label = &transmission.message.label;
        let ends = others.iter().map(|id| self.x(*id));
        let left = ends.clone().min().unwrap_or(x).min(x);
        let right = ends.max().unwrap_or(x).max(x);
        // The label goes on the side where the arrows are longer.
        let to_right = right - x >= x - left;
        let label_end = if to_right { x + 14 + width(label) } else { x - 14 - width(label) };

        // The row spans all columns that the arrows or the label cross.
        let columns = self.columns_between(left.min(label_end), right.max(label_end));
        let y = self.place(columns, MESSAGE + below) - below;

        let kind =
            if transmission.message.is_refusal { TextKind::Refusal } else { TextKind::Message };
        let (x, anchor) = if to_right { (x + 14, Anchor::Start) } else { (x - 14, Anchor::End) };
        self.text(x, y - 6, anchor, kind, label);
        y
    }

    /// Draws a broadcast from a hub, or the replies to it, and returns the y coordinate of the
    /// first arrow. `peer_of` returns the server at the end of a message that is not the hub.
    ///
    /// The arrows on each side of the hub are stacked. On one line, they would look as if each
    /// server passed the message on to the next.
    fn add_arrow_stack(
        &mut self,
        hub: ServerId,
        numbers: &[u64],
        peer_of: fn(&Transmission) -> ServerId,
    ) -> i32 {
        let peers: Vec<_> = self.transmissions(numbers).map(|(_, sent)| peer_of(sent)).collect();
        let sides = [-1, 1].map(|side| self.at_side(numbers, self.x(hub), side, peer_of));

        // The side with more arrows determines the height. Many arrows are moved closer together.
        let gaps = sides.iter().map(Vec::len).max().unwrap_or(0).saturating_sub(1) as i32;
        let spacing = ARROW_SPACING.min(MAX_STACK_HEIGHT / gaps.max(1)).max(1);
        let top = self.add_message_row(hub, &peers, numbers, gaps * spacing);

        for side in sides {
            for (row, (number, transmission)) in (0..).zip(side) {
                let y = top + row * spacing;
                let from = (self.x(transmission.from), y);
                let head = if transmission.lost.is_some() { Head::Lost } else { Head::Arrives };
                self.departures.insert(number, from);
                self.arrow(transmission, from, (self.x(transmission.to), y), head);
            }
        }
        top
    }

    /// Returns the messages whose peer is on one side of `x`, nearest first. `side` is -1 for the
    /// left, and 1 for the right. `peer_of` returns the end of a message that is not at `x`.
    fn at_side(
        &self,
        numbers: &[u64],
        x: i32,
        side: i32,
        peer_of: impl Fn(&Transmission) -> ServerId,
    ) -> Vec<(u64, &'s Transmission)> {
        let distance = |transmission: &Transmission| (self.x(peer_of(transmission)) - x) * side;
        let mut found: Vec<_> = self
            .transmissions(numbers)
            .filter(|(_, transmission)| distance(transmission) > 0)
            .collect();
        found.sort_by_key(|(_, transmission)| distance(transmission));
        found
    }

    /// Adds the arrow of a message between two points on lifelines, and leaves a gap at both ends.
    fn arrow(
        &mut self,
        transmission: &Transmission,
        from: (i32, i32),
        end: (i32, i32),
        head: Head,
    ) {
        let Transmission { message, from: sender, to, lost, .. } = transmission;
        let side = (end.0 - from.0).signum();
        let lost = match lost {
            Some(why) if head == Head::Lost => format!(" (lost: {why})"),
            _ => String::new(),
        };
        self.scene.arrows.push(Arrow {
            from: (from.0 + side * GAP, from.1),
            to: (end.0 - side * GAP, end.1),
            head,
            term: message.term,
            is_reply: message.is_reply,
            title: format!("{sender} → {to}: {}{lost}", message.text),
        });
        self.note_term(message.term);
    }

    /// Adds a term to the colour legend.
    fn note_term(&mut self, term: Term) {
        if let Err(place) = self.scene.terms.binary_search(&term) {
            self.scene.terms.insert(place, term);
        }
    }

    /// Positions an event of one server, and returns its y coordinate.
    fn add_event(&mut self, id: ServerId, event: &Event) -> i32 {
        let (before, _) = self.states[&id];
        let after = before.after(event);
        let title = match event {
            Event::Became { why, .. } | Event::Failed(why) => format!("{id}: {why}"),
            _ => String::new(),
        };

        // Draw a pill on the lifeline if the event has one. A start in the diagram's first moment,
        // which begins at `TOP + MOMENT`, gets none, because all servers start at the beginning of
        // a run.
        let is_initial_start = matches!(event, Event::Started) && self.top <= TOP + MOMENT;
        let pill = if is_initial_start { None } else { mark_of(event, before, after) };
        let x = self.x(id);
        let y = match pill {
            Some(kind) => {
                let half = match &kind {
                    MarkKind::Role { width, .. } | MarkKind::Lifecycle { width, .. } => width / 2,
                    _ => 0,
                };
                let columns = self.columns_between(x - half, x + half);
                let y = self.place(columns, PILL);
                self.scene.marks.push(Mark { x, y, kind, title });
                y
            }
            None => self.current_row(id),
        };

        // Mark the new term of a follower. A leader that steps down needs no such mark, because its
        // pill already shows the term.
        if after.term != before.term
            && before.role != RoleKind::Leader
            && after.role == RoleKind::Follower
        {
            let kind = MarkKind::Term(after.term);
            self.scene.marks.push(Mark { x, y, kind, title: String::new() });
        }

        self.annotate(id, event, y);

        if after != before {
            self.note_term(after.term);
            self.change_state(id, after, y);
        }
        y
    }

    /// Adds the text that some events have beside the lifeline or in the margins.
    fn annotate(&mut self, id: ServerId, event: &Event, y: i32) {
        let x = self.x(id);
        match event {
            Event::Failed(why) => {
                self.note(&format!("{id}: {why}"), TextKind::Alarm, None);
            }
            Event::Commit(index) => {
                // If the server commits several times in one row, show only the latest index.
                self.scene.marks.retain(|mark| {
                    !(mark.x == x && mark.y == y && matches!(mark.kind, MarkKind::Commit(_)))
                });
                let kind = MarkKind::Commit(index.to_string());
                let title = format!("{id}: commit_index {index}");
                self.scene.marks.push(Mark { x, y, kind, title });
            }
            Event::Applied { index, command } => {
                let right = self.skyline.len() - 1;
                // Allow a second line, because the end of the text says if the command was a retry.
                for line in wrapped(&format!("{index} {command}"), APPLIED_CHARS, 2) {
                    let y = y.max(self.skyline[right] + TEXT_LINE);
                    self.skyline[right] = y;
                    self.text(self.applied_x(), y + 4, Anchor::Start, TextKind::Applied, line);
                }
            }
            _ => {}
        }
    }

    /// Ends the current section of a lifeline and begins the next one.
    fn change_state(&mut self, id: ServerId, state: State, y: i32) {
        let x = self.x(id);
        let previous = self.states.insert(id, (state, y));
        if let Some((before, top)) = previous
            && top < y
        {
            self.scene.lifelines.push(Lifeline { x, top, bottom: y, state: before });
        }
    }

    /// Adds a text of up to 3 lines in the left column, and returns its y coordinate. With a
    /// `rule`, the text gets a row of its own and a line across all columns.
    fn note(&mut self, text: &str, kind: TextKind, rule: Option<RuleKind>) -> i32 {
        self.long_note(text, 3, kind, rule)
    }

    /// Adds a text like `note`, but with up to `most_lines` lines.
    fn long_note(
        &mut self,
        text: &str,
        most_lines: usize,
        kind: TextKind,
        rule: Option<RuleKind>,
    ) -> i32 {
        let lines = wrapped(text, NOTES_CHARS, most_lines);
        let last = self.skyline.len() - 1;
        let columns = if rule.is_some() { 0..=last } else { 0..=0 };
        let y = self.place(columns, PILL);
        if let Some(kind) = rule {
            self.scene.rules.push(Rule { y, kind });
        }
        for (place, line) in lines.iter().enumerate() {
            let y = y + 4 + TEXT_LINE * place as i32;
            self.text(NOTES_X, y, Anchor::Start, kind, line);
        }
        self.skyline[0] = y + TEXT_LINE * (lines.len() as i32 - 1);
        y
    }

    /// Completes the scene at its bottom edge. `cut` is the time at which the diagram was cut off,
    /// if it was too long.
    fn finish(mut self, view: &View, cut: Option<Time>) -> Scene {
        let mut bottom = self.bottom() + 16;

        // Messages that are still in flight point to the bottom edge.
        for number in std::mem::take(&mut self.in_flight) {
            let transmission = &self.timeline.messages[&number];
            let from = self.departures[&number];
            self.arrow(transmission, from, (self.x(transmission.to), bottom), Head::Open);
        }

        // End the last section of each lifeline by changing to a dummy state, which is never drawn.
        for id in &self.timeline.servers {
            let (state, _) = self.states[id];
            self.change_state(*id, State { up: !state.up, ..state }, bottom);
        }

        if let Some(at) = cut {
            bottom += 30;
            let text = format!(
                "cut here, at {at} s: the diagram is long enough. --from {at}s shows what follows; \
                 --to and --servers show less"
            );
            self.text(NOTES_X, bottom, Anchor::Start, TextKind::Alarm, text);
        }
        self.scene.height = bottom + 24;
        self.scene.cut = cut.map(|at| at.since(Time::default()));
        self.scene.title.clone_from(&view.title);
        self.scene.subtitle = self.subtitle(view, cut);
        self.scene
    }

    fn subtitle(&self, view: &View, cut: Option<Time>) -> String {
        let first = self.timeline.moments.first().map_or(self.timeline.end, |moment| moment.at);
        let last = cut.or(self.timeline.moments.last().map(|moment| moment.at));
        let part = match &view.servers[..] {
            [] => String::new(),
            servers => {
                let names: Vec<_> = servers.iter().map(ToString::to_string).collect();
                format!("; only {}", names.join(", "))
            }
        };
        let last = last.unwrap_or(self.timeline.end);
        format!("{first} s to {last} s of the run; time is not to scale{part}")
    }
}

/// Returns the pill for an event, if it has one, given the server's states before and after the
/// event.
fn mark_of(event: &Event, before: State, after: State) -> Option<MarkKind> {
    let role =
        |text: String| Some(MarkKind::Role { width: width(&text) + 14, text, term: after.term });
    let lifecycle = |text: &str, bad: bool| {
        Some(MarkKind::Lifecycle { text: text.to_owned(), width: width(text) + 14, bad })
    };
    match event {
        Event::Started => lifecycle("started", false),
        Event::Crashed => lifecycle("crashed", true),
        Event::Stopped => lifecycle("stopped", false),
        Event::Failed(_) => lifecycle("failed", true),
        Event::Paused => lifecycle("paused", true),
        Event::Resumed => lifecycle("resumed", false),
        Event::Became { .. } => match (before.role, after.role) {
            (RoleKind::Leader, RoleKind::Follower) if after.term > before.term => {
                role(format!("steps down, term {}", after.term))
            }
            (RoleKind::Leader, RoleKind::Follower) => role("steps down".to_owned()),
            (_, RoleKind::Follower) => None,
            (_, RoleKind::PreCandidate) => role("pre-candidate".to_owned()),
            (_, new_role) => role(format!("{new_role}, term {}", after.term)),
        },
        Event::Commit(_) | Event::Applied { .. } => None,
    }
}

/// Truncates a text to this many characters, including an ellipsis.
fn shortened(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        None => text.to_owned(),
        Some(_) => text.chars().take(most - 1).chain(['…']).collect(),
    }
}

/// Wraps a text between words into lines of about `most` characters, and indents all lines but the
/// first. A longer word is truncated, and so is the text after `most_lines` lines.
fn wrapped(text: &str, most: usize, most_lines: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let mut word = shortened(word, most);
        let count = lines.len();
        let line = lines.last_mut().expect("invariant: there is a line from the start");
        if line.is_empty() {
            *line = word;
        } else if line.chars().count() + 1 + word.chars().count() <= most {
            line.push(' ');
            line.push_str(&word);
        } else if count == most_lines {
            line.push('…');
            break;
        } else {
            word.insert_str(0, "  ");
            lines.push(word);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_arrow_leads_from_its_sender_to_its_receiver() {
        let mut trace = String::new();
        let others = [1, 3, 4, 5];
        for to in others {
            trace.push_str(&format!("1.000000 S2 -> S{to} #{to} RequestVote term=1 last=0@0\n"));
            trace.push_str(&format!("1.000000 S{to} <- S2 #{to}\n"));
        }
        for from in others {
            let reply = "RequestVoteReply term=1 granted";
            trace.push_str(&format!("1.000000 S{from} -> S2 #1{from} {reply}\n"));
            trace.push_str(&format!("1.000000 S2 <- S{from} #1{from}\n"));
        }
        let view = View::default();
        let arrows = lay_out(&Timeline::read(trace.as_bytes(), &view).unwrap(), &view).arrows;
        let server = |x: i32| (x - FIRST_X + SPACING / 2) / SPACING + 1;
        let mut places = BTreeSet::new();
        for Arrow { from, to, title, head, .. } in &arrows {
            let ends = format!("S{} → S{}:", server(from.0), server(to.0));
            assert!(title.starts_with(&ends) && *head == Head::Arrives, "{ends} {title}");
            places.insert((from.1, from.0.min(to.0)));
        }
        assert_eq!(places.len(), 8, "no arrow covers another");
    }
}
