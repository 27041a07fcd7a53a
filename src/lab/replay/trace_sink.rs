//! A [`TraceSink`] receives the trace of a replay, which lists its messages and events, line by
//! line. The sink has three uses:
//!
//! - It computes a running hash of the trace, the *fingerprint*, and compares it with *checkpoints*
//!   from earlier runs. That verifies that a replay is identical to the original run.
//! - It queues readable lines for *stepping*, in which the user goes through the run message by
//!   message. (A *step*, in contrast, is one command of the run.)
//! - Instead of both, it can pass the trace to a *listener*, with which the command `why` analyzes
//!   a run.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::rc::Rc;

use jangada_engine::{TraceEvent, TraceKind};
use jangada_raft::Message;
use jangada_why::internal::TraceItem;

use super::fingerprint::{Fingerprint, TraceCheckpoints};
use crate::run::Screen;

/// The trace of a run, shared by its writer and its readers.
#[derive(Clone)]
pub(super) struct TraceSink(Rc<RefCell<SinkState>>);

#[derive(Default)]
struct SinkState {
    /// The text of the latest line. The buffer is reused, to save allocations.
    line: String,
    trace: Fingerprint,
    /// The checkpoints that the trace is compared with.
    checkpoints: Option<Rc<RefCell<TraceCheckpoints>>>,
    /// The latest `MAX_SENT` messages that were sent, by their numbers.
    sent: BTreeMap<u64, Message>,
    /// The output that the user has not seen yet. It is `None` unless output is being queued for
    /// stepping.
    queue: Option<VecDeque<ReplayOutput>>,
    /// Whether the user is not stepping now, but may want to step through these trace lines
    /// afterwards. Only the lines are then queued, and the results of steps are shown at once.
    is_only_collecting: bool,
    /// If set, receives every item at once, and no line is hashed or queued.
    listener: Option<TraceListener>,
}

/// Called with every item of a trace. It must not call into the run.
pub(crate) type TraceListener = Box<dyn FnMut(TraceItem<'_>)>;

/// Shows something on a screen.
pub(crate) type Show = Box<dyn FnOnce(&dyn Screen)>;

/// An item of output for a user who steps through a run: a readable trace line, or the result of a
/// step.
pub enum ReplayOutput {
    /// A line that says that a message has arrived.
    Delivered(String),
    /// A line that says that a message was lost.
    Lost(String),
    /// An event that is neither about a message nor about an order.
    Event(String),
    /// The result of a step, as a function that shows it.
    Screen(Show),
}

/// The maximum number of sent messages that are remembered.
const MAX_SENT: usize = 16_384;
/// The maximum number of items in the queue. Further items are dropped.
const MAX_QUEUED: usize = 1 << 20;

impl TraceSink {
    pub(super) fn new(
        checkpoints: Option<Rc<RefCell<TraceCheckpoints>>>,
        listener: Option<TraceListener>,
    ) -> Self {
        Self(Rc::new(RefCell::new(SinkState { checkpoints, listener, ..SinkState::default() })))
    }

    pub(super) fn add(&self, line: &TraceEvent) {
        self.0.borrow_mut().add(line);
    }

    /// Tells the listener, if there is one, that the step with this index begins.
    pub(super) fn begin(&self, step: usize) {
        if let Some(listener) = &mut self.0.borrow_mut().listener {
            listener(TraceItem::Step(step));
        }
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        self.0.borrow().trace
    }

    /// Replaces the queue; `None` ends queueing. Returns the previous queue, if there was one.
    pub(super) fn replace_queue(
        &self,
        queue: Option<VecDeque<ReplayOutput>>,
    ) -> Option<VecDeque<ReplayOutput>> {
        let state = &mut *self.0.borrow_mut();
        state.is_only_collecting = false;
        std::mem::replace(&mut state.queue, queue)
    }

    /// Starts a queue that collects only trace lines, until `replace_queue` is called.
    pub(super) fn keep_lines(&self) {
        let state = &mut *self.0.borrow_mut();
        state.queue = Some(VecDeque::new());
        state.is_only_collecting = true;
    }

    /// Returns whether the results of steps must be queued instead of shown at once.
    pub(super) fn is_queueing(&self) -> bool {
        let state = self.0.borrow();
        state.queue.is_some() && !state.is_only_collecting
    }

    /// Queues an item, if output is queued.
    pub(super) fn push(&self, item: ReplayOutput) {
        self.0.borrow_mut().push(item);
    }

    /// Removes and returns the oldest queued item.
    pub(super) fn take(&self) -> Option<ReplayOutput> {
        self.0.borrow_mut().queue.as_mut()?.pop_front()
    }

    /// Counts the queued items of this kind.
    pub(super) fn waiting(&self, kind: fn(&ReplayOutput) -> bool) -> usize {
        let state = self.0.borrow();
        state.queue.iter().flatten().filter(|item| kind(item)).count()
    }

    /// Returns a function that counts the queued items of this kind. It examines each item only
    /// once, so the queue must only grow while the function is in use.
    pub(super) fn counter(&self, kind: fn(&ReplayOutput) -> bool) -> impl Fn() -> usize {
        let examined = Cell::new(0);
        let found = Cell::new(0);
        move || {
            if let Some(queue) = &self.0.borrow().queue {
                let first_new = examined.get().min(queue.len());
                examined.set(queue.len());
                let newly_found = queue.range(first_new..).filter(|item| kind(item)).count();
                found.set(found.get() + newly_found);
            }
            found.get()
        }
    }
}

impl SinkState {
    fn add(&mut self, line: &TraceEvent) {
        if let Some(listener) = &mut self.listener {
            // The hash of a run with a listener is never used, so save the time to format and hash
            // the line.
            self.trace.lines += 1;
            return listener(TraceItem::Line(line));
        }

        // Add the line to the fingerprint, and compare that with the checkpoints of earlier runs.
        self.line.clear();
        write!(self.line, "{line}").expect("invariant: a string takes any text");
        self.trace.add(self.line.as_bytes());
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.borrow_mut().pass(self.trace);
        }

        // The rest is for stepping. A run without checkpoints is only run for its outcome, so
        // nobody will start to step through it.
        if self.checkpoints.is_none() && self.queue.is_none() {
            return;
        }

        // Remember each sent message, because the later line about its delivery or loss has only
        // its number. Do so even without a queue, because stepping may start while the message is
        // in flight.
        if let TraceKind::Sent { number, message, .. } = &line.kind {
            self.sent.insert(*number, *message);
            if self.sent.len() > MAX_SENT {
                self.sent.pop_first();
            }
            return;
        }
        if self.queue.is_none() {
            return;
        }

        // Queue the line in readable form.
        let at = line.at;
        // If the message is no longer remembered, the word "again" takes the place of its text.
        let describe_message =
            |number| self.sent.get(number).map_or("again".to_owned(), Message::to_string);
        let output = match &line.kind {
            TraceKind::OrderIssued { .. } | TraceKind::OrderRefused { .. } => return,
            TraceKind::Delivered { from, to, number, .. } => ReplayOutput::Delivered(format!(
                "{at:>8} s  {from} -> {to}  {}",
                describe_message(number)
            )),
            TraceKind::Lost { from, to, number, why, .. } => {
                let text = describe_message(number);
                ReplayOutput::Lost(format!("{at:>8} s  {from} -x {to}  {text}: lost, {why}"))
            }
            kind => ReplayOutput::Event(format!("{at:>8} s  {kind}")),
        };
        self.push(output);
    }

    fn push(&mut self, line: ReplayOutput) {
        if let Some(queue) = &mut self.queue
            && queue.len() < MAX_QUEUED
        {
            queue.push_back(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_message_when_it_arrives() {
        let trace_sink = TraceSink::new(None, None);
        trace_sink.replace_queue(Some(VecDeque::new()));
        let trace = "0.150000 S1 -> S2 #1 RequestVote term=1 last=0@0\n\
                     0.150000 S1 -x S3 #2 cut\n\
                     0.151000 S2 <- S1 #1\n\
                     0.152000 order: crash 1\n\
                     0.152000 S1 crashed\n";
        for line in trace.lines() {
            trace_sink.add(&line.parse().unwrap());
        }
        let lost = "   0.150 s  S1 -x S3  again: lost, cut";
        assert!(matches!(trace_sink.take(), Some(ReplayOutput::Lost(line)) if line == lost));
        let arrived = "   0.151 s  S1 -> S2  RequestVote term=1 last=0@0";
        assert!(
            matches!(trace_sink.take(), Some(ReplayOutput::Delivered(line)) if line == arrived)
        );
        let event = "   0.152 s  S1 crashed";
        assert!(matches!(trace_sink.take(), Some(ReplayOutput::Event(line)) if line == event));
        assert!(trace_sink.take().is_none());
        let mut whole = Fingerprint::default();
        for line in trace.lines() {
            whole.add(line.as_bytes());
        }
        assert_eq!(trace_sink.fingerprint(), whole);
    }
}
