//! A [`Step`] is one atomic change of the database, with all that its effect depends on.

use std::time::Duration;

use crate::sqlite::rules::Edition;
use crate::sqlite::session::Session;
use crate::sqlite::supervision::Budget;
use crate::sqlite::{Rows, SqlError, Statement, Value, first_edition};

/// The most instructions of a transaction, which usually take a few seconds. It decides which
/// commands fail, so it is part of the format, as are the two limits below.
const WRITE_INSTRUCTIONS: u64 = 100_000_000;
/// The limits of a query that commands wait for, and of a transaction without a trial. They usually
/// take a few milliseconds.
pub(super) const SHORT_INSTRUCTIONS: u64 = 200_000;
pub(super) const SHORT_VALUE_BYTES: usize = 64 << 10;

pub(super) type Reply = Result<Vec<Rows>, SqlError>;

pub(super) struct Step {
    pub(super) work: Work,
    pub(super) edition: Edition,
    pub(super) time: Duration,
    /// The seed of the random numbers.
    pub(super) seed: u64,
}

pub(super) enum Work {
    Transaction(Vec<Statement>),
    Migration {
        version: u32,
        sql: &'static str,
    },
    /// Takes the database from edition 1 to edition 2.
    RaiseEdition,
}

impl Step {
    /// Returns the statements of a transaction that must be small, because it has had no trial.
    fn untried(&self) -> Option<&[Statement]> {
        match &self.work {
            Work::Transaction(all) if all.first().is_some_and(Statement::is_untried) => Some(all),
            _ => None,
        }
    }

    /// Returns the most instructions that the step may take.
    pub(super) fn instructions(&self) -> u64 {
        if self.untried().is_some() { SHORT_INSTRUCTIONS } else { WRITE_INSTRUCTIONS }
    }

    /// Returns the most bytes of a value, if that is less than usual.
    pub(super) fn value_bytes(&self) -> Option<usize> {
        let bound = |it: &Statement| it.parameters.iter().map(Value::encoded_bytes).sum();
        let bound: usize = self.untried()?.iter().map(bound).max().unwrap_or(0);
        Some(match self.edition {
            Edition::First => SHORT_VALUE_BYTES + bound,
            // Steps can share prepared statements if they have the same limit.
            Edition::Second => (SHORT_VALUE_BYTES + bound + 1).next_power_of_two(),
        })
    }

    /// Opens the savepoint `step`, after resetting `last_insert_rowid()` and `changes()`.
    pub(super) fn begin(&self, session: &Session) -> rusqlite::Result<()> {
        match self.edition {
            Edition::First => session.own("REPLACE INTO _jangada (rowid) VALUES (0)")?,
            Edition::Second => session.reset_counters()?,
        }
        session.own("SAVEPOINT step")
    }

    /// Does the work. Nothing is rolled back.
    pub(super) fn run(&self, session: &Session, budget: Budget) -> Reply {
        session.sources().set_entry(self.edition, self.time, self.seed);
        match &self.work {
            Work::Transaction(all) => return session.write(all, self.edition, budget),
            Work::Migration { version, sql } => {
                session.migrate(&normalized(sql), *version, self.edition)?;
            }
            Work::RaiseEdition => raise_edition(session).map_err(SqlError::of)?,
        }
        Ok(Vec::new())
    }
}

fn raise_edition(session: &Session) -> rusqlite::Result<()> {
    first_edition::sort_schema(&session.db)?;
    session.reload()?;
    session.own("REPLACE INTO _jangada (rowid) VALUES (2)")
}

/// Returns a migration as it is on every system, however its file was saved or checked out.
pub(super) fn normalized(sql: &str) -> String {
    sql.trim_start_matches('\u{feff}').replace("\r\n", "\n").trim().to_owned()
}
