//! These functions read the schema of a database.

use rusqlite::{Connection, Result};

/// The table that has the checkpoint and the edition. Applications cannot use it.
pub(super) const OWN_TABLE: &str = "_jangada";
/// The table of `AUTOINCREMENT`, and the SQL that leaves an empty one.
pub(super) const SEQUENCES: &str = "sqlite_sequence";
pub(super) const RESET_SEQUENCES: &str = "CREATE TABLE _jangada_sequence (id INTEGER PRIMARY KEY \
    AUTOINCREMENT); DROP TABLE _jangada_sequence; DELETE FROM sqlite_sequence";

/// A table, an index, a view or a trigger.
pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) name: String,
    /// The table of an index or a trigger. For other objects, it is their own name.
    pub(super) table: String,
    pub(super) sql: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Table,
    VirtualTable,
    Index,
    View,
    Trigger,
}

/// Returns the application's objects, in an order in which they can be created.
pub(super) fn objects(db: &Connection) -> Result<Vec<Object>> {
    let mut objects = db.prepare(
        "SELECT type, name, tbl_name, sql FROM main.sqlite_schema \
         WHERE sql IS NOT NULL AND name NOT IN (?, ?) \
         ORDER BY instr('table index view trigger', type), rowid",
    )?;
    let object = |row: &rusqlite::Row<'_>| {
        let sql: String = row.get(3)?;
        let kind = match row.get_ref(0)?.as_str()? {
            "table" if sql.starts_with("CREATE VIRTUAL") => Kind::VirtualTable,
            "table" => Kind::Table,
            "index" => Kind::Index,
            "view" => Kind::View,
            _ => Kind::Trigger,
        };
        Ok(Object { kind, name: row.get(1)?, table: row.get(2)?, sql })
    };
    objects.query_map([OWN_TABLE, SEQUENCES], object)?.collect()
}

pub(super) fn virtual_tables(db: &Connection) -> Result<Vec<String>> {
    let mut names =
        db.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage = 0")?;
    names.query_map([], |row| row.get(0))?.collect()
}

pub(super) struct Column {
    pub(super) name: String,
    pub(super) storage: Storage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Ordinary,
    /// The column is generated, and its value is stored.
    Generated,
    /// The value is computed whenever it is read.
    Virtual,
}

/// Returns the columns of a table or a view.
pub(super) fn columns(db: &Connection, table: &str) -> Result<Vec<Column>> {
    let mut all = db.prepare("SELECT name, hidden FROM pragma_table_xinfo(?) ORDER BY cid")?;
    let column = |row: &rusqlite::Row<'_>| {
        let storage = match row.get(1)? {
            0 => Storage::Ordinary,
            3 => Storage::Generated,
            _ => Storage::Virtual,
        };
        Ok(Column { name: row.get(0)?, storage })
    };
    all.query_map([table], column)?.collect()
}

/// Returns a name for the rowid of a table with these columns, unless they have taken all three.
pub(super) fn rowid_name(columns: &[Column]) -> Option<&'static str> {
    let is_free = |name: &&str| !columns.iter().any(|it| it.name.eq_ignore_ascii_case(name));
    ["rowid", "_rowid_", "oid"].into_iter().find(is_free)
}

pub(super) fn has_rowid(db: &Connection, table: &str) -> Result<bool> {
    let sql = "SELECT NOT wr FROM pragma_table_list(?) WHERE schema = 'main'";
    db.query_row(sql, [table], |row| row.get(0))
}

pub(super) fn has_table(db: &Connection, table: &str) -> Result<bool> {
    db.prepare("SELECT 1 FROM main.sqlite_schema WHERE name = ?")?.exists([table])
}

/// Returns the number of migrations that were run.
pub(super) fn version(db: &Connection) -> Result<u32> {
    db.pragma_query_value(None, "user_version", |row| row.get(0))
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
