//! Before `Node::import_database` imports a SQLite file, this module copies the file, and checks
//! that the copy obeys the same rules as a replicated database.

use std::path::Path;
use std::time::Duration;

use rusqlite::backup::Backup;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension, Row};

use crate::DiskResult;
use crate::sqlite::catalog::{self, Kind, OWN_TABLE, Object, Storage, quoted};
use crate::sqlite::machine::with_schema;
use crate::sqlite::pages::with_suffix;
use crate::sqlite::rules::MODULES;
use crate::sqlite::schema_check::{check_beside_search_tables, check_rowid_has_name};
use crate::sqlite::session::Session;
use crate::sqlite::tokens::tokens;
use crate::sqlite::value::MAX_VALUE_BYTES;

/// Copies `source` to `copy`, and checks the copy. Returns the file's version: the number of
/// `migrations` that were applied to it.
pub(super) fn copy_and_check(source: &Path, copy: &Path, migrations: &[&str]) -> DiskResult<u32> {
    let session = Session::new(copy_database(source, copy)?)?;
    let db = &session.db;
    let encoding: String = db.pragma_query_value(None, "encoding", |row| row.get(0))?;
    if encoding != "UTF-8" {
        return Err(format!("it is encoded in {encoding}: dump it into a database in UTF-8").into());
    }

    // Drop jangada's own table, and the statistics of `ANALYZE`. The query planner reads those only
    // when it loads the schema, so nodes could choose different plans.
    for table in [OWN_TABLE, "sqlite_stat1", "sqlite_stat2", "sqlite_stat3", "sqlite_stat4"] {
        db.execute_batch(&format!("DROP TABLE IF EXISTS {table}"))?;
    }

    // Check the schema. A search table is a virtual table of FTS5, SQLite's full-text search. Its
    // presence adds rules for the other tables, views and triggers.
    let objects = catalog::objects(db)?;
    objects.iter().try_for_each(check_module)?;
    session.check_schema()?;
    check_beside_search_tables(db, &catalog::virtual_tables(db)?)?;
    let version = version_of(db, migrations.len())?;
    check_matches_migrations(&objects, &migrations[..version as usize])?;

    // Check the data.
    objects.iter().try_for_each(|object| recompute_indexes(db, object))?;
    check_integrity(db)?;
    objects.iter().try_for_each(|object| check_constraints(&session, object))?;
    check_row_sizes(db)?;
    session.check_foreign_keys()?;
    objects.iter().try_for_each(|object| check_rowids(db, object))?;
    db.pragma_update(None, "user_version", version)?;
    Ok(version)
}

/// Copies a database with SQLite's backup API, which includes the write-ahead log and waits for
/// writers. Returns a connection to the copy.
fn copy_database(source: &Path, copy: &Path) -> DiskResult<Connection> {
    let source = open_source(source)?;
    // Hold a read transaction. Without it, SQLite would restart the copy whenever another
    // connection writes to the source.
    match source.execute_batch("BEGIN; SELECT count(*) FROM sqlite_schema") {
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::ReadOnly) => {
            let why = "its journal has an unfinished transaction, or its folder is read-only: copy \
                       it with its journal, and run `sqlite3 COPY .tables`, which recovers it";
            return Err(why.into());
        }
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::NotADatabase) => {
            return Err("it is not a database. If it is a backup, use `Node::import`".into());
        }
        begun => begun?,
    }

    let mut db = Connection::open(copy)?;
    // Copy all pages in one step, without pauses.
    Backup::new(&source, &mut db)?.run_to_completion(i32::MAX, Duration::ZERO, None)?;
    drop(db);
    Ok(Connection::open(copy)?)
}

/// Opens the file to import, in such a way that the file is not changed.
fn open_source(path: &Path) -> DiskResult<Connection> {
    if !path.metadata()?.is_file() {
        return Err("it is not a regular file".into());
    }
    if path.metadata()?.len() == 0 {
        return Err("it is empty".into());
    }

    // Prefer a read-write connection, because a read-only one would leave behind the write-ahead
    // log that it creates. But if the file has a journal, a read-write connection would recover it,
    // and so change the file.
    let has_journal = ["-wal", "-journal"].iter().any(|it| with_suffix(path, it).exists());
    let flags = if has_journal {
        OpenFlags::SQLITE_OPEN_READ_ONLY
    } else {
        OpenFlags::SQLITE_OPEN_READ_WRITE
    };
    // SQLite would read a relative path that begins with `file:` as a URI.
    Ok(Connection::open_with_flags(std::path::absolute(path)?, flags)?)
}

/// Rejects a virtual table that does not belong to FTS5.
fn check_module(object: &Object) -> DiskResult {
    if object.kind != Kind::VirtualTable {
        return Ok(());
    }

    // The module's name follows `USING` in `CREATE VIRTUAL TABLE t USING fts5(...)`.
    let module = tokens(&object.sql).skip_while(|token| !token.is("USING")).nth(1);
    if module.is_some_and(|token| MODULES.iter().any(|allowed| token.names(allowed))) {
        return Ok(());
    }
    Err(format!("`{}` is a virtual table, but only FTS5 is replicated: drop it", object.name)
        .into())
}

/// Returns the number of migrations that were applied to a file, according to its `user_version`.
/// The schema alone cannot tell, because a migration may change only rows. `migrations` is the
/// number of migrations that this binary has.
fn version_of(db: &Connection, migrations: usize) -> DiskResult<u32> {
    let version: i32 = db.pragma_query_value(None, "user_version", |row| row.get(0))?;
    match u32::try_from(version) {
        // With a single migration there is only one possible version, so it need not be set.
        Ok(0) if migrations == 1 => Ok(1),
        Ok(version @ 1..) if version as usize <= migrations => Ok(version),
        _ => Err(format!(
            "its `user_version` is {version}. Run `PRAGMA user_version = N` on it, where N is the \
             number of migrations that it has had, from 1 to {migrations}. If it has had more, use \
             a binary that has them"
        )
        .into()),
    }
}

/// Fails unless the file has each object that these migrations create, with the same definition.
fn check_matches_migrations(objects: &[Object], migrations: &[&str]) -> DiskResult {
    let normalized = |sql| Vec::from_iter(tokens(sql).map(|it| it.normalized()));
    let version = migrations.len();

    // Run the migrations on an empty database, to learn which objects they create.
    let reference = with_schema(migrations)?.db;
    let search_tables = catalog::virtual_tables(&reference)?;
    for expected in &catalog::objects(&reference)? {
        let name = &expected.name;
        if catalog::is_shadow_table(name, &search_tables) {
            continue;
        }
        let is_same_object =
            |it: &&Object| it.kind == expected.kind && it.name.eq_ignore_ascii_case(name);
        let difference = match objects.iter().find(is_same_object) {
            Some(found) if normalized(&found.sql) == normalized(&expected.sql) => continue,
            Some(found) => {
                format!("it has `{:.300}` instead of `{:.300}`", found.sql, expected.sql)
            }
            None => format!("it lacks `{name}`"),
        };
        return Err(format!(
            "it does not have the schema of version {version}: {difference}. Make the first \
             migration what `sqlite3 FILE '.schema --nosys'` prints, or correct the file's \
             `user_version`. If `execute` has changed the schema in a cluster, restore a backup \
             instead of an exported file"
        )
        .into());
    }
    Ok(())
}

/// Rebuilds the indexes of a table if they may depend on an expression: through a virtual column,
/// an indexed expression, or the condition of a partial index. The program that wrote the file may
/// have rounded or formatted a number differently.
fn recompute_indexes(db: &Connection, object: &Object) -> DiskResult {
    /// The column number by which `index_info` marks an expression.
    const EXPRESSION: i64 = -2;
    if object.kind != Kind::Table {
        return Ok(());
    }

    let table = &object.name;
    let is_computed = |it: &catalog::Column| it.storage == Storage::Virtual;
    let mut has_expression = catalog::columns(db, table)?.iter().any(is_computed);
    let read_index =
        |row: &Row<'_>| Ok((row.get::<_, String>("name")?, row.get::<_, bool>("partial")?));
    for (name, is_partial) in catalog::describe(db, "index_list", table, read_index)? {
        let keys: Vec<i64> = catalog::describe(db, "index_info", &name, |it| it.get("cid"))?;
        has_expression |= is_partial || keys.contains(&EXPRESSION);
    }

    if has_expression {
        db.execute_batch(&format!("REINDEX main.{}", quoted(table)))?;
    }
    Ok(())
}

/// Rejects a database with a row of more than `MAX_VALUE_BYTES`. In `dbstat`, `mx_payload` is the
/// size of the largest row of a table or an index.
fn check_row_sizes(db: &Connection) -> DiskResult {
    let sql = "SELECT name FROM dbstat WHERE aggregate = TRUE AND mx_payload > ?";
    let too_large = db.query_row(sql, [MAX_VALUE_BYTES as i64], |row| row.get::<_, String>(0));
    match too_large.optional()? {
        Some(name) => Err(format!("`{name}` has a row of more than 16 MiB: split it").into()),
        None => Ok(()),
    }
}

fn check_integrity(db: &Connection) -> DiskResult {
    // Leave the `CHECK` constraints to `check_constraints`.
    db.pragma_update(None, "ignore_check_constraints", true)?;
    let report: String = db.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    if report == "ok" {
        return Ok(());
    }
    Err(format!("it is corrupted ({}): repair it with `sqlite3`", report.replace('\n', " ")).into())
}

/// Rejects a table with a row that violates a `CHECK` constraint.
///
/// A constraint that reads the current time or a random number need hold only when its row is
/// written, so its result is ignored. SQLite's own check covers all constraints of a table at once,
/// so this function evaluates each one in a query.
fn check_constraints(session: &Session, object: &Object) -> DiskResult {
    if object.kind != Kind::Table {
        return Ok(());
    }

    let name = &object.name;
    for condition in conditions_of_constraints(&object.sql) {
        let violations = format!("SELECT 1 FROM {} WHERE NOT {condition}", quoted(name));
        session.sources().has_used_entry = false;
        let is_violated = session.db.prepare(&violations).and_then(|mut it| it.exists([]));
        if session.sources().has_used_entry {
            continue;
        }

        let constraint = format!("`CHECK {condition:.200}`");
        if is_violated.map_err(|error| format!("{constraint} of `{name}` fails: {error}"))? {
            let why = format!("a row of `{name}` violates {constraint}: correct or delete it");
            return Err(why.into());
        }
    }
    Ok(())
}

/// Returns the condition of each `CHECK (...)` in the definition of a table, with its parentheses.
fn conditions_of_constraints(sql: &str) -> Vec<&str> {
    let mut conditions = Vec::new();
    let mut rest = tokens(sql);
    while rest.any(|token| token.is("CHECK"))
        && let Some(opening) = rest.next()
    {
        // The condition ends with the parenthesis that matches its first one.
        let mut depth = 1;
        for token in rest.by_ref() {
            if token.is("(") {
                depth += 1;
            } else if token.is(")") {
                depth -= 1;
            }
            if depth == 0 {
                conditions.push(&sql[opening.through(&token)]);
                break;
            }
        }
    }
    conditions
}

/// Rejects a table whose rowid cannot be read, or that contains the largest possible rowid. After
/// that rowid, SQLite would choose the next ones at random.
fn check_rowids(db: &Connection, object: &Object) -> DiskResult {
    let name = &object.name;
    if object.kind != Kind::Table || !catalog::has_rowid(db, name)? {
        return Ok(());
    }
    check_rowid_has_name(db, name)?;
    let Some(rowid) = catalog::rowid_name(&catalog::columns(db, name)?) else { return Ok(()) };
    let select = format!("SELECT 1 FROM {} WHERE {rowid} = ?", quoted(name));
    if db.prepare(&select)?.exists([i64::MAX])? {
        return Err(
            format!("`{name}` has the reserved rowid {}: use a smaller one", i64::MAX).into()
        );
    }
    Ok(())
}
