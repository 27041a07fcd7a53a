//! Collects the output of a session in memory where there is no terminal, as for the prompt on the
//! page of `jangada web`.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use jangada_files::escape_control;
use jangada_lab::run::{Failure, Screen, Table};
use jangada_script::Step;
use jangada_script::internal::pluralize;

use super::{RealTime, SessionScreen};
use crate::notices::Notice;
use crate::paint::Paint;
use crate::render;
use crate::render::COLUMNS;

/// The most bytes of output that are kept between two calls of `take`. Further output is only
/// counted.
const MAX_BYTES: usize = 256 << 10;

/// Collects what a terminal would show, without colours.
pub struct Transcript {
    lines: RefCell<Vec<(LineKind, String)>>,
    /// The size of the output since the last `take`, including any that exceeded the limit.
    bytes: Cell<usize>,
    /// File content that is not in `lines` yet. It stays as bytes, because it may end in the middle
    /// of a UTF-8 character.
    content: RefCell<Vec<u8>>,
    columns: Cell<usize>,
    /// Whether notices about events in the cluster are collected.
    watching: Cell<bool>,
    /// Replaces Ctrl-C: it returns `true` to interrupt the running line.
    must_stop: Box<dyn Fn() -> bool>,
}

/// What a part of the output is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LineKind {
    /// The output of a statement.
    Result,
    /// Something that has happened in the cluster, such as an election.
    Notice,
    /// A line of a scenario, as it begins.
    Step,
    /// The reason why a line has failed.
    Error,
}

impl Transcript {
    /// Creates an empty transcript. `must_stop` replaces Ctrl-C: it is called after every virtual
    /// second, and interrupts the line by returning `true`.
    pub fn new(must_stop: impl Fn() -> bool + 'static) -> Self {
        Self {
            lines: RefCell::default(),
            bytes: Cell::new(0),
            content: RefCell::default(),
            columns: Cell::new(COLUMNS),
            watching: Cell::new(true),
            must_stop: Box::new(must_stop),
        }
    }

    /// Sets how wide tables may be.
    pub fn set_columns(&self, columns: Option<usize>) {
        self.columns.set(columns.unwrap_or(COLUMNS));
    }

    /// Takes the output collected since the last call. One item may have several lines.
    pub fn take(&self) -> Vec<(LineKind, String)> {
        self.end_content();
        let mut lines = self.lines.take();
        let left_out = self.bytes.take().saturating_sub(MAX_BYTES);
        if left_out > 0 {
            let more = pluralize(left_out, "more byte");
            lines.push((LineKind::Notice, format!("... and at least {more}, not shown")));
        }
        lines
    }

    /// Appends text of this kind, unless the size limit has been reached.
    pub fn add(&self, kind: LineKind, text: &str) {
        self.end_content();
        let is_within_limit = self.count_bytes(text.len());
        if is_within_limit {
            let text = escape_control(text.trim_end_matches('\n')).into_owned();
            self.lines.borrow_mut().push((kind, text));
        }
    }

    /// Adds `bytes` to the size of the output, and returns whether it is still within the limit.
    fn count_bytes(&self, bytes: usize) -> bool {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        self.bytes.get() <= MAX_BYTES
    }

    /// Moves the buffered file content into `lines`.
    fn end_content(&self) {
        let content = self.content.take();
        if !content.is_empty() {
            let text = String::from_utf8_lossy(&content);
            let text = escape_control(text.trim_end_matches('\n')).into_owned();
            self.lines.borrow_mut().push((LineKind::Result, text));
        }
    }
}

impl Screen for Transcript {
    fn print(&self, text: &str) {
        self.show(&render::wrapped(text, self.columns.get()));
    }

    fn info(&self, text: &str) {
        self.show(text);
    }

    fn table(&self, table: &Table) {
        self.show(&render::text(table, self.columns.get(), Paint::PLAIN));
    }

    fn content(&self, bytes: &[u8]) {
        let room = MAX_BYTES.saturating_sub(self.bytes.get());
        self.count_bytes(bytes.len());
        self.content.borrow_mut().extend(bytes.iter().take(room));
    }

    fn watch(&self) -> bool {
        let watching = !self.watching.get();
        self.set_watching(watching);
        watching
    }

    fn step(&self, step: &Step) {
        self.add(LineKind::Step, &format!("{}{}", step.comment, step.text));
    }
}

impl SessionScreen for Transcript {
    fn is_terminal(&self) -> bool {
        false
    }

    fn show(&self, text: &str) {
        self.add(LineKind::Result, text);
    }

    fn output_paint(&self) -> Paint {
        Paint::PLAIN
    }

    fn notice_paint(&self) -> Paint {
        Paint::PLAIN
    }

    fn notice(&self, notice: Notice) {
        let (Notice::Command(text) | Notice::Other(text)) = notice;
        if self.watching.get() {
            self.add(LineKind::Notice, &text);
        }
    }

    fn set_watching(&self, watching: bool) -> bool {
        self.watching.replace(watching)
    }

    fn report_failure(&self, failure: &Failure) {
        self.add(LineKind::Error, &failure.to_string());
    }

    fn interrupted(&self, why: &str) {
        self.add(LineKind::Error, why);
    }
}

impl RealTime for Transcript {
    fn take_interrupt(&self) -> bool {
        (self.must_stop)()
    }

    fn pacer(&self, _: Option<f64>) -> Option<Box<dyn FnMut() -> Duration + '_>> {
        None
    }
}
