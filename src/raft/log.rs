//! [`Log`] is the protocol's view of the replicated log (section 5.3 of the Raft paper). It holds
//! the term and the size of every entry, and the configurations. The payloads stay with the driver,
//! which is the code that runs the Raft node.
//!
//! The *base* is the position just before the first entry: the last entry that was compacted away,
//! or index 0. A *run* is a sequence of consecutive entries of one term.
//!
//! These invariants always hold:
//! - indexes are contiguous from the base, which is not an entry of this log, to `last().index`;
//! - terms never decrease from one entry to the next;
//! - a run stores its term only once, so each entry takes only the 8 bytes that record its size;
//! - the first configuration applies at the base, each later one from its entry on.

use std::sync::Arc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Serialize};

use super::{Configuration, EntryMeta, Index, Position, ServerId, SnapshotMeta, Term};

/// Terms, sizes and configurations of a log.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(into = "SerializedLog", try_from = "SerializedLog")]
pub(crate) struct Log {
    /// The position of the first entry of each term, ascending. The first element is the base.
    runs: Vec<Position>,
    /// For each entry after the base, the total bytes of all payloads up to and including it.
    ends: Vec<u64>,
    /// The total bytes of all payloads up to and including the base.
    bytes_before: u64,
    /// Every configuration that may still apply, with the index of its entry, ascending.
    configurations: Vec<(Index, Arc<Configuration>)>,
}

/// The serialized form of a log: it has the size of each entry instead of running totals.
#[derive(Serialize, Deserialize)]
struct SerializedLog {
    runs: Vec<Position>,
    sizes: Vec<u32>,
    bytes_before: u64,
    configurations: Vec<(Index, Arc<Configuration>)>,
}

impl From<Log> for SerializedLog {
    fn from(log: Log) -> Self {
        let Log { runs, ends, bytes_before, configurations } = log;
        let starts = std::iter::once(bytes_before).chain(ends.iter().copied());
        let sizes = starts.zip(&ends).map(|(start, end)| (end - start) as u32).collect();
        Self { runs, sizes, bytes_before, configurations }
    }
}

impl TryFrom<SerializedLog> for Log {
    type Error = &'static str;

    fn try_from(log: SerializedLog) -> Result<Self, Self::Error> {
        let SerializedLog { runs, sizes, bytes_before, configurations } = log;
        let is_ascending =
            |pair: &[Position]| pair[0].term < pair[1].term && pair[0].index < pair[1].index;
        let (Some(base), Some(last_run)) = (runs.first(), runs.last()) else {
            return Err("the serialized log has no base entry");
        };

        // The caps of `u64::MAX / 2` here and below leave room to append without an overflow.
        let last_index = base.index.0.checked_add(sizes.len() as u64);
        if last_index.is_none_or(|last| last > u64::MAX / 2 || last_run.index.0 > last) {
            return Err("the serialized log has an index that is out of range");
        }
        let configurations_ascend = configurations.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let runs_ascend = runs.windows(2).all(is_ascending);
        if configurations.is_empty() || !configurations_ascend || !runs_ascend {
            return Err(
                "the terms or configurations of the serialized log are missing or out of order",
            );
        }
        if bytes_before > u64::MAX / 2 {
            return Err("the byte count of the serialized log is out of range");
        }

        let mut log =
            Self { runs, ends: Vec::with_capacity(sizes.len()), bytes_before, configurations };
        log.append_sizes(sizes.into_iter());
        Ok(log)
    }
}

impl Log {
    /// Creates an empty log after `base`, which the snapshot covers.
    pub(crate) fn new(base: Position, snapshot: &SnapshotMeta) -> Self {
        let configuration = Arc::new(snapshot.configuration.clone());
        Self {
            runs: vec![base],
            ends: Vec::new(),
            bytes_before: 0,
            configurations: vec![(snapshot.configured_at, configuration)],
        }
    }

    /// The base of the log: the position just before its first entry.
    pub(crate) fn base(&self) -> Position {
        self.runs[0]
    }

    /// The position of the last entry, or the base if there is none.
    pub(crate) fn last(&self) -> Position {
        let run = self.runs[self.runs.len() - 1];
        Position::new(run.term, Index(self.base().index.0 + self.ends.len() as u64))
    }

    /// The term of the entry at `index`, which may be the base; `None` before the base and after
    /// the last entry.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index > self.last().index {
            return None;
        }
        self.run_at(index).map(|run| run.term)
    }

    /// Whether the log has exactly this entry. If so, it agrees up to there with every other log
    /// that has it (log matching, section 5.3).
    pub(crate) fn contains(&self, position: Position) -> bool {
        self.term_at(position.index) == Some(position.term)
    }

    /// Returns the last entry that may agree with another log, of which it is only known that it
    /// contains `bound`. This is used to skip back after a log mismatch.
    ///
    /// Terms never decrease, so that is the last entry whose index and term are both at most those
    /// of `bound`. For example, if entries 1 to 4 have the terms 1, 1, 3, 3, and `bound` is index 4
    /// in term 2, the result is entry 2. Returns the zero position if the entry lies before the
    /// base.
    pub(crate) fn last_within(&self, bound: Position) -> Position {
        let index = bound.index.min(self.last().index);
        match self.run_at(index) {
            None => Position::default(),
            Some(run) if run.term <= bound.term => Position::new(run.term, index),
            // The entry at `index` has too high a term. Take the end of the last run whose term is
            // low enough.
            Some(_) => match self.runs.partition_point(|run| run.term <= bound.term) {
                0 => Position::default(),
                first_too_high => Position::new(
                    self.runs[first_too_high - 1].term,
                    self.runs[first_too_high].index.previous(),
                ),
            },
        }
    }

    /// The bytes of the payloads after `after`, up to and including `last`.
    pub(crate) fn bytes_between(&self, after: Index, last: Index) -> u64 {
        self.end_of(last).saturating_sub(self.end_of(after))
    }

    /// Returns the index of the last entry of a batch that starts after `after`. The batch has at
    /// most `max_entries` entries, and at most `max_bytes` bytes unless its first entry alone is
    /// larger. Returns `after` itself if the log ends there.
    pub(crate) fn batch_end(&self, after: Index, max_entries: u64, max_bytes: u64) -> Index {
        // An entry fits into the batch if its running total of bytes is at most `max_total`.
        let max_total = self.end_of(after).saturating_add(max_bytes);
        let last_by_count = self.last().index.0.min(after.0.saturating_add(max_entries));
        if last_by_count <= after.0 {
            return after;
        }

        let totals = &self.ends[self.offset(after)..self.offset(Index(last_by_count))];
        // Most batches fit as a whole, and need no binary search.
        if totals.last().is_some_and(|total| *total <= max_total) {
            return Index(last_by_count);
        }
        let fitting = totals.partition_point(|total| *total <= max_total) as u64;
        Index(after.0 + fitting.max(1))
    }

    /// Returns the index up to which to compact the log, given a snapshot that ends at `end`.
    ///
    /// The entries after that index, up to `end`, are the *tail*, which is kept for slow followers.
    /// The tail is as long as possible, with at most `max_entries` entries and `max_bytes` bytes.
    pub(crate) fn tail_start(&self, end: Index, max_entries: u64, max_bytes: u64) -> Index {
        let base = self.base().index;
        let earliest_by_count = Index(end.0.saturating_sub(max_entries)).max(base);

        // The tail after an entry is small enough if the entry's running total of bytes is at least
        // `min_total`. Find the first such entry. For example, if ten entries have 100 bytes each
        // and `max_bytes` is 250, then `min_total` is 750. Entry 8 is the first to reach that, so
        // the tail consists of entries 9 and 10.
        let min_total = self.end_of(end).saturating_sub(max_bytes);
        let totals = &self.ends[self.offset(earliest_by_count)..self.offset(end)];
        if self.end_of(earliest_by_count) >= min_total {
            return earliest_by_count;
        }
        let too_early = totals.partition_point(|total| *total < min_total) as u64;
        // `totals` begins with the entry after `earliest_by_count`, hence the 1.
        Index(earliest_by_count.0 + 1 + too_early).min(end)
    }

    /// Continues using the configuration of a replaced log. Only a deliberate bug (see
    /// `jangada-museum`) calls this.
    pub(crate) fn keep_configuration_of(&mut self, before: &Log) {
        self.configurations = vec![(self.configured_at(), before.configuration().clone())];
    }

    /// The latest configuration in the log. It applies whether committed or not (section 6).
    pub(crate) fn configuration(&self) -> &Arc<Configuration> {
        &self.configurations[self.configurations.len() - 1].1
    }

    /// The index of the latest configuration.
    pub(crate) fn configured_at(&self) -> Index {
        self.configurations[self.configurations.len() - 1].0
    }

    /// All configurations that may still apply.
    pub(crate) fn configurations(&self) -> &[(Index, Arc<Configuration>)] {
        &self.configurations
    }

    /// Returns the latest configuration at or before `index`, with the index of its entry.
    pub(crate) fn configuration_at(&self, index: Index) -> &(Index, Arc<Configuration>) {
        let later = self.configurations.partition_point(|(at, _)| *at <= index);
        &self.configurations[later.saturating_sub(1)]
    }

    /// Returns whether `server` was already a learner before a membership change made it a future
    /// voter. Also returns true if the log does not reach back far enough to tell.
    pub(crate) fn was_learner(&self, server: ServerId) -> bool {
        // A configuration's `target` lists the future voters. Look at the latest configuration
        // whose target does not have the server.
        let mut latest_first = self.configurations.iter().rev();
        let before_change = latest_first.find(|(_, it)| !it.target().contains(&server));
        before_change.is_none_or(|(_, it)| it.learners().contains(&server))
    }

    /// Appends entries, and records the terms and configurations that begin among them.
    pub(crate) fn append(&mut self, entries: &[EntryMeta]) {
        let Position { mut term, index } = self.last();
        self.append_sizes(entries.iter().map(|entry| entry.bytes));
        for (entry, at) in entries.iter().zip((index.0 + 1..).map(Index)) {
            if entry.term != term {
                term = entry.term;
                self.begin_run(Position::new(term, at));
            }
            // After a restart, the log starts with the snapshot's configuration, and the entries
            // that are loaded from disk may include some that the snapshot covers. Skip their
            // configurations, which are not newer than the snapshot's.
            if let Some(configuration) = &entry.configuration
                && at > self.configured_at()
            {
                self.configurations.push((at, configuration.clone()));
            }
        }
    }

    /// Appends a leader's commands of these sizes in bytes. They have the term of the last entry,
    /// because a leader begins its term with a no-op.
    pub(crate) fn append_commands(&mut self, sizes: &[u32]) {
        self.append_sizes(sizes.iter().copied());
    }

    fn begin_run(&mut self, first: Position) {
        let previous_term = self.runs[self.runs.len() - 1].term;
        assert!(first.term > previous_term, "invariant: terms never fall along the log");
        self.runs.push(first);
    }

    fn append_sizes(&mut self, sizes: impl Iterator<Item = u32>) {
        let mut end = self.ends.last().copied().unwrap_or(self.bytes_before);
        let ends = sizes.map(|bytes| {
            end += u64::from(bytes);
            end
        });
        self.ends.extend(ends);
    }

    /// Drops every entry from `first` on, including any configuration entries. The latest remaining
    /// configuration then applies again (TRAPS 35 in `docs/traps.md`).
    pub(crate) fn truncate(&mut self, first: Index) {
        self.ends.truncate(self.offset(first.previous()));
        let base = self.base();
        self.runs.retain(|run| run.index < first || *run == base);
        if is_on(Bug::KeepsTruncatedConfigurations) {
            return;
        }
        let kept = self.configurations.partition_point(|(at, _)| *at < first);
        self.configurations.truncate(kept.max(1));
    }

    /// Drops every entry up to and including the one at `to`.
    pub(crate) fn compact(&mut self, to: Index) {
        let Some(term) = self.term_at(to) else { return };
        self.bytes_before = self.end_of(to);
        self.ends.drain(..self.offset(to));
        self.runs.retain(|run| run.index > to);
        self.runs.insert(0, Position::new(term, to));

        // Keep the configuration that applies at the new base, and all later configurations.
        let superseded = self.configurations.partition_point(|(at, _)| *at <= to).max(1) - 1;
        self.configurations.drain(..superseded);
    }

    /// The first position of the run that contains `index`; `None` before the base.
    fn run_at(&self, index: Index) -> Option<Position> {
        match self.runs.last() {
            // The last run needs no binary search.
            Some(run) if run.index <= index => Some(*run),
            _ => {
                let next_run = self.runs.partition_point(|run| run.index <= index);
                next_run.checked_sub(1).map(|run| self.runs[run])
            }
        }
    }

    /// The number of entries after the base, up to and including `index`.
    fn offset(&self, index: Index) -> usize {
        (index - self.base().index) as usize
    }

    /// The total bytes of all payloads up to and including `index`. For an index outside the log,
    /// this is the total at the base.
    fn end_of(&self, index: Index) -> u64 {
        match self.offset(index).checked_sub(1) {
            None => self.bytes_before,
            Some(slot) => self.ends.get(slot).copied().unwrap_or(self.bytes_before),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty() -> Log {
        Log::new(Position::default(), &SnapshotMeta::default())
    }

    fn log(terms: &[u64]) -> Log {
        let mut log = empty();
        for term in terms {
            log.append(&[EntryMeta::new(Term(*term), 10)]);
        }
        log
    }

    fn at(term: u64, index: u64) -> Position {
        Position::new(Term(term), Index(index))
    }

    #[test]
    fn term_at_and_contains_follow_the_runs() {
        let log = log(&[1, 1, 3, 3, 7]);
        assert_eq!(log.last(), at(7, 5));
        let terms: Vec<_> = (0..=6).map(|index| log.term_at(Index(index))).collect();
        assert_eq!(
            terms,
            [Some(0), Some(1), Some(1), Some(3), Some(3), Some(7), None].map(|term| term.map(Term))
        );
        assert!(log.contains(at(3, 4)) && !log.contains(at(3, 5)) && log.contains(at(0, 0)));
        assert_eq!(empty().last(), at(0, 0));
    }

    #[test]
    fn truncate_drops_terms_that_began_later() {
        let mut log = log(&[1, 1, 3, 3, 7]);
        log.truncate(Index(4));
        assert_eq!(log.last(), at(3, 3));
        log.truncate(Index(3));
        assert_eq!(log.last(), at(1, 2));
        log.truncate(Index(1));
        assert_eq!(log, empty());
    }

    #[test]
    fn the_last_entry_within_a_bound() {
        let log = log(&[1, 1, 3, 3, 7]);
        assert_eq!(log.last_within(at(9, 9)), at(7, 5));
        assert_eq!(log.last_within(at(6, 5)), at(3, 4));
        assert_eq!(log.last_within(at(3, 3)), at(3, 3));
        assert_eq!(log.last_within(at(2, 4)), at(1, 2));
        assert_eq!(log.last_within(at(0, 4)), at(0, 0));
        assert_eq!(empty().last_within(at(5, 5)), at(0, 0));
    }

    #[test]
    fn batches_are_bounded_in_entries_and_bytes() {
        let log = log(&[1; 10]);
        assert_eq!(log.batch_end(Index(2), 3, 1000), Index(5));
        assert_eq!(log.batch_end(Index(2), 100, 25), Index(4));
        assert_eq!(log.batch_end(Index(2), 100, 1), Index(3), "one at least");
        assert_eq!(log.batch_end(Index(10), 100, 1000), Index(10));
        assert_eq!(log.bytes_between(Index(2), Index(5)), 30);
    }

    #[test]
    fn compacted_log_answers_only_for_retained_entries() {
        let mut log = log(&[1, 1, 3, 3, 7]);
        let whole = log.clone();
        log.compact(Index(3));
        assert_eq!((log.base(), log.last()), (at(3, 3), at(7, 5)));
        let terms: Vec<_> = (2..=6).map(|index| log.term_at(Index(index))).collect();
        assert_eq!(terms, [None, Some(Term(3)), Some(Term(3)), Some(Term(7)), None]);
        assert_eq!(log.last_within(at(2, 4)), at(0, 0), "what lies before the base is not known");
        assert_eq!(log.last_within(at(3, 9)), at(3, 4));
        for after in 3..=5 {
            let end = |log: &Log| log.batch_end(Index(after), 9, 15);
            assert_eq!(end(&log), end(&whole));
            let bytes = |log: &Log| log.bytes_between(Index(after), Index(5));
            assert_eq!(bytes(&log), bytes(&whole));
        }
        log.truncate(Index(4));
        assert_eq!(log.last(), at(3, 3));
        log.append(&[EntryMeta::new(Term(9), 10)]);
        assert_eq!((log.last(), log.bytes_between(Index(3), Index(4))), (at(9, 4), 10));
        log.compact(Index(4));
        assert_eq!((log.base(), log.last()), (at(9, 4), at(9, 4)));
    }

    /// TRAPS 35 and 41: the latest configuration in the log applies. When it is truncated, the
    /// previous one does; a later entry overrides a snapshot's configuration, an earlier one does
    /// not.
    #[test]
    fn trap_35_the_latest_configuration_in_the_log_holds() {
        let of = |server: u64| Configuration::new([super::super::ServerId(server)]);
        let entry = |server: u64| EntryMeta {
            configuration: Some(Arc::new(of(server))),
            ..EntryMeta::new(Term(1), 0)
        };
        let configured_at = Index(2);
        let snapshot =
            SnapshotMeta { last_included: at(1, 3), configuration: of(9), configured_at };
        let mut log = Log::new(at(0, 0), &snapshot);
        log.append(&[entry(1), entry(9), EntryMeta::new(Term(1), 5)]);
        assert_eq!(log.configurations(), [(Index(2), Arc::new(of(9)))]);
        log.append(&[entry(4), entry(5)]);
        assert_eq!(**log.configuration(), of(5));
        assert_eq!(*log.configuration_at(Index(4)).1, of(4));
        log.truncate(Index(5));
        assert_eq!((log.configured_at(), &**log.configuration()), (Index(4), &of(4)));
        log.compact(Index(4));
        assert_eq!(**log.configuration(), of(4), "the entry is gone, what it said is not");
        log.truncate(Index(5));
        assert_eq!(**log.configuration(), of(4));
    }

    /// Returns a log with two terms, and with configurations at the indexes 0, 2 and 4.
    fn log_with_configurations() -> Log {
        let mut log = empty();
        for term in [Term(1), Term(2)] {
            let configuration = Some(Arc::default());
            log.append(&[EntryMeta::new(term, 10), EntryMeta { term, bytes: 3, configuration }]);
        }
        log
    }

    #[test]
    fn compaction_keeps_the_configurations_that_may_still_apply() {
        for (to, expected) in [(1, &[0, 2, 4][..]), (2, &[2, 4]), (3, &[2, 4]), (4, &[4])] {
            let mut log = log_with_configurations();
            log.compact(Index(to));
            let kept: Vec<u64> = log.configurations().iter().map(|(at, _)| at.0).collect();
            assert_eq!(kept, expected, "compacted up to {to}");
        }
    }

    #[test]
    fn serialization_keeps_a_log_wherever_it_was_compacted() {
        for to in 0..=4 {
            let mut log = log_with_configurations();
            log.compact(Index(to));
            assert_eq!(Log::try_from(SerializedLog::from(log.clone())), Ok(log));
        }
    }

    /// Returns whether a serialized log of four entries is accepted after this change.
    fn is_accepted(change: impl FnOnce(&mut SerializedLog)) -> bool {
        let mut serialized = SerializedLog::from(log_with_configurations());
        change(&mut serialized);
        Log::try_from(serialized).is_ok()
    }

    #[test]
    fn serialized_terms_and_configurations_must_ascend() {
        assert!(!is_accepted(|log| log.runs.clear()));
        assert!(!is_accepted(|log| log.runs = vec![at(1, 0), at(1, 1)]));
        assert!(!is_accepted(|log| log.runs = vec![at(1, 0), at(2, 0)]));
        assert!(!is_accepted(|log| log.configurations.clear()));
        assert!(!is_accepted(|log| log.configurations[1].0 = Index(4)));
    }

    #[test]
    fn serialized_numbers_must_be_in_range() {
        assert!(is_accepted(|log| log.runs = vec![at(0, 0), at(1, 4)]));
        assert!(!is_accepted(|log| log.runs = vec![at(0, 0), at(1, 5)]));

        let limit = u64::MAX / 2;
        assert!(is_accepted(|log| log.runs = vec![at(1, limit - 4)]));
        assert!(!is_accepted(|log| log.runs = vec![at(1, limit - 3)]));
        assert!(is_accepted(|log| log.bytes_before = limit));
        assert!(!is_accepted(|log| log.bytes_before = limit + 1));
    }
}
