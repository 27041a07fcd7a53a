//! Reads the logical contents of a SQLite database: every stored value of the schema, the tables
//! and the indexes. Nodes hash these contents, and compare the hashes to detect a database that has
//! diverged. They do so in edition 2, the second set of rules by which a database applies entries.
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

    // Every table and index that stores data is a B-tree, and so has a root page.
    let mut list_trees = db.prepare(
        "SELECT name, tbl_name, type = 'index', coalesce(sql, '') FROM sqlite_schema \
         WHERE rootpage > 0 AND name != ?",
    )?;
    let mut trees = list_trees.query([OWN_TABLE])?;
    while let Some(tree) = trees.next()? {
        let (name, table, is_index, sql): (String, String, bool, String) = tree.try_into()?;
        let scan =
            if is_index { index_scan(db, &name, &table, &sql)? } else { table_scan(db, &name)? };
        for columns in scan.columns.chunks(COLUMNS_PER_PASS) {
            let columns = columns.join(", ");
            match db.prepare(&format!("SELECT {columns} FROM {} {}", quoted(&table), scan.clauses))
            {
                Ok(select) => emit_rows(&name, select, output).await?,
                // Skip an index that the query planner cannot use, such as a partial index with
                // `WHERE 0`. SQLite then rejects the `INDEXED BY` clause.
                Err(error) if is_index && SqlError::is_in_the_sql(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Emits the rows of `select` under the name of their table or index. Each record begins with the
/// row's position, so that a different order of the rows gives a different hash.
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
    /// The SQL that follows the name of the table, such as `NOT INDEXED`.
    clauses: String,
}

/// Returns the scan that reads the stored columns of a table, without using another index.
fn table_scan(db: &Connection, table: &str) -> Result<Scan> {
    let all_columns = catalog::columns(db, table)?;
    let stored = all_columns.iter().filter(|it| it.storage != Storage::Virtual);
    let mut columns: Vec<_> = stored.map(|it| quoted(&it.name)).collect();
    if catalog::has_rowid(db, table)? {
        if let Some(rowid) = catalog::rowid_name(&all_columns) {
            columns.push(rowid.to_owned());
        }
        return Ok(Scan { columns, clauses: "NOT INDEXED".to_owned() });
    }

    // A `WITHOUT ROWID` table is stored as the index of its primary key.
    let indexes: Vec<(String, String)> =
        catalog::describe(db, "index_list", table, |it| Ok((it.get("name")?, it.get("origin")?)))?;
    let primary_key = indexes.iter().find(|(_, origin)| origin == "pk");
    let clauses =
        primary_key.map(|(name, _)| format!("INDEXED BY {}", quoted(name))).unwrap_or_default();
    Ok(Scan { columns, clauses })
}

/// Returns the scan that reads the entries of an index. `sql` is its `CREATE INDEX` statement.
fn index_scan(db: &Connection, index: &str, table: &str, sql: &str) -> Result<Scan> {
    /// The column number by which `index_xinfo` marks the rowid.
    const ROWID: i64 = -1;
    let IndexDefinition { keys, condition } = IndexDefinition::parse(sql);
    let rowid = catalog::rowid_name(&catalog::columns(db, table)?);

    let stored: Vec<(i64, Option<String>)> =
        catalog::describe(db, "index_xinfo", index, |it| Ok((it.get("cid")?, it.get("name")?)))?;
    let mut columns = Vec::new();
    for (position, column) in stored.into_iter().enumerate() {
        // A column without a name is either the rowid or an expression, whose text is in `sql`.
        let selector = match column {
            (_, Some(name)) => Some(quoted(&name)),
            (ROWID, None) => rowid.map(str::to_owned),
            (_, None) => keys.get(position).map(|expression| (*expression).to_owned()),
        };
        if let Some(selector) = selector {
            columns.push(selector);
        }
    }
    Ok(Scan { columns, clauses: format!("INDEXED BY {} {condition}", quoted(index)) })
}
