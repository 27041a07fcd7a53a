//! This module copies a database file that is to be imported, and checks that a cluster could have
//! written it.

use std::path::Path;
use std::time::Duration;

use rusqlite::backup::Backup;
use rusqlite::{Connection, OpenFlags};

use crate::DiskResult;
use crate::sqlite::catalog::{self, Kind, OWN_TABLE, Object, quoted};
use crate::sqlite::machine::with_schema;
use crate::sqlite::rules::MODULES;
use crate::sqlite::session::Session;
use crate::sqlite::tokens::{Token, tokens};

/// Leaves a checked copy of `source` at `copy`, and returns how many of the migrations it has had.
pub(super) fn copy_and_check(source: &Path, copy: &Path, migrations: &[&str]) -> DiskResult<u32> {
    let session = Session::new(copied(source, copy)?)?;
    let db = &session.db;
    let encoding: String = db.pragma_query_value(None, "encoding", |row| row.get(0))?;
    if encoding != "UTF-8" {
        return Err(format!("it is encoded in {encoding}: dump it into a database in UTF-8").into());
    }

    // The query planner would read the statistics only when it loads the schema.
    for table in [OWN_TABLE, "sqlite_stat1", "sqlite_stat2", "sqlite_stat3", "sqlite_stat4"] {
        db.execute_batch(&format!("DROP TABLE IF EXISTS {table}"))?;
    }

    let objects = catalog::objects(db)?;
    objects.iter().try_for_each(check_module)?;
    session.check_schema()?;
    let version = version_of(db, migrations.len())?;
    check_fit(&objects, &migrations[..version as usize])?;

    check_integrity(db)?;
    session.check_foreign_keys()?;
    objects.iter().try_for_each(|object| check_rowids(db, object))?;
    db.pragma_update(None, "user_version", version)?;
    Ok(version)
}

/// Copies a database through SQLite, which includes its write-ahead log and waits for its writers.
fn copied(source: &Path, copy: &Path) -> DiskResult<Connection> {
    if !source.metadata()?.is_file() {
        return Err("it is not a regular file".into());
    }
    // SQLite would read a relative path that begins with `file:` as a URI.
    let source = std::path::absolute(source)?;
    let source = Connection::open_with_flags(source, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    // The read transaction keeps a writer from restarting the copy.
    source.execute_batch("BEGIN; SELECT count(*) FROM sqlite_schema")?;

    let mut db = Connection::open(copy)?;
    Backup::new(&source, &mut db)?.run_to_completion(i32::MAX, Duration::ZERO, None)?;
    drop(db);
    Ok(Connection::open(copy)?)
}

fn check_module(object: &Object) -> DiskResult {
    if object.kind != Kind::VirtualTable {
        return Ok(());
    }
    let tokens = tokens(&object.sql);
    let module = tokens.iter().skip_while(|it| !it.is("USING")).nth(1).map(Token::normalized);
    if module.is_some_and(|it| MODULES.contains(&it.as_str())) {
        return Ok(());
    }
    Err(format!("`{}` is a virtual table, but only FTS5 is replicated: drop it", object.name)
        .into())
}

/// Returns how many migrations a file says it has had. The schema alone cannot tell, because a
/// migration may change only rows.
fn version_of(db: &Connection, migrations: usize) -> DiskResult<u32> {
    let version: i32 = db.pragma_query_value(None, "user_version", |row| row.get(0))?;
    match u32::try_from(version) {
        Ok(0) if migrations == 1 => Ok(1),
        Ok(version @ 1..) if version as usize <= migrations => Ok(version),
        _ => Err(format!(
            "its `user_version` is {version}. Run `PRAGMA user_version = N` on it, where N is the \
             number of migrations that it has had, from 1 to {migrations}"
        )
        .into()),
    }
}

/// Fails unless the file has each object that these migrations create, with the same definition.
fn check_fit(objects: &[Object], migrations: &[&str]) -> DiskResult {
    let normalized = |sql| Vec::from_iter(tokens(sql).iter().map(Token::normalized));
    let version = migrations.len();
    for expected in &catalog::objects(&with_schema(migrations)?.db)? {
        let name = &expected.name;
        let is_it = |it: &&Object| it.kind == expected.kind && it.name.eq_ignore_ascii_case(name);
        let difference = match objects.iter().find(is_it) {
            Some(found) if normalized(&found.sql) == normalized(&expected.sql) => continue,
            Some(found) => {
                format!("it has `{:.300}` instead of `{:.300}`", found.sql, expected.sql)
            }
            None => format!("it lacks `{name}`"),
        };
        return Err(format!(
            "it does not have the schema of version {version}: {difference}. Make the first \
             migration what `sqlite3 FILE '.schema --nosys'` prints, or correct the file's \
             `user_version`"
        )
        .into());
    }
    Ok(())
}

fn check_integrity(db: &Connection) -> DiskResult {
    // A `CHECK` may depend on the time at which its row was written.
    db.pragma_update(None, "ignore_check_constraints", true)?;
    let report: String = db.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    if report == "ok" {
        return Ok(());
    }
    Err(format!("it is corrupted ({}): repair it with `sqlite3`", report.replace('\n', " ")).into())
}

/// After the largest rowid, SQLite would choose the next ones at random.
fn check_rowids(db: &Connection, object: &Object) -> DiskResult {
    let name = &object.name;
    if object.kind != Kind::Table || !catalog::has_rowid(db, name)? {
        return Ok(());
    }
    let Some(rowid) = catalog::rowid_name(&catalog::columns(db, name)?) else { return Ok(()) };
    let select = format!("SELECT 1 FROM {} WHERE {rowid} = ?", quoted(name));
    if db.prepare(&select)?.exists([i64::MAX])? {
        return Err(
            format!("`{name}` has the reserved rowid {}: use a smaller one", i64::MAX).into()
        );
    }
    Ok(())
}
