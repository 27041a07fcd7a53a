//! Decides whether SQLite can compile a transaction quickly.
//!
//! The limit on instructions does not cover compilation, whose time grows with the square of a
//! statement's size: a chain of 10,000 `WITH` tables takes most of a minute. A short text can be a
//! large statement, because SQLite inserts a copy of a view or a `WITH` table wherever it is used.
//!
//! A transaction that may be slow to compile needs a *trial*, a test run on one node under a time
//! limit. All nodes must agree on that, and neither time nor memory is the same on all of them. So
//! this module estimates the size from the texts of the statement and the schema alone. An estimate
//! that is too high costs only a needless trial.
//!
//! The estimate decides which log entries fail, so it is part of the log's format.

use std::collections::BTreeMap;

use super::Statement;
use super::catalog::{Kind, Object};
use super::tokens::{Token, begins_with, tokens};

/// The largest statement that needs no trial, in tokens.
const MAX_SIZE: usize = 16_384;
/// How many tokens a `SELECT` or a view counts as. Each can add a level of nesting, through which
/// SQLite traces every column again.
const LEVEL_SIZE: usize = 256;
/// The first words of the statements that always need a trial. `ALTER` and `PRAGMA` can compile
/// views that they do not name, or read the whole file. `CREATE` can define a view or a trigger for
/// the rest of its transaction.
const ALWAYS_TRIED: [&str; 3] = ["ALTER", "CREATE", "PRAGMA"];

/// What the estimate needs to know about a schema.
#[derive(Default)]
pub(super) struct CompileCost {
    /// The `CREATE` statement of each view, by its name in lower case.
    views: BTreeMap<String, String>,
    /// Whether a trigger, or the view behind an FTS5 table, is too large. A statement can reach
    /// these without naming them.
    has_large_object: bool,
}

impl CompileCost {
    pub(super) fn of(schema: &[Object]) -> Self {
        let views = schema.iter().filter(|it| it.kind == Kind::View);
        let views = views.map(|it| (it.name.to_ascii_lowercase(), it.sql.clone())).collect();
        let mut cost = Self { views, has_large_object: false };

        let mut unnamed =
            schema.iter().filter(|it| matches!(it.kind, Kind::Trigger | Kind::VirtualTable));
        cost.has_large_object = unnamed.any(|it| cost.size(&it.sql, MAX_SIZE, &[]).is_none());
        cost
    }

    /// Returns whether the transaction takes no longer to compile than one statement of `MAX_SIZE`.
    pub(super) fn is_low(&self, transaction: &[Statement]) -> bool {
        let add_statement = |total: usize, Statement { text, .. }: &Statement| {
            if self.has_large_object || begins_with(text, &ALWAYS_TRIED) {
                return None;
            }
            let total = total + self.size(text, MAX_SIZE, &[])?.pow(2);
            (total <= MAX_SIZE.pow(2)).then_some(total)
        };
        transaction.iter().try_fold(0, add_statement).is_some()
    }

    /// Returns an upper bound for the size of `sql` with all copies of views and `WITH` tables, or
    /// `None` if that exceeds `limit`. `enclosing` names the views of which `sql` is a part.
    fn size(&self, sql: &str, limit: usize, enclosing: &[&str]) -> Option<usize> {
        let mut size = 0;
        for token in tokens(sql) {
            size += if token.is_any(&["SELECT", "VIEW"]) { LEVEL_SIZE } else { 1 };
            // A function such as `pragma_table_info` can compile any view.
            if size > limit || token.has_name_prefix("pragma_") {
                return None;
            }
        }

        let copies = most_copies(sql, limit / size.max(1))?;
        let limit = limit / copies;

        // A view cannot use itself, so an enclosing view's name stands for something else here.
        if !self.views.is_empty() {
            for name in table_names(sql).filter(|it| !enclosing.contains(&it.as_str())) {
                if let Some(view) = self.views.get(&name) {
                    size += self.size(view, limit - size, &[enclosing, &[&name]].concat())?;
                }
            }
        }
        Some(size * copies)
    }
}

/// Returns an upper bound for how often `WITH` tables make SQLite copy any part of `sql`, or `None`
/// if that exceeds `limit`. The bound assumes that each `WITH` table is used inside the next one.
fn most_copies(sql: &str, limit: usize) -> Option<usize> {
    if !tokens(sql).any(|it| it.is("WITH")) {
        return Some(1);
    }

    let mut mentions = BTreeMap::<String, usize>::new();
    for name in table_names(sql) {
        *mentions.entry(name).or_default() += 1;
    }
    with_tables(sql).iter().try_fold(1, |copies: usize, name| {
        // One mention is the definition.
        let uses = mentions.get(&name.lower_case_name()).map_or(0, |it| it - 1);
        copies.checked_mul(uses.max(1)).filter(|it| *it <= limit)
    })
}

/// Returns the names that are defined as in `name AS (` or `name (columns) AS MATERIALIZED (`.
fn with_tables(sql: &str) -> Vec<Token<'_>> {
    let mut names = Vec::new();
    let mut before_parenthesis = None;
    for window in Vec::from_iter(tokens(sql)).windows(3) {
        let [first, second, third] = *window else { continue };
        if second.is("(") {
            before_parenthesis = Some(first);
        }
        if second.is("AS") && third.is_any(&["(", "MATERIALIZED", "NOT"]) {
            names.extend(if first.is(")") { before_parenthesis } else { Some(first) });
        }
    }
    names
}

/// Returns every token that may use a table, as a name in lower case. The `t` of `t.column` only
/// refers to a table that is used elsewhere.
fn table_names(sql: &str) -> impl Iterator<Item = String> {
    let following = tokens(sql).skip(1).map(Some).chain([None]);
    let unqualified =
        tokens(sql).zip(following).filter(|(_, next)| !next.is_some_and(|it| it.is(".")));
    unqualified.map(|(token, _)| token.lower_case_name())
}
