//! Going back in time repeats steps whose output the user has already seen. [`ReplayScreen`] stands
//! in front of the real screen, and hides that output.

use std::cell::Cell;
use std::rc::Rc;

use jangada_script::Step;

use super::trace_sink::{ReplayOutput, TraceSink};
use crate::run::{Progress, Screen, Table};

/// A wrapper around a screen. While `visible` is off, it drops all output. While the user steps
/// through the run message by message, it adds the output to the trace sink's queue, so that output
/// and messages appear in the order in which they happened.
pub(super) struct ReplayScreen {
    screen: Rc<dyn Screen>,
    trace_sink: TraceSink,
    visible: Cell<bool>,
    /// Whether the cluster's events are shown in addition to the results of statements.
    events: Cell<bool>,
}

impl ReplayScreen {
    /// Wraps `screen`. The output is hidden until `set_visible` is called.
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

    /// Drops, queues or immediately shows one piece of output, which `render` writes to a screen.
    fn show(&self, render: impl FnOnce(&dyn Screen) + 'static) {
        if !self.visible.get() {
            return;
        }
        if self.trace_sink.is_queueing() {
            self.trace_sink.push(ReplayOutput::Screen(Box::new(render)));
        } else {
            render(&*self.screen);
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
