//! Shows on the laboratory page what the black boxes of a cluster's servers have recorded. This is
//! the page's back end, or *engine*, for `jangada web DIR...`.
//!
//! A *replay* feeds the recordings to new Raft cores, and yields a sequence of *items*. An item is
//! a line of the trace, or the state of a core after one of its records.
//!
//! A recording can be far larger than memory, and a replay only runs forwards. So a first replay
//! builds the tape, and only a *window* of items around the current moment stays in memory. Moving
//! the window takes another replay.
//!
//! A response has a *frame*, which is everything that the page draws for one moment. It may also
//! have *happenings*, the sentences that narrate what led there. A `Chronicle` derives them from
//! the trace.

mod losses;
mod why;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use jangada_console::internal::{LineKind, Transcript};
use jangada_engine::internal::prelude::*;
use jangada_engine::{ClusterStatus, Condition, ServerStatus, TraceEvent, TraceKind};
use jangada_invariants::blackbox::{Recording, Report};
use jangada_invariants::internal::prelude::*;
use jangada_invariants::internal::replay_watched;
use jangada_lab::run::{Screen, Table};
use jangada_raft::internal::Seconds;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Node, ServerId, Status, Term, Time, Timing};
use jangada_script::internal::{AnyInquiry, Statement, TimeTravel, Variables};

use crate::chronicle::{Chronicle, MAX_ENTRIES, Track, Violated};
use crate::frame;
use crate::protocol::{
    Answer, Asked, Engine, Entry, Frame, Hello, Mark, Moment, Output, Request, Stride, Tape, Why,
};
use losses::Losses;

/// How many items the window holds.
const WINDOW: usize = 100_000;
/// The distance, in items, between two entries of `Incident::times`. That sparse index serves to
/// find the items around a given moment.
const DISTANCE: usize = 100;

const READ_ONLY_ERROR: &str = "a recording is read-only and contains no files: use `status`, `members`, `goto`, or `why` \
     with a question";

/// A summary of a cluster's recordings, from the first replay. All browser tabs share it.
pub(crate) struct Incident {
    /// The directories that hold the recordings.
    folders: Vec<PathBuf>,
    /// The data for the tape, which is the timeline at the bottom of the page.
    track: Track,
    /// A sparse index: `times[i]` is the time of the item with the number `i * DISTANCE`.
    times: Vec<Time>,
    /// When the recording of each server begins.
    begun: BTreeMap<ServerId, Time>,
    /// The time of the last item.
    end: Time,
    /// The log entries that the servers have overwritten.
    losses: Losses,
    violation: Option<Violated>,
    /// The output of `jangada replay` for the recordings.
    report: String,
}

/// One output of a replay.
enum Item<'a> {
    /// A line of the trace, not yet parsed.
    Line(&'a str),
    /// A Raft core after it has processed one record, and the time on that server's own clock.
    Core(&'a Node, Time),
}

/// An item as the window stores it.
enum Kept {
    Line(TraceEvent),
    State(Time, Box<State>),
}

/// The part of a Raft core's state that the page shows.
#[derive(Clone)]
struct State {
    raft: Status,
    condition: Condition,
    applied: Index,
    timing: Timing,
    /// When its timer fires, in the time of the trace.
    due: Time,
    /// The terms of the last entries of its log.
    terms: Vec<Term>,
}

/// The latest state of each server.
#[derive(Clone, Default)]
struct States(BTreeMap<ServerId, State>);

/// The consecutive items that are in memory.
#[derive(Default)]
struct Window {
    /// The moments that can be shown from these items.
    covers: Range<Time>,
    /// The state of each server just before the window's first item.
    before: States,
    items: Vec<Kept>,
}

/// The engine of one browser tab.
pub(crate) struct RecordingEngine {
    incident: Arc<Incident>,
    window: Window,
    now: Time,
    /// How many items of the window have been applied to `chronicle` and `states`.
    played: usize,
    chronicle: Chronicle,
    states: States,
}

impl Incident {
    /// Replays the recordings in `folders` once, to build the tape and the index of times.
    pub(crate) fn open(folders: &[PathBuf]) -> Result<Self, String> {
        let mut chronicle = Chronicle::default();
        let mut times = Vec::new();
        let mut end = Time::default();
        let mut begun = BTreeMap::new();
        let mut losses = Losses::default();
        let report = replay(folders, |number, at, item| {
            end = at;
            if number % DISTANCE == 0 {
                times.push(at);
            }
            if let Item::Core(node, _) = item {
                begun.entry(node.id()).or_insert(at);
                losses.see(at, node);
            } else if let Item::Line(line) = item
                && !is_routine(line)
                && let Ok(line) = line.parse()
            {
                chronicle.add_line(&line);
                if let TraceKind::Started { server, .. } = line.kind {
                    losses.forget(server);
                }
            }
        })?;

        let violation = report.violation().map(|(at, text)| {
            let (property, text) = text.split_once(" is violated: ").unwrap_or(("other", text));
            Violated { at: Moment(at), property: property.to_owned(), text: text.to_owned() }
        });

        Ok(Self {
            folders: folders.to_vec(),
            track: chronicle.track,
            times,
            begun,
            end,
            losses,
            violation,
            report: report.to_string(),
        })
    }

    fn name(&self) -> String {
        self.folders.iter().map(|it| it.to_string_lossy()).collect::<Vec<_>>().join(", ")
    }

    /// Replays the recordings, and returns a window with the items around `time`.
    fn window_at(&self, time: Time) -> Result<Window, String> {
        // Look up the approximate number of the item at `time`, and centre the window on it.
        let middle = self.times.partition_point(|at| *at <= time) * DISTANCE;
        let first = middle.saturating_sub(WINDOW / 2);

        // The window initially covers all time. Each item outside it narrows that range.
        let mut window =
            Window { covers: Time::default()..Time::from_nanos(u64::MAX), ..Window::default() };
        replay(&self.folders, |number, at, item| {
            if number >= first + WINDOW {
                window.covers.end = window.covers.end.min(at);
                return;
            }

            // An item before the window is not stored. It only updates `window.before`, the state
            // of the servers at the window's beginning, which routine lines do not affect.
            let is_before_window = number < first;
            let kept = match item {
                Item::Core(node, local) => Some(Kept::State(at, State::of(node, local, at).into())),
                Item::Line(line) if is_before_window && is_routine(line) => None,
                Item::Line(line) => line.parse().ok().map(Kept::Line),
            };
            if is_before_window {
                window.covers.start = at;
                if let Some(kept) = &kept {
                    window.before.apply(kept);
                }
            } else if let Some(kept) = kept {
                window.items.push(kept);
            }
        })?;
        Ok(window)
    }
}

/// Returns whether a trace line is about a message or a commit, as nearly all are. The tape needs
/// none of these lines, and parsing them would take most of the replay's time.
fn is_routine(line: &str) -> bool {
    [" -> ", " <- ", " commit_index "].iter().any(|part| line.contains(part))
}

/// Replays recordings, and calls `visit` with the number and the time of each item.
fn replay(
    folders: &[PathBuf],
    mut visit: impl FnMut(usize, Time, Item<'_>),
) -> Result<Report, String> {
    let recordings: Result<Vec<_>, _> = folders.iter().map(|it| Recording::open(it)).collect();
    let recordings = recordings.map_err(|error| error.to_string())?;

    // The replay has two outputs: it writes trace lines into a text buffer, and calls back with
    // each state of a core. To merge them in order, flush the buffered lines before each state, and
    // once more at the end.
    let mut trace = SharedText::default();
    let mut number = 0;
    let buffer = trace.clone();
    let mut emit = |at, item: Item<'_>| {
        visit(number, at, item);
        number += 1;
    };
    let flush_lines = |emit: &mut dyn FnMut(Time, Item<'_>)| {
        let text = buffer.0.take();
        // The trace says "from the dark" if a message was sent before its sender's recording
        // begins. Skip such a line, because the page cannot draw the message.
        for line in
            String::from_utf8_lossy(&text).lines().filter(|it| !it.contains("from the dark"))
        {
            let at = line.split(' ').next().and_then(Seconds::parse);
            emit(at.unwrap_or_default(), Item::Line(line));
        }
    };

    let report = replay_watched(&recordings, Some(&mut trace), &mut |at, node, local| {
        flush_lines(&mut emit);
        // The times of trace lines are whole microseconds. Round this time down likewise, so that
        // the items stay in order.
        emit(Time::from_nanos(at.as_nanos() / 1000 * 1000), Item::Core(node, local));
    });
    flush_lines(&mut emit);
    report.map_err(|error| error.to_string())
}

/// A buffer for the trace lines that a replay has written and that have not been read yet. Clones
/// share the buffer.
#[derive(Clone, Default)]
struct SharedText(Rc<RefCell<Vec<u8>>>);

impl Write for SharedText {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Kept {
    fn at(&self) -> Time {
        match self {
            Self::Line(line) => line.at,
            Self::State(at, _) => *at,
        }
    }
}

impl State {
    /// Captures the state of `node`. The same moment is `local` on the server's own clock, and `at`
    /// in the time of the trace.
    fn of(node: &Node, local: Time, at: Time) -> Self {
        let mut raft = node.status(local);
        // An initial member of a new cluster (`may_bootstrap`) has an empty log, and so starts in
        // recovery, like a server that has lost its disk. Do not show that as a fault.
        raft.recovering &= !node.may_bootstrap();

        // Show the last `MAX_ENTRIES` entries, as far as they have not been compacted.
        let last = raft.last_log.index.0;
        let before_shown = raft.log_base.0.max(last.saturating_sub(MAX_ENTRIES as u64));
        let shown = before_shown + 1..=last;
        Self {
            condition: Condition::Running,
            applied: node.applied(),
            timing: node.timing(),
            due: at + raft.deadline.since(local),
            terms: shown.filter_map(|index| node.term_at(Index(index))).collect(),
            raft,
        }
    }

    /// Returns the server's status at `now`. A server that is down shows only its persistent state.
    fn status(&self, now: Time) -> ServerStatus {
        let mut status = ServerStatus::new(self.raft.id, self.condition);
        if status.is_down() {
            let Status { term, voted_for, last_log, snapshot, .. } = self.raft;
            status.term = term;
            status.voted_for = voted_for;
            status.last_log = last_log;
            status.sizes.snapshot.index = snapshot;
        } else {
            status.update(self.raft.clone(), self.applied, Some(self.due.since(now)));
        }
        status
    }

    /// Returns the last entries of the log. Only their terms are known, so each appears as a
    /// command without a text.
    fn entries(&self) -> Vec<Entry> {
        let first = self.raft.last_log.index.0 + 1 - self.terms.len() as u64;
        let entry = |(index, &term)| Entry {
            index: Index(index),
            term,
            kind: "command",
            text: String::new(),
        };
        (first..).zip(&self.terms).map(entry).collect()
    }
}

impl States {
    /// Updates the states with an item: a new state of a core, or a line about a crash or a stop.
    fn apply(&mut self, kept: &Kept) {
        let (server, condition) = match kept {
            Kept::State(_, state) => {
                self.0.insert(state.raft.id, State::clone(state));
                return;
            }
            Kept::Line(line) => match line.kind {
                TraceKind::Crashed { server, .. } => (server, Condition::Crashed),
                TraceKind::Stopped { server, .. } => (server, Condition::Stopped),
                _ => return,
            },
        };
        self.0.entry(server).and_modify(|state| state.condition = condition);
    }
}

impl RecordingEngine {
    pub(crate) fn new(incident: Arc<Incident>) -> Self {
        Self {
            incident,
            window: Window::default(),
            now: Time::default(),
            played: 0,
            chronicle: Chronicle::default(),
            states: States::default(),
        }
    }

    /// Moves to a moment, and loads another window if necessary.
    fn goto(&mut self, time: Time) -> Result<(), String> {
        let time = time.min(self.incident.end);
        let moves_window = !self.window.covers.contains(&time);
        if moves_window {
            self.window = self.incident.window_at(time)?;
        }

        // To go backwards, or in a new window, start over from the window's beginning. The new
        // chronicle has not seen the earlier lines, so give it each server's role and term.
        if moves_window || time < self.now {
            self.played = 0;
            self.states = self.window.before.clone();
            self.chronicle = Chronicle::default();
            for (id, State { raft, condition, .. }) in &self.states.0 {
                let past = self.chronicle.servers.entry(*id).or_default();
                past.role = (*condition == Condition::Running).then_some(raft.role);
                past.term = raft.term;
                past.has_run = true;
            }
        }

        // Play the items up to the moment.
        for kept in self.window.items[self.played..].iter().take_while(|it| it.at() <= time) {
            self.played += 1;
            self.states.apply(kept);
            if let Kept::Line(line) = kept {
                self.chronicle.add_line(line);
            }
        }

        // The trace does not show overwritten entries, so add those that the first replay has
        // found.
        self.incident.losses.tell(&mut self.chronicle, time);
        self.now = time;
        Ok(())
    }

    /// Returns the moment to which the page's step button moves: the next arrival of a message or
    /// the next notable happening, depending on `stride`. With `back`, it is the previous one.
    ///
    /// Arrivals are known only within the window. If it has no further arrival, returns the edge of
    /// the window. Notable happenings are known for the whole recording. If there is no further
    /// one, returns the beginning or the end of the recording.
    fn step_target(&self, stride: Stride, back: bool) -> Time {
        let Window { covers, items, .. } = &self.window;
        let arrival = |kept: &Kept| match kept {
            Kept::Line(TraceEvent { at, kind: TraceKind::Delivered { .. }, .. }) => Some(*at),
            _ => None,
        };
        let (stops, start_edge, end_edge): (Vec<_>, _, _) = match stride {
            Stride::Message => {
                // One microsecond before the window, so that going there moves the window.
                let before = Time::from_nanos(covers.start.as_nanos().saturating_sub(1000));
                (items.iter().filter_map(arrival).collect(), before, covers.end)
            }
            Stride::Event => {
                let stops = self.incident.track.stops(stride).iter().copied().collect();
                (stops, Time::default(), self.incident.end)
            }
        };
        if back {
            stops.into_iter().rfind(|at| *at < self.now).unwrap_or(start_edge)
        } else {
            stops.into_iter().find(|at| *at > self.now).unwrap_or(end_edge)
        }
    }

    fn status(&self) -> ClusterStatus {
        let servers = self.states.0.values().map(|state| state.status(self.now)).collect();
        ClusterStatus::new(self.now, self.states.0.values().next().map(|it| it.timing), servers)
    }

    /// Moves to a moment, and responds with its frame and with the happenings on the way.
    fn show(&mut self, time: Time) -> Result<Answer, String> {
        self.goto(time)?;

        let entries = |server: &ServerStatus| {
            self.states.0.get(&server.id).map_or_else(Vec::new, State::entries)
        };
        let status = self.status();
        let violation = self.incident.violation.clone().filter(|it| it.at.0 <= self.now);
        let frame = Frame {
            end: Moment(self.incident.end),
            lamps: frame::lamps(violation.as_slice()),
            questions: frame::questions(&status, &self.chronicle),
            ..frame::frame(&status, &self.chronicle, entries)
        };

        let happenings = self.chronicle.take_happenings();
        Ok(Answer { frame: Some(frame), happenings, ..Answer::default() })
    }

    /// Like `show`, but omits the happenings.
    fn jump(&mut self, time: Time) -> Result<Answer, String> {
        Ok(Answer { happenings: Vec::new(), ..self.show(time)? })
    }

    /// Adds the tape of the whole recording to `answer`.
    fn with_tape(&self, answer: Answer) -> Answer {
        let Incident { track, violation, .. } = &*self.incident;
        let violation_mark = violation.iter().map(|violated| Mark {
            at: violated.at,
            kind: "violation",
            server: None,
            text: violated.text.clone(),
        });
        let tape = Tape {
            title: Some(self.incident.name()),
            terms: track.terms.clone().into(),
            marks: track.marks.iter().cloned().chain(violation_mark).collect(),
            ..Tape::default()
        };
        Answer { tape: Some(tape), ..answer }
    }

    /// Executes a console line, which must be a read-only command.
    fn run_line(&mut self, line: &str, columns: Option<usize>) -> Result<Answer, String> {
        let transcript = Transcript::new(|| false);
        transcript.set_columns(columns);
        let mut time = self.now;
        let mut why = None;

        let statement = jangada_script::internal::parse(line, &Variables::new())
            .map_err(|error| error.to_string())?;
        match statement {
            None => {}
            Some(Statement::Status) => transcript.table(&Table::Status(self.status())),
            Some(Statement::Members) => transcript.table(&Table::Members(self.status())),
            Some(Statement::Help(topic)) => transcript.print(&Answer::help_text(topic.as_deref())?),
            Some(Statement::TimeTravel(TimeTravel::Goto(to))) => time = Time::default() + to,
            Some(Statement::Why(inquiry)) => {
                let explanation = Why::from(self.explain(&inquiry)?);
                transcript.print(&explanation.text);
                why = Some(explanation);
            }
            Some(_) => return Err(READ_ONLY_ERROR.to_owned()),
        }
        Ok(Answer { output: Output::take(&transcript), why, ..self.jump(time)? })
    }
}

impl Engine for RecordingEngine {
    fn answer(&mut self, request: Request) -> Result<Answer, String> {
        match request {
            Request::Hello => {
                Ok(Asked::Hello(Hello::new("recording", Some(self.incident.name()))).into())
            }
            Request::Help { topic } => Answer::help(topic.as_deref()),
            Request::Open(open) => {
                let transcript = Transcript::new(|| false);
                transcript.add(LineKind::Result, &self.incident.report);
                // By default, begin where all recordings have begun, so that no server is missing.
                let all_begun = self.incident.begun.values().copied().max().unwrap_or_default();
                let answer = self.jump(open.at.map_or(all_begun, |at| at.0))?;
                Ok(Answer { output: Output::take(&transcript), ..self.with_tape(answer) })
            }
            Request::Frame => self.jump(self.now).map(|answer| self.with_tape(answer)),
            Request::Goto { at } => self.jump(at.0),
            Request::Stop { .. } | Request::AddLesson(_) | Request::Recall { .. } => {
                Err("talks and lessons need a sandbox: run `jangada web` without arguments"
                    .to_owned())
            }
            Request::Play { to } => self.show(to.0),
            Request::Step { by, back } => {
                let time = self.step_target(by, back);
                if back { self.jump(time) } else { self.show(time) }
            }
            Request::Run { line, columns, .. } => self.run_line(&line, columns),
            Request::Complete { .. } => {
                Ok(Asked::Completion { start: 0, candidates: Vec::new() }.into())
            }
            Request::Why { question } => {
                let inquiry = AnyInquiry::parse(&question).map_err(|error| error.to_string())?;
                Ok(Answer { why: Some(self.explain(&inquiry)?.into()), ..Answer::default() })
            }
            Request::Script | Request::Files { .. } => Err(READ_ONLY_ERROR.to_owned()),
        }
    }
}
