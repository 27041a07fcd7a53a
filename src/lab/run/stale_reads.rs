//! A scenario can expect that a stale read has happened. [`StaleReads`] detects one: a read that
//! misses a change which was acknowledged before the read began.
//!
//! The runner passes each successful change to `acknowledge`. Before a read it notes the value of
//! `latest`, and after the read it passes that value to `check`.

use std::collections::BTreeMap;

use jangada_files::Answer;
use jangada_raft::Index;
use jangada_script::internal::FileCommand;

/// The maximum number of files that are tracked. Stale reads of further files go undetected.
const MAX_FILES: usize = 4096;

#[derive(Default)]
pub(super) struct StaleReads {
    /// The log index of the latest acknowledged change of each file, by the file's name.
    changes: BTreeMap<String, Index>,
    /// The index of the latest acknowledged change of any file.
    latest: Index,
    /// Whether any file may have been deleted or renamed. If so, a missing file does not prove a
    /// stale read.
    pub(super) may_be_gone: bool,
    /// A description of the first stale read.
    first: Option<String>,
}

impl StaleReads {
    /// Returns the log index of the latest acknowledged change. A read that begins now is stale if
    /// it misses a change up to this index.
    pub(super) fn latest(&self) -> Index {
        self.latest
    }

    /// Returns a description of the first stale read, or `None` if there has been none.
    pub(super) fn first(&self) -> Option<&str> {
        self.first.as_deref()
    }

    /// Records that a client has received the answer to the command at this log index.
    pub(super) fn acknowledge_entry(&mut self, index: Index) {
        self.latest = self.latest.max(index);
    }

    /// Records that a client has received `answer` to the command at `index`, and which files that
    /// command has changed.
    pub(super) fn acknowledge(&mut self, answer: &Answer, index: Index) {
        self.acknowledge_entry(index);

        let name = match answer {
            Answer::Created { file, .. } => &file.name,
            Answer::Written(written) => &written.file.name,
            Answer::Appended { name, .. } | Answer::Deleted { name, .. } => name,
            Answer::Batch(parts) => {
                for part in parts {
                    self.acknowledge(part, index);
                }
                return;
            }
            _ => return,
        };
        if let Some(change) = self.changes.get_mut(name.as_str()) {
            *change = index.max(*change);
        } else if self.changes.len() < MAX_FILES {
            self.changes.insert(name.to_string(), index);
        }
    }

    /// Checks a query of a custom state machine. `latest` is the index of the latest acknowledged
    /// command when the query began, and `seen` is the index of the answer. Any command may affect
    /// the answer, so the query is stale whenever `seen` is below `latest`.
    pub(super) fn check_query(&mut self, query: &FileCommand, latest: Index, seen: Index) {
        if seen < latest {
            self.first.get_or_insert_with(|| format!("`{query}` missed entry {latest}"));
        }
    }

    /// Checks a read of a file. `latest` is the index of the latest acknowledged change when the
    /// read began. `seen` is the index of the answer, or `None` if the file was not found.
    pub(super) fn check(&mut self, name: &str, latest: Index, seen: Option<Index>) {
        // Only the last change of the file is known. The read is stale if it has missed that
        // change, and the change was acknowledged before the read began. A read may miss a change
        // that is acknowledged while the read is in progress.
        let Some(&change) = self.changes.get(name) else { return };
        let was_acknowledged_before = change <= latest;
        let was_missed = match seen {
            Some(seen) => seen < change,
            // The file was not found. That is out of date, unless the file may have been deleted or
            // renamed.
            None => !self.may_be_gone,
        };
        if was_acknowledged_before && was_missed {
            let found = || format!("a read of `{name}` missed the change in entry {change}");
            self.first.get_or_insert_with(found);
        }
    }
}
