//! The `Reporter` that the simulation passes to `sync`. It writes the progress to the trace,
//! and collects conflicts for later checks. It reports any other error as a violation, unless
//! faults or concurrent clients explain it.

use std::cell::{Cell, RefCell};

use jangada_client::Error;
use jangada_sync::internal::{Action, Reason, Reporter, affects_all_files};

use crate::tools::Run;

pub(super) struct Report<'a> {
    /// The run of `sync` that is being reported on.
    run: &'a Run<'a>,
    /// The paths that have failed with a conflict or a local error, each with its error message.
    pub(super) conflicts: RefCell<Vec<(String, String)>>,
    has_failures: Cell<bool>,
    /// Whether `sync` should stop, because all other files would fail with the same error.
    is_stopped: Cell<bool>,
}

impl<'a> Report<'a> {
    pub(super) fn new(run: &'a Run<'a>) -> Self {
        Self {
            run,
            conflicts: RefCell::default(),
            has_failures: Cell::new(false),
            is_stopped: Cell::new(false),
        }
    }
}

impl Reporter for Report<'_> {
    fn done(&self, action: Action, path: &str, _bytes: u64) {
        self.run.note(format_args!("{action:?} {path:.60}"));
        self.run.cluster.count(match action {
            Action::Copy => "sync copies",
            Action::Update => "sync updates",
            Action::Delete => "sync deletions",
        });
    }

    fn skip(&self, path: &[u8], reason: &Reason) {
        self.run.note(format_args!(
            "skipped {:.60}: {}",
            String::from_utf8_lossy(path),
            reason.code()
        ));
    }

    /// Reports a violation. In the simulation, `sync` has no reason to call this, because the local
    /// directory is readable, and has only names that the store accepts.
    fn skip_and_fail(&self, path: &[u8], reason: &Reason) {
        self.run.cluster.report(Err(self.run.unexplained((String::from_utf8_lossy(path), reason))));
    }

    fn fail_all(&self, paths: &[&str], error: &Error) {
        self.has_failures.set(true);
        if affects_all_files(error) {
            self.is_stopped.set(true);
        }

        if matches!(error, Error::Conflict(_) | Error::Local { .. }) {
            self.run.note(format_args!("{paths:?}: {error}"));
            let conflicts = paths.iter().map(|path| (path.to_string(), error.to_string()));
            self.conflicts.borrow_mut().extend(conflicts);
        } else {
            // Any other error is a violation, unless faults or concurrent clients explain it.
            self.run.cluster.report(self.run.excuse(error));
        }
    }

    fn warn(&self, warning: String) {
        self.run.note(warning);
    }

    fn has_failures(&self) -> bool {
        self.has_failures.get()
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }
}
