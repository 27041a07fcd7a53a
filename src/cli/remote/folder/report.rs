//! Collects and prints what a folder transfer has changed, skipped and failed at, as text or as
//! JSON, and decides its exit code.

use std::cell::{Cell, RefCell};
use std::fmt::Write;

use indicatif::ProgressBar;
use jangada::client::Error;
use jangada::files::escape_control;
use serde::Serialize;
use serde_json::{Value, json};

use super::affects_all_files;
use super::side::Reason;
use crate::cli::remote::backup::files;
use crate::cli::remote::failure::code_of;
use crate::cli::remote::{Failure, Screen, print_error, print_result};

/// What is done to a file or a folder of the destination.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Copy,
    /// It gets another time, mode or spelling, and keeps its content.
    Update,
    Delete,
}

pub(crate) struct Report<'a> {
    screen: &'a Screen,
    style: Style<'a>,
    pub(crate) bar: ProgressBar,
    changes: RefCell<Vec<Change>>,
    bytes: Cell<u64>,
    skipped: RefCell<Vec<(String, Reason)>>,
    failures: RefCell<Vec<Failed>>,
    warnings: RefCell<Vec<String>>,
    is_stopped: Cell<bool>,
}

#[derive(Clone, Copy)]
enum Style<'a> {
    /// Each change is listed, as by `sync`.
    Changes { dry_run: bool },
    /// The files are only counted, as by the commands with `-r`.
    Count { verb: &'a str, prefix: &'a str },
}

#[derive(Serialize)]
struct Change {
    action: Action,
    path: String,
}

#[derive(Serialize)]
struct Failed {
    path: String,
    error: String,
    #[serde(skip)]
    exit_code: u8,
}

/// The path of the top folder in results.
const TOP: &str = "./";

/// The reasons for a skip that may apply to thousands of files at once, so that a message only
/// counts them. The text says what has not happened.
const COUNTED: [(Reason, &str); 4] = [
    (Reason::AttributesNotKept, "not given all attributes"),
    (Reason::AfterFailure, "not deleted"),
    (Reason::MaxDelete, "not deleted"),
    (Reason::NotTried, "not tried"),
];

impl<'a> Report<'a> {
    /// A report that lists each change.
    pub(crate) fn of_changes(screen: &'a Screen, dry_run: bool) -> Self {
        Self::new(screen, "sync", Style::Changes { dry_run })
    }

    /// A report that counts the files, and says with `verb` what is done to them. Its messages have
    /// `prefix` before each path.
    pub(crate) fn of_count(screen: &'a Screen, verb: &'a str, prefix: &'a str) -> Self {
        Self::new(screen, verb, Style::Count { verb, prefix })
    }

    fn new(screen: &'a Screen, title: &str, style: Style<'a>) -> Self {
        let (changes, bytes, skipped, failures, warnings, is_stopped) = Default::default();
        let bar = screen.files(title);
        Self { screen, style, bar, changes, bytes, skipped, failures, warnings, is_stopped }
    }

    /// Records a change, for which so many `bytes` were copied.
    pub(crate) fn done(&self, action: Action, path: &str, bytes: u64) {
        let path = shown(path.as_bytes());
        let is_listed = matches!(self.style, Style::Changes { .. });
        if is_listed && !self.screen.is_json() && !self.screen.is_quiet() {
            let word = match action {
                Action::Copy => "copy",
                Action::Update => "update",
                Action::Delete => "delete",
            };
            let line = format!("{word:<6}  {}\n", escape_control(&path));
            // The work goes on even if nobody reads this.
            let _ = self.bar.suspend(|| print_result(line.as_bytes()));
        }
        self.bytes.set(self.bytes.get() + bytes);
        self.changes.borrow_mut().push(Change { action, path });
    }

    /// Records that something is skipped. That alone is no failure.
    pub(crate) fn skip(&self, path: impl AsRef<[u8]>, reason: &Reason) {
        let path = path.as_ref();
        if *reason != Reason::Excluded && COUNTED.iter().all(|(counted, _)| counted != reason) {
            let message = format!("skipped {}, because {}", self.name(path), reason.describe());
            self.bar.suspend(|| self.screen.say(message));
        }
        self.skipped.borrow_mut().push((shown(path), reason.clone()));
    }

    /// Records that something is skipped, and that the command fails for it.
    pub(super) fn skip_and_fail(&self, path: &[u8], reason: &Reason, exit_code: u8) {
        self.skipped.borrow_mut().push((shown(path), reason.clone()));
        self.fail_with(path, reason.describe(), exit_code);
    }

    pub(crate) fn fail(&self, path: &str, error: &Error) {
        self.is_stopped.set(self.is_stopped.get() || affects_all_files(error));
        self.fail_with(path.as_bytes(), error.to_string(), code_of(error));
    }

    /// Records the error of one request for many files, and prints it for the first.
    pub(crate) fn fail_all<'p>(&self, mut paths: impl Iterator<Item = &'p str>, error: &Error) {
        paths.next().into_iter().for_each(|first| self.fail(first, error));
        let (error, exit_code) = (error.to_string(), code_of(error));
        let others =
            paths.map(|it| Failed { path: it.to_owned(), error: error.clone(), exit_code });
        self.failures.borrow_mut().extend(others);
    }

    fn fail_with(&self, path: &[u8], error: String, exit_code: u8) {
        self.bar.suspend(|| print_error(&format!("jangada: {}: {error}", self.name(path))));
        self.failures.borrow_mut().push(Failed { path: shown(path), error, exit_code });
    }

    /// Prints a warning, also with `--quiet`.
    pub(super) fn warn(&self, warning: String) {
        self.bar.suspend(|| print_error(&format!("jangada: warning: {warning}")));
        self.warnings.borrow_mut().push(warning);
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failures.borrow().is_empty()
    }

    /// Whether there has been an error that all other files would have, too.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }

    /// Prints the result. The exit code is that of the first failure.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        for (reason, what) in &COUNTED {
            if let count @ 1.. = self.skipped_for(reason) {
                let why = reason.describe();
                self.screen.say(format_args!("jangada: {} {what}, because {why}", files(count)));
            }
        }
        let (mut summary, mut message) = self.summary();
        let mut skipped = self.skipped.into_inner();
        skipped.sort_by(|a, b| a.0.cmp(&b.0));
        let is_notable = |it: &Reason| !matches!(it, Reason::Excluded | Reason::AttributesNotKept);
        if let count @ 1.. = skipped.iter().filter(|(_, reason)| is_notable(reason)).count() {
            let _ = write!(message, ", {count} skipped");
        }
        let skipped = skipped.iter().map(|(path, it)| json!({ "path": path, "reason": it.code() }));
        let failures = self.failures.into_inner();
        summary["skipped"] = skipped.collect();
        summary["failures"] = json!(failures);
        summary["warnings"] = json!(self.warnings.into_inner());
        let printed = self.screen.show(&summary, message);
        match failures.first() {
            Some(first) => Err(Failure::AlreadyReported(first.exit_code)),
            None => Ok(printed?),
        }
    }

    /// The counts, as JSON and as a message.
    fn summary(&self) -> (Value, String) {
        let (changes, failed) = (self.changes.borrow(), self.failures.borrow().len());
        let count = |action| changes.iter().filter(|change| change.action == action).count();
        let [copied, updated, deleted] = [Action::Copy, Action::Update, Action::Delete].map(count);
        match self.style {
            Style::Count { verb, .. } => {
                let done = copied + deleted;
                // The top is not among the files.
                let failed = self.failures.borrow().iter().filter(|it| it.path != TOP).count();
                let of = done + failed + self.skipped_for(&Reason::NotTried);
                (json!({ "files": done, "of": of }), format!("{verb} {done} of {}", files(of)))
            }
            Style::Changes { dry_run } => {
                let bytes = self.bytes.get();
                let summary = json!({
                    "copied": copied, "bytes": bytes, "updated": updated, "deleted": deleted,
                    "failed": failed, "dry_run": dry_run, "changes": *changes,
                });
                let mood = if dry_run { "dry run, nothing was changed: " } else { "" };
                let message = format!(
                    "{mood}{copied} copied ({bytes} bytes), {updated} updated, {deleted} deleted, \
                     {failed} failed"
                );
                (summary, message)
            }
        }
    }

    fn skipped_for(&self, reason: &Reason) -> usize {
        self.skipped.borrow().iter().filter(|(_, own)| own == reason).count()
    }

    /// A path as messages have it.
    fn name(&self, path: &[u8]) -> String {
        let prefix = if let Style::Count { prefix, .. } = self.style { prefix } else { "" };
        escape_control(&shown(&[prefix.as_bytes(), path].concat())).replace('\n', "\\n")
    }
}

/// A path as text. A byte that is not UTF-8 is written like `\xE9`.
fn shown(path: &[u8]) -> String {
    let mut text = String::from(if path.is_empty() { TOP } else { "" });
    for chunk in path.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02X}")));
    }
    text
}
