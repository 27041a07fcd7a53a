//! A [`Session`] is a connection that runs an application's SQL under
//! [supervision](super::supervision), with deterministic [`functions`].
//!
//! The effect of a transaction must depend only on its log entry and on the stored database. But a
//! connection has state of its own, which differs between nodes. For example, a node that has just
//! restarted has empty caches. The session keeps that state from having any effect.
//!
//! This file uses these terms:
//!
//! - A *transaction* is a list of the application's statements. Many of them run inside one SQLite
//!   transaction, the *open transaction*, which the node commits about once a second.
//! - The *rules* decide which SQL is rejected, and an *edition* is a set of rules. Edition 1 must
//!   behave like release 0.1.2, so most of the precautions here apply only to edition 2.
//! - A *deferred key* is a foreign key that SQLite checks only at `COMMIT`. Until then, the
//!   connection keeps a count of the violations.
//! - A *budget* limits the SQLite VM instructions or the time that SQL may take.
//! - The *limit on values* is SQLite's maximum size of a string or blob. A budget can lower it.
//! - *FTS5* is SQLite's full-text search, the only kind of virtual table that is allowed. Its
//!   *pending terms* are index updates that it has buffered in memory.
//!
//! The table lists all connection state that SQLite documents, and how edition 2 treats it.
//!
//! | state | treatment |
//! |---|---|
//! | prepared statements, including those of FTS5 | never reused by a later log entry, or under a lower limit on values |
//! | the order of the parsed schema, which breaks ties between query plans | reloaded after each schema change, as a restart would |
//! | the instruction counters of statements, the page cache | a transaction that exceeds a limit is retried with empty caches, and only the retry counts |
//! | the free pages, which a write reads into the page cache | small blocks of memory do not count towards the limit on large values; see [`memory`] |
//! | the number of pages, by which `quick_check` reports progress | not charged to the budget |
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
use super::compile_cost::CompileCost;
use super::functions::{self, Sources};
use super::memory;
use super::rules::{Access, Edition, Purpose, Rules};
use super::schema_check::{SchemaCheck, check_column_names};
use super::supervision::{self, Budget, Supervision, Supervisor};
use super::value::MAX_VALUE_BYTES;
use super::{Rows, SqlError, Statement, catalog, deferred, first_edition, text_rules, tokens};

/// The most bytes of the results of one call, which must fit into a reply.
const MAX_RESULT_BYTES: usize = crate::MAX_VALUE_BYTES - 1024;
/// The SQL comment that is prefixed to jangada's own statements, to give them separate keys in the
/// statement cache. The rules check a statement only when it is prepared, so a transaction that got
/// one of these statements from the cache would bypass the rules.
const OWN: &str = "/*jangada*/";
/// The SQL comment that is prefixed to queries. Queries have laxer rules, so a transaction must not
/// get a query's statement from the cache either.
const QUERY: &str = "/*jangada*//*query*/";

pub(super) struct Session {
    pub(super) db: Connection,
    sources: Arc<Mutex<Sources>>,
    supervisor: Supervisor,
    schema_check: RefCell<SchemaCheck>,
    /// The recent statements whose text has passed the `text_rules`, and needs no second check.
    passed_texts: RefCell<text_rules::Passed>,
    /// The highest limit on values under which a cached statement of a transaction may have run. A
    /// transaction with a lower limit must not reuse the cached statements. The value 0 means that
    /// no such statement is cached.
    cached_value_bytes: Cell<usize>,
    /// The SQL comment with which the cache keys of transactions' statements begin. Changing it
    /// invalidates those statements, and keeps all others in the cache.
    cache_prefix: RefCell<String>,
    /// The counter that makes each new `cache_prefix` unique.
    generation: Cell<u64>,
    /// Whether the schema may have a deferred foreign key, as of the last reload.
    may_defer_keys: Cell<bool>,
    /// Whether the schema was reloaded in the open transaction.
    has_reloaded: Cell<bool>,
    /// The virtual tables as of the last reload.
    virtual_tables: RefCell<Vec<String>>,
    /// What the views and triggers cost to compile, as of the last reload.
    compile_cost: RefCell<CompileCost>,
    /// The tables that queries must not read. Only the in-memory database that answers a new
    /// cluster's queries has any. See [`Supervision::unknown_tables`].
    pub(super) unknown_tables: BTreeSet<String>,
}

impl Session {
    pub(super) fn new(mut db: Connection) -> rusqlite::Result<Self> {
        db.set_prepared_statement_cache_capacity(128);
        // Defensive mode keeps SQL from writing to `sqlite_schema` or to FTS5's internal tables.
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
            compile_cost: RefCell::default(),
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
        // The setting is already off. The pragma runs only because, as side effects, it expires the
        // statements and resets the count.
        self.db.execute_batch("PRAGMA defer_foreign_keys = OFF")
    }

    /// Keeps later transactions from inheriting the prepared statements of earlier transactions, or
    /// their count of violated deferred foreign keys.
    pub(super) fn forget_transactions(&self) -> rusqlite::Result<()> {
        let generation = self.generation.get() + 1;
        self.generation.set(generation);
        self.cache_prefix.replace(format!("{OWN}/*{generation:016x}*/"));
        self.cached_value_bytes.set(0);

        // The new prefix hides the cached statements from later transactions. That is not enough in
        // these cases:
        // - There is an FTS5 table. FTS5 has a statement cache of its own, without the prefix.
        // - There may be a deferred key, which may have left a count of violations behind.
        // - The schema was reloaded in the open transaction, so it may have changed. A deferred key
        //   may have left a count behind before it was dropped.
        if self.has_virtual_tables() || self.may_defer_keys.get() || self.has_reloaded.get() {
            self.expire_statements()?;
        }
        Ok(())
    }

    /// Empties the page cache, whose growth counts towards the memory limit of a transaction.
    pub(super) fn release_pages(&self) -> rusqlite::Result<()> {
        self.db.cache_flush()?;
        self.db.execute_batch("PRAGMA shrink_memory")
    }

    /// Discards the prepared statements, the parsed schema and FTS5's settings, and reads the
    /// schema and the settings from the database again, as a restart would.
    pub(super) fn reload(&self) -> rusqlite::Result<()> {
        self.has_reloaded.set(true);
        self.db.flush_prepared_statement_cache();
        // `RESET` makes SQLite parse the schema again.
        self.db.execute_batch("PRAGMA writable_schema = RESET")?;
        self.may_defer_keys.set(deferred::may_be_in_schema(&self.db)?);
        self.virtual_tables.replace(catalog::virtual_tables(&self.db)?);
        self.compile_cost.replace(CompileCost::of(&catalog::objects(&self.db)?));
        self.load_virtual_tables()
    }

    /// Returns whether a transaction is certain to compile quickly, in edition 2.
    pub(super) fn compiles_quickly(&self, statements: &[Statement]) -> bool {
        self.compile_cost.borrow().is_low(statements)
    }

    /// Makes FTS5 reload the settings of each table, by running an empty search. Otherwise some of
    /// its writes would store stale settings that this connection has cached.
    fn load_virtual_tables(&self) -> rusqlite::Result<()> {
        for table in &*self.virtual_tables.borrow() {
            let search = format!("SELECT 1 FROM {}('\"\"')", catalog::quoted(table));
            // Report only an error that is local to this node, such as an I/O error. Any other
            // error means that the table cannot be searched, which is the same on all nodes.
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
        statements: &[Statement],
        edition: Edition,
        budget: Budget,
    ) -> Result<Vec<Rows>, SqlError> {
        // SQLite checks the size of a literal against the limit on values only the first time that
        // it runs a prepared statement. A statement that was cached under a higher limit would skip
        // the check, so drop the cached statements if this transaction's limit is lower.
        let value_bytes = budget.value_bytes.unwrap_or(MAX_VALUE_BYTES);
        if edition == Edition::Second && value_bytes < self.cached_value_bytes.get() {
            self.forget_transactions().map_err(SqlError::of)?;
        }
        self.cached_value_bytes.set(value_bytes);

        let mut bytes_left = MAX_RESULT_BYTES;
        let outcome = self.supervised(edition, Purpose::Transaction, budget, || {
            let mut results = Vec::with_capacity(statements.len());
            for statement in statements {
                let result = self.run(statement, &mut bytes_left)?;
                if edition == Edition::Second {
                    check_column_names(result.columns.iter().map(String::as_str))?;
                }
                results.push(result);
            }

            // Edition 1 rejects a transaction that reads `sqlite_schema` without changing the
            // schema. The rules of edition 2 never report `ReadsSchema`.
            let why = "the rows of `sqlite_schema` differ between nodes: read them in a query";
            match self.with_rules(|it| it.access) {
                Access::ReadsSchema => Err(SqlError::rejected(why)),
                _ => Ok(results),
            }
        });

        // A statement that has failed because of an overlong literal stays cached, and would skip
        // the size check when it runs again. Every limit is lower than `usize::MAX`, so this value
        // makes the next write drop the cached statements.
        if outcome.is_err() {
            self.cached_value_bytes.set(usize::MAX);
        }
        outcome
    }

    /// Runs a statement that must not write.
    pub(super) fn read(&self, statement: &Statement, budget: Budget) -> Result<Rows, SqlError> {
        let mut bytes_left = MAX_RESULT_BYTES;
        // A query is not replicated, so it uses the newest rules even in a database of edition 1.
        memory::limited(memory::QUERY_BYTES, budget.deadline, || {
            self.supervised(Edition::Second, Purpose::Query, budget, || {
                self.run(statement, &mut bytes_left)
            })
        })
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
        let outcome =
            self.supervised(edition, Purpose::Migration, Budget::default(), || match edition {
                Edition::First => self.db.execute_batch(sql).map_err(SqlError::of),
                Edition::Second => {
                    tokens::statements(sql).try_for_each(|it| self.run_in_migration(it))
                }
            });
        self.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, true).map_err(SqlError::of)?;
        outcome?;

        self.check_foreign_keys()?;
        self.db.pragma_update(None, "user_version", version).map_err(SqlError::of)
    }

    /// Checks the foreign keys of all rows.
    pub(super) fn check_foreign_keys(&self) -> Result<(), SqlError> {
        let violating_table =
            self.db.query_row("PRAGMA foreign_key_check", [], |row| row.get::<_, String>(0));
        match violating_table.optional().map_err(SqlError::of)? {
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

        // Limit the size of values only while `work` runs. At each commit, the node stores its own
        // state (its checkpoint) as one blob on this connection, and that blob may be larger.
        let set_value_limit = |bytes| {
            self.db.set_limit(Limit::SQLITE_LIMIT_LENGTH, bytes).checked().map_err(SqlError::of)
        };
        let value_bytes = budget.value_bytes.unwrap_or(MAX_VALUE_BYTES);
        let outcome = set_value_limit(value_bytes as i32).and_then(|()| work());
        let supervision = lock(&self.supervisor).take().expect("invariant: it was set above");
        set_value_limit(i32::MAX)?;

        // Do not keep a statement that reads or changes the schema in the cache. The rules see a
        // statement only while it is prepared, so they would miss that access on its next run.
        let access = supervision.rules.access;
        if access != Access::Data {
            self.db.flush_prepared_statement_cache();
        }

        // An error that is local to this node takes precedence over a rejection by the rules.
        let output = match (outcome, supervision.rejection) {
            (Err(error), _) if !error.is_same_on_all_nodes() => return Err(error),
            (_, Some(rejection)) => return Err(rejection),
            (outcome, None) => outcome?,
        };
        if purpose != Purpose::Query {
            self.finish_write(edition, access == Access::ChangesSchema)?;
        }
        Ok(output)
    }

    /// Reads or changes the rules of the running SQL. `function` must not use the connection,
    /// because SQLite's callbacks would deadlock on the lock that is held here.
    fn with_rules<T>(&self, function: impl FnOnce(&mut Rules) -> T) -> T {
        let mut supervision = lock(&self.supervisor);
        function(&mut supervision.as_mut().expect("invariant: the SQL is supervised").rules)
    }

    /// Suspends the rules and the budget while `work` runs jangada's own SQL in the middle of the
    /// application's.
    fn unsupervised<T>(&self, work: impl FnOnce(&mut Rules) -> T) -> T {
        let mut supervision = lock(&self.supervisor).take().expect("invariant: it is supervised");
        let output = work(&mut supervision.rules);
        *lock(&self.supervisor) = Some(supervision);
        output
    }

    /// Ends a transaction or a migration. This does the work that SQLite would postpone until the
    /// node's next commit, and checks the schema if it has changed.
    fn finish_write(&self, edition: Edition, has_changed_schema: bool) -> Result<(), SqlError> {
        match edition {
            Edition::First if has_changed_schema => {
                first_edition::check_schema(&self.db).map_err(SqlError::of)??;
                // Edition 1 must behave like release 0.1.2, which accepts a transaction that
                // violates a deferred foreign key and then drops the key. SQLite still counts the
                // violation, so reset the count, or the node's next commit would fail.
                self.expire_statements().map_err(SqlError::of)
            }
            Edition::First => Ok(()),
            Edition::Second => {
                deferred::check(&self.db)?;
                if has_changed_schema || self.has_virtual_tables() {
                    self.flush_virtual_tables().map_err(SqlError::of)?;
                }
                if has_changed_schema { self.check_schema() } else { Ok(()) }
            }
        }
    }

    /// Makes FTS5 write its pending terms, and then drop its counters and caches. A savepoint
    /// triggers the write, and a rollback to that savepoint clears the counters and caches.
    fn flush_virtual_tables(&self) -> rusqlite::Result<()> {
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
