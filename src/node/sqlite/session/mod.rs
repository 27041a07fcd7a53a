//! A [`Session`] is a connection that runs an application's SQL under [supervision](super::supervision),
//! with deterministic [`functions`].
//!
//! The effect of a transaction must depend only on its log entry and on the stored database. But a
//! connection has state of its own, which differs between nodes. This table lists all such state
//! that SQLite documents, and why it has no effect in edition 2. The *limit on values* is SQLite's
//! maximum size of a string or blob.
//!
//! | state | treatment |
//! |---|---|
//! | prepared statements, including those of FTS5 | not used by a later entry, nor under a lower limit on values |
//! | the parsed schema, whose order decides between equal plans | reloaded after each change, so that it is as after a restart |
//! | the instruction counters of statements, the cache of pages | only an attempt without any cache may exceed a budget |
//! | the number of pages, by which `quick_check` reports progress | spends no budget |
//! | `last_insert_rowid()`, `changes()` | reset before each transaction |
//! | `total_changes()`, `data_version`, page numbers | cannot be read |
//! | the count of violated deferred keys | checked after each transaction, and reset before each entry |
//! | FTS5's pending terms, counters and settings | written, dropped and read again after each transaction |
//! | FTS5's count of cursors, which is the value of a hidden column | cannot be read |
//! | the read-only mode after a corruption error | ended by a rollback |
//! | pragmas, savepoints, temporary objects, attached databases, extensions | rejected |
//! | statistics for the query planner | `ANALYZE` is rejected, and an imported file loses them |
//! | the clock, the time zone, `random()`, the C library's math | replaced |
//! | other uses of random numbers: rowids after the largest, duplicate column names | rejected |
//! | functions that SQLite does not call deterministic | replaced by ones that fail |
//! | the memory of other connections and threads | not counted, and SQLite's own heap limit is off |
//! | limits, collations, other options | the same on every connection |

mod execution;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use jangada_net::internal::lock;
use rusqlite::config::DbConfig::{SQLITE_DBCONFIG_DEFENSIVE, SQLITE_DBCONFIG_ENABLE_FKEY};
use rusqlite::limits::Limit;
use rusqlite::{Connection, OptionalExtension, ffi};

use super::compatibility::{MayFail, extended_code};
use super::functions::{self, Sources};
use super::memory::{self, Allowance};
use super::rules::{Access, Edition, Purpose, Rules};
use super::schema_check::{SchemaCheck, check_column_names};
use super::supervision::{self, Budget, Supervision, Supervisor};
use super::value::MAX_VALUE_BYTES;
use super::{Rows, SqlError, Statement, catalog, deferred, first_edition, text_rules, tokens};

/// The most bytes of the results of one call, which must fit into a reply.
const MAX_RESULT_BYTES: usize = crate::MAX_VALUE_BYTES - 1024;
/// The prefix of this module's own cached statements, and that of queries. The rules see a statement
/// only when it is prepared, so a transaction must not get either kind from the cache.
const OWN: &str = "/*jangada*/";
const QUERY: &str = "/*jangada*//*query*/";

pub(super) struct Session {
    pub(super) db: Connection,
    sources: Arc<Mutex<Sources>>,
    supervisor: Supervisor,
    schema_check: RefCell<SchemaCheck>,
    passed_texts: RefCell<text_rules::Passed>,
    /// The highest limit on values under which a cached statement may have written.
    cached_value_bytes: Cell<usize>,
    /// The SQL comment with which the cache keys of transactions' statements begin. Changing it
    /// invalidates those statements, and keeps all others in the cache.
    cache_prefix: RefCell<String>,
    /// How many such prefixes there have been.
    generation: Cell<u64>,
    /// Whether the schema may have a deferred foreign key, as of the last reload.
    may_defer_keys: Cell<bool>,
    /// Whether the schema was reloaded in the open transaction.
    has_reloaded: Cell<bool>,
    /// The virtual tables as of the last reload.
    virtual_tables: RefCell<Vec<String>>,
    /// See [`Supervision::unknown_tables`].
    pub(super) unknown_tables: BTreeSet<String>,
}

impl Session {
    pub(super) fn new(mut db: Connection) -> rusqlite::Result<Self> {
        db.set_prepared_statement_cache_capacity(128);
        // SQL can then write neither to `sqlite_schema` nor to the tables behind FTS5.
        db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, true)?;
        Ok(Self {
            sources: functions::install(&db, true)?,
            supervisor: supervision::install(&mut db)?,
            schema_check: RefCell::default(),
            passed_texts: RefCell::default(),
            cached_value_bytes: Cell::new(0),
            cache_prefix: RefCell::default(),
            generation: Cell::new(0),
            may_defer_keys: Cell::new(true),
            has_reloaded: Cell::new(false),
            virtual_tables: RefCell::default(),
            unknown_tables: BTreeSet::new(),
            db,
        })
    }

    pub(super) fn sources(&self) -> MutexGuard<'_, Sources> {
        lock(&self.sources)
    }

    /// Executes one of jangada's own statements, to which the rules do not apply.
    pub(super) fn own(&self, sql: &str) -> rusqlite::Result<()> {
        self.db.prepare_cached(&[OWN, sql].concat())?.execute([]).map(drop)
    }

    /// Makes SQLite prepare every statement again, and resets its count of violated deferred keys.
    pub(super) fn expire_statements(&self) -> rusqlite::Result<()> {
        self.cached_value_bytes.set(0);
        self.db.execute_batch("PRAGMA defer_foreign_keys = OFF")
    }

    /// Keeps later transactions from using what earlier ones have prepared or counted.
    pub(super) fn forget_transactions(&self) -> rusqlite::Result<()> {
        let generation = self.generation.get() + 1;
        self.generation.set(generation);
        self.cache_prefix.replace(format!("{OWN}/*{generation:016x}*/"));
        self.cached_value_bytes.set(0);

        // FTS5 has a statement cache of its own. And a deferred foreign key that was dropped may
        // have left a count of violations behind.
        if self.has_virtual_tables() || self.may_defer_keys.get() || self.has_reloaded.get() {
            self.expire_statements()?;
        }
        Ok(())
    }

    /// Resets `last_insert_rowid()` and `changes()`, which a node that has restarted would not know.
    /// This also loads a schema that a rollback has dropped, which could fail under a limit on values.
    pub(super) fn reset_counters(&self) -> rusqlite::Result<()> {
        #[expect(unsafe_code, reason = "rusqlite cannot set this number")]
        // SAFETY: the handle is valid while `db` is borrowed.
        unsafe {
            ffi::sqlite3_set_last_insert_rowid(self.db.handle(), 0);
        }
        self.own("DELETE FROM _jangada WHERE 0")
    }

    /// Empties the page cache, whose growth counts towards the memory limit of a transaction.
    pub(super) fn release_pages(&self) -> rusqlite::Result<()> {
        self.db.cache_flush()?;
        self.db.execute_batch("PRAGMA shrink_memory")
    }

    /// Drops all that the connection has derived from the database, as a restart does.
    pub(super) fn reload(&self) -> rusqlite::Result<()> {
        self.has_reloaded.set(true);
        self.db.flush_prepared_statement_cache();
        self.db.execute_batch("PRAGMA writable_schema = RESET")?;
        self.may_defer_keys.set(deferred::may_be_in_schema(&self.db)?);
        self.virtual_tables.replace(catalog::virtual_tables(&self.db)?);
        self.load_virtual_tables()
    }

    /// Makes FTS5 reload the settings of each table, by running an empty search. Otherwise some of
    /// its writes would store stale settings that this connection has cached.
    fn load_virtual_tables(&self) -> rusqlite::Result<()> {
        for table in &*self.virtual_tables.borrow() {
            let search = format!("SELECT 1 FROM {}('\"\"')", catalog::quoted(table));
            // A table that cannot be searched fails in the same way on all nodes.
            if let Err(error) = self.own(&search)
                && error.sqlite_error().is_some_and(|it| SqlError::is_local(extended_code(*it)))
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Reloads the schema and the FTS5 settings after a rollback, if they may be stale. SQLite
    /// normally reloads a changed schema by itself, but not if `reload` has already run in this
    /// transaction. FTS5 keeps some settings even though they were rolled back.
    pub(super) fn after_rollback(&self) -> rusqlite::Result<()> {
        if self.has_reloaded.get() || self.has_virtual_tables() { self.reload() } else { Ok(()) }
    }

    fn has_virtual_tables(&self) -> bool {
        !self.virtual_tables.borrow().is_empty()
    }

    pub(super) fn after_commit(&self) {
        self.has_reloaded.set(false);
    }

    /// Runs statements in order, and stops at the first that fails. Nothing is rolled back, and the
    /// caller must have opened a savepoint.
    pub(super) fn write(
        &self,
        all: &[Statement],
        edition: Edition,
        budget: Budget,
    ) -> Result<Vec<Rows>, SqlError> {
        // SQLite compares a literal with the limit only the first time that it runs a statement. So
        // drop the cached statements if the limit is lower now.
        let value_bytes = budget.value_bytes.unwrap_or(MAX_VALUE_BYTES);
        if edition == Edition::Second && value_bytes < self.cached_value_bytes.get() {
            self.forget_transactions().map_err(SqlError::of)?;
        }
        self.cached_value_bytes.set(value_bytes);

        let mut bytes_left = MAX_RESULT_BYTES;
        let done = self.supervised(edition, Purpose::Transaction, budget, || {
            let mut results = Vec::with_capacity(all.len());
            for statement in all {
                let result = self.run(statement, &mut bytes_left)?;
                if edition == Edition::Second {
                    check_column_names(result.columns.iter().map(String::as_str))?;
                }
                results.push(result);
            }
            // Only the rules of edition 1 ever report `ReadsSchema`.
            let why = "the rows of `sqlite_schema` differ between nodes: read them in a query";
            match self.with_rules(|it| it.access) {
                Access::ReadsSchema => Err(SqlError::rejected(why)),
                _ => Ok(results),
            }
        });

        // A statement that has failed because of an overlong literal would skip that check when it
        // runs again. So make the next write drop the cached statements.
        if done.is_err() {
            self.cached_value_bytes.set(usize::MAX);
        }
        done
    }

    /// Runs a statement that must not write.
    pub(super) fn read(&self, statement: &Statement, budget: Budget) -> Result<Rows, SqlError> {
        let mut bytes_left = MAX_RESULT_BYTES;
        let _allowance = Allowance::of(memory::QUERY_BYTES);
        // A query is not replicated, so it need not keep to an old edition.
        let rows = self.supervised(Edition::Second, Purpose::Query, budget, || {
            self.run(statement, &mut bytes_left)
        });
        rows.map_err(SqlError::blaming_memory)
    }

    /// Runs the migration to a version. Foreign keys are checked only at its end, so that it can
    /// replace a table. Nothing is rolled back, and the caller must have opened a savepoint.
    pub(super) fn migrate(
        &self,
        sql: &str,
        version: u32,
        edition: Edition,
    ) -> Result<(), SqlError> {
        self.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, false).map_err(SqlError::of)?;
        let done =
            self.supervised(edition, Purpose::Migration, Budget::default(), || match edition {
                Edition::First => self.db.execute_batch(sql).map_err(SqlError::of),
                Edition::Second => {
                    tokens::statements(sql).try_for_each(|it| self.run_in_migration(it))
                }
            });
        self.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, true).map_err(SqlError::of)?;
        done?;

        self.check_foreign_keys()?;
        self.db.pragma_update(None, "user_version", version).map_err(SqlError::of)
    }

    /// Checks the foreign keys of all rows.
    pub(super) fn check_foreign_keys(&self) -> Result<(), SqlError> {
        let violated =
            self.db.query_row("PRAGMA foreign_key_check", [], |row| row.get::<_, String>(0));
        match violated.optional().map_err(SqlError::of)? {
            Some(table) => {
                let why = format!("FOREIGN KEY constraint failed in `{table}`");
                Err(SqlError::new(ffi::SQLITE_CONSTRAINT_FOREIGNKEY, why))
            }
            None => Ok(()),
        }
    }

    /// Runs `work` under the rules of `edition` and within `budget`.
    fn supervised<T>(
        &self,
        edition: Edition,
        purpose: Purpose,
        budget: Budget,
        work: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let rules = Rules::new(edition, purpose, self.virtual_tables.borrow().clone());
        let unknown_tables = self.unknown_tables.clone();
        *lock(&self.supervisor) =
            Some(Supervision { budget, rules, unknown_tables, rejection: None });

        // Limit the size of values only during the work, because the node's checkpoint may be
        // larger.
        let limit = |bytes| {
            self.db.set_limit(Limit::SQLITE_LIMIT_LENGTH, bytes).checked().map_err(SqlError::of)
        };
        let done =
            limit(budget.value_bytes.unwrap_or(MAX_VALUE_BYTES) as i32).and_then(|()| work());
        let supervision = lock(&self.supervisor).take().expect("invariant: it was set above");
        limit(i32::MAX)?;

        // Do not cache a statement that uses the schema: the rules would not see its actions again.
        let access = supervision.rules.access;
        if access != Access::Data {
            self.db.flush_prepared_statement_cache();
        }

        // An error that is local to this node takes precedence over a rejection by the rules.
        let done = match (done, supervision.rejection) {
            (Err(error), _) if !error.is_same_on_all_nodes() => return Err(error),
            (_, Some(rejection)) => return Err(rejection),
            (done, None) => done?,
        };
        if purpose != Purpose::Query {
            self.finish_write(edition, access == Access::ChangesSchema)?;
        }
        Ok(done)
    }

    /// Reads or changes the rules of the running SQL. The function must not use the connection.
    fn with_rules<T>(&self, function: impl FnOnce(&mut Rules) -> T) -> T {
        let mut supervision = lock(&self.supervisor);
        function(&mut supervision.as_mut().expect("invariant: the SQL is supervised").rules)
    }

    /// Suspends the rules and the budget while `work` runs jangada's own SQL in the middle of the
    /// application's.
    fn unsupervised<T>(&self, work: impl FnOnce(&mut Rules) -> T) -> T {
        let mut supervision = lock(&self.supervisor).take().expect("invariant: it is supervised");
        let done = work(&mut supervision.rules);
        *lock(&self.supervisor) = Some(supervision);
        done
    }

    /// Ends a transaction or a migration. This does the work that SQLite would postpone until the
    /// node's next commit, and checks the schema if it has changed.
    fn finish_write(&self, edition: Edition, has_changed_schema: bool) -> Result<(), SqlError> {
        match edition {
            Edition::First if has_changed_schema => {
                first_edition::check_schema(&self.db).map_err(SqlError::of)??;
                // Release 0.1.2 acknowledges a transaction that drops a violated deferred foreign
                // key. Reset the count of violations, so that the next commit does not fail.
                self.expire_statements().map_err(SqlError::of)
            }
            Edition::First => Ok(()),
            Edition::Second => {
                deferred::check(&self.db)?;
                if has_changed_schema || self.has_virtual_tables() {
                    self.settle_virtual_tables().map_err(SqlError::of)?;
                }
                if has_changed_schema { self.check_schema() } else { Ok(()) }
            }
        }
    }

    /// Makes FTS5 write its pending terms, and then drop its counters and caches. FTS5 does the
    /// first at a savepoint, and the second at a rollback.
    fn settle_virtual_tables(&self) -> rusqlite::Result<()> {
        self.own("SAVEPOINT written")?;
        self.own("ROLLBACK TO written")?;
        self.load_virtual_tables()
    }

    /// Reloads the schema, and checks it by the rules of edition 2.
    pub(super) fn check_schema(&self) -> Result<(), SqlError> {
        self.reload().map_err(SqlError::of)?;
        self.schema_check.borrow_mut().check(&self.db)
    }
}
