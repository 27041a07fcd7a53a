//! Part of the differential test of the SQLite state machine: a [`Generator`] derives the random
//! actions of one test run from a seed.
//!
//! An *edition* is the set of rules by which a database applies entries. Every run begins in
//! edition 1, and is raised to edition 2 once.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::Action;
use super::grammar::Grammar;
use super::plain::Table;
use crate::sqlite::Statement;

pub(super) struct Generator {
    rng: ChaCha8Rng,
    /// How many more actions run in edition 1 before the edition is raised. It is `None` after the
    /// raise.
    left_in_first_edition: Option<u32>,
    /// The transactions so far. Some are sent again, as an application would.
    earlier: Vec<Vec<Statement>>,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // One run in four spends some time in edition 1. The others raise the edition at once.
        let left = if rng.random_ratio(1, 4) { rng.random_range(0..100) } else { 0 };
        Self { rng, left_in_first_edition: Some(left), earlier: Vec::new() }
    }

    /// Draws an action for a database with these tables.
    pub(super) fn action(&mut self, tables: &[Table]) -> Action {
        if let Some(left) = self.left_in_first_edition {
            self.left_in_first_edition = left.checked_sub(1);
            if left == 0 {
                return Action::RaiseEdition;
            }
        }

        // The width of each range is the probability of the action, in percent.
        match self.rng.random_range(0..100) {
            0..66 => {
                // Most entries have one transaction, and some have two or four.
                let count = [1, 1, 1, 2, 4][self.rng.random_range(0..5)];
                Action::Write((0..count).map(|_| self.transaction(tables)).collect())
            }
            66..80 => Action::Query(self.grammar(tables).query()),
            80..83 => Action::Try(self.transaction(tables)),
            83..88 => Action::Commit,
            88..93 => Action::Crash,
            93..97 => Action::Rebuild(self.rng.random_range(0..3)),
            97 => Action::Migrate,
            98 => Action::Compare,
            _ => Action::ConvertFiles,
        }
    }

    /// Draws a new transaction or, one time in six, repeats one of the last eight.
    fn transaction(&mut self, tables: &[Table]) -> Vec<Statement> {
        if !self.earlier.is_empty() && self.rng.random_ratio(1, 6) {
            let age = self.rng.random_range(0..self.earlier.len().min(8));
            return self.earlier[self.earlier.len() - 1 - age].clone();
        }

        let transaction = self.grammar(tables).transaction();
        self.earlier.push(transaction.clone());
        transaction
    }

    fn grammar<'a>(&'a mut self, tables: &[Table]) -> Grammar<'a> {
        let is_first_edition = self.left_in_first_edition.is_some();
        Grammar::new(&mut self.rng, tables, is_first_edition)
    }
}
