//! The layout turns a timeline into a [`Scene`], in which every lifeline, arrow and text of the
//! sequence diagram has its position in pixels.
//!
//! Time runs downwards. Column 0 has the orders and notes, each server has a column with its
//! vertical *lifeline*, and the last column has the commands that the leader applied. The layout
//! keeps a *skyline*: how far down each column is filled. Each new element goes below the skyline
//! of the columns that it spans, so unrelated elements can share a row.
//!
//! A *moment* is the set of events with one timestamp. A *fold* is a row that replaces a pause or
//! redundant events. A *pill* is a rounded label on a lifeline. A *hub* is the sender of a
//! broadcast, or the receiver of the replies.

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
    /// The time at which the diagram was cut.
    pub(super) cut: Option<Duration>,
}

/// A horizontal line across all columns.
pub(super) struct Rule {
    pub(super) y: i32,
    pub(super) kind: RuleKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleKind {
    Moment,
    Order,
    Alarm,
    /// Folded time: a band of this height.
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
    /// A start, a crash and the like.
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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Anchor {
    Start,
    End,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TextKind {
    Time,
    Message,
    Refusal,
    Order,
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
const APPLIED_CHARS: usize = 34;
/// The space above the first row: title, legend, names.
const TOP: i32 = 104;
/// The height of a message with its label.
const MESSAGE: i32 = 28;
/// The vertical distance between the arrows that share a label.
const PITCH: i32 = 7;
/// The maximum total height of the arrows that share a label.
const FAN: i32 = 126;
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

/// The approximate width of a text in pixels. The exact width depends on the viewer's font.
fn width(text: &str) -> i32 {
    text.chars().count() as i32 * 13 / 2
}

/// Positions the moments of the timeline from top to bottom, and stops at `MAX_HEIGHT`.
pub(super) fn lay_out(timeline: &Timeline, view: &View) -> Scene {
    let mut layout = Layout::new(timeline);
    layout.names(TOP - 20);
    layout.headings(TOP - 16);
    for state in timeline.before.values() {
        layout.note_term(state.term);
    }
    layout.skyline.fill(TOP);
    let mut before: Option<Time> = None;
    let mut cut = timeline.rest;
    for moment in &timeline.moments {
        layout.moment(moment, before);
        before = Some(moment.at);
        if layout.bottom() > MAX_HEIGHT {
            cut = Some(moment.at);
            break;
        }
    }
    layout.finish(view, cut)
}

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

    fn bottom(&self) -> i32 {
        self.skyline.iter().copied().max().unwrap_or(TOP)
    }

    /// The column of a server, from 1; column 0 has the notes.
    fn column(&self, id: ServerId) -> usize {
        self.timeline.servers.binary_search(&id).map_or(0, |place| place + 1)
    }

    fn x(&self, id: ServerId) -> i32 {
        FIRST_X + (self.column(id) as i32 - 1) * SPACING
    }

    /// The columns of the servers whose lifelines are in this range.
    fn columns_between(&self, left: i32, right: i32) -> std::ops::RangeInclusive<usize> {
        let inside = |id: &&ServerId| (left - 4..=right + 4).contains(&self.x(**id));
        let mut inside = self.timeline.servers.iter().filter(inside).map(|id| self.column(*id));
        let first = inside.next().unwrap_or(0);
        first..=inside.next_back().unwrap_or(first)
    }

    /// Allocates space below everything in these columns, and returns its lower edge.
    fn place(&mut self, columns: std::ops::RangeInclusive<usize>, height: i32) -> i32 {
        let taken = &mut self.skyline[columns];
        let y = taken.iter().copied().max().unwrap_or(TOP) + height;
        taken.fill(y);
        y
    }

    /// The y coordinate of this moment's latest event in a server's column. Allocates a row if the
    /// column has no event in this moment yet.
    fn beside(&mut self, id: ServerId) -> i32 {
        let column = self.column(id);
        if self.skyline[column] == self.top {
            self.place(column..=column, TEXT_LINE);
        }
        self.skyline[column]
    }

    /// Adds a row with the names of the servers.
    fn names(&mut self, y: i32) {
        for id in &self.timeline.servers {
            let x = self.x(*id);
            let kind = MarkKind::Name { text: id.to_string() };
            self.scene.marks.push(Mark { x, y, kind, title: String::new() });
        }
        self.named_at = y;
    }

    fn headings(&mut self, y: i32) {
        let applied = self.applied_x();
        self.text(NOTES_X, y, Anchor::Start, TextKind::Note, "orders");
        self.text(applied, y, Anchor::Start, TextKind::Note, "applied by the leader");
    }

    fn applied_x(&self) -> i32 {
        self.scene.width - RIGHT + 70
    }

    fn text(&mut self, x: i32, y: i32, anchor: Anchor, kind: TextKind, text: impl Into<String>) {
        self.scene.texts.push(Text { x, y, anchor, kind, text: text.into() });
    }

    /// Positions the events of a moment. `before` is the time of the previous moment.
    fn moment(&mut self, moment: &Moment, before: Option<Time>) {
        let pause = before.map_or(Duration::ZERO, |before| moment.at.since(before));
        let folds = pause >= PAUSE || !moment.folded.is_empty();
        if folds {
            self.fold(pause, &moment.folded);
        }

        // Start below everything drawn so far, and repeat the column names after each page.
        let mut top = self.bottom() + if folds { 0 } else { MOMENT };
        if top - self.named_at > PAGE && !moment.steps.is_empty() {
            self.names(top + 12);
            top += 28;
        }
        self.top = top;
        self.skyline.fill(top);

        // Position the steps, and find the topmost one.
        let texts = self.scene.texts.len();
        let rules = self.scene.rules.len();
        let mut first = None;
        for step in &moment.steps {
            let y = self.step(step);
            first = Some(first.map_or(y, |first: i32| first.min(y)));
            // A single moment can exceed the limit.
            if self.bottom() > MAX_HEIGHT {
                break;
            }
        }

        // The rule and the timestamp belong at the topmost step, so they are added last. Move them
        // ahead of the steps' own rules and texts, because the scene is ordered from back to front.
        if let Some(y) = first {
            self.scene.rules.insert(rules, Rule { y, kind: RuleKind::Moment });
            self.text(NOTES_X - 12, y + 4, Anchor::End, TextKind::Time, moment.at.to_string());
            self.scene.texts[texts..].rotate_right(1);
        }
    }

    /// Adds a band across all columns that shows the pause and counts the redundant events.
    fn fold(&mut self, pause: Duration, folded: &BTreeMap<ServerId, FoldedActivity>) {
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
        for (id, folded) in folded {
            let FoldedActivity { rounds, sent, lost, attempts, .. } = *folded;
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
    fn step(&mut self, step: &Step) -> i32 {
        match step {
            Step::Broadcast { from, numbers } => self.fan(*from, numbers, |it| it.to),
            Step::Answers { to, numbers } => self.fan(*to, numbers, |it| it.from),
            Step::Departs { from, numbers } => {
                let others: Vec<_> = self.transmissions(numbers).map(|(_, it)| it.to).collect();
                let nearest =
                    others.iter().copied().min_by_key(|to| self.x(*from).abs_diff(self.x(*to)));
                let y = self.line(*from, nearest.as_slice(), numbers, 0);
                let origin = self.x(*from);
                self.departures.extend(numbers.iter().map(|number| (*number, (origin, y))));
                self.in_flight.extend(numbers);
                y
            }
            Step::Ends { number, lost } => {
                let transmission = &self.timeline.messages[number];
                // A message sent before the beginning of the diagram comes from the top edge.
                let from = self.departures.get(number).copied();
                let from = from.unwrap_or((self.x(transmission.from), TOP));
                let y = self.beside(transmission.to);
                let head = if lost.is_some() { Head::Lost } else { Head::Arrives };
                self.in_flight.remove(number);
                self.arrow(transmission, from, (self.x(transmission.to), y), head);
                y
            }
            Step::Server { id, event } => self.event(*id, event),
            Step::Order(text) => self.note(text, TextKind::Order, Some(RuleKind::Order)),
            Step::Refusal(text) => self.note(text, TextKind::Alarm, Some(RuleKind::Alarm)),
            // Reasons for refusals are short; violations must be shown in full.
            Step::Violation(text) => {
                self.long_note(text, 9, TextKind::Alarm, Some(RuleKind::Alarm))
            }
            Step::Note(text) => self.note(text, TextKind::Note, None),
        }
    }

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
    fn line(&mut self, hub: ServerId, others: &[ServerId], numbers: &[u64], below: i32) -> i32 {
        let Some((_, transmission)) = self.transmissions(numbers).next() else { return self.top };
        let x = self.x(hub);
        let label = &transmission.message.label;
        let ends = others.iter().map(|id| self.x(*id));
        let left = ends.clone().min().unwrap_or(x).min(x);
        let right = ends.max().unwrap_or(x).max(x);
        // The label goes on the side where the arrows are longer.
        let to_right = right - x >= x - left;
        let end = if to_right { x + 14 + width(label) } else { x - 14 - width(label) };
        let columns = self.columns_between(left.min(end), right.max(end));
        let y = self.place(columns, MESSAGE + below) - below;
        let kind =
            if transmission.message.is_refusal { TextKind::Refusal } else { TextKind::Message };
        let (x, anchor) = if to_right { (x + 14, Anchor::Start) } else { (x - 14, Anchor::End) };
        self.text(x, y - 6, anchor, kind, label);
        y
    }

    /// Draws a broadcast from a hub, or the replies to it. `other` returns the end of a message
    /// that is not the hub. The arrows on each side are stacked: on one line, they would look as if
    /// each server passed the message on to the next.
    fn fan(&mut self, hub: ServerId, numbers: &[u64], other: fn(&Transmission) -> ServerId) -> i32 {
        let others: Vec<_> = self.transmissions(numbers).map(|(_, it)| other(it)).collect();
        let sides = [-1, 1].map(|side| self.at_side(numbers, self.x(hub), side, other));
        let gaps = sides.iter().map(Vec::len).max().unwrap_or(0).saturating_sub(1) as i32;
        let pitch = PITCH.min(FAN / gaps.max(1)).max(1);
        let top = self.line(hub, &others, numbers, gaps * pitch);
        for side in sides {
            for (row, (number, transmission)) in (0..).zip(side) {
                let y = top + row * pitch;
                let from = (self.x(transmission.from), y);
                let head = if transmission.lost.is_some() { Head::Lost } else { Head::Arrives };
                self.departures.insert(number, from);
                self.arrow(transmission, from, (self.x(transmission.to), y), head);
            }
        }
        top
    }

    /// The messages whose other end is to the left (`side` is -1) or to the right (1) of `x`,
    /// nearest first.
    fn at_side(
        &self,
        numbers: &[u64],
        x: i32,
        side: i32,
        other: impl Fn(&Transmission) -> ServerId,
    ) -> Vec<(u64, &'s Transmission)> {
        let distance = |transmission: &Transmission| (self.x(other(transmission)) - x) * side;
        let mut found: Vec<_> = self
            .transmissions(numbers)
            .filter(|(_, transmission)| distance(transmission) > 0)
            .collect();
        found.sort_by_key(|(_, transmission)| distance(transmission));
        found
    }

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
    fn event(&mut self, id: ServerId, event: &Event) -> i32 {
        let (before, _) = self.states[&id];
        let after = before.after(event);
        let title = match event {
            Event::Became { why, .. } | Event::Failed(why) => format!("{id}: {why}"),
            _ => String::new(),
        };

        // Draw a label on the lifeline if the event has one. The initial starts get none, because
        // all servers start at the beginning of a run.
        let begins = matches!(event, Event::Started) && self.top <= TOP + MOMENT;
        let pill = if begins { None } else { mark_of(event, before, after) };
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
            None => self.beside(id),
        };

        // Mark the new term of a follower, unless it has just stepped down as the leader.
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
            self.change(id, after, y);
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
                // The latest index at a position replaces earlier ones.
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
    fn change(&mut self, id: ServerId, state: State, y: i32) {
        let x = self.x(id);
        if let Some((before, top)) = self.states.insert(id, (state, y))
            && top < y
        {
            self.scene.lifelines.push(Lifeline { x, top, bottom: y, state: before });
        }
    }

    /// Adds a text on the left, with a line across all columns if it concerns everyone.
    fn note(&mut self, text: &str, kind: TextKind, rule: Option<RuleKind>) -> i32 {
        self.long_note(text, 3, kind, rule)
    }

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

    /// Completes the scene at its bottom edge.
    fn finish(mut self, view: &View, cut: Option<Time>) -> Scene {
        let mut bottom = self.bottom() + 16;

        // Messages that are still in flight point to the bottom edge.
        for number in std::mem::take(&mut self.in_flight) {
            let transmission = &self.timeline.messages[&number];
            let from = self.departures[&number];
            self.arrow(transmission, from, (self.x(transmission.to), bottom), Head::Open);
        }

        // End the last section of each lifeline. The state that follows is never drawn.
        for id in &self.timeline.servers {
            let (state, _) = self.states[id];
            self.change(*id, State { up: !state.up, ..state }, bottom);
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

/// The pill for an event, if it has one, given the server's states before and after the event.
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
            (_, now) => role(format!("{now}, term {}", after.term)),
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

/// Wraps a text into lines of at most this many characters, between words if possible.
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
