//! [`Plain`] is SQLite without jangada. It is the oracle of the differential test: the replicas
//! must give the same results. This module also dumps the file of any database, for comparison.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rusqlite::config::DbConfig::SQLITE_DBCONFIG_DEFENSIVE;
use rusqlite::{Connection, OpenFlags, params_from_iter};
use tempfile::TempDir;

use crate::sqlite::{Rows, SqlError, Statement, Value, first_edition};

pub(super) struct Plain {
    db: Connection,
    directory: TempDir,
}

/// A table or a view, with the columns that a statement can set.
#[derive(Clone)]
pub(super) struct Table {
    pub(super) name: String,
    pub(super) columns: Vec<String>,
    /// `table`, `view` or `virtual`.
    pub(super) kind: String,
}

/// The contents of a database as text. It maps the type and the name of each schema object to its
/// rows and its definition.
pub(super) type Dump = BTreeMap<String, String>;

impl Plain {
    pub(super) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let db = Connection::open(directory.path().join("plain.sqlite")).unwrap();
        // A node's database always has `sqlite_sequence`, so create it by means of the table `t`.
        // The table `scratch.own` is for `transaction`.
        let setup = "PRAGMA foreign_keys = ON; PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL;
            CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE t;
            ATTACH ':memory:' AS scratch; CREATE TABLE scratch.own (a)";
        db.execute_batch(setup).unwrap();
        Self { db, directory }
    }

    pub(super) fn file(&self) -> PathBuf {
        self.directory.path().join("plain.sqlite")
    }

    /// Runs a transaction as a new connection would.
    pub(super) fn transaction(&self, statements: &[Statement]) -> Result<Vec<Rows>, SqlError> {
        // Reset `last_insert_rowid()` to 0 by inserting rowid 0 into a scratch table, and
        // `changes()` to 0 by deleting no rows. Then reload the schema.
        let reset = "REPLACE INTO own (rowid) VALUES (0); DELETE FROM own WHERE 0;
            PRAGMA writable_schema = RESET";
        self.db.execute_batch(reset).unwrap();
        self.atomically(|| statements.iter().map(|it| self.execute(it)).collect())
    }

    /// Runs a migration as SQLite's manual recommends for schema changes: with foreign keys
    /// switched off, and checked once at the end.
    pub(super) fn migrate(&self, sql: &str, version: u32) -> Result<(), SqlError> {
        self.db.execute_batch("PRAGMA foreign_keys = OFF").unwrap();
        let migrated = self.atomically(|| {
            self.db.execute_batch(sql)?;
            if self.db.prepare("PRAGMA foreign_key_check")?.exists([])? {
                return Err(rusqlite::Error::InvalidQuery);
            }
            self.db.pragma_update(None, "user_version", version)
        });
        self.db.execute_batch("PRAGMA foreign_keys = ON").unwrap();
        migrated
    }

    /// Sorts the rows of `sqlite_schema`, as a replica does when it moves to edition 2, its second
    /// set of rules. If a statement has two errors, that order decides which one SQLite reports.
    pub(super) fn sort_schema(&self) {
        first_edition::sort_schema(&self.db).unwrap();
        // The sort leaves defensive mode on. Switch it off again, and reload the schema.
        self.db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, false).unwrap();
        self.db.execute_batch("PRAGMA writable_schema = RESET").unwrap();
    }

    pub(super) fn query(&self, statement: &Statement) -> Result<Rows, SqlError> {
        let rows = self.execute(statement).map_err(SqlError::of)?;
        Ok(Rows { changes: 0, last_insert_rowid: 0, ..rows })
    }

    /// Returns whether the database passes SQLite's checks of its integrity and its foreign keys.
    pub(super) fn is_sound(&self) -> bool {
        let report = |pragma: &str| self.query(&crate::sqlite::sql(pragma)).map(|it| it.rows);
        report("PRAGMA main.integrity_check") == Ok(vec![vec!["ok".into()]])
            && report("PRAGMA main.foreign_key_check") == Ok(Vec::new())
    }

    /// Returns the tables and views that generated SQL may use.
    pub(super) fn tables(&self) -> Vec<Table> {
        let list_tables = "SELECT name, type FROM pragma_table_list WHERE schema = 'main' \
            AND type != 'shadow' AND name NOT LIKE 'sqlite%' AND name != 'noise' ORDER BY name";
        let mut tables = Vec::new();
        for row in select(&self.db, list_tables).unwrap() {
            let [Value::Text(name), Value::Text(kind)] = &row[..] else { unreachable!() };
            let list_columns =
                format!("SELECT name FROM pragma_table_info('{}')", name.replace('\'', "''"));
            let column_names = select(&self.db, &list_columns).unwrap_or_default().concat();
            let columns =
                Vec::from_iter(column_names.into_iter().filter_map(|value| match value {
                    Value::Text(column) => Some(column),
                    _ => None,
                }));
            tables.push(Table { name: name.clone(), columns, kind: kind.clone() });
        }
        tables
    }

    /// Runs `work` in a transaction, which is rolled back if `work` or the commit fails.
    fn atomically<T>(&self, work: impl FnOnce() -> rusqlite::Result<T>) -> Result<T, SqlError> {
        self.db.execute_batch("BEGIN").unwrap();
        let result = work().and_then(|value| self.db.execute_batch("COMMIT").map(|()| value));
        // Some errors end the transaction by themselves, and others leave it open.
        if !self.db.is_autocommit() {
            self.db.execute_batch("ROLLBACK").unwrap();
        }
        result.map_err(SqlError::of)
    }

    fn execute(&self, statement: &Statement) -> rusqlite::Result<Rows> {
        let mut prepared = self.db.prepare(&statement.text)?;
        let parameters = params_from_iter(statement.parameters.iter().map(Value::to_sql));
        let rows = prepared.query_map(parameters, values)?.collect::<Result<_, _>>()?;
        Ok(Rows {
            columns: prepared.column_names().into_iter().map(str::to_owned).collect(),
            rows,
            changes: self.db.changes(),
            last_insert_rowid: self.db.last_insert_rowid(),
        })
    }
}

fn values(row: &rusqlite::Row<'_>) -> rusqlite::Result<Vec<Value>> {
    Ok((0..).map_while(|column| row.get_ref(column).ok()).map(Value::of).collect())
}

fn select(db: &Connection, sql: &str) -> rusqlite::Result<Vec<Vec<Value>>> {
    db.prepare(sql)?.query_map([], values)?.collect()
}

/// Dumps the committed contents of a database file.
///
/// FTS5 keeps the index of a virtual table in shadow tables, whose layout depends on when SQLite
/// has written them. So the dump has the indexed search terms instead of those tables' rows.
pub(super) fn dump(file: &Path) -> Dump {
    let db = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
    let mut dump = Dump::new();
    dump.insert("user_version".to_owned(), format!("{:?}", select(&db, "PRAGMA user_version")));

    let objects = "SELECT s.name, coalesce(l.type, s.type), s.sql FROM sqlite_schema s \
        LEFT JOIN pragma_table_list l USING (name) WHERE s.name NOT IN ('_jangada', 'noise')";
    for object in select(&db, objects).unwrap() {
        let [Value::Text(name), Value::Text(kind), sql] = &object[..] else { unreachable!() };
        let table = format!("\"{}\"", name.replace('"', "\"\""));
        let mut rows = Vec::new();
        if kind == "table" || kind == "virtual" {
            // The first query fails for a `WITHOUT ROWID` table.
            let with_rowid = select(&db, &format!("SELECT _rowid_, * FROM {table} ORDER BY 1"));
            rows.push(with_rowid.or_else(|_| select(&db, &format!("SELECT * FROM {table}"))).ok());
        }
        if kind == "virtual" {
            let terms =
                format!("CREATE VIRTUAL TABLE temp.terms USING fts5vocab(main, {table}, instance)");
            db.execute_batch(&terms).unwrap();
            rows.push(select(&db, "SELECT * FROM temp.terms").ok());
            db.execute_batch("DROP TABLE temp.terms").unwrap();
        }
        dump.insert(format!("{kind} {name}"), format!("{rows:?} in {sql:?}"));
    }
    dump
}
