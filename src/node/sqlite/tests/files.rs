//! These tests convert database files, and check why one is refused.

use bytes::Bytes;
use jangada_machine::internal::to_backup;
use rusqlite::Connection;

use super::*;
use crate::sqlite::file::{read_file, write_parts};

/// The first migration of `Shop`, as another tool would write it.
const SCHEMA: &str =
    "create table \"items\" (\r\n[id] integer primary key autoincrement, -- the key\r\n\
    `name` text unique, size); CREATE TABLE tags(item REFERENCES items ON DELETE CASCADE,tag);
    INSERT INTO items (name) VALUES ('oar'), ('sail'); INSERT INTO tags VALUES (2, 'x');
    DELETE FROM items WHERE id = 1; PRAGMA user_version = 1;";

/// Returns the parts of the state that an import of this file would send.
fn parts_of(file: &Path) -> Result<Vec<Bytes>, String> {
    let mut frames = Vec::new();
    let read = read_file::<Shop>(file, |frame| {
        frames.push(Bytes::copy_from_slice(frame));
        true
    });
    match read {
        Ok(()) => Ok(frames.split_off(1)),
        Err(error) if frames.is_empty() => Err(error.to_string()),
        Err(error) => panic!("the import has begun before it fails: {error}"),
    }
}

#[test]
fn a_file_is_imported_and_exported_whatever_its_settings() {
    for settings in [
        "",
        "PRAGMA page_size = 512",
        "PRAGMA page_size = 65536",
        "PRAGMA auto_vacuum = FULL",
        "PRAGMA journal_mode = WAL",
    ] {
        let folder = tempfile::tempdir().unwrap();
        let [original, exported] = ["my shop.db", "exported.db"].map(|it| folder.path().join(it));
        let application = Connection::open(&original).unwrap();
        application.execute_batch(&format!("{settings}; {SCHEMA} ANALYZE")).unwrap();
        let before = fs::read(&original).unwrap();

        write_parts::<Shop>(parts_of(&original).unwrap().into_iter().map(Ok), &exported).unwrap();
        assert_eq!(fs::read(&original).unwrap(), before);
        let found = "SELECT concat_ws(' ', id, name, tag, (SELECT count(*) FROM sqlite_schema)) FROM items, tags";
        let found = Connection::open(&exported).unwrap().query_row(found, [], |row| row.get(0));
        assert_eq!(found, Ok("2 sail x 4".to_owned()), "{settings}");
        parts_of(&exported).unwrap();
    }
}

#[test]
fn a_file_that_no_cluster_could_have_written_is_refused_with_the_reason() {
    for (change, reason) in [
        ("PRAGMA user_version = 0", "Run `PRAGMA user_version = N`"),
        ("PRAGMA user_version = 3", "from 1 to 2"),
        ("PRAGMA user_version = -1", "is -1"),
        ("PRAGMA user_version = 2", "not have the schema of version 2"),
        ("DROP TABLE tags", "it lacks `tags`"),
        ("ALTER TABLE tags ADD more", "more)` instead of `CREATE TABLE tags"),
        ("PRAGMA foreign_keys = OFF; DELETE FROM items", "FOREIGN KEY constraint failed in `tags`"),
        (
            "CREATE TABLE t (date CHECK (date > 0), at DEFAULT CURRENT_TIME);
             PRAGMA ignore_check_constraints = ON; INSERT INTO t (date) VALUES (1), (0)",
            "a row of `t` violates `CHECK (date > 0)`",
        ),
        (
            "CREATE TABLE t (a CHECK (random() IS NULL), b, CHECK (t.b > 0 -- (\n));
             PRAGMA ignore_check_constraints = ON; INSERT INTO t (b) VALUES (NULL), (0)",
            "a row of `t` violates `CHECK (t.b > 0",
        ),
        (
            "CREATE TABLE t (day CHECK (day IS date(day))); PRAGMA ignore_check_constraints = ON;
             INSERT INTO t VALUES ('2027-01-15'), ('15.1.2027')",
            "a row of `t` violates `CHECK (day IS date(day))`",
        ),
        ("CREATE VIRTUAL TABLE r USING rtree(id, a, b)", "`r` is a virtual table"),
        ("CREATE INDEX by_day ON items (date(size))", "ordinary column"),
        ("INSERT INTO tags (rowid) VALUES (9223372036854775807)", "reserved rowid"),
        ("UPDATE items SET size = zeroblob(17000000)", "`items` has a row of more than 16 MiB"),
        (
            "CREATE VIRTUAL TABLE f USING fts5(a); CREATE INDEX i ON f_data (block)",
            "reserved for FTS5",
        ),
        ("CREATE TABLE _jangada_old (a)", "reserved"),
        (
            "CREATE INDEX i ON tags (tag); PRAGMA writable_schema = ON;
             UPDATE sqlite_schema SET sql = 'CREATE INDEX i ON tags (item)' WHERE name = 'i'",
            "it is corrupted",
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("shop.db");
        Connection::open(&file).unwrap().execute_batch(&format!("{SCHEMA} {change}")).unwrap();
        let error = parts_of(&file).unwrap_err();
        assert!(error.contains(reason), "{change}: {error}");
    }
}

#[test]
fn a_constraint_on_the_time_need_not_hold_any_longer() {
    for condition in ["due > CURRENT_DATE", "(1) AND due > DATE ('now')", "random() IS NULL"] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("shop.db");
        let tables = format!(
            "CREATE TABLE valid (a CHECK (a > 0)); INSERT INTO valid VALUES (1), (NULL);
             CREATE TABLE old (due CHECK (due != ''), CHECK ({condition}));
             PRAGMA ignore_check_constraints = ON; INSERT INTO old VALUES ('1969-01-01')"
        );
        Connection::open(&file).unwrap().execute_batch(&format!("{SCHEMA} {tables}")).unwrap();
        assert!(parts_of(&file).is_ok(), "{condition}");
    }
}

const SECRET: &str = "the deleted secret";
/// Leaves `SECRET` in a free page and within a page that is in use, and a gap in the rowids.
const DELETIONS: &str = "PRAGMA secure_delete = OFF; CREATE TABLE notes (text);
    INSERT INTO notes VALUES ('the deleted secret'), ('kept');
    INSERT INTO notes VALUES (printf('%.20000c', 'x') || 'the deleted secret');
    DELETE FROM notes WHERE text != 'kept'";

fn has_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|it| it == SECRET.as_bytes())
}

#[test]
fn an_import_leaves_out_deleted_data_and_keeps_the_rowids() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.db");
    Connection::open(&file).unwrap().execute_batch(&format!("{SCHEMA} {DELETIONS}")).unwrap();
    assert!(has_secret(&fs::read(&file).unwrap()));

    let parts = parts_of(&file).unwrap();
    assert!(!has_secret(&parts.concat()));

    write_parts::<Shop>(parts.into_iter().map(Ok), &file).unwrap();
    let db = Connection::open(&file).unwrap();
    assert_eq!(db.query_row("SELECT rowid FROM notes", [], |row| row.get(0)), Ok(2));
}

/// Release 0.1.2 did not overwrite what it deleted.
#[test]
fn an_export_leaves_out_deleted_data() {
    let folder = tempfile::tempdir().unwrap();
    let db = Connection::open(folder.path().join(crate::sqlite::machine::FILE)).unwrap();
    db.execute_batch(&format!("{SCHEMA} {DELETIONS}")).unwrap();
    drop(db);
    let mut machine = SqliteMachine::<Shop>::open(folder.path()).unwrap();
    machine.raise_edition().unwrap();
    machine.commit(&[]).unwrap();
    let parts = Vec::from_iter(to_backup(&machine, 1).unwrap().skip(1).map(Result::unwrap));
    assert!(has_secret(&parts.concat()));

    let exported = folder.path().join("exported.db");
    write_parts::<Shop>(parts.into_iter().map(Ok), &exported).unwrap();
    assert!(!has_secret(&fs::read(&exported).unwrap()));
}

#[test]
fn what_is_not_a_whole_database_in_utf_8_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.db");
    assert!(parts_of(&file).unwrap_err().contains("No such file"));
    assert!(parts_of(folder.path()).unwrap_err().contains("not a regular file"));

    Connection::open(&file).unwrap().execute_batch(SCHEMA).unwrap();
    let whole = fs::read(&file).unwrap();
    for (bytes, reason) in [
        (SCHEMA.as_bytes(), "not a database"),
        (&whole[..whole.len() - 4096], "malformed"),
        (&[], "it is empty"),
    ] {
        fs::write(&file, bytes).unwrap();
        let error = parts_of(&file).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }

    fs::write(&file, []).unwrap();
    let wide = format!("PRAGMA encoding = 'UTF-16le'; {SCHEMA}");
    Connection::open(&file).unwrap().execute_batch(&wide).unwrap();
    assert!(parts_of(&file).unwrap_err().contains("encoded in UTF-16le"));
}

#[test]
fn an_export_does_not_replace_a_database_that_is_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.db");
    let application = Connection::open(&file).unwrap();
    application.execute_batch(&format!("PRAGMA journal_mode = WAL; {SCHEMA}")).unwrap();
    let parts = parts_of(&file).unwrap().into_iter().map(Ok);
    let error = write_parts::<Shop>(parts, &file).unwrap_err().to_string();
    assert!(error.contains("shop.db-wal exists"), "{error}");
}

#[test]
fn a_file_with_fts5_fits_the_schema_that_sqlite3_prints() {
    struct Printed;
    impl Schema for Printed {
        const NAME: &str = "printed";
        const MIGRATIONS: &[&str] = &["CREATE VIRTUAL TABLE \"f\" USING fts5(a)
            /* f(a) */;
            CREATE TABLE IF NOT EXISTS 'f_data'(id INTEGER PRIMARY KEY, block BLOB);
            CREATE TABLE \"f_config\"(k PRIMARY KEY, v) WITHOUT ROWID;"];
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("search.db");
    let history = "CREATE VIRTUAL TABLE g USING fts5(a); ALTER TABLE g RENAME TO f";
    Connection::open(&file).unwrap().execute_batch(history).unwrap();
    read_file::<Printed>(&file, |_| true).unwrap();
}

#[test]
fn an_index_on_an_expression_is_computed_again() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.db");
    let application = Connection::open(&file).unwrap();
    let flags = rusqlite::functions::FunctionFlags::SQLITE_DETERMINISTIC;
    application.create_scalar_function("exp", 1, flags, |_| Ok(7.389)).unwrap();
    application.execute_batch(&format!("{SCHEMA} CREATE INDEX i ON tags (exp(item))")).unwrap();
    parts_of(&file).unwrap();
}

#[test]
fn an_import_leaves_a_file_as_it_is_after_a_close_and_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let [file, crashed] = ["shop.db", "crashed.db"].map(|it| folder.path().join(it));
    let application = Connection::open(&file).unwrap();
    let unfinished = "PRAGMA cache_size = 1; BEGIN; UPDATE items SET size = zeroblob(200000)";
    application.execute_batch(&format!("{SCHEMA} {unfinished}")).unwrap();
    fs::copy(&file, &crashed).unwrap();
    fs::copy(file.with_extension("db-journal"), crashed.with_extension("db-journal")).unwrap();
    assert!(parts_of(&crashed).unwrap_err().contains("unfinished transaction"));

    application.execute_batch("ROLLBACK; PRAGMA journal_mode = WAL").unwrap();
    drop(application);
    let before = fs::read(&file).unwrap();
    let parts = parts_of(&file).unwrap().into_iter().map(Ok);
    assert_eq!(fs::read(&file).unwrap(), before);

    // Nothing is left beside it that would keep an export from replacing it.
    let mut permissions = file.metadata().unwrap().permissions();
    permissions.set_readonly(true);
    fs::set_permissions(&file, permissions).unwrap();
    write_parts::<Shop>(parts, &file).unwrap();
    assert!(file.metadata().unwrap().permissions().readonly());
}
