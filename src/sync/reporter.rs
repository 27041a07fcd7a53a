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
    /// It is created, or its content is replaced.
    Copy,
    /// It keeps its content, but its time, its mode or the letter case of its name changes.
    Update,
    /// It is deleted.
    Delete,
}

/// Records the changes, skips and failures of a transfer.
pub trait Reporter {
    /// Records a change. `bytes` is the number of bytes that were copied for it.
    fn done(&self, action: Action, path: &str, bytes: u64);

    /// Records that `path` is skipped. This does not make the command fail.
    fn skip(&self, path: &[u8], reason: &Reason);

    /// Records that `path` is skipped, and makes the command fail.
    fn skip_and_fail(&self, path: &[u8], reason: &Reason);

    /// Records that all of `paths` have failed with the same error, such as that of a batch
    /// request.
    fn fail_all(&self, paths: &[&str], error: &Error);

    /// Records the error of one file.
    fn fail(&self, path: &str, error: &Error) {
        self.fail_all(&[path], error);
    }

    /// Records a warning.
    fn warn(&self, warning: String);

    /// Records what the rules of the destination's bucket will do to the files of an upload, such
    /// as making them expire.
    fn foresee(&self, _effects: &RuleEffects) {}

    /// Returns whether a failure has been recorded.
    fn has_failures(&self) -> bool;

    /// Returns whether the transfer should stop, because of an error that
    /// [affects all files](crate::error::affects_all_files).
    fn is_stopped(&self) -> bool;

    /// Sets the total number of steps, for a progress bar. A step copies, updates or deletes one
    /// file or folder.
    fn set_steps(&self, _count: usize) {}

    /// Adds to the total number of steps.
    fn add_steps(&self, _count: usize) {}

    /// Counts a step as finished.
    fn finish_step(&self) {}
}
