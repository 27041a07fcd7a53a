//! These methods of a [`Session`] check, prepare and execute one statement of the application. They
//! run under *supervision*: SQLite reports each action of the statement to the rules, which record
//! it in the statement's *footprint*. There are two sets of rules, called *editions*. Edition 1
//! must behave like release 0.1.2, so it skips the checks that only edition 2 has.
//!
//! A *search table* is a virtual table of FTS5, SQLite's full-text search. It has a *hidden column*
//! with the table's own name, as in `WHERE docs MATCH 'x'`. The value of that column differs
//! between nodes, so a write may pass the column to a search, but must not read it in any other
//! way.

use std::mem;

use rusqlite::{ffi, params_from_iter};

use super::{OWN, QUERY, Session};
use crate::sqlite::rules::{Edition, Purpose};
use crate::sqlite::schema_check::check_footprint;
use crate::sqlite::tokens::{begins_with, has_several_statements, tokens};
use crate::sqlite::{Rows, SqlError, Statement, Value, memory, text_rules};

/// The first words of the statements whose changes are counted.
const CHANGES_ROWS: [&str; 5] = ["DELETE", "INSERT", "REPLACE", "UPDATE", "WITH"];

impl Session {
    /// Runs a statement of a transaction or a query, and subtracts the size of its result from
    /// `bytes_left`.
    pub(super) fn run(
        &self,
        statement: &Statement,
        bytes_left: &mut usize,
    ) -> Result<Rows, SqlError> {
        let (edition, purpose) = self.with_rules(|it| (it.edition, it.purpose));
        let is_query = purpose == Purpose::Query;
        let text = statement.text.trim();
        self.check_form(text, edition)?;
        if edition == Edition::Second {
            self.check_text_rules(text)?;
        }

        let mut prepared = self.prepare(text, is_query)?;
        self.allow_searches();
        if is_query {
            return fetch(&mut prepared, statement, bytes_left);
        }

        // With `must_change`, the client requires the statement to change an exact number of rows.
        // FTS5 buffers the index updates of earlier statements, and writes them at the next
        // savepoint. Force that write first, so that it is not counted for this statement.
        if statement.required_changes().is_some()
            && self.with_rules(|it| !it.search_tables.is_empty())
        {
            let flush = "SAVEPOINT counted; RELEASE counted";
            self.unsupervised(|_| self.db.execute_batch(flush)).map_err(SqlError::of)?;
        }

        // Execute the statement, and count the rows that it has changed.
        let total_changes_before = self.db.total_changes();
        let mut result = fetch(&mut prepared, statement, bytes_left)?;
        // Edition 2 counts changes only for the kinds of statements that write rows. `WITH` can
        // also begin a `SELECT`, which `readonly` rules out.
        let is_counted =
            edition == Edition::First || (!prepared.readonly() && begins_with(text, &CHANGES_ROWS));
        drop(prepared);

        // `changes()` may still describe an earlier statement, so use it only if the connection's
        // total has moved.
        let has_changed = is_counted && self.db.total_changes() != total_changes_before;
        if has_changed {
            // For a write to a view, SQLite reports 0 changes. If the statement has a `RETURNING`
            // clause, its result has one row per change, so count the result's rows instead.
            result.changes = self.db.changes().max(result.rows.len() as u64);
        }
        result.last_insert_rowid = self.db.last_insert_rowid();
        if edition == Edition::Second {
            self.check_schema_effects()?;
        }

        // Enforce `must_change`.
        match statement.required_changes() {
            // Rows have changed, but none were counted, so the statement has written to a view.
            Some(_) if has_changed && result.changes == 0 => Err(SqlError::rejected(
                "`must_change` can count the rows of a view only by their result: add `RETURNING 1`",
            )),
            Some(rows) if rows != result.changes => Err(SqlError::new(
                ffi::SQLITE_CONSTRAINT,
                format!("`{text:.200}` must change {rows} rows, but changes {}", result.changes),
            )),
            _ => Ok(result),
        }
    }

    /// Runs a statement of a migration in edition 2.
    pub(super) fn run_in_migration(&self, text: &str) -> Result<(), SqlError> {
        // Skip the `CREATE TABLE` of a table that FTS5 has already created for its own storage.
        if self.with_rules(|it| text_rules::recreates_shadow_table(text, &it.search_tables)) {
            return Ok(());
        }
        self.check_text_rules(text)?;

        let mut prepared = self.db.prepare(text).map_err(SqlError::of)?;
        self.allow_searches();
        // Asking for the first row executes the statement. A migration has no use for the result.
        prepared.raw_query().next().map_err(SqlError::of)?;
        drop(prepared);
        self.check_schema_effects()
    }

    /// Fails if the text has several statements or a NUL, or begins with the prefix of jangada's
    /// own statements. With that prefix, it could get such a statement from the cache, and bypass
    /// the rules.
    fn check_form(&self, text: &str, edition: Edition) -> Result<(), SqlError> {
        if text.starts_with(OWN) || text.contains('\0') {
            return Err(SqlError::rejected(format!("the SQL has a NUL, or begins with {OWN}")));
        }
        if has_several_statements(text) {
            // In edition 1, an error from preparing the text takes precedence.
            if edition == Edition::First {
                memory::enforced(|| self.db.prepare(text)).map_err(SqlError::of)?;
            }
            return Err(SqlError::of(rusqlite::Error::MultipleStatement));
        }
        Ok(())
    }

    /// Checks a statement against the [`text_rules`], and tells the authorizer's rules what the
    /// statement may do.
    fn check_text_rules(&self, text: &str) -> Result<(), SqlError> {
        if self.with_rules(|it| it.purpose == Purpose::Query) {
            self.allow_searches();
            return text_rules::check_any(text).map_err(SqlError::rejected);
        }

        let probe = self.with_rules(|rules| {
            // Only these statements may run an integrity check. `ALTER TABLE` runs one internally.
            rules.statement.may_check_pages = begins_with(text, &["ALTER", "PRAGMA"]);
            self.passed_texts
                .borrow_mut()
                .check(text, &rules.search_tables)
                .map(|()| text_rules::without_searches(text, &rules.search_tables))
        });

        // A search (`MATCH`) legitimately reads an FTS5 table's hidden column, and the authorizer
        // cannot tell that read from a forbidden one. So first prepare `probe`, a copy of the
        // statement with `NULL` in place of the legitimate reads. If the probe still reads the
        // column, the authorizer rejects it. There is no probe if the statement has no search.
        if let Some(probe) = probe.map_err(SqlError::rejected)? {
            memory::enforced(|| self.db.prepare(&probe)).map_err(SqlError::of)?;
            self.allow_searches();
        }
        Ok(())
    }

    /// Allows reads of an FTS5 table's hidden column for the rest of this statement.
    ///
    /// For a write, call this only once the statement or its probe is prepared. The rules have then
    /// seen the application's reads. Any later read comes from a search, or from the statements
    /// that FTS5 prepares for itself.
    fn allow_searches(&self) {
        self.with_rules(|it| it.statement.may_search = true);
    }

    /// Prepares a statement, or takes it from the cache. Rejects a query that writes, and `EXPLAIN`
    /// outside a query.
    fn prepare(
        &self,
        text: &str,
        is_query: bool,
    ) -> Result<rusqlite::CachedStatement<'_>, SqlError> {
        // The cache is keyed by the SQL text. Prefix the text with an SQL comment that differs for
        // queries and transactions, so that they never share a cached statement.
        let key = if is_query {
            [QUERY, text].concat()
        } else {
            [&self.cache_prefix.borrow(), text].concat()
        };
        let prepared = match memory::enforced(|| self.db.prepare_cached(&key)) {
            Ok(prepared) => prepared,
            // The text has only white space, comments and semicolons.
            Err(_) if tokens(text).all(|it| it.is(";")) => return Err(SqlError::empty()),
            Err(error) => return Err(SqlError::of(error)),
        };

        let is_explain = prepared.is_explain() > 0;
        if is_query && !prepared.readonly() && !is_explain {
            return Err(SqlError::rejected("a query cannot write: use `Database::execute`"));
        }
        if !is_query && is_explain {
            return Err(SqlError::rejected("`EXPLAIN` differs between nodes: use it in a query"));
        }
        Ok(prepared)
    }

    /// Checks what a statement has done with the schema, and forgets its footprint.
    fn check_schema_effects(&self) -> Result<(), SqlError> {
        self.unsupervised(|rules| {
            let footprint = mem::take(&mut rules.statement);
            // Empty the statement cache after a schema change. SQLite would otherwise re-prepare a
            // cached statement when it starts to run, which is after `allow_searches`. A forbidden
            // read of a hidden column would then go undetected.
            if footprint.changes_schema {
                self.db.flush_prepared_statement_cache();
            }
            check_footprint(&self.db, &footprint, &mut rules.search_tables)
        })
    }
}

/// Binds the parameters, and runs the statement to its end. Subtracts the encoded size of the
/// result from `bytes_left`, and fails if that does not suffice.
fn fetch(
    prepared: &mut rusqlite::Statement<'_>,
    statement: &Statement,
    bytes_left: &mut usize,
) -> Result<Rows, SqlError> {
    /// The bytes that are reserved for the framing of each row, each column name, and the result.
    const ROW_OVERHEAD: usize = 3;
    const NAME_OVERHEAD: usize = 5;
    const RESULT_OVERHEAD: usize = 32;

    let given = statement.parameters.len();
    let needed = prepared.parameter_count();
    if given != needed {
        return Err(SqlError::of(rusqlite::Error::InvalidParameterCount(given, needed)));
    }

    // `charge` subtracts from `bytes_left`, and fails if the result has become too large.
    let mut charge = |bytes: usize| {
        let why = "the result has more than 4 MiB: select fewer rows, for example with `LIMIT`";
        let left = bytes_left.checked_sub(bytes);
        *bytes_left = left.ok_or_else(|| SqlError::new(ffi::SQLITE_TOOBIG, why))?;
        Ok::<_, SqlError>(())
    };
    let mut result = Rows::default();
    let parameters = params_from_iter(statement.parameters.iter().map(Value::to_sql));
    let mut rows = prepared.query(parameters).map_err(SqlError::of)?;
    while let Some(row) = memory::enforced(|| rows.next()).map_err(SqlError::of)? {
        charge(ROW_OVERHEAD)?;
        let values = (0..).map_while(|column| row.get_ref(column).ok()).map(Value::of);
        let values = values.map(|value| charge(value.encoded_bytes()).map(|()| value));
        result.rows.push(values.collect::<Result<_, _>>()?);
    }
    drop(rows);

    // Read the column names last. After a schema change, a cached statement has the old names until
    // it runs.
    result.columns = prepared.column_names().into_iter().map(str::to_owned).collect();
    let name_bytes: usize = result.columns.iter().map(|name| NAME_OVERHEAD + name.len()).sum();
    charge(RESULT_OVERHEAD + name_bytes)?;
    Ok(result)
}
