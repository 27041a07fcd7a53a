//! Processes the trace of a run while it is written: for its fingerprint, and for stepping through
//! it message by message.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::rc::Rc;

use jangada_raft::{MessageLine, Seconds};
use jangada_why::TraceItem;

use super::fingerprint::{Fingerprint, TraceCheckpoints};
use crate::run::Screen;

/// The trace of a run, shared by its writer and its readers.
#[derive(Clone)]
pub(super) struct TraceSink(Rc<RefCell<SinkState>>);

#[derive(Default)]
struct SinkState {
    line: Vec<u8>,
    trace: Fingerprint,
    /// The checkpoints that the trace is compared with.
    checkpoints: Option<Rc<RefCell<TraceCheckpoints>>>,
    /// The texts of sent messages by their numbers; the oldest are dropped.
    sent: BTreeMap<u64, String>,
    /// The output that was not taken yet, while someone steps through the run.
    queue: Option<VecDeque<ReplayOutput>>,
    /// Called at once with everything.
    listener: Option<TraceListener>,
}

/// Called with every item of a trace. It must not call into the run.
pub(crate) type TraceListener = Box<dyn FnMut(TraceItem<'_>)>;

/// Shows something on a screen.
pub(crate) type Show = Box<dyn FnOnce(&dyn Screen)>;

/// An item for someone who steps through a run: a line of the trace for people, or the result of a
/// step.
#[doc(hidden)]
pub enum ReplayOutput {
    Delivered(String),
    Lost(String),
    /// An event that is neither about a message nor about an order.
    Event(String),
    Screen(Show),
}

/// The most messages whose texts are kept.
const MAX_SENT: usize = 16_384;
/// The most items in the queue; further ones are dropped.
const MAX_QUEUED: usize = 1 << 20;

impl TraceSink {
    pub(super) fn new(
        checkpoints: Option<Rc<RefCell<TraceCheckpoints>>>,
        listener: Option<TraceListener>,
    ) -> Self {
        Self(Rc::new(RefCell::new(SinkState { checkpoints, listener, ..SinkState::default() })))
    }

    /// Tells the listener that this step begins.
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
        std::mem::replace(&mut self.0.borrow_mut().queue, queue)
    }

    pub(super) fn is_queueing(&self) -> bool {
        self.0.borrow().queue.is_some()
    }

    /// Queues an item, if output is queued.
    pub(super) fn push(&self, item: ReplayOutput) {
        self.0.borrow_mut().push(item);
    }

    pub(super) fn take(&self) -> Option<ReplayOutput> {
        self.0.borrow_mut().queue.as_mut()?.pop_front()
    }

    pub(super) fn waiting(&self, kind: fn(&ReplayOutput) -> bool) -> usize {
        let state = self.0.borrow();
        state.queue.iter().flatten().filter(|item| kind(item)).count()
    }
}

impl SinkState {
    fn end_line(&mut self) {
        self.trace.add(&self.line);
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.borrow_mut().pass(self.trace);
        }
        // Nobody steps through a run that is done for its outcome alone.
        if self.listener.is_none() && self.checkpoints.is_none() && self.queue.is_none() {
            return self.line.clear();
        }
        let line = String::from_utf8_lossy(&self.line).into_owned();
        self.line.clear();
        if let Some(listener) = &mut self.listener {
            return listener(TraceItem::Line(&line));
        }
        let Some((at, rest)) = line.split_once(' ') else { return };
        let Some(at) = Seconds::parse(at) else { return };
        match MessageLine::parse(rest) {
            Some(MessageLine { kind: "->", number, text, .. }) => {
                self.sent.insert(number, text.to_owned());
                if self.sent.len() > MAX_SENT {
                    self.sent.pop_first();
                }
            }
            Some(MessageLine { kind: "<-", from, to, number, .. }) => {
                let text = self.sent.get(&number).map_or("again", String::as_str);
                let line = format!("{at:>8} s  {from} -> {to}  {text}");
                self.push(ReplayOutput::Delivered(line));
            }
            Some(MessageLine { from, to, number, text: why, .. }) => {
                let text = self.sent.get(&number).map_or("again", String::as_str);
                let line = format!("{at:>8} s  {from} -x {to}  {text}: lost, {why}");
                self.push(ReplayOutput::Lost(line));
            }
            None if rest.starts_with("order") => {}
            None => self.push(ReplayOutput::Event(format!("{at:>8} s  {rest}"))),
        }
    }

    fn push(&mut self, line: ReplayOutput) {
        if let Some(queue) = &mut self.queue
            && queue.len() < MAX_QUEUED
        {
            queue.push_back(line);
        }
    }
}

impl Write for TraceSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let state = &mut *self.0.borrow_mut();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            match part.split_last() {
                Some((b'\n', end)) => {
                    state.line.extend_from_slice(end);
                    state.end_line();
                }
                _ => state.line.extend_from_slice(part),
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_message_when_it_arrives() {
        let mut trace_sink = TraceSink::new(None, None);
        trace_sink.replace_queue(Some(VecDeque::new()));
        let trace = "0.150000 S1 -> S2 #1 RequestVote term=1\n\
                     0.150000 S1 -x S3 #2 cut\n\
                     0.151000 S2 <- S1 #1\n\
                     0.152000 order: crash 1\n\
                     0.152000 S1 crashed\n";
        for byte in trace.bytes() {
            trace_sink.write_all(&[byte]).unwrap();
        }
        let lost = "   0.150 s  S1 -x S3  again: lost, cut";
        assert!(matches!(trace_sink.take(), Some(ReplayOutput::Lost(line)) if line == lost));
        let arrived = "   0.151 s  S1 -> S2  RequestVote term=1";
        assert!(
            matches!(trace_sink.take(), Some(ReplayOutput::Delivered(line)) if line == arrived)
        );
        let event = "   0.152 s  S1 crashed";
        assert!(matches!(trace_sink.take(), Some(ReplayOutput::Event(line)) if line == event));
        assert!(trace_sink.take().is_none());
        let mut whole = Fingerprint::default();
        trace.lines().for_each(|line| whole.add(line.as_bytes()));
        assert_eq!(trace_sink.fingerprint(), whole);
    }
}
