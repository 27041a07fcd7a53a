//! A scenario can expect that a stale read has happened. [`StaleReads`] detects one: a read that
//! misses a change which was acknowledged before the read began.

use std::collections::BTreeMap;

use jangada_files::Answer;
use jangada_raft::Index;
use jangada_script::internal::FileCommand;

/// The most files whose changes are kept.
const MAX_FILES: usize = 4096;

#[derive(Default)]
pub(super) struct StaleReads {
    /// The latest acknowledged change of each file, by its name.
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
    /// Returns the latest change that was acknowledged: what a read that begins now has to see.
    pub(super) fn latest(&self) -> Index {
        self.latest
    }

    /// Describes the first stale read.
    pub(super) fn first(&self) -> Option<&str> {
        self.first.as_deref()
    }

    pub(super) fn acknowledge_entry(&mut self, index: Index) {
        self.latest = self.latest.max(index);
    }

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

    /// Checks a query of a custom state machine. Any command may affect its answer, so it is stale
    /// if the index that it has `seen` is below `latest`.
    pub(super) fn check_query(&mut self, query: &FileCommand, latest: Index, seen: Index) {
        if seen < latest {
            self.first.get_or_insert_with(|| format!("`{query}` missed entry {latest}"));
        }
    }

    /// Checks a read of a file. `latest` is the latest change that was acknowledged when the read
    /// began. `seen` is the index of the answer, or `None` if the file was not found.
    pub(super) fn check(&mut self, name: &str, latest: Index, seen: Option<Index>) {
        let Some(&change) = self.changes.get(name) else { return };
        let was_acknowledged_before = change <= latest;
        let was_missed = match seen {
            Some(seen) => seen < change,
            None => !self.may_be_gone,
        };
        if was_acknowledged_before && was_missed {
            let found = || format!("a read of `{name}` missed the change in entry {change}");
            self.first.get_or_insert_with(found);
        }
    }
}
