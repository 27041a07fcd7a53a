//! These rules check the text of an SQL statement. They belong to edition 2, jangada's current set
//! of rules for SQL.
//!
//! Most [rules](super::rules) run in the *authorizer*, a callback to which SQLite reports each
//! action of a statement. This module covers what SQLite does not report there, or reports in a
//! misleading form.
//!
//! A *write* is a statement of a transaction or a migration, which every node executes.
//!
//! A *search table* is a virtual table of FTS5, SQLite's full-text search. It has a *hidden column*
//! with the table's own name, as in `WHERE docs MATCH 'x'`. The value of that column differs
//! between nodes, so a write may pass it to FTS5, but must not read it.

use std::collections::BTreeSet;

use super::catalog;
use super::rules::{LOCAL_TABLES, SCHEMA_TABLES};
use super::tokens::{Token, tokens};

/// The functions of FTS5 whose first argument is the hidden column.
const SEARCH_FUNCTIONS: [&str; 3] = ["bm25", "highlight", "snippet"];

/// The most statements that [`Passed`] remembers, and the most bytes of each.
const MAX_PASSED: usize = 128;
const MAX_PASSED_BYTES: usize = 4096;

/// A cache of the recent writes that have passed these rules in a database without FTS5 tables.
/// In such a database the result depends only on the text, so the cache affects nothing but speed.
#[derive(Default)]
pub(super) struct Passed(BTreeSet<String>);

impl Passed {
    /// Applies [`check_any`] and [`check_write`] to `sql`, unless it is cached as having passed.
    pub(super) fn check(&mut self, sql: &str, search_tables: &[String]) -> Result<(), String> {
        let is_cacheable = search_tables.is_empty() && sql.len() <= MAX_PASSED_BYTES;
        if is_cacheable && self.0.contains(sql) {
            return Ok(());
        }

        check_any(sql)?;
        check_write(sql, search_tables)?;

        if is_cacheable {
            if self.0.len() == MAX_PASSED {
                self.0.clear();
            }
            self.0.insert(sql.to_owned());
        }
        Ok(())
    }
}

/// Rejects `VACUUM` and `PRAGMA data_version`, in a write or a query. They would otherwise get an
/// obscure error or a wrong result.
pub(super) fn check_any(sql: &str) -> Result<(), String> {
    let first_word = tokens(sql).find(|it| !it.is(";"));
    if first_word.is_some_and(|it| it.is("VACUUM")) {
        return Err("`VACUUM` is not replicated: remove it. Free pages are reused".to_owned());
    }

    // The authorizer cannot reject `PRAGMA data_version`, because FTS5 runs it too. The authorizer
    // merely makes it return no result, so the application's use of it must be rejected here.
    // Outside a `PRAGMA` statement, the pragma is available as the table `pragma_data_version`.
    let is_pragma = first_word.is_some_and(|it| it.is("PRAGMA"));
    let name = if is_pragma { "data_version" } else { "pragma_data_version" };
    if tokens(sql).any(|it| it.names(name)) {
        return Err("`PRAGMA data_version` is not replicated, and differs between nodes".to_owned());
    }
    Ok(())
}

/// Rejects a write that could read a column which differs between nodes, in a way that the
/// authorizer would not see. SQLite reports no reads for the join columns of `USING` and `NATURAL`,
/// or for a table that it copies as a whole, as in `INSERT INTO a SELECT * FROM b`.
pub(super) fn check_write(sql: &str, search_tables: &[String]) -> Result<(), String> {
    let has = |word| tokens(sql).any(|it| it.is(word));
    let has_pair = |first, second| {
        tokens(sql).zip(tokens(sql).skip(1)).any(|(a, b)| a.is(first) && b.is(second))
    };

    // Reject a statement that names a table with node-specific columns, if it also has a construct
    // whose reads are not reported: `NATURAL`, `USING (`, or `INTO ... * FROM`, which may copy a
    // table as a whole.
    let may_hide_columns =
        || has("NATURAL") || has_pair("USING", "(") || (has("INTO") && has_pair("*", "FROM"));
    let is_local = |token: &Token<'_>| token.names_any(LOCAL_TABLES.iter().chain(&SCHEMA_TABLES));
    if let Some(table) = tokens(sql).find(is_local)
        && may_hide_columns()
    {
        return Err(format!(
            "`{}` has columns that differ between nodes: select the others by name, and join it \
             with `ON`, or read it in a query",
            table.normalized()
        ));
    }

    // Look for a search table's hidden column in a `USING (...)` list. Only a `FULL` join can read
    // it there unreported. In any other join, SQLite either reports the read to the authorizer, or
    // takes the column as the operand of a search.
    if search_tables.is_empty() || !has("FULL") {
        return Ok(());
    }
    let mut rest = tokens(sql);
    while rest.any(|it| it.is("USING")) {
        let mut columns = rest.by_ref().take_while(|it| !it.is(")"));
        if let Some(column) = columns.find(|it| it.names_any(search_tables)) {
            return Err(hidden_column(&column.normalized()));
        }
    }
    Ok(())
}

/// Returns the error message for a write that reads the hidden column of the FTS5 table `table`.
/// The column's value is a cursor number. It depends on how many searches the connection has run,
/// so it differs between nodes.
pub(super) fn hidden_column(table: &str) -> String {
    format!(
        "the hidden column `{table}` differs between nodes. A write can use it only before `MATCH`, \
         or in `bm25`, `highlight` and `snippet`. In a trigger or a view, use `FROM {table}('text')`"
    )
}

/// Returns a copy of `sql` in which `NULL` replaces each legitimate use of a search table's hidden
/// column, or `None` if there is no such use. For example, `docs MATCH 'x'` becomes
/// `NULL MATCH 'x'`.
///
/// The caller prepares the copy as a probe. If the probe still reads the hidden column, the
/// original statement may reveal the column's value, and is rejected.
pub(super) fn without_searches(sql: &str, search_tables: &[String]) -> Option<String> {
    let is_search = |it: Token<'_>| it.is("MATCH") || it.is_any(&SEARCH_FUNCTIONS);
    if search_tables.is_empty() || !tokens(sql).any(is_search) {
        return None;
    }

    let all_tokens = Vec::from_iter(tokens(sql));
    let mut probe = String::new();
    // The bytes of `sql` before this offset are already in `probe`.
    let mut copied = 0;
    for (index, pair) in all_tokens.windows(2).enumerate() {
        let [column, next] = pair else { continue };
        // Include the qualifiers of the name, as in `main.table.column`.
        let mut start = index;
        while start >= 2 && all_tokens[start - 1].is(".") {
            start -= 2;
        }

        // FTS5 consumes the column before `MATCH`, and as the first argument of its functions.
        let is_first_argument = matches!(&all_tokens[..start], [.., function, open]
            if function.is_any(&SEARCH_FUNCTIONS) && open.is("(") && next.is_any(&[",", ")"]));
        let is_passed_to_search = is_first_argument || next.is("MATCH");

        // Copy the SQL up to the column, and write `NULL` instead of the column's name.
        let replaced = all_tokens[start].through(column);
        let overlaps_previous = replaced.start < copied;
        if is_passed_to_search && column.names_any(search_tables) && !overlaps_previous {
            probe += &sql[copied..replaced.start];
            probe += " NULL ";
            copied = replaced.end;
        }
    }

    if copied == 0 {
        return None;
    }
    Some(probe + &sql[copied..])
}

/// Returns whether the statement creates one of the shadow tables in which FTS5 stores an existing
/// search table. A migration that was copied from the output of `.schema` in `sqlite3` has such
/// statements. The caller skips them, because SQLite would refuse the table's name even with
/// `IF NOT EXISTS`.
pub(super) fn recreates_shadow_table(sql: &str, search_tables: &[String]) -> bool {
    let is_shadow = |name: &Token<'_>| {
        search_tables.iter().any(|it| name.names_any(catalog::shadow_tables(it)))
    };
    let words =
        Vec::from_iter(tokens(sql).filter(|it| !it.is_any(&["IF", "NOT", "EXISTS"])).take(3));
    matches!(&words[..], [create, table, name]
        if create.is("CREATE") && table.is("TABLE") && is_shadow(name))
}
