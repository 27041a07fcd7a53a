//! Checks the schema of a SQLite database in edition 2, for problems that the authorizer's
//! [rules](super::rules) cannot see in a single action. [`check_footprint`] runs after each
//! statement, because the next statement could already do harm with a bad schema. The slower
//! [`SchemaCheck`] runs at the end of a transaction or a migration.
//!
//! A *search table* is a virtual table of FTS5. Its *shadow tables* are the ordinary tables in
//! which FTS5 stores it.

use std::collections::BTreeSet;

use rusqlite::Connection;

use super::catalog::{self, Kind, OWN_TABLE, Object};
use super::rules::{Footprint, TEMPORARY};
use super::{SqlError, functions, text_rules};

/// Checks what a statement has defined or described, and updates the names of the FTS5 tables.
pub(super) fn check_footprint(
    db: &Connection,
    footprint: &Footprint,
    search_tables: &mut Vec<String>,
) -> Result<(), SqlError> {
    if footprint.changes_schema {
        let temporary = db.prepare("SELECT 1 FROM sqlite_temp_schema");
        if temporary.and_then(|mut it| it.exists([])).map_err(SqlError::of)? {
            return Err(SqlError::rejected(TEMPORARY));
        }
    }
    if footprint.changes_search_tables {
        *search_tables = catalog::virtual_tables(db).map_err(SqlError::of)?;
        check_beside_search_tables(db, search_tables)?;
    }

    for table in &footprint.tables {
        match catalog::columns(db, table).map_err(SqlError::of) {
            Ok(columns) => check_column_names(columns.iter().map(|it| &*it.name))?,
            // A view may refer to a table that does not exist.
            Err(error) if error.is_same_on_all_nodes() => {}
            Err(error) => return Err(error),
        }
        check_shadow_tables(db, table, search_tables)?;
        check_rowid_has_name(db, table)?;
    }
    Ok(())
}

/// Rejects a table whose rowids no query can read, because nodes could not compare them.
pub(super) fn check_rowid_has_name(db: &Connection, table: &str) -> Result<(), SqlError> {
    let is_hidden = || {
        let sql = "SELECT 1 FROM sqlite_schema \
            WHERE type = 'table' AND rootpage > 0 AND name = ? COLLATE NOCASE";
        Ok(db.prepare(sql)?.exists([table])?
            && catalog::has_rowid(db, table)?
            && catalog::rowid_name(&catalog::columns(db, table)?).is_none())
    };
    if is_hidden().map_err(SqlError::of)? {
        return Err(SqlError::rejected(format!(
            "`{table}` has the columns `rowid`, `_rowid_` and `oid`, but one of these names is \
             reserved for the rowid: rename a column"
        )));
    }
    Ok(())
}

/// Checks every object by the rules that depend on the names of the FTS5 tables.
pub(super) fn check_beside_search_tables(
    db: &Connection,
    search_tables: &[String],
) -> Result<(), SqlError> {
    for Object { kind, name, sql, .. } in catalog::objects(db).map_err(SqlError::of)? {
        match kind {
            Kind::Table => check_shadow_tables(db, &name, search_tables)?,
            Kind::View | Kind::Trigger => text_rules::check_write(&sql, search_tables)
                .map_err(|why| SqlError::rejected(format!("in `{name}`, {why}")))?,
            Kind::VirtualTable | Kind::Index => {}
        }
    }
    Ok(())
}

/// Rejects a foreign key to a shadow table, and an index or a trigger on one. With those, each write
/// of FTS5 would open a savepoint, at which FTS5 writes again, until the stack overflows.
fn check_shadow_tables(
    db: &Connection,
    table: &str,
    search_tables: &[String],
) -> Result<(), SqlError> {
    if search_tables.is_empty() {
        return Ok(());
    }
    let mut used: Vec<String> =
        catalog::describe(db, "foreign_key_list", table, |it| it.get("table"))
            .map_err(SqlError::of)?;
    if catalog::is_shadow_table(table, search_tables) {
        let sql = "SELECT 1 FROM sqlite_schema \
            WHERE type != 'table' AND sql IS NOT NULL AND tbl_name = ? COLLATE NOCASE";
        if db.prepare(sql).and_then(|mut it| it.exists([table])).map_err(SqlError::of)? {
            used.push(table.to_owned());
        }
    }

    match used.iter().find(|it| catalog::is_shadow_table(it, search_tables)) {
        Some(name) => Err(SqlError::rejected(format!(
            "`{name}` is reserved for FTS5: remove the foreign key to it, or the index or the \
             trigger on it"
        ))),
        None => Ok(()),
    }
}

/// Checks the definition of every object in the schema.
#[derive(Default)]
pub(super) struct SchemaCheck {
    /// The SQL of the objects that have passed `check_definition`. Its verdict depends on nothing
    /// else, so this only saves time.
    passed: BTreeSet<String>,
}

impl SchemaCheck {
    pub(super) fn check(&mut self, db: &Connection) -> Result<(), SqlError> {
        let objects = catalog::objects(db).map_err(SqlError::of)?;
        for object in &objects {
            if !self.passed.contains(&object.sql) {
                check_definition(object, &objects)?;
            }
        }
        self.passed = objects.into_iter().map(|it| it.sql).collect();
        Ok(())
    }
}

/// Rejects an object that mentions jangada's own table, or that stores the result of a date
/// function. `all` is the whole schema.
fn check_definition(object: &Object, all: &[Object]) -> Result<(), SqlError> {
    let Object { kind, name, sql, .. } = object;
    if sql.to_ascii_lowercase().contains(OWN_TABLE) {
        let why = format!("`{name}` contains `{OWN_TABLE}`, which is reserved: use another name");
        return Err(SqlError::rejected(why));
    }

    match kind {
        Kind::Table => check_dates(name, &[sql]),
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

/// Rejects column names that SQLite has chosen at random. SQLite renames the first four duplicates
/// of a column `a` to `a:1` through `a:4`, and gives any further duplicates a random number.
pub(super) fn check_column_names<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), SqlError> {
    let numbered = BTreeSet::from_iter(names.filter_map(|name| {
        let (stem, number) = name.rsplit_once(':')?;
        Some((stem.to_ascii_lowercase(), number.parse::<u32>().ok()?))
    }));
    let has_first_four = |stem: &String| (1..=4).all(|it| numbered.contains(&(stem.clone(), it)));

    let random = numbered.iter().find(|(stem, number)| *number > 4 && has_first_four(stem));
    match random.map(|(stem, _)| stem) {
        Some(stem) => Err(SqlError::rejected(format!(
            "more than five columns have the name `{stem}`, so SQLite would rename them at random: \
             give them other names with `AS`"
        ))),
        None => Ok(()),
    }
}
