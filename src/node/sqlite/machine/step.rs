//! A [`Step`] is one atomic change of a SQLite database: a transaction, a migration, or the raise
//! of the *edition*, which is the set of rules by which the database applies log entries. A step
//! holds everything on which its effect depends, so running it again gives the same result.
//!
//! A client first sends a transaction as *untried*, which limits it to a small amount of work. A
//! transaction that exceeds that limit needs a *trial*, a test run on one node, before it may use
//! the full limit.

use std::time::Duration;

use crate::sqlite::rules::Edition;
use crate::sqlite::session::Session;
use crate::sqlite::supervision::Budget;
use crate::sqlite::{Rows, SqlError, Statement, Value, first_edition};

/// The most SQLite VM instructions that a transaction may execute. That many usually take a few
/// seconds.
///
/// This limit and the two below decide which commands fail. Changing one of them would change the
/// outcome of existing log entries, so they are part of the log's format.
const WRITE_INSTRUCTIONS: u64 = 100_000_000;
/// The instruction limit of an untried transaction, and of a short query, which runs on the state
/// machine's thread. That many instructions usually take a few milliseconds.
pub(super) const SHORT_INSTRUCTIONS: u64 = 200_000;
/// The size limit for a string or blob in an untried transaction or a short query.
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
    /// Returns the statements if this step is an untried transaction, and `None` for any other
    /// step.
    fn untried(&self) -> Option<&[Statement]> {
        match &self.work {
            Work::Transaction(statements)
                if statements.first().is_some_and(Statement::is_untried) =>
            {
                Some(statements)
            }
            _ => None,
        }
    }

    /// Returns the most instructions that the step may take.
    pub(super) fn instructions(&self) -> u64 {
        if self.untried().is_some() { SHORT_INSTRUCTIONS } else { WRITE_INSTRUCTIONS }
    }

    /// Returns the size limit for a string or blob, if this is an untried transaction. Other steps
    /// have the normal, higher limit.
    ///
    /// The client's own parameters must not exceed the limit. It is therefore `SHORT_VALUE_BYTES`
    /// plus the size of the parameters of the statement that has the most parameter bytes.
    pub(super) fn value_bytes(&self) -> Option<usize> {
        let parameter_bytes = |it: &Statement| it.parameters.iter().map(Value::encoded_bytes).sum();
        let max_parameter_bytes: usize =
            self.untried()?.iter().map(parameter_bytes).max().unwrap_or(0);
        Some(match self.edition {
            Edition::First => SHORT_VALUE_BYTES + max_parameter_bytes,
            // Round up, so that similar steps get the same limit. A step with a lower limit than
            // the previous step cannot reuse that step's prepared statements.
            Edition::Second => (SHORT_VALUE_BYTES + max_parameter_bytes + 1).next_power_of_two(),
        })
    }

    /// Executes the step. If it fails, the caller must roll it back.
    pub(super) fn run(&self, session: &Session, budget: Budget) -> Reply {
        if self.edition == Edition::Second
            && self.untried().is_some_and(|it| !session.compiles_quickly(it))
        {
            return Err(SqlError::needs_trial());
        }

        // Make the SQL date functions and `random()` use this step's time and seed.
        session.sources().set_entry(self.edition, self.time, self.seed);
        match &self.work {
            Work::Transaction(statements) => {
                return session.write(statements, self.edition, budget);
            }
            Work::Migration { version, sql } => {
                session.migrate(&normalized(sql), *version, self.edition)?;
            }
            Work::RaiseEdition => raise_edition(session).map_err(SqlError::of)?,
        }
        Ok(Vec::new())
    }
}

/// Converts the database to edition 2, which needs the schema in the same order on all nodes. The
/// existence of row 2 in the table `_jangada` marks the database as converted.
fn raise_edition(session: &Session) -> rusqlite::Result<()> {
    first_edition::sort_schema(&session.db)?;
    session.reload()?;
    session.own("REPLACE INTO _jangada (rowid) VALUES (2)")
}

/// Strips a migration of its byte order mark, CRLF line endings and outer whitespace, so that its
/// text is the same however its file was saved or checked out.
pub(super) fn normalized(sql: &str) -> String {
    sql.trim_start_matches('\u{feff}').replace("\r\n", "\n").trim().to_owned()
}
