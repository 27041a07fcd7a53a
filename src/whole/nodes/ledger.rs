//! A [`Ledger`] is the sample state machine that the simulated nodes replicate: an append-only list
//! of numbers. Every response reveals which prefix of the final list it has seen, so the responses
//! can be checked for linearizability without a search.

use std::collections::BTreeSet;

use jangada_node::{AnyMachine, Builder, Context, Machine};
use serde::{Deserialize, Serialize};

use crate::violation::{Check, ensure};

/// A ledger in memory or on disk. A command is a value to append, and its reply is the position of
/// that value and the [number](Context::index) of its entry.
pub(super) trait AnyLedger:
    AnyMachine<Command = u64, Reply = (usize, u64), Query = (), Answer = Vec<u64>>
{
    /// Applies the settings that only this kind of ledger has.
    fn configure(builder: Builder<Self>, _id: u64) -> Builder<Self> {
        builder
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ledger(Vec<u64>);

impl Machine for Ledger {
    const NAME: &str = "ledger";

    type Command = u64;
    type Reply = (usize, u64);
    type Query = ();
    type Answer = Vec<u64>;

    fn apply_with(&mut self, value: u64, context: &mut Context<Self>) -> (usize, u64) {
        self.0.push(value);
        (self.0.len() - 1, context.index())
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }
}

impl AnyLedger for Ledger {
    /// Makes nodes with odd IDs write their snapshots from a clone of the state, so that snapshots
    /// get tested both with and without a clone.
    fn configure(builder: Builder<Self>, id: u64) -> Builder<Self> {
        if id % 2 == 1 { builder.clone_for_snapshots() } else { builder }
    }
}

/// The responses that the clients of a ledger have received.
#[derive(Default)]
pub(super) struct Answers {
    /// Each `(position, value)` that a client has seen in the ledger.
    pub(super) seen: BTreeSet<(usize, u64)>,
    /// The values of commands whose error said that they had no effect.
    pub(super) refused: BTreeSet<u64>,
}

impl Answers {
    /// Returns the length that the ledger is known to have reached.
    pub(super) fn length(&self) -> usize {
        self.seen.last().map_or(0, |(position, _)| position + 1)
    }

    /// Checks that the final ledger explains all answers, and has no value twice.
    pub(super) fn check(&self, ledger: &[u64]) -> Check {
        let lost = self.seen.iter().find(|(position, value)| ledger.get(*position) != Some(value));
        ensure!(lost.is_none(), "acknowledged_change_is_made", "{ledger:?} lacks {lost:?}");

        // The ledger must contain no refused value. The search also adds each value that it passes
        // to `forbidden`, so that it stops at the second occurrence of a duplicate.
        let mut forbidden = self.refused.clone();
        let stray = ledger.iter().find(|value| !forbidden.insert(**value));
        ensure!(
            stray.is_none(),
            "applied_once",
            "{stray:?} was refused, or is twice in {ledger:?}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_moved_repeated_and_refused_values_are_violations() {
        let answers = Answers { seen: [(1, 20)].into(), refused: [99].into() };
        assert!(answers.check(&[10, 20, 30]).is_ok());
        for ledger in [&[10][..], &[20, 10], &[10, 20, 10], &[10, 20, 99]] {
            assert!(answers.check(ledger).is_err(), "{ledger:?}");
        }
    }
}
