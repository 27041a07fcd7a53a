//! Decides whether SQLite can compile a transaction quickly.
//!
//! The limit on instructions does not cover compilation, whose time grows with the square of a
//! statement's size: a chain of 10,000 `WITH` tables takes most of a minute. A short text can be a
//! large statement, because SQLite inserts a copy of a view, a `WITH` table or a subquery's column
//! wherever it is used.
//!
//! A transaction that may be slow to compile needs a *trial*, a test run on one node under a time
//! limit. All nodes must agree on that, and neither time nor memory is the same on all of them. So
//! this module estimates the size from the texts of the statement and the schema alone. An estimate
//! that is too high costs only a needless trial. It guards against accidents, such as generated SQL,
//! but no estimate can rule out SQL that was designed to be slow.
//!
//! The estimate decides which log entries fail, so it is part of the log's format.

use std::collections::BTreeMap;

use super::Statement;
use super::catalog::{Kind, Object};
use super::tokens::{Token, begins_with, tokens};

/// The largest statement that needs no trial, in tokens.
const MAX_SIZE: usize = 16_384;
/// How many tokens a `SELECT`, a `WITH` or a view counts as. Each can add a level of nesting, through
/// which SQLite traces every column again.
const LEVEL_SIZE: usize = 256;
/// This many bytes count as one more token, so that long literals have a size too.
const BYTES_PER_TOKEN: usize = 64;
/// The first words of the statements that always need a trial. `ALTER` and `PRAGMA` can compile
/// views that they do not name, or read the whole file. `CREATE` can define a view or a trigger for
/// the rest of its transaction.
const ALWAYS_TRIED: [&str; 3] = ["ALTER", "CREATE", "PRAGMA"];
/// The words that end the result columns of a `SELECT`.
const AFTER_RESULT: [&str; 6] = ["FROM", "WHERE", "UNION", "EXCEPT", "INTERSECT", ";"];
/// The reserved words that result columns often repeat.
const KEYWORDS: [&str; 11] =
    ["and", "as", "case", "else", "in", "is", "not", "null", "or", "then", "when"];

/// An upper bound for the size of SQL after SQLite has made all its copies.
#[derive(Clone, Copy, Default)]
struct Size {
    /// The number of `SELECT`s, `WITH`s and views.
    levels: usize,
    tokens: usize,
}

impl Size {
    fn total(self) -> usize {
        self.levels.saturating_mul(LEVEL_SIZE).saturating_add(self.tokens)
    }

    /// Returns `None` if the size exceeds `MAX_SIZE`.
    fn checked(self) -> Option<Self> {
        (self.total() <= MAX_SIZE).then_some(self)
    }
}

/// What the estimate needs to know about a schema.
#[derive(Default)]
pub(super) struct CompileCost {
    /// The `CREATE` statement of each view, by its name in lower case.
    views: BTreeMap<String, String>,
    /// The size of the largest other object. SQLite compiles triggers, constraints and the view
    /// behind an FTS5 table with statements that do not name them.
    largest_object: usize,
}

impl CompileCost {
    pub(super) fn of(schema: &[Object]) -> Self {
        let views = schema.iter().filter(|it| it.kind == Kind::View);
        let views = views.map(|it| (it.name.to_ascii_lowercase(), it.sql.clone())).collect();
        let mut cost = Self { views, largest_object: 0 };

        for object in schema {
            let size = match object.kind {
                Kind::Table | Kind::Index => own_size(&object.sql),
                Kind::Trigger | Kind::VirtualTable => cost.size(&object.sql, &[]),
                Kind::View => continue,
            };
            cost.largest_object = cost.largest_object.max(size.map_or(MAX_SIZE, Size::total));
        }
        cost
    }

    /// Returns whether the transaction takes no longer to compile than one statement of `MAX_SIZE`.
    pub(super) fn is_low(&self, transaction: &[Statement]) -> bool {
        let add_statement = |cost: usize, text: &str| {
            if begins_with(text, &ALWAYS_TRIED) {
                return None;
            }
            let cost = cost + (self.size(text, &[])?.total() + self.largest_object).pow(2);
            (cost <= MAX_SIZE.pow(2)).then_some(cost)
        };

        // A statement that is repeated in a row is compiled once.
        let repetitions = transaction.chunk_by(|first, second| first.text == second.text);
        repetitions.map(|it| it[0].text.trim()).try_fold(0, add_statement).is_some()
    }

    /// Returns the size of `sql` with all its copies, or `None` if that exceeds `MAX_SIZE`.
    /// `enclosing` names the views of which `sql` is a part.
    fn size(&self, sql: &str, enclosing: &[&str]) -> Option<Size> {
        if enclosing.len() * LEVEL_SIZE > MAX_SIZE {
            return None;
        }
        let mut size = own_size(sql)?;

        // A view cannot use itself, so an enclosing view's name stands for something else here.
        if !self.views.is_empty() {
            for name in table_names(sql).into_iter().filter(|it| !enclosing.contains(&it.as_str()))
            {
                let Some(view) = self.views.get(&name) else { continue };
                let Size { levels, tokens } = self.size(view, &[enclosing, &[&name]].concat())?;
                size = Size { levels: size.levels + levels, tokens: size.tokens + tokens }
                    .checked()?;
            }
        }
        if size.levels == 0 {
            return Some(size);
        }

        let copies = copies_of_tables(sql);
        let tokens = size.tokens.saturating_mul(copies).saturating_mul(copies_of_columns(sql));
        Size { levels: size.levels.saturating_mul(copies), tokens }.checked()
    }
}

/// Returns the size of `sql` without any copies, or `None` if that exceeds `MAX_SIZE`.
fn own_size(sql: &str) -> Option<Size> {
    let mut size = Size { levels: 0, tokens: sql.len() / BYTES_PER_TOKEN }.checked()?;
    for token in tokens(sql) {
        // A function such as `pragma_table_info` can compile any view.
        if token.has_name_prefix("pragma_") {
            return None;
        }
        size.levels += usize::from(token.is_any(&["SELECT", "VIEW", "WITH"]));
        size.tokens += 1;
    }
    size.checked()
}

/// Returns an upper bound for how often `WITH` tables make SQLite copy any part of `sql`. The bound
/// assumes that each `WITH` table is used inside the next one.
fn copies_of_tables(sql: &str) -> usize {
    if !tokens(sql).any(|it| it.is("WITH")) {
        return 1;
    }

    let mentions = count(table_names(sql));
    // One mention is the definition.
    let uses = |name: &Token<'_>| mentions.get(&name.lower_case_name()).map_or(0, |it| it - 1);
    with_tables(sql).iter().map(|it| uses(it).max(1)).fold(1, usize::saturating_mul)
}

/// Returns an upper bound for how often SQLite copies the expression behind a column. It may replace
/// each `a` of `SELECT a + a` with the expression that a subquery has for that column.
fn copies_of_columns(sql: &str) -> usize {
    let all = Vec::from_iter(tokens(sql));
    let selects = (0..all.len()).filter(|it| all[*it].is("SELECT"));
    let most_mentions = |select| count(result_names(&all[select..])).into_values().max();
    selects.filter_map(most_mentions).fold(1, usize::saturating_mul)
}

/// Returns the names that may be columns in the result of the `SELECT` with which `select` begins.
fn result_names(select: &[Token<'_>]) -> Vec<String> {
    let mut names = Vec::new();
    let mut depth = 0;
    for (position, token) in select.iter().enumerate().skip(1) {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        if depth < 0 || (depth == 0 && token.is_any(&AFTER_RESULT)) {
            break;
        }

        let is_no_column = match select[..position] {
            // The token is the name of a result, or a value that a trigger has at hand.
            [.., word] if word.is("AS") => true,
            [.., row, dot] if dot.is(".") && row.is_any(&["NEW", "OLD"]) => true,
            // The token is a table or a function.
            _ => select.get(position + 1).is_some_and(|it| it.is_any(&[".", "("])),
        };
        if token.is_name() && !token.is_any(&KEYWORDS) && !is_no_column {
            names.push(token.lower_case_name());
        }
    }
    names
}

fn count(names: Vec<String>) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for name in names {
        *counts.entry(name).or_default() += 1;
    }
    counts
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

/// Returns every token that may use a table, as a name in lower case. Neither part of `t.column`
/// does, but the `t` of `main.t` may.
fn table_names(sql: &str) -> Vec<String> {
    let all = Vec::from_iter(tokens(sql));
    let may_be_table = |position: &usize| {
        let is_qualifier = all.get(position + 1).is_some_and(|it| it.is("."));
        let is_column =
            matches!(all[..*position], [.., table, dot] if dot.is(".") && !table.names("main"));
        !is_qualifier && !is_column
    };
    (0..all.len()).filter(may_be_table).map(|it| all[it].lower_case_name()).collect()
}
