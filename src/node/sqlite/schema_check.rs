//! Checks the schema of a SQLite database in edition 2, jangada's current set of rules for SQL.
//!
//! SQLite's authorizer callback sees one action at a time, such as the creation of a table, so its
//! [rules](super::rules) miss some problems. Two checks find them. [`check_footprint`] runs after
//! each statement, because the next statement could already do harm with a bad schema. The slower
//! [`SchemaCheck`] runs at the end of a transaction or a migration.
//!
//! A statement's *footprint* is the authorizer's record of what the statement has done with the
//! schema. A *search table* is a virtual table of FTS5, SQLite's full-text search. Its *shadow
//! tables* are the ordinary tables in which FTS5 stores it.

use std::collections::BTreeSet;

use rusqlite::Connection;

use super::catalog::{self, Kind, OWN_TABLE, Object};
use super::rules::{Footprint, TEMPORARY};
use super::{SqlError, functions, text_rules};

/// Checks the parts of the schema that a statement has touched, according to its `footprint`. If
/// the statement has created, altered or dropped a search table, also refreshes `search_tables`.
pub(super) fn check_footprint(
    db: &Connection,
    footprint: &Footprint,
    search_tables: &mut Vec<String>,
) -> Result<(), SqlError> {
    if footprint.changes_schema {
        let select = db.prepare("SELECT 1 FROM sqlite_temp_schema");
        let has_temporary_object = select.and_then(|mut it| it.exists([])).map_err(SqlError::of)?;
        if has_temporary_object {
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
            // Listing the columns fails for a view that refers to a missing table. Such a view is
            // legal, so ignore the error unless it is local to this node.
            Err(error) if error.is_same_on_all_nodes() => {}
            Err(error) => return Err(error),
        }
        check_shadow_tables(db, table, search_tables)?;
        check_rowid_has_name(db, table)?;
    }
    Ok(())
}

/// Rejects a table whose columns have taken all three names of the rowid. No query could read the
/// rowids of such a table, so nodes could not compare them.
pub(super) fn check_rowid_has_name(db: &Connection, table: &str) -> Result<(), SqlError> {
    let is_rowid_shadowed = || {
        // Only an ordinary table needs the check. A virtual table has the `rootpage` 0.
        let sql = "SELECT 1 FROM sqlite_schema \
            WHERE type = 'table' AND rootpage > 0 AND name = ? COLLATE NOCASE";
        Ok(db.prepare(sql)?.exists([table])?
            && catalog::has_rowid(db, table)?
            && catalog::rowid_name(&catalog::columns(db, table)?).is_none())
    };
    if is_rowid_shadowed().map_err(SqlError::of)? {
        return Err(SqlError::rejected(format!(
            "`{table}` has the columns `rowid`, `_rowid_` and `oid`, but one of these names is \
             reserved for the rowid: rename a column"
        )));
    }
    Ok(())
}

/// Checks every object of the schema against the rules that depend on which search tables exist. A
/// new search table can make an existing table, view or trigger break these rules.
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

/// Rejects `table` if it has a foreign key to a shadow table, or if it is itself a shadow table and
/// has an index or a trigger.
///
/// In these cases, each write by FTS5 to the shadow table would open a savepoint. FTS5 reacts to a
/// savepoint by writing again, so it would recurse until the stack overflows.
fn check_shadow_tables(
    db: &Connection,
    table: &str,
    search_tables: &[String],
) -> Result<(), SqlError> {
    if search_tables.is_empty() {
        return Ok(());
    }

    // Collect the tables that must not be shadow tables: the targets of the foreign keys, and
    // `table` itself if it has an index or a trigger.
    let mut suspects: Vec<String> =
        catalog::describe(db, "foreign_key_list", table, |it| it.get("table"))
            .map_err(SqlError::of)?;
    if catalog::is_shadow_table(table, search_tables) {
        // `sql IS NOT NULL` skips the indexes that SQLite has created by itself.
        let sql = "SELECT 1 FROM sqlite_schema \
            WHERE type != 'table' AND sql IS NOT NULL AND tbl_name = ? COLLATE NOCASE";
        if db.prepare(sql).and_then(|mut it| it.exists([table])).map_err(SqlError::of)? {
            suspects.push(table.to_owned());
        }
    }

    match suspects.iter().find(|it| catalog::is_shadow_table(it, search_tables)) {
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
    /// The SQL of the objects that have already passed `check_definition`, and need no second
    /// check. The result of the check depends only on that SQL, so this cache affects nothing but
    /// speed.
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
            // The check creates the index in an empty database, so it must create the table first.
            match all.iter().find(|it| it.kind == Kind::Table && it.name == object.table) {
                Some(table) => check_dates(name, &[&table.sql, sql]),
                None => Ok(()),
            }
        }
        Kind::VirtualTable | Kind::View | Kind::Trigger => Ok(()),
    }
}

/// Rejects a date function in an index or a generated column, where `'now'` would go stale.
///
/// To find such a function, this runs the `CREATE` statements in `definitions` on a scratch
/// database whose date functions are flagged as non-deterministic. SQLite then refuses to create
/// the object.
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
        // Ignore any other error, because the real database has accepted these definitions.
        _ => Ok(()),
    }
}

/// Rejects column names that SQLite has chosen at random. SQLite renames the first four duplicates
/// of a column `a` to `a:1` through `a:4`, and gives any further duplicates a random number.
pub(super) fn check_column_names<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), SqlError> {
    // Split each name of the form `a:3` into its stem `a` and its number 3.
    let numbered = BTreeSet::from_iter(names.filter_map(|name| {
        let (stem, number) = name.rsplit_once(':')?;
        Some((stem.to_ascii_lowercase(), number.parse::<u32>().ok()?))
    }));
    let has_first_four = |stem: &String| (1..=4).all(|it| numbered.contains(&(stem.clone(), it)));

    // A number above 4 can be SQLite's random choice only if `a:1` through `a:4` exist too.
    // Otherwise the application has chosen the name.
    let random = numbered.iter().find(|(stem, number)| *number > 4 && has_first_four(stem));
    match random.map(|(stem, _)| stem) {
        Some(stem) => Err(SqlError::rejected(format!(
            "more than five columns have the name `{stem}`, so SQLite would rename them at random: \
             give them other names with `AS`"
        ))),
        None => Ok(()),
    }
}
