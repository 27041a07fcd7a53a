//! Defines how a folder transfer reports to its caller. All paths are relative to the transfer's
//! root folder.

use jangada_client::Error;
use jangada_client::internal::RuleEffects;
use serde::Serialize;

use crate::side::Reason;

/// What is done to a file or a folder of the destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// It is created, or gets another content.
    Copy,
    /// It gets another time, mode or spelling, and keeps its content.
    Update,
    /// It is deleted.
    Delete,
}

/// Records the changes, skips and failures of a transfer.
pub trait Reporter {
    /// Records a change. `bytes` is the number of bytes that were copied for it.
    fn done(&self, action: Action, path: &str, bytes: u64);

    /// Records that something is skipped. That alone is no failure.
    fn skip(&self, path: &[u8], reason: &Reason);

    /// Records that something is skipped, and that the command fails for it.
    fn skip_and_fail(&self, path: &[u8], reason: &Reason);

    /// Records the error of one request for many files.
    fn fail_all(&self, paths: &[&str], error: &Error);

    /// Records the error of one file.
    fn fail(&self, path: &str, error: &Error) {
        self.fail_all(&[path], error);
    }

    /// Records a warning.
    fn warn(&self, warning: String);

    /// Records what the bucket's rules will do to the files of an upload.
    fn foresee(&self, _effects: &RuleEffects) {}

    /// Whether a failure has been recorded.
    fn has_failures(&self) -> bool;

    /// Whether there has been an error that [affects all files](crate::error::affects_all_files).
    fn is_stopped(&self) -> bool;

    /// Sets the number of steps, for a progress bar.
    fn set_steps(&self, _count: usize) {}

    /// Raises the number of steps.
    fn add_steps(&self, _count: usize) {}

    /// Counts a step as finished.
    fn finish_step(&self) {}
}
