//! The snapshot format and the schema rules of edition 1. An *edition* is the set of rules by which
//! a SQLite database applies log entries, and edition 1 is that of release 0.1.2.
//!
//! A cluster stays at edition 1 until its edition is raised, and existing logs, snapshots and
//! backups use it. Nodes of release 0.1.2 and of later releases compare their replies and their
//! snapshot records with each other, so no rule, message or record in this file may change.
//!
//! A snapshot of edition 1 is like an SQL dump: each table with its rows, and then the indexes,
//! views and triggers.

use rusqlite::config::DbConfig::{SQLITE_DBCONFIG_DEFENSIVE, SQLITE_DBCONFIG_ENABLE_FKEY};
use rusqlite::{Connection, Result, params_from_iter};

use super::catalog::{self, Kind, OWN_TABLE, Object, RESET_SEQUENCES, SEQUENCES, Storage, quoted};
use super::compatibility::{parameter, placeholder};
use super::records::{self, Output, Record, Stored};
use super::rules::TEMPORARY;
use super::{SqlError, functions};
use crate::DiskResult;

/// The most columns that one `SELECT` can return. An export reads each table with one `SELECT`.
const MAX_COLUMNS: usize = 2000;

/// Returns the quoted names of the columns that a snapshot stores for each row of `table`. These
/// are all columns that are not generated, preceded by the rowid. The rowid is omitted if the table
/// has none, or if the table's primary key is an alias for the rowid.
fn columns_of(db: &Connection, table: &str) -> Result<Vec<String>> {
    let mut select = db.prepare("SELECT name, hidden FROM pragma_table_xinfo(?) ORDER BY cid")?;
    let columns = select.query_map([table], catalog::Column::of)?.collect::<Result<Vec<_>>>()?;

    // The rowid must be stored separately if both of these hold:
    // - The table has a rowid. `wr` is set for a `WITHOUT ROWID` table.
    // - No column is an alias for the rowid. Either the table has no primary key, or that key has
    //   an index of its own, which an alias never has.
    let needs_rowid: bool = db.query_row(
        "SELECT NOT wr AND (NOT EXISTS (SELECT 1 FROM pragma_table_info(?1) WHERE pk) \
         OR EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk')) \
         FROM pragma_table_list(?1)",
        [table],
        |row| row.get(0),
    )?;
    let rowid = if needs_rowid { catalog::rowid_name(&columns) } else { None };

    let ordinary = columns.iter().filter(|it| it.storage == Storage::Ordinary).map(|it| &*it.name);
    Ok(rowid.into_iter().chain(ordinary).map(quoted).collect())
}

/// Returns a snapshot of the database as the open read transaction of `db` sees it.
pub(super) fn export(db: Connection) -> impl Iterator<Item = DiskResult<Record>> {
    records::generate(|output| walk(db, output))
}

/// Emits the schema version, then each object with its rows, and last the `AUTOINCREMENT` counters.
async fn walk(db: Connection, output: Output) -> Result<()> {
    let version = catalog::version(&db)?;
    if version > 0 {
        output.emit(Record::Version(version)).await;
    }

    for Object { kind, name, sql, .. } in catalog::objects(&db)? {
        output.emit(Record::Sql(sql)).await;
        if kind == Kind::Table {
            emit_rows(&db, &name, &output).await?;
        }
    }

    // On import, inserting the rows above creates counters as a side effect. `RESET_SEQUENCES`
    // deletes those, to make way for the exported counters.
    if db.prepare("SELECT 1 FROM sqlite_sequence")?.exists([])? {
        output.emit(Record::Sql(RESET_SEQUENCES.to_owned())).await;
        emit_rows(&db, SEQUENCES, &output).await?;
    }
    Ok(())
}

async fn emit_rows(db: &Connection, table: &str, output: &Output) -> Result<()> {
    let columns = columns_of(db, table)?.join(", ");
    let mut select = db.prepare(&format!("SELECT {columns} FROM {} NOT INDEXED", quoted(table)))?;
    let mut rows = select.query([])?;
    while let Some(row) = rows.next()? {
        output.emit(Record::Row(table.to_owned(), Stored::all_of(row).collect())).await;
    }
    Ok(())
}

/// Imports the records of an edition 1 snapshot into an empty database.
pub(super) struct Importer {
    /// The name of the table into which the last row was inserted, and that table's `INSERT`
    /// statement up to `VALUES`. The next row of the same table reuses the statement.
    cached_insert: Option<(String, String)>,
    /// Whether the snapshot's `AUTOINCREMENT` counters are being imported, or have been.
    has_sequences: bool,
}

impl Importer {
    /// Begins an import, and switches off foreign keys and `CHECK` constraints until `finish`. The
    /// rows arrive table by table, so a child row may precede its parent. A `CHECK` may depend on
    /// the time, so it could reject a row that was valid when it was written.
    pub(super) fn begin(db: &Connection) -> Result<Self> {
        enforce_constraints(db, false)?;
        Ok(Self { cached_insert: None, has_sequences: false })
    }

    pub(super) fn import(&mut self, db: &Connection, record: &Record) -> DiskResult {
        match record {
            Record::Version(version) => db.pragma_update(None, "user_version", version)?,
            Record::Sql(sql) => {
                self.has_sequences |= sql == RESET_SEQUENCES;
                db.execute_batch(sql)?;
            }
            Record::Row(table, row) => self.insert(db, table, row)?,
            Record::Page(_) => return Err("the snapshot has both rows and pages".into()),
        }
        Ok(())
    }

    fn insert(&mut self, db: &Connection, table: &str, row: &[Stored]) -> Result<()> {
        let cached = self.cached_insert.take().filter(|(cached_table, _)| cached_table == table);
        let (_, insert_into) = match cached {
            Some(cached) => self.cached_insert.insert(cached),
            None => {
                let names = columns_of(db, table)?.join(", ");
                let insert_into = format!("INSERT OR ABORT INTO {} ({names})", quoted(table));
                self.cached_insert.insert((table.to_owned(), insert_into))
            }
        };

        let values = row.iter().map(Stored::as_ref);
        let placeholders = Vec::from_iter(values.clone().map(placeholder)).join(",");
        let mut insert = db.prepare_cached(&format!("{insert_into} VALUES ({placeholders})"))?;
        insert.execute(params_from_iter(values.map(parameter))).map(drop)
    }

    /// Removes the `AUTOINCREMENT` counters that SQLite has created as a side effect of inserting
    /// the rows. Does nothing if the snapshot has counters of its own: they come after all rows,
    /// and importing them has already cleared SQLite's counters.
    pub(super) fn before_commit(&self, db: &Connection) -> Result<()> {
        if self.has_sequences { Ok(()) } else { db.execute_batch("DELETE FROM sqlite_sequence") }
    }

    /// Ends the import, and switches the constraints back on.
    pub(super) fn finish(self, db: &Connection) -> Result<()> {
        enforce_constraints(db, true)
    }
}

fn enforce_constraints(db: &Connection, are_on: bool) -> Result<()> {
    db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, are_on)?;
    db.pragma_update(None, "ignore_check_constraints", !are_on)
}

/// Sorts the rows of `sqlite_schema` into the same order on all nodes, which edition 2 requires.
/// In edition 1 the order may differ, because importing a snapshot preserves it only among objects
/// of the same kind, such as among the tables. The caller must reload the schema afterwards.
pub(super) fn sort_schema(db: &Connection) -> Result<()> {
    let last: i64 = db.query_row("SELECT max(rowid) FROM sqlite_schema", [], |row| row.get(0))?;

    // Append a sorted copy of the rows, delete the originals, and shift the copy's rowids down so
    // that they start at 1. Defensive mode would forbid these writes. `instr` puts tables first,
    // then indexes, views and triggers. The indexes that SQLite has created by itself have no
    // `sql`, and precede the other indexes.
    db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, false)?;
    let sorted = db.execute_batch(&format!(
        "PRAGMA writable_schema = ON;
         INSERT INTO sqlite_schema SELECT * FROM sqlite_schema
             ORDER BY instr('table index view trigger', type), sql IS NOT NULL, rowid;
         DELETE FROM sqlite_schema WHERE rowid <= {last};
         UPDATE sqlite_schema SET rowid = rowid - {last};
         PRAGMA writable_schema = OFF"
    ));
    db.set_db_config(SQLITE_DBCONFIG_DEFENSIVE, true)?;
    sorted
}

/// Checks that the schema of `db` can be replicated, by creating it in an empty database. The inner
/// error rejects the schema; the outer one is a failure of the check itself.
pub(super) fn check_schema(db: &Connection) -> Result<Result<(), SqlError>> {
    if db.prepare("SELECT 1 FROM sqlite_temp_schema")?.exists([])? {
        return Ok(Err(SqlError::rejected(TEMPORARY)));
    }

    let empty = Connection::open_in_memory()?;
    // `false` flags the date functions as non-deterministic, so that SQLite refuses to create an
    // index or a generated column that uses one.
    functions::install(&empty, false)?;
    for Object { kind, name, sql, .. } in catalog::objects(db)? {
        // Reject what edition 1 does not support.
        let is_table = kind == Kind::Table;
        let upper_sql = sql.to_ascii_uppercase();
        // SQLite checks a deferred foreign key only at `COMMIT`, which the node runs long after it
        // has replied to the client.
        if ["DEFERRABLE", "INITIALLY", "DEFERRED"].iter().all(|word| upper_sql.contains(word)) {
            return Ok(Err(SqlError::rejected(format!(
                "`{name}` has a deferred foreign key, which is not supported: remove `DEFERRABLE \
                 INITIALLY DEFERRED`, and insert the parent row first"
            ))));
        }
        if upper_sql.contains(&OWN_TABLE.to_ascii_uppercase()) {
            let why =
                format!("`{name}` contains `{OWN_TABLE}`, which is reserved: use another name");
            return Ok(Err(SqlError::rejected(why)));
        }
        if is_table && columns_of(db, &name)?.len() > MAX_COLUMNS {
            let why =
                format!("`{name}` has more than {MAX_COLUMNS} columns with its rowid: split it");
            return Ok(Err(SqlError::rejected(why)));
        }

        // Create the object and compute its virtual columns, as a restore from a snapshot would.
        let date_advice =
            "Instead of a date function in an index or a generated column, use an ordinary column";
        let restored = match empty.execute_batch(&sql) {
            Err(error) => Err((error, date_advice)),
            Ok(()) if is_table => compute_virtual_columns(db, &name)
                .map_err(|error| (error, "Fix the rows for which its generated column fails")),
            Ok(()) => Ok(()),
        };
        if let Err((error, advice)) = restored {
            return Ok(Err(match SqlError::of(error) {
                error if error.is_same_on_all_nodes() => SqlError::rejected(format!(
                    "`{name}` could not be restored from a snapshot: {error}. {advice}"
                )),
                error => error,
            }));
        }
    }
    Ok(Ok(()))
}

/// Evaluates the virtual generated columns for every row, to find a row for which they fail. An
/// import would evaluate them, but `ALTER TABLE ADD COLUMN` does not.
fn compute_virtual_columns(db: &Connection, table: &str) -> Result<()> {
    // `hidden` is 2 for a generated column that is `VIRTUAL`.
    let mut columns = db.prepare("SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 2")?;
    columns.query_map([table], |row| row.get::<_, String>(0))?.try_for_each(|column| {
        let sql = format!("SELECT count({}) FROM {} NOT INDEXED", quoted(&column?), quoted(table));
        db.query_row(&sql, [], |_| Ok(()))
    })
}
