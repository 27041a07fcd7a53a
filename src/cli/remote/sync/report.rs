//! What a `sync` says.

use std::cell::{Cell, RefCell};

use indicatif::ProgressBar;
use jangada::client::Error;
use jangada::files::escape_control;
use serde::Serialize;
use serde_json::json;

use crate::cli::remote::failure::code_of;
use crate::cli::remote::{Failure, Screen, print_error, print_result};

/// What is done to a file or a folder of the destination.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Copy,
    /// It gets another time or mode, and keeps its content.
    Update,
    Delete,
}

pub(super) struct Report<'a> {
    screen: &'a Screen,
    pub(super) bar: ProgressBar,
    changes: RefCell<Vec<Change>>,
    bytes: Cell<u64>,
    /// The exit code of each failure.
    failures: RefCell<Vec<u8>>,
}

#[derive(Serialize)]
struct Change {
    action: Action,
    path: String,
}

impl<'a> Report<'a> {
    pub(super) fn new(screen: &'a Screen) -> Self {
        let (changes, bytes, failures) = Default::default();
        Self { screen, bar: screen.files("sync"), changes, bytes, failures }
    }

    /// Records a change, for which so many `bytes` were copied.
    pub(super) fn done(&self, action: Action, path: &str, bytes: u64) {
        self.bytes.set(self.bytes.get() + bytes);
        self.changes.borrow_mut().push(Change { action, path: path.to_owned() });
        if !self.screen.is_json() && !self.screen.is_quiet() {
            let word = match action {
                Action::Copy => "copy",
                Action::Update => "update",
                Action::Delete => "delete",
            };
            let line = format!("{word:<6}  {}\n", escape_control(path));
            // The work goes on even if nobody reads this.
            let _ = self.bar.suspend(|| print_result(line.as_bytes()));
        }
    }

    pub(super) fn failed(&self, path: &str, error: &Error) {
        self.bar.suspend(|| print_error(&format!("jangada: {path}: {error}")));
        self.failures.borrow_mut().push(code_of(error));
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failures.borrow().is_empty()
    }

    pub(super) fn finish(self, dry_run: bool) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        let (changes, failures) = (self.changes.into_inner(), self.failures.into_inner());
        let count = |action| changes.iter().filter(|change| change.action == action).count();
        let [copied, updated, deleted] = [Action::Copy, Action::Update, Action::Delete].map(count);
        let (bytes, failed) = (self.bytes.get(), failures.len());
        let summary = json!({
            "copied": copied, "bytes": bytes, "updated": updated, "deleted": deleted,
            "failed": failed, "dry_run": dry_run, "changes": changes,
        });
        let mood = if dry_run { "dry run, nothing was changed: " } else { "" };
        let shown = self.screen.show(
            &summary,
            format!(
                "{mood}{copied} copied ({bytes} bytes), {updated} updated, {deleted} deleted, \
                 {failed} failed"
            ),
        );
        match failures.first() {
            Some(code) => Err(Failure::AlreadyReported(*code)),
            None => Ok(shown?),
        }
    }
}
