//! Snapshots and backups contain a database as [`Record`]s, like an SQL dump: each table with its
//! rows, and then the indexes, views and triggers. The records do not depend on the layout of the
//! file, so nodes can compare them.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, Result, params_from_iter};
use serde::{Deserialize, Serialize};

use super::Value;
use crate::DiskResult;

/// The table that has the checkpoint. It is not exported.
pub(super) const OWN_TABLE: &str = "_jangada";
/// The table of `AUTOINCREMENT`, and the SQL that leaves an empty one.
pub(super) const SEQUENCES: &str = "sqlite_sequence";
pub(super) const RESET_SEQUENCES: &str = "CREATE TABLE _jangada_sequence (id INTEGER PRIMARY KEY \
    AUTOINCREMENT); DROP TABLE _jangada_sequence; DELETE FROM sqlite_sequence";

/// A part of a database. It is stored, so it can only gain variants.
#[derive(Debug, Serialize, Deserialize)]
pub enum Record {
    /// The number of migrations that were run.
    Version(u32),
    /// SQL that creates an object.
    Sql(String),
    /// The name of a table, and a row's rowid and stored columns.
    Row(String, Vec<Stored>),
}

/// A value exactly as SQLite has stored it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Stored {
    Value(Value),
    /// A `TEXT` that is not valid UTF-8.
    InvalidText(Bytes),
}

/// A table, an index, a view or a trigger.
pub(super) struct Object {
    pub(super) name: String,
    pub(super) sql: String,
    pub(super) is_table: bool,
}

/// Returns the application's objects, in an order in which they can be created.
pub(super) fn schema(db: &Connection) -> Result<Vec<Object>> {
    let mut objects = db.prepare(
        "SELECT name, sql, type = 'table' FROM main.sqlite_schema \
         WHERE sql IS NOT NULL AND name NOT IN (?, ?) \
         ORDER BY instr('table index view trigger', type), rowid",
    )?;
    let object = |row: &rusqlite::Row<'_>| {
        Ok(Object { name: row.get(0)?, sql: row.get(1)?, is_table: row.get(2)? })
    };
    objects.query_map([OWN_TABLE, SEQUENCES], object)?.collect()
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the quoted columns that a record of this table has. The first is the rowid, unless the
/// table has none, or its primary key is the rowid.
pub(super) fn columns_of(db: &Connection, table: &str) -> Result<Vec<String>> {
    let mut all = db.prepare("SELECT name, hidden = 0 FROM pragma_table_xinfo(?) ORDER BY cid")?;
    let all: Vec<(String, bool)> =
        all.query_map([table], |row| row.try_into())?.collect::<Result<_>>()?;
    let needs_rowid = db.query_one(
        "SELECT NOT wr AND (NOT EXISTS (SELECT 1 FROM pragma_table_info(?1) WHERE pk) \
         OR EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk')) \
         FROM pragma_table_list(?1)",
        [table],
        |row| row.get(0),
    )?;
    let is_free = |alias: &&str| !all.iter().any(|(name, _)| name.eq_ignore_ascii_case(alias));
    let rowid = ["rowid", "_rowid_", "oid"].into_iter().find(is_free).filter(|_| needs_rowid);
    let stored = all.iter().filter(|(_, is_stored)| *is_stored).map(|(name, _)| &**name);
    Ok(rowid.into_iter().chain(stored).map(quoted).collect())
}

/// Returns the records that the read transaction of `db` sees.
///
/// An iterator cannot own both a connection and a statement that borrows it, but a future can. So
/// [`walk`] is used as a generator: it leaves each record in a slot, and pauses.
pub(super) fn export(db: Connection) -> impl Iterator<Item = DiskResult<Record>> {
    let slot = Rc::new(Cell::new(None));
    let mut generator = Some(Box::pin(walk(db, slot.clone())));
    std::iter::from_fn(move || {
        match generator.as_mut()?.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => slot.take().map(Ok),
            Poll::Ready(end) => {
                generator = None;
                end.err().map(|error| Err(error.into()))
            }
        }
    })
}

async fn walk(db: Connection, slot: Rc<Cell<Option<Record>>>) -> Result<()> {
    let emit = |record| {
        let (slot, mut record) = (&slot, Some(record));
        poll_fn(move |_| match record.take() {
            Some(record) => {
                slot.set(Some(record));
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
    };
    let version = db.pragma_query_value(None, "user_version", |row| row.get(0))?;
    if version > 0 {
        emit(Record::Version(version)).await;
    }
    let mut objects = schema(&db)?;
    if db.prepare("SELECT 1 FROM sqlite_sequence")?.exists([])? {
        let (name, sql) = (SEQUENCES.to_owned(), RESET_SEQUENCES.to_owned());
        objects.push(Object { name, sql, is_table: true });
    }
    for Object { name, sql, is_table } in objects {
        emit(Record::Sql(sql)).await;
        if is_table {
            let (columns, table) = (columns_of(&db, &name)?.join(", "), quoted(&name));
            let mut select = db.prepare(&format!("SELECT {columns} FROM {table} NOT INDEXED"))?;
            let mut rows = select.query([])?;
            while let Some(row) = rows.next()? {
                let values = (0..).map_while(|place| row.get_ref(place).ok()).map(Stored::of);
                emit(Record::Row(name.clone(), values.collect())).await;
            }
        }
    }
    Ok(())
}

/// Inserts records into an empty database, on which constraints must be switched off.
#[derive(Default)]
pub(super) struct Importer {
    /// The table of the last row, and the SQL that inserts into it.
    insert: Option<(String, String)>,
}

impl Importer {
    pub(super) fn import(&mut self, db: &Connection, record: Record) -> Result<()> {
        let (table, values) = match record {
            Record::Version(version) => return db.pragma_update(None, "user_version", version),
            Record::Sql(sql) => return db.execute_batch(&sql),
            Record::Row(table, values) => (table, values),
        };
        let (_, sql) = match self.insert.take().filter(|(last, _)| *last == table) {
            Some(known) => self.insert.insert(known),
            None => {
                let columns = columns_of(db, &table)?;
                let (names, marks) = (columns.join(", "), vec!["?"; columns.len()].join(", "));
                let sql =
                    format!("INSERT OR ABORT INTO {} ({names}) VALUES ({marks})", quoted(&table));
                self.insert.insert((table, sql))
            }
        };
        let values = values.iter().map(|value| match value {
            Stored::Value(value) => ToSqlOutput::Borrowed(value.as_ref()),
            Stored::InvalidText(text) => ToSqlOutput::Borrowed(ValueRef::Text(text)),
        });
        db.prepare_cached(sql)?.execute(params_from_iter(values)).map(drop)
    }
}

impl Stored {
    fn of(value: ValueRef<'_>) -> Self {
        match (value, Value::of(value)) {
            (ValueRef::Text(_), Value::Blob(text)) => Self::InvalidText(text),
            (_, value) => Self::Value(value),
        }
    }
}
