//! The [`Recorder`] is where all actors report what they do. There are three kinds of report:
//!
//! - An *event* is something notable, such as an election. The recorder keeps the latest events,
//!   and passes each to the callbacks that watch them.
//! - The *trace* is the text record of a run, with a line for every event and message.
//! - A *fact* is a detailed step of a server, such as a write to its log. The recorder passes facts
//!   to the *monitor*, which checks Raft's invariants in a sandbox.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::Write;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use easy_ext::ext;
use jangada_files::FileStore;
use jangada_invariants::internal::{Fact, LockFact, Monitor};
use jangada_invariants::{Property, Violation};
use jangada_raft::{Entries, Index, Message, RequestVoteReply, RoleKind, ServerId, Time};

use super::chronicle::Chronicle;
use crate::runtime::clock::Clock;
use crate::runtime::panic::last_panic_message;
use crate::{Event, EventKind, MetricsSink, TraceEvent, TraceKind};

/// Keeps the latest events, calls the watchers, writes the trace and informs the monitor.
#[derive(Clone)]
pub struct Recorder {
    record: Rc<RefCell<Record>>,
    monitor: Option<Rc<RefCell<Monitor>>>,
    metrics: Option<Rc<dyn MetricsSink>>,
}

type Watcher<T> = Box<dyn FnMut(&T)>;
type CommandWatcher = Box<dyn FnMut(Index, &Bytes, &[u8], &FileStore)>;
type EntryWatcher = Box<dyn FnMut(Index, &Entries)>;
type FactWatcher = Box<dyn FnMut(Time, &Fact<'_>)>;

/// The mutable state that all clones of a recorder share.
struct Record {
    clock: Clock,
    events: VecDeque<Event>,
    watchers: Vec<Watcher<Event>>,
    trace: Option<Box<dyn Write>>,
    trace_watchers: Vec<Watcher<TraceEvent>>,
    fact_watcher: Option<FactWatcher>,
    command_watcher: Option<CommandWatcher>,
    entry_watcher: Option<EntryWatcher>,
    /// Whether applied commands and votes are recorded.
    records_commands: bool,
    /// The latest responses to vote requests, both granted and refused.
    votes: VecDeque<TraceEvent>,
    /// The first violation of each *property* (an invariant that is checked), oldest first.
    violations: Vec<(Time, Violation)>,
    /// Whether to drop violations that may be mere consequences of an earlier violation. This is
    /// set when the servers run a student's Raft, for `jangada exercise`.
    ignores_consequences: bool,
    /// The history of log entries and elections, which is built from the facts.
    chronicle: Chronicle,
    /// The latest lines of debug output that a student's Raft has printed in `jangada exercise`.
    output: VecDeque<(Time, ServerId, String)>,
}

/// A guard that an actor holds. If the actor panics, the guard records a violation, because nobody
/// else would notice the panic.
pub(crate) struct PanicGuard {
    server: ServerId,
    recorder: Recorder,
}

/// The maximum number of events, and of votes, that are kept. Older ones are dropped.
const MAX_EVENTS: usize = 10_000;
/// The maximum number of lines of debug output that are kept.
const MAX_OUTPUT_LINES: usize = 200;
/// The maximum number of characters that are kept of each line of debug output.
const MAX_OUTPUT_WIDTH: usize = 500;

impl Recorder {
    /// Returns the recorder with a sink for metrics.
    pub(crate) fn with_metrics(self, metrics: Option<Rc<dyn MetricsSink>>) -> Self {
        Self { metrics, ..self }
    }

    /// From now on, drops violations that may be mere consequences of an earlier violation.
    pub(crate) fn ignore_consequences(&self) {
        self.record.borrow_mut().ignores_consequences = true;
    }

    pub(crate) fn metrics(&self) -> Option<&dyn MetricsSink> {
        self.metrics.as_deref()
    }

    /// Returns the latest `count` events, oldest first.
    pub fn latest(&self, count: usize) -> Vec<Event> {
        let record = self.record.borrow();
        let skip = record.events.len().saturating_sub(count);
        record.events.iter().skip(skip).cloned().collect()
    }

    /// Calls `watcher` with every event from now on.
    ///
    /// # Panics
    /// Recording an event panics if the watcher itself uses the recorder or the sandbox, because
    /// both are busy until the watcher returns. The watcher may spawn a task that uses them.
    pub fn watch(&self, watcher: impl FnMut(&Event) + 'static) {
        self.record.borrow_mut().watchers.push(Box::new(watcher));
    }

    /// Calls `watcher` with every line of the trace from now on, whether or not it is written.
    ///
    /// # Panics
    /// If the watcher itself uses the recorder or the sandbox. See [`watch`](Self::watch).
    pub fn watch_trace(&self, watcher: impl FnMut(&TraceEvent) + 'static) {
        self.record.borrow_mut().trace_watchers.push(Box::new(watcher));
    }

    /// Passes a command that was just applied at index `at` to the watcher of commands, if there is
    /// one, along with the response and the resulting store.
    pub(crate) fn report_command(
        &self,
        at: Index,
        command: &Bytes,
        answer: &[u8],
        store: &FileStore,
    ) {
        if let Some(watcher) = &mut self.record.borrow_mut().command_watcher {
            watcher(at, command, answer, store);
        }
    }

    /// Passes committed entries, which begin at index `first`, to the watcher of entries, if there
    /// is one.
    pub(crate) fn report_committed(&self, first: Index, entries: &Entries) {
        if let Some(watcher) = &mut self.record.borrow_mut().entry_watcher {
            watcher(first, entries);
        }
    }

    /// Records the response to a vote request, if votes are recorded. Granted pre-votes are left
    /// out: without a quorum they repeat endlessly, and they explain nothing.
    pub(crate) fn record_vote(&self, from: ServerId, to: ServerId, reply: &RequestVoteReply) {
        let record = &mut *self.record.borrow_mut();
        let is_granted_pre_vote = reply.pre_vote && reply.vote.is_ok();
        if !record.records_commands || is_granted_pre_vote {
            return;
        }

        if record.votes.len() == MAX_EVENTS {
            record.votes.pop_front();
        }
        // The vote is stored as a trace line, which needs a message number. Nothing refers to this
        // line by its number, so 0 will do.
        let sent = TraceKind::Sent { from, to, number: 0, message: Message::from(*reply) };
        record.votes.push_back(TraceEvent::new(record.clock.now(), sent));
    }

    /// Keeps the debug output that a student's Raft has printed on `server`.
    pub(crate) fn record_output(&self, server: ServerId, text: &str) {
        let Record { output, clock, .. } = &mut *self.record.borrow_mut();
        for line in text.lines() {
            output.push_back((clock.now(), server, line.chars().take(MAX_OUTPUT_WIDTH).collect()));
        }
        output.drain(..output.len().saturating_sub(MAX_OUTPUT_LINES));
    }

    /// Records a violation that the monitor cannot see.
    pub(crate) fn record_violation(&self, violation: Violation) {
        self.record.borrow_mut().add_violation(violation);
    }

    pub(crate) fn has_monitor(&self) -> bool {
        self.monitor.is_some()
    }

    /// Reports the rate of a server's clock to the monitor, which allows for it when it checks the
    /// TTLs of locks.
    pub(crate) fn report_clock_rate(&self, server: ServerId, rate: f64) {
        self.report_lock(&LockFact::ClockRate { server, rate });
    }

    /// Reports to the monitor that a server's clock has jumped forward.
    pub(crate) fn report_clock_jump(&self, by: Duration) {
        self.report_lock(&LockFact::ClockJump { by });
    }

    /// Reports to the monitor how much of a bounded resource a server uses.
    pub(crate) fn report_usage(
        &self,
        server: ServerId,
        what: &'static str,
        count: usize,
        limit: usize,
    ) {
        self.report(&Fact::ResourceUsage {
            server,
            what,
            count: count as u64,
            limit: limit as u64,
        });
    }

    /// Passes a fact to the watcher of facts, the chronicle and the monitor, and records any
    /// violation that the monitor finds.
    ///
    /// This is the slow path of `report`. It is never inlined, so that without a monitor the caller
    /// does no work for the fact.
    #[inline(never)]
    fn report_to_monitor(&self, fact: &Fact<'_>) {
        if let Record { fact_watcher: Some(watcher), clock, .. } = &mut *self.record.borrow_mut() {
            watcher(clock.now(), fact);
        }
        self.record.borrow_mut().chronicle.observe(fact);

        if let Some(monitor) = &self.monitor
            && let Err(violation) = monitor.borrow_mut().observe(fact)
        {
            let record = &mut *self.record.borrow_mut();
            // The monitor drops a fact that violates an invariant. Its picture of the cluster is
            // then incomplete, so it may report further violations that are not real. A student's
            // Raft must not be blamed for those. Two leaders in one term (`ElectionSafety`),
            // however, are always a real violation.
            //
            // A violation of `Figure2` does not count as an earlier one. It comes from the separate
            // check of a student's steps against figure 2 of the Raft paper, so the monitor has
            // dropped no fact for it.
            let has_earlier_violation =
                record.violations.iter().any(|(_, earlier)| earlier.property != Property::Figure2);
            let may_be_consequence = record.ignores_consequences
                && violation.property != Property::ElectionSafety
                && has_earlier_violation;
            if !may_be_consequence {
                record.add_violation(violation);
            }
        }
    }

    /// Returns a guard for an actor, which records its panic as a violation.
    pub(crate) fn panic_guard(&self, server: ServerId) -> PanicGuard {
        PanicGuard { server, recorder: self.clone() }
    }

    /// Returns whether applied commands and votes are recorded.
    pub(crate) fn records_commands(&self) -> bool {
        self.record.borrow().records_commands
    }

    /// Adds the line that `line` builds to the trace. Does nothing if the trace is neither written
    /// nor watched.
    #[inline]
    pub(crate) fn trace(&self, line: impl FnOnce() -> TraceKind) {
        let record = &mut *self.record.borrow_mut();
        // Check for a trace first, because reading the clock takes longer than everything else
        // here.
        if record.has_trace() {
            let now = record.clock.now();
            record.trace(&TraceEvent::new(now, line()));
        }
    }
}

/// The methods of [`Recorder`] that only jangada's own crates use. They are not a stable API.
#[ext(RecorderExt)]
pub impl Recorder {
    /// Creates a recorder that has no events and no watchers yet. If `records_commands` is set,
    /// applied commands and votes are recorded too. The trace is written to `trace`, if given.
    fn new(
        clock: Clock,
        records_commands: bool,
        trace: Option<Box<dyn Write>>,
        monitor: Option<Monitor>,
    ) -> Self {
        let record = Record {
            clock,
            events: VecDeque::new(),
            watchers: Vec::new(),
            ignores_consequences: false,
            trace,
            trace_watchers: Vec::new(),
            fact_watcher: None,
            command_watcher: None,
            entry_watcher: None,
            records_commands,
            votes: VecDeque::new(),
            violations: Vec::new(),
            chronicle: Chronicle::default(),
            output: VecDeque::new(),
        };
        Self {
            record: Rc::new(RefCell::new(record)),
            monitor: monitor.map(|monitor| Rc::new(RefCell::new(monitor))),
            metrics: None,
        }
    }

    /// Calls `watcher` with every fact that is reported to the monitor from now on. Replaces any
    /// earlier watcher of facts.
    ///
    /// # Panics
    /// If the watcher itself uses the recorder or the sandbox. See [`watch`](Recorder::watch).
    fn watch_facts(&self, watcher: impl FnMut(Time, &Fact<'_>) + 'static) {
        self.record.borrow_mut().fact_watcher = Some(Box::new(watcher));
    }

    /// Calls `watcher` with every command that a monitored server applies from now on, along with
    /// the response and the resulting store. Replaces any earlier watcher of commands.
    ///
    /// # Panics
    /// If the watcher itself uses the recorder or the sandbox. See [`watch`](Recorder::watch).
    fn watch_commands(&self, watcher: impl FnMut(Index, &Bytes, &[u8], &FileStore) + 'static) {
        self.record.borrow_mut().command_watcher = Some(Box::new(watcher));
    }

    /// Calls `watcher` with every batch of committed entries that a server passes to its state
    /// machine from now on, along with the index of the first entry. Replaces any earlier watcher
    /// of entries.
    ///
    /// # Panics
    /// If the watcher itself uses the recorder or the sandbox. See [`watch`](Recorder::watch).
    fn watch_committed(&self, watcher: impl FnMut(Index, &Entries) + 'static) {
        self.record.borrow_mut().entry_watcher = Some(Box::new(watcher));
    }

    /// Returns the clock that times the events.
    fn clock(&self) -> Clock {
        self.record.borrow().clock
    }

    /// Records that an event happens now.
    fn record(&self, kind: EventKind) {
        // If the event shows that a server has lost data, the monitor must learn of that too.
        let lost = match kind.server_with_loss() {
            Some(server) if self.has_monitor() => Some((server, kind.to_string())),
            _ => None,
        };
        self.record.borrow_mut().add(kind);
        if let Some((server, how)) = lost {
            self.report(&Fact::Lost { server, how: &how });
        }
    }

    /// Returns the latest lines that a student's Raft has printed, oldest first, each with its time
    /// and its server.
    fn output(&self) -> Vec<(Time, ServerId, String)> {
        self.record.borrow().output.iter().cloned().collect()
    }

    /// Returns the latest responses to vote requests, both granted and refused, oldest first.
    fn votes(&self) -> Vec<TraceEvent> {
        self.record.borrow().votes.iter().cloned().collect()
    }

    /// Reports a fact to the monitor, if there is one.
    #[inline]
    fn report(&self, fact: &Fact<'_>) {
        if self.monitor.is_some() {
            self.report_to_monitor(fact);
        }
    }

    /// Reports a fact about locks to the monitor, if there is one.
    fn report_lock(&self, fact: &LockFact<'_>) {
        if let Some(monitor) = &self.monitor
            && let Err(violation) = monitor.borrow_mut().observe_lock(self.clock().now(), fact)
        {
            self.record.borrow_mut().add_violation(violation);
        }
    }

    /// Returns the first violation of an invariant.
    fn violation(&self) -> Option<Violation> {
        self.record.borrow().violations.first().map(|(_, violation)| violation.clone())
    }

    /// Returns the first violation of each property, oldest first. The later ones may follow from
    /// the first.
    fn violations(&self) -> Vec<Violation> {
        self.timed_violations().into_iter().map(|(_, violation)| violation).collect()
    }

    /// Returns the [violations](Self::violations), with the time of each.
    fn timed_violations(&self) -> Vec<(Time, Violation)> {
        self.record.borrow().violations.clone()
    }

    /// Calls `look` with the history of entries and elections. Returns `None` if there is no
    /// monitor.
    fn chronicle<T>(&self, look: impl FnOnce(&Chronicle) -> T) -> Option<T> {
        self.has_monitor().then(|| look(&self.record.borrow().chronicle))
    }
}

impl Record {
    /// Writes an event to the trace, passes it to the watchers, and keeps it.
    fn add(&mut self, kind: EventKind) {
        let event = Event { at: self.clock.now(), kind };
        if self.has_trace() {
            self.trace(&TraceEvent::from(&event));
        }
        for watcher in &mut self.watchers {
            watcher(&event);
        }

        if self.events.len() == MAX_EVENTS {
            let position = self.position_to_evict(&event);
            self.events.remove(position);
        }
        self.events.push_back(event);
    }

    /// Returns the position in `events` of the event to drop, in order to make room for `new`.
    ///
    /// Routine events are dropped first, so that the events which show how an outage began, and who
    /// leads, are kept. The order of preference is:
    ///
    /// 1. If `new` is a pre-vote or a snapshot, the previous event like it. Pre-votes repeat for as
    ///    long as there is no quorum, and a busy server takes snapshots all day.
    /// 2. The oldest applied command.
    /// 3. The oldest event.
    fn position_to_evict(&self, new: &Event) -> usize {
        let similar = match new.kind {
            EventKind::Became { role: RoleKind::PreCandidate, .. } => {
                self.events.iter().rposition(|old| old.kind == new.kind)
            }
            EventKind::Snapshotted { server, .. } => self.events.iter().rposition(
                |old| matches!(old.kind, EventKind::Snapshotted { server: id, .. } if id == server),
            ),
            _ => None,
        };
        let is_command = |old: &Event| matches!(old.kind, EventKind::Applied { .. });
        similar.or_else(|| self.events.iter().position(is_command)).unwrap_or(0)
    }

    /// Keeps a violation, unless its property has been violated before. Only the first violation of
    /// the run also becomes an event.
    fn add_violation(&mut self, violation: Violation) {
        if self.violations.iter().any(|(_, known)| known.property == violation.property) {
            return;
        }
        self.violations.push((self.clock.now(), violation.clone()));
        if self.violations.len() == 1 {
            self.add(EventKind::Violated(violation));
        }
    }

    /// Returns whether the trace is written or watched.
    fn has_trace(&self) -> bool {
        self.trace.is_some() || !self.trace_watchers.is_empty()
    }

    fn trace(&mut self, event: &TraceEvent) {
        for watcher in &mut self.trace_watchers {
            watcher(event);
        }
        if let Some(trace) = &mut self.trace
            && let Err(error) = writeln!(trace, "{event}")
        {
            // No finding: a trace has no data of users.
            log::error!("cannot write the trace, so it will be incomplete: {error}");
            self.trace = None;
        }
    }
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        // If the actor panicked while it was recording something, the record may still be borrowed.
        // Such a panic cannot be recorded.
        if std::thread::panicking()
            && let Ok(mut record) = self.recorder.record.try_borrow_mut()
        {
            let text = format!("{} panicked: {}", self.server, last_panic_message());
            record.add_violation(Violation { property: Property::Assertion, text });
        }
    }
}

#[cfg(test)]
mod tests {
    use jangada_raft::{Position, RoleChangeReason, Term};
    use jangada_storage::StorageError;

    use super::*;
    use crate::runtime::clock::ClockExt;

    #[test]
    fn loss_without_a_fault_of_the_disk_is_a_violation() {
        let server = ServerId(1);
        let monitor = Monitor::new([server]);
        let recorder = Recorder::new(Clock::start(), false, None, Some(monitor));
        let error = StorageError::Backlog { bytes: 2, limit: 1 };
        recorder.record(EventKind::Failed { server, error });
        assert_eq!(recorder.violation(), None);
        recorder.record(EventKind::Diverged { server, index: Index(7) });
        let violation = recorder.violation().expect("a violation");
        assert_eq!(violation.property, Property::StableStorage);
    }

    /// Somebody may ask hours later why there is no leader.
    #[test]
    fn repeated_events_do_not_evict_older_ones() {
        let server = ServerId(3);
        let stands = |why| {
            let role = RoleKind::PreCandidate;
            let term = Term(1);
            EventKind::Became { server, role, term, leader: None, why }
        };
        let takes_snapshot = |index| {
            let last_included = Position::new(Term(1), Index(index));
            EventKind::Snapshotted { server, last_included }
        };
        let stands_again = |_: u64| stands(RoleChangeReason::ElectionTimeout);
        let applies = |index| {
            let command = "append notes.txt +1 B".to_owned();
            EventKind::Applied { server, index: Index(index), command }
        };
        let events: [&dyn Fn(u64) -> EventKind; 3] = [&stands_again, &takes_snapshot, &applies];
        for repeated in events {
            let recorder = Recorder::new(Clock::start(), false, None, None);
            recorder.record(stands(RoleChangeReason::LeaderEnded));
            for index in 1..=2 * MAX_EVENTS as u64 {
                recorder.record(repeated(index));
            }
            let events = recorder.latest(usize::MAX);
            let oldest = &stands(RoleChangeReason::LeaderEnded);
            assert_eq!((events.len(), &events[0].kind), (MAX_EVENTS, oldest));
            // Nor do they evict the latest command.
            recorder.record(applies(0));
            recorder.record(repeated(1));
            assert_eq!(recorder.latest(2)[0].kind, applies(0));
        }
    }
}
