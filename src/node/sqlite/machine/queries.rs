//! Runs the SQL that changes nothing: short queries, long queries, and trials of transactions.
//!
//! - A *short query* runs on the state machine's thread, under tight limits, because commands wait
//!   for it.
//! - A *long query* runs on another thread, with its own connection, and sees the last commit.
//! - A *trial* runs a large transaction on one node and rolls it back, to test it before it enters
//!   the log.

use std::sync::Arc;
use std::time::Duration;

use rusqlite::{Connection, ffi};
use tokio::time::Instant;

use super::SqliteMachine;
use super::step::{SHORT_INSTRUCTIONS, SHORT_VALUE_BYTES, Step, Work, normalized};
use super::store::Effect;
use crate::DiskResult;
use crate::sqlite::catalog::{self, Kind};
use crate::sqlite::memory::QUERY_BYTES;
use crate::sqlite::rules::Edition;
use crate::sqlite::session::Session;
use crate::sqlite::supervision::Budget;
use crate::sqlite::{Rows, Schema, SqlError, Statement};

/// The time limit of a short query. Its instruction limit is not enough, because it may have to
/// wait for the disk.
const QUERY_TIME: Duration = Duration::from_millis(20);
/// The time limit of a long query or a trial whose statement sets no timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The cap on the timeout that a statement sets.
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

type Answer = Result<Rows, SqlError>;

impl<S: Schema> SqliteMachine<S> {
    /// Runs a short query, or the trial of a transaction if the statement carries one.
    pub(super) fn run_query(&self, statement: &Statement) -> DiskResult<Answer> {
        if let Some(statements) = statement.trial() {
            return self.trial(statements, timeout_of(statement));
        }

        let store = self.store()?;
        // The store keeps the writes since its last commit in one open SQLite transaction. If an
        // error has rolled that back, `recover` redoes the writes, so that the query sees them.
        store.recover()?;
        // Reset `changes()` and `last_insert_rowid()`. A query cannot call them directly, but a
        // pragma such as `integrity_check` evaluates the tables' constraints, which can.
        store.session.reset_counters()?;

        // Until the first command has run the migrations, only `self.empty` has the schema.
        let session = if self.version == 0 { &self.empty } else { &*store.session };
        session.sources().set_query(self.next_random());
        let budget = Budget {
            instructions: Some(SHORT_INSTRUCTIONS),
            deadline: Some(Instant::now() + QUERY_TIME),
            value_bytes: Some(SHORT_VALUE_BYTES),
        };
        let result = session.read(statement, budget);

        // After a corruption error, SQLite refuses all writes until the transaction is rolled back.
        if result.as_ref().is_err_and(SqlError::is_corruption) {
            store.roll_back()?;
        }
        separate_local_error(result)
    }

    /// Prepares a long query on a connection of its own, and returns the function that runs it.
    pub(super) fn begin_long_query(
        &self,
        statement: Statement,
    ) -> DiskResult<impl FnOnce() -> DiskResult<Answer> + Send + use<S>> {
        // SQLite cannot reset its write-ahead log (WAL) while a query is reading from it, so a
        // series of overlapping long queries would let the WAL grow forever. While the WAL is large
        // and not fully checkpointed, admit only one long query at a time. The client retries a
        // query that is not admitted. Each running long query holds a clone of `readers`, so a
        // count above 1 means that another one is running.
        let store = self.store()?;
        let must_wait = store.checkpointer.is_behind() && Arc::strong_count(&self.readers) > 1;

        // At version 0, no migration has run on the real database, so it has no schema yet.
        let session = match self.version {
            0 => with_schema(S::MIGRATIONS)?,
            _ => Session::new(store.reader()?)?,
        };
        session.sources().set_query(self.next_random());
        let limit = timeout_of(&statement);
        let deadline = Some(Instant::now() + limit);

        // The clone of `readers` counts this query as a reader until it has finished.
        let admitted = if must_wait { None } else { Some((session, self.readers.clone())) };
        Ok(move || match admitted {
            Some((session, _reader)) => {
                let mut result = session.read(&statement, Budget { deadline, ..Budget::default() });
                if let Err(error) = &mut result
                    && error.is_interrupt()
                {
                    error.message = format!(
                        "the query was interrupted after {limit:.1?}: add an index, or allow more \
                         time with `with_timeout`"
                    );
                }
                separate_local_error(result)
            }
            None => Ok(Err(pause_and_report_busy())),
        })
    }

    /// Runs a transaction for at most `limit`, and rolls it back. Success is an empty answer.
    fn trial(&self, statements: Vec<Statement>, limit: Duration) -> DiskResult<Answer> {
        let mut seed = [0; 8];
        self.next_random().fill(&mut seed);
        let step = Step {
            work: Work::Transaction(statements),
            edition: self.edition,
            time: self.time,
            seed: u64::from_le_bytes(seed),
        };

        let deadline = Instant::now() + limit;
        let budget = Budget { deadline: Some(deadline), ..Budget::default() };
        // A trial has the same memory limit as a query, `QUERY_BYTES`.
        let reply = self.store()?.attempt(&step, budget, Some(QUERY_BYTES), Effect::RolledBack)?;

        // Nothing interrupts a call of a function, so a trial can get to its end too late.
        let answer = match reply {
            Ok(_) if Instant::now() >= deadline => Err(SqlError::interrupted()),
            reply => reply.map(|_| Rows::default()),
        };
        separate_local_error(answer.map_err(|mut error| {
            if error.is_interrupt() {
                error.message = format!(
                    "the transaction takes more than {limit:.1?}, for which all other writes would \
                     wait: add an index, split it, or allow more time with `with_timeout`"
                );
            }
            error
        }))
    }

    /// Returns a new stream of unpredictable bytes, from which one query takes its random numbers.
    fn next_random(&self) -> blake3::OutputReader {
        let number = self.queries.get();
        self.queries.set(number + 1);

        let mut hasher = blake3::Hasher::new();
        hasher.update(self.secret.as_bytes()).update(&number.to_le_bytes()).finalize_xof()
    }
}

/// Returns an in-memory database to which these migrations were applied. It answers the queries of
/// a new cluster, and reveals a faulty migration when the node starts.
pub(in crate::sqlite) fn with_schema(migrations: &[&str]) -> DiskResult<Session> {
    let mut session = Session::new(Connection::open_in_memory()?)?;
    for (version, sql) in (1..).zip(migrations) {
        migrate_in_either_edition(&session, &normalized(sql), version)?.map_err(|error| {
            format!(
                "migration {version} fails even on an empty database: {error}. Fix its SQL, or roll \
                 back to the previous binary. To use a table that no migration has created, begin \
                 with its `CREATE TABLE IF NOT EXISTS`"
            )
        })?;
    }

    // If a migration has used the time or random numbers, it will get different values when it runs
    // on the real database, and any row may then differ. In that case, forbid queries to read the
    // tables of this in-memory database.
    if session.sources().has_used_entry {
        let objects = catalog::objects(&session.db)?.into_iter();
        let tables = objects.filter(|it| matches!(it.kind, Kind::Table | Kind::VirtualTable));
        session.unknown_tables = tables.map(|it| it.name).collect();
        session.reload()?;
    }
    Ok(session)
}

/// Runs a migration in whichever edition accepts it. An *edition* is a set of rules for applying
/// SQL: edition 2 is the current one, and edition 1 is that of release 0.1.2.
///
/// This tries edition 2 first, and edition 1 if the rules of edition 2 reject the migration. A
/// migration that has already run in edition 1 cannot be edited, so it must remain acceptable. If
/// both attempts fail, the inner error is that of edition 2.
fn migrate_in_either_edition(
    session: &Session,
    sql: &str,
    version: u32,
) -> DiskResult<Result<(), SqlError>> {
    // `own` runs jangada's own SQL, to which the rules do not apply.
    session.own("SAVEPOINT step")?;
    let mut migrated = session.migrate(sql, version, Edition::Second);
    if migrated.as_ref().is_err_and(SqlError::is_rejection) {
        session.own("ROLLBACK TO step")?;
        session.after_rollback()?;
        migrated = session.migrate(sql, version, Edition::First).or(migrated);
    }
    if migrated.is_ok() {
        session.own("RELEASE step")?;
    }
    Ok(migrated)
}

/// Returns the error of a long query that must wait for another. This sleeps first, so that the
/// client does not retry in a busy loop.
#[expect(clippy::disallowed_methods, reason = "the client's executor may have no timers")]
fn pause_and_report_busy() -> SqlError {
    std::thread::sleep(Duration::from_millis(50));
    let why = "the query must wait for another slow one, because the write-ahead log is large: \
               retry it, or give it a longer timeout";
    SqlError::new(ffi::SQLITE_BUSY, why)
}

fn timeout_of(statement: &Statement) -> Duration {
    statement.timeout().unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT)
}

/// Separates the errors of the query itself, which go to the client, from the errors of this node,
/// such as a corrupted file. The former stay in the `Answer`, and the latter become the outer
/// error.
fn separate_local_error(result: Answer) -> DiskResult<Answer> {
    match result {
        Err(error) if !error.is_same_on_all_nodes() => Err(error.into()),
        result => Ok(result),
    }
}
