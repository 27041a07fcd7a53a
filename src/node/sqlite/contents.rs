//! Reads the logical contents of a SQLite database, which nodes hash and compare in edition 2:
//! every stored value of the schema, the tables and the indexes.
//!
//! Nodes cannot compare their files byte by byte. Each node commits at different times, and so
//! stores the same data in different pages.

use std::rc::Rc;

use rusqlite::{Connection, Result, Statement};

use super::catalog::{self, OWN_TABLE, Storage, quoted};
use super::records::{self, Output, Record, Stored};
use super::tokens::IndexDefinition;
use super::{SqlError, Value};
use crate::DiskResult;

/// A table with more columns than this is read in several passes, because a result may have at most
/// 2,000 columns.
const COLUMNS_PER_PASS: usize = 1000;

/// Returns the records that the read transaction of `db` sees.
pub(super) fn read(db: Rc<Connection>) -> impl Iterator<Item = DiskResult<Record>> {
    records::generate(async move |output| walk(&db, &output).await)
}

/// Emits the version, the schema, and then the rows of every table and index.
async fn walk(db: &Connection, output: &Output) -> Result<()> {
    output.emit(Record::Version(catalog::version(db)?)).await;
    let schema = db.prepare("SELECT rowid, type, name, tbl_name, sql FROM sqlite_schema")?;
    emit_rows("sqlite_schema", schema, output).await?;

    let mut trees = db.prepare(
        "SELECT name, tbl_name, type = 'index', coalesce(sql, '') FROM sqlite_schema \
         WHERE rootpage > 0 AND name != ?",
    )?;
    let mut trees = trees.query([OWN_TABLE])?;
    while let Some(tree) = trees.next()? {
        let (name, table, is_index, sql): (String, String, bool, String) = tree.try_into()?;
        let scan = if is_index { of_index(db, &name, &table, &sql)? } else { of_table(db, &name)? };
        for columns in scan.columns.chunks(COLUMNS_PER_PASS) {
            let columns = columns.join(", ");
            match db.prepare(&format!("SELECT {columns} FROM {} {}", quoted(&table), scan.clauses))
            {
                Ok(select) => emit_rows(&name, select, output).await?,
                // The query planner cannot use every partial index, such as one with `WHERE 0`.
                Err(error) if is_index && SqlError::is_in_the_sql(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Emits each row after its number, so that the order of the rows counts too.
async fn emit_rows(name: &str, mut select: Statement<'_>, output: &Output) -> Result<()> {
    let mut rows = select.query([])?;
    let mut number = 0;
    while let Some(row) = rows.next()? {
        number += 1;
        let mut values = vec![Stored::Value(Value::Integer(number))];
        values.extend(Stored::all_of(row));
        output.emit(Record::Row(name.to_owned(), values)).await;
    }
    Ok(())
}

/// The parts of a `SELECT` that reads one table or index, and nothing else.
struct Scan {
    columns: Vec<String>,
    /// What follows the name of the table.
    clauses: String,
}

/// Returns the scan that reads the stored columns of a table, without using another index.
fn of_table(db: &Connection, table: &str) -> Result<Scan> {
    let all = catalog::columns(db, table)?;
    let stored = all.iter().filter(|it| it.storage != Storage::Virtual);
    let mut columns: Vec<_> = stored.map(|it| quoted(&it.name)).collect();
    if catalog::has_rowid(db, table)? {
        columns.extend(catalog::rowid_name(&all).map(str::to_owned));
        return Ok(Scan { columns, clauses: "NOT INDEXED".to_owned() });
    }

    // A `WITHOUT ROWID` table is stored as the index of its primary key.
    let indexes: Vec<(String, String)> =
        catalog::describe(db, "index_list", table, |it| Ok((it.get("name")?, it.get("origin")?)))?;
    let key = indexes.iter().find(|(_, origin)| origin == "pk");
    let clauses = key.map(|(name, _)| format!("INDEXED BY {}", quoted(name))).unwrap_or_default();
    Ok(Scan { columns, clauses })
}

/// Returns the scan that reads the entries of an index. `sql` is its `CREATE INDEX` statement.
fn of_index(db: &Connection, index: &str, table: &str, sql: &str) -> Result<Scan> {
    /// The column number by which `index_xinfo` marks the rowid.
    const ROWID: i64 = -1;
    let IndexDefinition { keys, condition } = IndexDefinition::parse(sql);
    let rowid = catalog::rowid_name(&catalog::columns(db, table)?);

    let stored: Vec<(i64, Option<String>)> =
        catalog::describe(db, "index_xinfo", index, |it| Ok((it.get("cid")?, it.get("name")?)))?;
    let mut columns = Vec::new();
    for (place, column) in stored.into_iter().enumerate() {
        columns.extend(match column {
            (_, Some(name)) => Some(quoted(&name)),
            (ROWID, None) => rowid.map(str::to_owned),
            (_, None) => keys.get(place).map(|expression| (*expression).to_owned()),
        });
    }
    Ok(Scan { columns, clauses: format!("INDEXED BY {} {condition}", quoted(index)) })
}
