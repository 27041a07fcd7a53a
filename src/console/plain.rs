//! Prints the results of a scenario where there is no prompt, as in `jangada run`. The tables are
//! those of the console, in plain text.

use std::cell::{Cell, RefCell};
use std::io::Write;

use jangada_files::escape_control;
use jangada_lab::run::{Screen, Table};
use jangada_script::Step;

use super::paint::Paint;
use super::render::{self, COLUMNS};

/// Writes results as plain text, without live notices or progress.
pub struct PlainScreen<W> {
    out: RefCell<W>,
    /// Whether to write every line of a scenario and its outcome, too.
    verbose: bool,
    /// Whether the last output was file content that did not end with a newline.
    is_mid_line: Cell<bool>,
}

impl<W: Write> PlainScreen<W> {
    /// Creates a screen that writes to `out`. It writes only the output that commands such as
    /// `status` ask for. With `verbose`, it also writes every line of a scenario and its outcome.
    pub fn new(out: W, verbose: bool) -> Self {
        Self { out: RefCell::new(out), verbose, is_mid_line: Cell::new(false) }
    }

    fn write(&self, bytes: &[u8]) {
        let out = &mut *self.out.borrow_mut();
        // A failed write is ignored, because a scenario's result does not depend on its output.
        let _ = out.write_all(bytes).and_then(|()| out.flush());
    }

    /// Writes text as complete lines, and adds a final newline if it is missing.
    fn show(&self, text: &str) {
        let was_mid_line = self.is_mid_line.replace(false);
        let before = if was_mid_line { "\n" } else { "" };
        let after = if text.ends_with('\n') { "" } else { "\n" };
        self.write(format!("{before}{}{after}", escape_control(text)).as_bytes());
    }
}

impl<W: Write> Screen for PlainScreen<W> {
    fn print(&self, text: &str) {
        self.show(text);
    }

    fn info(&self, text: &str) {
        if self.verbose {
            self.show(&format!("      {text}"));
        }
    }

    fn table(&self, table: &Table) {
        self.show(&render::text(table, COLUMNS, Paint::PLAIN));
    }

    fn content(&self, bytes: &[u8]) {
        if let Some(last) = bytes.last() {
            self.write(bytes);
            self.is_mid_line.set(*last != b'\n');
        }
    }

    fn step(&self, step: &Step) {
        for line in step.comment.lines() {
            self.info(line);
        }
        if self.verbose {
            self.show(&format!("{:>4}  {}", step.number, step.text.trim_end()));
        }
    }
}
