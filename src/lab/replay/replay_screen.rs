//! Going back in time repeats steps whose output the user has already seen. [`ReplayScreen`] stands
//! in front of the real screen, and hides that output.

use std::cell::Cell;
use std::rc::Rc;

use jangada_script::Step;

use super::trace_sink::{ReplayOutput, TraceSink};
use crate::run::{Progress, Screen, Table};

/// A wrapper around a screen, which drops all output while it is hidden. While the user steps
/// through the run, it queues the output in order with the lines of the trace.
pub(super) struct ReplayScreen {
    screen: Rc<dyn Screen>,
    trace_sink: TraceSink,
    visible: Cell<bool>,
    /// Whether events are shown, too.
    events: Cell<bool>,
}

impl ReplayScreen {
    /// Creates a hidden screen in front of another one, in a run with this trace sink.
    pub(super) fn new(screen: Rc<dyn Screen>, trace_sink: TraceSink) -> Self {
        Self { screen, trace_sink, visible: Cell::new(false), events: Cell::new(true) }
    }

    pub(super) fn set_visible(&self, visible: bool) {
        self.visible.set(visible);
    }

    /// Sets whether events are shown, or only the results of statements.
    pub(super) fn show_events(&self, shown: bool) {
        self.events.set(shown);
    }

    pub(super) fn shows_events(&self) -> bool {
        self.visible.get() && self.events.get()
    }

    fn show(&self, show: impl FnOnce(&dyn Screen) + 'static) {
        if !self.visible.get() {
            return;
        }
        if self.trace_sink.is_queueing() {
            self.trace_sink.push(ReplayOutput::Screen(Box::new(show)));
        } else {
            show(&*self.screen);
        }
    }
}

impl Screen for ReplayScreen {
    fn print(&self, text: &str) {
        let text = text.to_owned();
        self.show(move |screen| screen.print(&text));
    }

    fn info(&self, text: &str) {
        let text = text.to_owned();
        self.show(move |screen| screen.info(&text));
    }

    fn table(&self, table: &Table) {
        let table = table.clone();
        self.show(move |screen| screen.table(&table));
    }

    fn content(&self, bytes: &[u8]) {
        let bytes = bytes.to_vec();
        self.show(move |screen| screen.content(&bytes));
    }

    /// Shows progress at once. If it were queued, the transfer would be over before it is shown.
    fn progress(&self, progress: Option<&Progress>) {
        if self.visible.get() {
            self.screen.progress(progress);
        }
    }

    fn watch(&self) -> bool {
        self.visible.get() && self.screen.watch()
    }

    fn step(&self, step: &Step) {
        let step = step.clone();
        self.show(move |screen| screen.step(&step));
    }
}
