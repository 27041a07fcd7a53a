//! Runs the SQL that changes nothing: short queries, long queries, and trials of transactions.

use std::sync::Arc;
use std::time::Duration;

use rusqlite::ffi;
use tokio::time::Instant;

use super::{SHORT_INSTRUCTIONS, SHORT_VALUE_BYTES, SqliteMachine, Step, Work, with_schema};
use crate::DiskResult;
use crate::sqlite::session::{Budget, Session};
use crate::sqlite::{Rows, Schema, SqlError, Statement};

/// The most time of a short query, which may have to wait for the disk.
const QUERY_TIME: Duration = Duration::from_millis(20);
/// How long a long query or a trial may take by default, and at most.
const LONG_QUERY_TIMEOUTS: (Duration, Duration) =
    (Duration::from_secs(60), Duration::from_secs(24 * 60 * 60));

type Answer = Result<Rows, SqlError>;

impl<S: Schema> SqliteMachine<S> {
    pub(super) fn run_query(&self, statement: &Statement) -> DiskResult<Answer> {
        if let Some(statements) = statement.trial() {
            return self.trial(statements, timeout_of(statement));
        }
        self.recover()?;
        let session = if self.version == 0 { &self.empty } else { &self.session };
        session.set_sources(None, self.next_query_seed());
        let budget = Budget {
            instructions: Some(SHORT_INSTRUCTIONS),
            deadline: Some(Instant::now() + QUERY_TIME),
            value_bytes: Some(SHORT_VALUE_BYTES),
        };
        answer(session.read(statement, budget))
    }

    pub(super) fn begin_long_query(
        &self,
        statement: Statement,
    ) -> DiskResult<impl FnOnce() -> DiskResult<Answer> + Send + use<S>> {
        // Readers that overlap would keep the WAL from ever starting over.
        let must_wait = self.checkpointer.is_behind() && Arc::strong_count(&self.readers) > 1;
        let session =
            if self.version == 0 { with_schema::<S>()? } else { Session::new(self.reader()?)? };
        session.set_sources(None, self.next_query_seed());
        let deadline = Some(Instant::now() + timeout_of(&statement));
        let admitted = (!must_wait).then(|| (session, self.readers.clone()));
        Ok(move || match admitted {
            Some((session, _reader)) => {
                answer(session.read(&statement, Budget { deadline, ..Budget::default() }))
            }
            None => Ok(Err(defer())),
        })
    }

    /// Runs a transaction for at most this long, and rolls it back.
    fn trial(&self, statements: Vec<Statement>, limit: Duration) -> DiskResult<Answer> {
        let step = Step {
            work: Work::Transaction(statements),
            time: self.time,
            seed: self.next_query_seed(),
        };
        let budget = Budget { deadline: Some(Instant::now() + limit), ..Budget::default() };
        let tried = self.attempt(&step, budget, false)?.map(|_| Rows::default());
        answer(tried.map_err(|mut error| {
            if error.is_interrupt() {
                error.message = format!(
                    "the transaction takes more than {limit:.1?}, for which all other writes would \
                     wait: add an index, split it, or allow more time with `with_timeout`"
                );
            }
            error
        }))
    }

    fn next_query_seed(&self) -> u64 {
        self.queries.replace(self.queries.get() + 1)
    }
}

/// Returns the error of a long query that must wait for another, after a pause before its retry.
#[expect(clippy::disallowed_methods, reason = "the client's executor may have no timers")]
fn defer() -> SqlError {
    std::thread::sleep(Duration::from_millis(50));
    let why = "the query must wait for another slow one, because the write-ahead log is large: \
               retry it, or give it a longer timeout";
    SqlError::new(ffi::SQLITE_BUSY, why)
}

fn timeout_of(statement: &Statement) -> Duration {
    let (usual, longest) = LONG_QUERY_TIMEOUTS;
    statement.timeout().unwrap_or(usual).min(longest)
}

/// Separates the errors of a query from those of this node, such as a corrupted file.
fn answer(result: Answer) -> DiskResult<Answer> {
    match result {
        Err(error) if !error.is_same_on_all_nodes() => Err(error.into()),
        result => Ok(result),
    }
}
