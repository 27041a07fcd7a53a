//! Collects the changed, skipped and failed files of a folder transfer, prints them as text or
//! JSON, and determines the exit code.

use std::cell::{Cell, RefCell};
use std::fmt::Write;

use indicatif::ProgressBar;
use jangada::client::Error;
use jangada::files::escape_control;
use jangada_client::internal::RuleEffects;
use jangada_sync::internal::{Action, Reason, Reporter, affects_all_files};
use serde::Serialize;
use serde_json::{Value, json};

use super::buckets::print_effects;
use super::failure::{FAILED, USAGE, code_of};
use super::screen::files;
use super::{Failure, Screen, print_error, print_result};

/// Collects the outcome of each file while a folder is transferred or deleted.
pub(super) struct Report<'a> {
    screen: &'a Screen,
    style: Style<'a>,
    bar: ProgressBar,
    changes: RefCell<Vec<Change>>,
    /// The total number of bytes that `changes` have transferred.
    bytes: Cell<u64>,
    skipped: RefCell<Vec<(String, Reason)>>,
    failures: RefCell<Vec<Failed>>,
    warnings: RefCell<Vec<String>>,
    /// Set after an error that all remaining files would run into as well.
    is_stopped: Cell<bool>,
}

/// How much a report says about the files that were changed.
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

/// How the output names the transferred folder itself, whose relative path is empty.
const TOP: &str = "./";

/// The reasons for skipping a file that may apply to thousands of files at once. One message counts
/// such files instead of naming each. The text is what that message says about them.
const COUNTED: [(Reason, &str); 4] = [
    (Reason::AttributesNotKept, "not given all attributes"),
    (Reason::AfterFailure, "not deleted"),
    (Reason::MaxDelete, "not deleted"),
    (Reason::NotTried, "not tried"),
];

impl<'a> Report<'a> {
    /// Creates a report that lists each change.
    pub(super) fn of_changes(screen: &'a Screen, dry_run: bool) -> Self {
        Self::new(screen, "sync", Style::Changes { dry_run })
    }

    /// Creates a report that only counts the files. `verb` says what happens to them, such as
    /// "copied". Messages show each path with `prefix` in front.
    pub(super) fn of_count(screen: &'a Screen, verb: &'a str, prefix: &'a str) -> Self {
        Self::new(screen, verb, Style::Count { verb, prefix })
    }

    fn new(screen: &'a Screen, title: &str, style: Style<'a>) -> Self {
        Self {
            screen,
            style,
            bar: screen.files(title),
            changes: RefCell::default(),
            bytes: Cell::new(0),
            skipped: RefCell::default(),
            failures: RefCell::default(),
            warnings: RefCell::default(),
            is_stopped: Cell::new(false),
        }
    }

    /// Prints and records the failure of one path.
    fn fail_with(&self, path: &[u8], error: String, exit_code: u8) {
        self.bar.suspend(|| print_error(&format!("jangada: {}: {error}", self.name(path))));
        self.failures.borrow_mut().push(Failed { path: shown(path), error, exit_code });
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changes.borrow().is_empty()
    }

    /// Prints the result. The exit code is that of the first failure.
    pub(super) fn finish(self) -> Result<(), Failure> {
        self.bar.finish_and_clear();

        // Print one message for each reason whose files were not named individually.
        for (reason, what) in &COUNTED {
            let count = self.skipped_for(reason);
            if count > 0 {
                let why = reason.describe();
                self.screen.say(format_args!("jangada: {} {what}, because {why}", files(count)));
            }
        }

        let (mut summary, mut message) = self.summary();
        let mut skipped = self.skipped.into_inner();
        skipped.sort_by(|a, b| a.0.cmp(&b.0));
        // The message's count of skipped files omits those that the user has excluded, and those
        // that lack only some attributes. The JSON lists them all.
        let is_notable = |it: &Reason| !matches!(it, Reason::Excluded | Reason::AttributesNotKept);
        let count = skipped.iter().filter(|(_, reason)| is_notable(reason)).count();
        if count > 0 {
            let _ = write!(message, ", {count} skipped");
        }

        let skipped =
            skipped.iter().map(|(path, reason)| json!({ "path": path, "reason": reason.code() }));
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

    /// Returns the numbers of changed and failed files, as JSON and as a message.
    fn summary(&self) -> (Value, String) {
        let changes = self.changes.borrow();
        let failed = self.failures.borrow().len();
        let count = |action| changes.iter().filter(|change| change.action == action).count();
        let [copied, updated, deleted] = [Action::Copy, Action::Update, Action::Delete].map(count);
        match self.style {
            Style::Count { verb, .. } => {
                let done = copied + deleted;
                // A failure of the transferred folder itself does not count as a file.
                let failed = self.failures.borrow().iter().filter(|it| it.path != TOP).count();
                let total = done + failed + self.skipped_for(&Reason::NotTried);
                (
                    json!({ "files": done, "of": total }),
                    format!("{verb} {done} of {}", files(total)),
                )
            }
            Style::Changes { dry_run } => {
                let bytes = self.bytes.get();
                let summary = json!({
                    "copied": copied, "bytes": bytes, "updated": updated, "deleted": deleted,
                    "failed": failed, "dry_run": dry_run, "changes": *changes,
                });
                let dry_run_note = if dry_run { "dry run, nothing was changed: " } else { "" };
                let message = format!(
                    "{dry_run_note}{copied} copied ({bytes} bytes), {updated} updated, \
                     {deleted} deleted, {failed} failed"
                );
                (summary, message)
            }
        }
    }

    /// Counts the files that were skipped for `reason`.
    fn skipped_for(&self, reason: &Reason) -> usize {
        self.skipped.borrow().iter().filter(|(_, recorded)| recorded == reason).count()
    }

    /// Formats a relative path for a message, with the prefix and with control characters escaped.
    fn name(&self, path: &[u8]) -> String {
        let prefix = if let Style::Count { prefix, .. } = self.style { prefix } else { "" };
        escape_control(&shown(&[prefix.as_bytes(), path].concat())).replace('\n', "\\n")
    }
}

impl Reporter for Report<'_> {
    fn done(&self, action: Action, path: &str, bytes: u64) {
        let path = shown(path.as_bytes());
        let is_listed = matches!(self.style, Style::Changes { .. });
        if is_listed && !self.screen.is_json() && !self.screen.is_quiet() {
            let word = match action {
                Action::Copy => "copy",
                Action::Update => "update",
                Action::Delete => "delete",
            };
            let line = format!("{word:<6}  {}\n", escape_control(&path));
            // Ignore a write error: the transfer continues even if standard output is closed.
            let _ = self.bar.suspend(|| print_result(line.as_bytes()));
        }
        self.bytes.set(self.bytes.get() + bytes);
        self.changes.borrow_mut().push(Change { action, path });
    }

    fn skip(&self, path: &[u8], reason: &Reason) {
        let is_only_counted = COUNTED.iter().any(|(counted, _)| counted == reason);
        if *reason != Reason::Excluded && !is_only_counted {
            let message = format!("skipped {}, because {}", self.name(path), reason.describe());
            self.bar.suspend(|| self.screen.say(message));
        }
        self.skipped.borrow_mut().push((shown(path), reason.clone()));
    }

    fn skip_and_fail(&self, path: &[u8], reason: &Reason) {
        let exit_code = if matches!(reason, Reason::BadName(_)) { USAGE } else { FAILED };
        self.skipped.borrow_mut().push((shown(path), reason.clone()));
        self.fail_with(path, reason.describe(), exit_code);
    }

    fn fail_all(&self, paths: &[&str], error: &Error) {
        let Some((first, others)) = paths.split_first() else { return };
        self.is_stopped.set(self.is_stopped.get() || affects_all_files(error));
        let exit_code = code_of(error);
        let error = error.to_string();

        // All paths have the same error, so print it only for the first, and just record the
        // others.
        self.fail_with(first.as_bytes(), error.clone(), exit_code);
        let failed =
            |path: &&str| Failed { path: path.to_string(), error: error.clone(), exit_code };
        self.failures.borrow_mut().extend(others.iter().map(failed));
    }

    /// Prints a warning, also with `--quiet`.
    fn warn(&self, warning: String) {
        self.bar.suspend(|| print_error(&format!("jangada: warning: {warning}")));
        self.warnings.borrow_mut().push(warning);
    }

    /// In a dry run, prints what the bucket's rules would do to the files. A real run prints
    /// nothing here, because it examines the stored files afterwards.
    fn foresee(&self, effects: &RuleEffects) {
        if matches!(self.style, Style::Changes { dry_run: true }) {
            // With `false`, `--quiet` suppresses the note on which files become public.
            self.bar.suspend(|| print_effects(self.screen, effects, false));
        }
    }

    fn has_failures(&self) -> bool {
        !self.failures.borrow().is_empty()
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }

    // The progress bar counts steps. A step copies, updates or deletes one file or folder.
    fn set_steps(&self, count: usize) {
        self.bar.set_length(count as u64);
    }

    fn add_steps(&self, count: usize) {
        self.bar.inc_length(count as u64);
    }

    fn finish_step(&self) {
        self.bar.inc(1);
    }
}

/// Converts a relative path to text. The empty path becomes `./`, and a byte that is not UTF-8 is
/// written like `\xE9`.
fn shown(path: &[u8]) -> String {
    let mut text = String::from(if path.is_empty() { TOP } else { "" });
    for chunk in path.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02X}")));
    }
    text
}
