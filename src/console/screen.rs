//! Writes the output of a console session to a terminal or a pipe. It keeps results, notices and
//! the progress bar from overwriting each other, or the line that is being typed.
//!
//! A *notice* is a line about an event in the cluster, such as an election. *Content* is the raw
//! bytes of a stored file, as `cat` prints them. Content arrives in pieces, and need not end with a
//! newline.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use indicatif::{ProgressBar, ProgressStyle};
use jangada_files::escape_control;
use jangada_lab::run::{Failure, Progress, Screen, Table};
use jangada_net::internal::lock;
use jangada_script::Step;

use super::notices::{Notice, NoticeSender};
use super::paint::{Color, Paint};
use super::render::{self, COLUMNS};

/// The console's screen: standard output and standard error, on a terminal or in a pipe.
pub(crate) struct Terminal {
    /// The colouring of standard output.
    output: Paint,
    /// The colouring of standard error.
    errors: Paint,
    /// Whether the session is interactive: both standard input and standard output are terminals.
    pub(super) terminal: bool,
    /// Whether the lines of a scenario are shown as they run.
    pub(super) echoes: bool,
    notice_sink: NoticeSink,
    bar: SharedProgressBar,
    /// The width of the terminal, in columns.
    columns: Cell<usize>,
    /// Whether a line is being executed, in which case no prompt is displayed.
    busy: Cell<bool>,
    /// Whether live notices are on.
    watching: Cell<bool>,
    content: Cell<ContentState>,
    /// The first error from writing to standard output. `end_line` returns it.
    write_error: RefCell<Option<io::Error>>,
}

/// Where notices about events in the cluster are printed.
pub(crate) enum NoticeSink {
    /// Above the line that is being typed.
    AbovePrompt(NoticeSender),
    /// To standard error, if they are switched on.
    Stderr,
    /// On standard output, with the results. This suits virtual time, where nothing happens while
    /// the user types.
    Inline,
}

/// The progress bar, if there is one. Notices are printed above it.
#[derive(Clone, Default)]
pub(crate) struct SharedProgressBar(Arc<Mutex<Option<ProgressBar>>>);

/// What the last output of a file's content has left on the screen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ContentState {
    /// No content was shown, or the content ended with a newline.
    Ended,
    /// The content did not end with a newline, so the cursor is in the middle of a line.
    Open,
    /// The content is binary and the output is a terminal, so the rest of it is suppressed.
    Hidden,
}

impl Terminal {
    /// Creates a screen. `output` and `errors` colour standard output and standard error.
    /// `terminal` says whether the session is interactive.
    pub(crate) fn new(
        output: Paint,
        errors: Paint,
        terminal: bool,
        notice_sink: NoticeSink,
        bar: SharedProgressBar,
    ) -> Self {
        // Notices are on by default, unless they would go to standard error.
        let watching = !matches!(notice_sink, NoticeSink::Stderr);
        Self {
            output,
            errors,
            terminal,
            echoes: true,
            notice_sink,
            bar,
            columns: Cell::new(COLUMNS),
            busy: Cell::new(false),
            watching: Cell::new(watching),
            content: Cell::new(ContentState::Ended),
            write_error: RefCell::new(None),
        }
    }

    /// Marks the start of a line's execution. `columns` is the width of the terminal, if known.
    pub(crate) fn begin_line(&self, columns: Option<usize>) {
        self.busy.set(true);
        self.columns.set(columns.unwrap_or(COLUMNS));
    }

    /// Marks the end of a line's execution, and removes the progress bar.
    ///
    /// # Errors
    /// If writing to standard output has failed.
    pub(crate) fn end_line(&self) -> io::Result<()> {
        self.end_content_on_terminal();
        self.progress(None);
        self.busy.set(false);
        match self.write_error.take() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Switches live notices on or off. Returns whether they were on.
    pub(crate) fn set_watching(&self, watching: bool) -> bool {
        self.watching.replace(watching)
    }

    /// Reports why a line failed. `number` is its line number in piped input, or `None` at a
    /// prompt.
    pub(crate) fn report_failure(&self, failure: &Failure, number: Option<usize>) {
        self.end_content_on_terminal();
        let text = failure.to_string();
        let text = escape_control(&text);
        let (first, rest) = text.split_once('\n').unwrap_or((&text, ""));
        let first = match number {
            Some(number) => format!("line {number}: {first}"),
            None => first.to_owned(),
        };
        self.warn(&self.errors.paint(Color::Red, self.wrap_to_width(&first)));
        if !rest.is_empty() {
            self.warn(&self.wrap_to_width(rest));
        }
    }

    /// Breaks long lines at blanks, on a terminal.
    fn wrap_to_width<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if !self.terminal {
            return text.into();
        }
        render::wrapped(text, self.columns.get()).trim_end_matches('\n').to_owned().into()
    }

    pub(crate) fn notice_paint(&self) -> Paint {
        if matches!(self.notice_sink, NoticeSink::Inline) { self.output } else { self.errors }
    }

    pub(crate) fn output_paint(&self) -> Paint {
        self.output
    }

    /// Removes the progress bar, and prints `why` after the user has interrupted a line.
    pub(crate) fn interrupted(&self, why: &str) {
        self.end_content_on_terminal();
        self.bar.clear();
        self.warn(why);
    }

    /// Writes a line to standard error.
    fn warn(&self, text: &str) {
        warn(&format!("{text}\n"));
    }

    /// Shows a notice, if live notices are on.
    pub(crate) fn notice(&self, notice: Notice) {
        if !self.watching.get() {
            return;
        }
        match (&self.notice_sink, notice) {
            (NoticeSink::AbovePrompt(notices), notice) => notices.send(notice),
            (NoticeSink::Stderr, Notice::Command(text) | Notice::Other(text)) => self.warn(&text),
            (NoticeSink::Inline, Notice::Command(text) | Notice::Other(text)) => self.show(&text),
        }
    }

    /// Shows complete lines, which may have colours. While someone types, output from the
    /// background goes above the prompt.
    pub(super) fn show(&self, text: &str) {
        match &self.notice_sink {
            NoticeSink::AbovePrompt(notices) if !self.busy.get() => {
                notices.send(Notice::Other(text.trim_end_matches('\n').to_owned()));
            }
            _ => {
                self.end_content();
                self.write(text.as_bytes());
                if !text.ends_with('\n') {
                    self.write(b"\n");
                }
            }
        }
    }

    fn write(&self, bytes: &[u8]) {
        let mut output = io::stdout().lock();
        if let Err(error) = output.write_all(bytes).and_then(|()| output.flush()) {
            self.write_error.borrow_mut().get_or_insert(error);
        }
    }

    /// Starts a new line after content that did not end with a newline.
    fn end_content(&self) {
        if self.content.replace(ContentState::Ended) == ContentState::Open {
            self.write(b"\n");
        }
    }

    /// Calls [`end_content`](Self::end_content) only on a terminal. A pipe gets the exact bytes of
    /// a file, and a newline is added only if more output follows them.
    fn end_content_on_terminal(&self) {
        if self.terminal {
            self.end_content();
        }
    }
}

impl Screen for Terminal {
    fn print(&self, text: &str) {
        self.show(&self.wrap_to_width(&escape_control(text)));
    }

    fn info(&self, text: &str) {
        self.show(&escape_control(text));
    }

    fn table(&self, table: &Table) {
        self.show(&render::text(table, self.columns.get(), self.output));
    }

    /// Writes raw bytes, except that a terminal gets only text.
    fn content(&self, bytes: &[u8]) {
        if self.content.get() == ContentState::Hidden {
            return;
        }
        if self.terminal && !is_text(bytes) {
            self.end_content();
            self.warn("this is not text, so it is not shown: `get FILE PATH` writes it to a file");
            self.content.set(ContentState::Hidden);
            return;
        }
        self.write(bytes);
        if let Some(last) = bytes.last() {
            self.content.set(if *last == b'\n' { ContentState::Ended } else { ContentState::Open });
        }
    }

    fn progress(&self, progress: Option<&Progress>) {
        match progress {
            Some(progress) if self.terminal && self.busy.get() => self.bar.show(progress),
            _ => self.bar.clear(),
        }
    }

    /// Toggles live notices, for the command `watch`. Returns whether they are now on.
    fn watch(&self) -> bool {
        self.watching.set(!self.watching.get());
        self.watching.get()
    }

    /// Echoes a line of a scenario, with its comment, before the line runs. A real-time session in
    /// a pipe, whose notices go to standard error, echoes nothing.
    fn step(&self, step: &Step) {
        if self.echoes && !matches!(self.notice_sink, NoticeSink::Stderr) {
            for line in step.comment.lines().chain([step.text.as_str()]) {
                let line = escape_control(line);
                self.show(&self.output.paint(Color::Grey, format!("> {line}")));
            }
        }
    }
}

impl SharedProgressBar {
    fn show(&self, progress: &Progress) {
        let mut bar = lock(&self.0);
        let bar = bar.get_or_insert_with(|| {
            let template = "{msg} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec}";
            let style = ProgressStyle::with_template(template)
                .expect("invariant: the template is well formed")
                .progress_chars("=> ");
            let what = escape_control(&progress.what).into_owned();
            ProgressBar::new(progress.total).with_style(style).with_message(what)
        });
        bar.set_length(progress.total);
        bar.set_position(progress.done);
    }

    fn clear(&self) {
        if let Some(bar) = lock(&self.0).take() {
            bar.finish_and_clear();
        }
    }

    /// Prints `text` above the progress bar. Returns `false`, and prints nothing, if no bar is
    /// being shown.
    pub(crate) fn print_above(&self, text: &str) -> bool {
        let bar = lock(&self.0).clone();
        let Some(bar) = bar else { return false };
        bar.suspend(|| warn(text));
        true
    }
}

fn warn(text: &str) {
    // There is nowhere left to report that this failed.
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Returns whether these bytes are safe to show on a terminal: UTF-8 without control characters
/// other than line breaks and tabs. The bytes are one piece of a stream, so a character may be cut
/// at either end.
fn is_text(bytes: &[u8]) -> bool {
    const MAX_CHAR_BYTES: usize = 4;
    let is_harmless = |c: char| !c.is_control() || matches!(c, '\n' | '\t' | '\r');

    let mut chunk_end = 0;
    for chunk in bytes.utf8_chunks() {
        if !chunk.valid().chars().all(is_harmless) {
            return false;
        }
        // Invalid bytes are acceptable only at either end, where they may be a cut character.
        chunk_end += chunk.valid().len() + chunk.invalid().len();
        let is_at_edge = chunk_end < MAX_CHAR_BYTES || chunk_end + MAX_CHAR_BYTES > bytes.len();
        if !chunk.invalid().is_empty() && !is_at_edge {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_long_lines_only_on_terminals() {
        let text = "not done: no server leads at the moment";
        for (terminal, expected) in
            [(true, "not done: no server\nleads at the moment"), (false, text)]
        {
            let plain = Paint::PLAIN;
            let screen = Terminal::new(
                plain,
                plain,
                terminal,
                NoticeSink::Stderr,
                SharedProgressBar::default(),
            );
            screen.begin_line(Some(20));
            assert_eq!(screen.wrap_to_width(text), expected);
        }
    }

    #[test]
    fn distinguishes_text_from_binary() {
        for text in ["", "plain\r\n\ttext\n", "jangada à vela ✓"] {
            assert!(is_text(text.as_bytes()), "{text:?}");
        }
        for other in [&b"\0"[..], b"\x1b[2J", b"long enough \xff\xfe to be sure", b"\x7fELF"] {
            assert!(!is_text(other), "{other:?}");
        }
        let text = "✓ a text whose ends are cut ✓".as_bytes();
        assert!(is_text(&text[1..text.len() - 1]));
        assert!(is_text(&text[2..text.len() - 2]));
    }
}
