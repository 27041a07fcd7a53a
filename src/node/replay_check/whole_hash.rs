//! A state machine can do nothing else while its whole state is hashed. This module limits such
//! hashing to a small share of the time, and otherwise uses the running hash.
//!
//! A *mark* holds both hashes of the state after one entry. The *running hash* is the cheap one
//! that servers compare routinely, and every mark has it. Marks are made for the node's own
//! journal, which is the file of marks that its next log replay must reproduce, and for its reports
//! to other nodes. Each of these two uses has its own time budget.

use std::cell::Cell;
use std::time::Duration;

use jangada_engine::internal::OpenMachine;
use tokio::time::Instant;

use super::journal::Mark;

/// Hashing for the journal takes at most one part in this many of the time, which is 2 %, averaged
/// over `JOURNAL_PERIOD`.
const JOURNAL_SHARE: u32 = 50;
const JOURNAL_PERIOD: Duration = Duration::from_secs(1);
/// Hashing for other nodes takes at most one part in this many of the time, which is 10 %.
const REPORT_SHARE: u32 = 10;

/// Computes the marks of a state, and keeps track of the two time budgets.
pub(super) struct Marker {
    /// The last mark for which the whole state was hashed.
    latest: Cell<Option<Mark>>,
    /// The earliest time at which the budget allows the next whole hash for the journal.
    next_for_journal: Instant,
    /// The earliest time at which the budget allows the next whole hash for another node.
    next_for_report: Cell<Instant>,
}

impl Marker {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { latest: Cell::new(None), next_for_journal: now, next_for_report: Cell::new(now) }
    }

    /// Returns whether the whole state has been hashed after the entry `index`.
    pub(super) fn covers(&self, index: u64) -> bool {
        self.latest.get().is_some_and(|mark| mark.index == index)
    }

    /// Returns the mark of the current state, whose last entry is `index`. This never hashes the
    /// whole state, so the mark has that hash only if it was computed earlier.
    pub(super) fn at_hand(&self, machine: &dyn OpenMachine, index: u64) -> Mark {
        let latest = self.latest.get().filter(|mark| mark.index == index);
        latest.unwrap_or_else(|| Mark { index, running: machine.state_hash(), whole: None })
    }

    /// Returns the mark of the state after an entry. It includes the hash of the whole state if
    /// `needs_whole` is set, or if the time budget allows it.
    pub(super) fn mark(
        &mut self,
        machine: &dyn OpenMachine,
        index: u64,
        needs_whole: bool,
    ) -> Mark {
        let began = Instant::now();
        if needs_whole || began >= self.next_for_journal {
            self.hash(machine, index);

            // Charge the time to the budget: a hash that took 1 ms moves `next_for_journal` forward
            // by 50 ms. Count from at most one period ago, so that a long idle time does not allow
            // an equally long burst of hashing.
            let period_ago = began.checked_sub(JOURNAL_PERIOD).unwrap_or(began);
            let charged_from = period_ago.max(self.next_for_journal);
            self.next_for_journal = charged_from + began.elapsed() * JOURNAL_SHARE;
        }
        self.at_hand(machine, index)
    }

    /// Returns the marks to report to another node. This hashes the whole state if the budget for
    /// reports allows it. The result is kept, so a node that has given up waiting for a slow hash
    /// gets that hash at once when it asks again.
    pub(super) fn state_report(&self, machine: &dyn OpenMachine, index: u64) -> Vec<Mark> {
        let began = Instant::now();
        if began >= self.next_for_report.get() {
            self.hash(machine, index);
            self.next_for_report.set(began + began.elapsed() * REPORT_SHARE);
        }

        // If the budget allows no whole hash of the current state, also send the last mark that has
        // one.
        let earlier = self.latest.get().filter(|mark| mark.index < index);
        earlier.into_iter().chain([self.at_hand(machine, index)]).collect()
    }

    /// Hashes the whole state and stores the mark in `latest`, unless that was already done for
    /// this entry.
    fn hash(&self, machine: &dyn OpenMachine, index: u64) {
        if !self.covers(index) {
            let running = machine.state_hash();
            let whole = machine.whole_hash();
            self.latest.set(Some(Mark { index, running, whole }));
        }
    }
}
