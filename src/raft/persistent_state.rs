//! A server starts from the [`PersistentState`] that its disk has preserved: the term, the vote and
//! the log of figure 2, and what its snapshot covers.

use easy_ext::ext;

use super::log::Log;
use super::{Configuration, EntryMeta, Limits, Position, ServerId, SnapshotMeta, Term};

/// The state that a server's disk has preserved.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PersistentState {
    /// The latest term that the server has seen.
    pub current_term: Term,
    /// The candidate that the server has voted for in that term.
    pub voted_for: Option<ServerId>,
    /// What the server's snapshot covers. If there is no snapshot, this holds the initial
    /// configuration at index 0.
    pub snapshot: SnapshotMeta,
    /// The position just before the first entry of `log`. It is never later than the last entry
    /// that the snapshot covers.
    pub base: Position,
    /// The log after `base`.
    pub log: Vec<EntryMeta>,
    /// Set if the disk was formatted for a server that joins, or rejoins, an existing cluster. The
    /// server does not know what it voted for and acknowledged before. So it neither votes nor
    /// counts towards a quorum until the other servers have committed a new entry without its help,
    /// and it has stored that entry.
    ///
    /// As an exception, an initial member with this mark votes in the cluster's first election,
    /// which is that of term 1, and in which all logs are empty.
    pub recovering: bool,
}

impl PersistentState {
    /// Returns the state of a new disk for one of the initial members of a cluster.
    pub fn founding(configuration: Configuration) -> Self {
        Self { snapshot: SnapshotMeta::founding(configuration), ..Self::default() }
    }

    /// Returns the state of a new disk for a server that joins an existing cluster.
    pub fn joining() -> Self {
        Self { recovering: true, ..Self::default() }
    }

    /// Makes every member a voter. Only a deliberate bug (see `jangada-museum`) calls this.
    pub(super) fn make_learners_voters(&mut self) {
        let entries = self.log.iter_mut().filter_map(|entry| entry.configuration.as_mut());
        for configuration in entries {
            *configuration = std::sync::Arc::new(Configuration::new(configuration.members()));
        }
        self.snapshot.configuration = Configuration::new(self.snapshot.configuration.members());
    }
}

/// Methods of [`PersistentState`] for the other crates of the workspace. Not part of the public
/// API.
#[ext(PersistentStateExt)]
impl PersistentState {
    /// Drops the entries that the snapshot covers, except for the last few that `limits` keeps for
    /// slow followers. The disk may have preserved more entries than that.
    pub fn trim(&mut self, limits: &Limits) {
        let snapshot_end = self.snapshot.last_included;
        let mut log = Log::new(self.base, &self.snapshot);
        log.append(&self.log);
        if !log.contains(snapshot_end) {
            return;
        }

        let new_base = log.tail_start(snapshot_end.index, limits.kept_entries, limits.kept_bytes);
        self.log.drain(..(new_base - self.base.index) as usize);
        self.base = Position::new(log.term_at(new_base).unwrap_or_default(), new_base);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Index;

    /// A log of ten entries, the first three of which are of an earlier term.
    fn persistent(covered: u64) -> PersistentState {
        let term = |index| Term(if index <= 3 { 1 } else { 2 });
        let last_included = Position::new(term(covered), Index(covered));
        let snapshot = SnapshotMeta { last_included, ..SnapshotMeta::default() };
        let log = (1..=10).map(|index| EntryMeta::new(term(index), 10)).collect();
        PersistentState { snapshot, log, ..PersistentState::default() }
    }

    #[test]
    fn trim_keeps_a_bounded_tail_before_the_snapshot() {
        let limits =
            |kept_entries, kept_bytes| Limits { kept_entries, kept_bytes, ..Limits::default() };
        for (covered, limits, base) in [
            (7, limits(2, 1000), Position::new(Term(2), Index(5))),
            (7, limits(100, 40), Position::new(Term(1), Index(3))),
            (7, limits(0, 0), Position::new(Term(2), Index(7))),
            (7, limits(100, 1000), Position::default()),
            (0, limits(0, 0), Position::default()),
        ] {
            let mut trimmed = persistent(covered);
            let all = persistent(covered);
            trimmed.trim(&limits);
            assert_eq!(trimmed.base, base);
            assert_eq!(trimmed.log, all.log[base.index.0 as usize..]);
        }
    }
}
