//! A [`SchemaCheck`] judges the schema that a transaction or a migration leaves, in edition 2. It
//! finds what the [rules](super::rules) cannot see in a single action.

use std::collections::BTreeSet;

use rusqlite::Connection;

use super::catalog::{self, Kind, OWN_TABLE, Object};
use super::rules::TEMPORARY;
use super::{SqlError, functions};

#[derive(Default)]
pub(super) struct SchemaCheck {
    /// The SQL of the objects that have passed `check_definition`. Its verdict depends on nothing
    /// else, so this only saves time.
    passed: BTreeSet<String>,
}

impl SchemaCheck {
    pub(super) fn check(&mut self, db: &Connection) -> Result<(), SqlError> {
        let temporary = db.prepare("SELECT 1 FROM sqlite_temp_schema");
        if temporary.and_then(|mut it| it.exists([])).map_err(SqlError::of)? {
            return Err(SqlError::rejected(TEMPORARY));
        }

        let objects = catalog::objects(db).map_err(SqlError::of)?;
        for object in &objects {
            if !self.passed.contains(&object.sql) {
                check_definition(db, object, &objects)?;
            }
            if object.kind == Kind::View {
                check_view(db, &object.name)?;
            }
        }
        self.passed = objects.into_iter().map(|it| it.sql).collect();
        Ok(())
    }
}

fn check_definition(db: &Connection, object: &Object, all: &[Object]) -> Result<(), SqlError> {
    let Object { kind, name, sql, .. } = object;
    if sql.to_ascii_lowercase().contains(OWN_TABLE) {
        let why = format!("`{name}` contains `{OWN_TABLE}`, which is reserved: use another name");
        return Err(SqlError::rejected(why));
    }

    match kind {
        Kind::Table => {
            let columns = catalog::columns(db, name).map_err(SqlError::of)?;
            check_column_names(columns.iter().map(|it| &*it.name))?;
            check_dates(name, &[sql])
        }
        Kind::Index => {
            match all.iter().find(|it| it.kind == Kind::Table && it.name == object.table) {
                Some(table) => check_dates(name, &[&table.sql, sql]),
                None => Ok(()),
            }
        }
        Kind::VirtualTable | Kind::View | Kind::Trigger => Ok(()),
    }
}

/// Rejects a date function in an index or a generated column, where `'now'` would go stale. SQLite
/// finds those if it creates the object in a database whose date functions are not deterministic.
fn check_dates(name: &str, definitions: &[&str]) -> Result<(), SqlError> {
    let scratch = Connection::open_in_memory().map_err(SqlError::of)?;
    functions::install(&scratch, false).map_err(SqlError::of)?;
    match definitions.iter().try_for_each(|sql| scratch.execute_batch(sql)) {
        Err(error) if error.to_string().starts_with("non-deterministic functions") => {
            Err(SqlError::rejected(format!(
                "`{name}` has a date function in an index or a generated column: use an ordinary \
                 column"
            )))
        }
        _ => Ok(()),
    }
}

/// The columns of a view change with those of its tables.
fn check_view(db: &Connection, name: &str) -> Result<(), SqlError> {
    match catalog::columns(db, name).map_err(SqlError::of) {
        Ok(columns) => check_column_names(columns.iter().map(|it| &*it.name)),
        // A view may refer to a table that does not exist.
        Err(error) if error.is_same_on_all_nodes() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Rejects names that SQLite has drawn at random. It renames the duplicates of a column `a` to `a:1`
/// up to `a:4`, and gives any further ones a random number.
pub(super) fn check_column_names<'a>(
    names: impl Iterator<Item = &'a str> + Clone,
) -> Result<(), SqlError> {
    let numbered = names.filter_map(|name| {
        let (stem, number) = name.rsplit_once(':')?;
        Some((stem, number.parse::<u32>().ok()?))
    });
    let stems = |numbers: fn(u32) -> bool| {
        let all = numbered.clone().filter(move |(_, number)| numbers(*number));
        all.map(|(stem, _)| stem.to_ascii_lowercase())
    };

    let fourth: BTreeSet<_> = stems(|it| it == 4).collect();
    match stems(|it| it > 4).find(|stem| fourth.contains(stem)) {
        Some(stem) => Err(SqlError::rejected(format!(
            "more than five columns have the name `{stem}`, so SQLite would rename them at random: \
             give them other names with `AS`"
        ))),
        None => Ok(()),
    }
}
