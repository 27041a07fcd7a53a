//! These functions read the schema of a node's SQLite database: its objects, their columns, and its
//! version.

use rusqlite::{Connection, Result, Row};

use super::memory;

/// jangada's own table, which applications cannot use. It stores the checkpoint (how far the log
/// has been applied) and the edition (the set of rules by which entries are applied).
pub(super) const OWN_TABLE: &str = "_jangada";
/// The table in which SQLite keeps the `AUTOINCREMENT` counters.
pub(super) const SEQUENCES: &str = "sqlite_sequence";
/// The SQL that creates `sqlite_sequence` if necessary, and empties it. That table cannot be
/// created directly, so this creates and drops a table with an `AUTOINCREMENT` column.
pub(super) const RESET_SEQUENCES: &str = "CREATE TABLE _jangada_sequence (id INTEGER PRIMARY KEY \
    AUTOINCREMENT); DROP TABLE _jangada_sequence; DELETE FROM sqlite_sequence";

/// A table, an index, a view or a trigger.
pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) name: String,
    /// The table to which an index or a trigger belongs. For a table or a view, it equals `name`.
    pub(super) table: String,
    /// The `CREATE` statement.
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
    // `instr` sorts tables first, then indexes, views and triggers. Objects of one type stay in the
    // order of their `rowid`.
    let mut statement = db.prepare(
        "SELECT type, name, tbl_name, sql FROM main.sqlite_schema \
         WHERE sql IS NOT NULL AND name NOT IN (?, ?) \
         ORDER BY instr('table index view trigger', type), rowid",
    )?;
    let to_object = |row: &Row<'_>| {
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
    statement.query_map([OWN_TABLE, SEQUENCES], to_object)?.collect()
}

/// Returns the names of the virtual tables, which are the tables without a root page.
pub(super) fn virtual_tables(db: &Connection) -> Result<Vec<String>> {
    let mut names =
        db.prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage = 0")?;
    names.query_map([], |row| row.get(0))?.collect()
}

pub(super) struct Column {
    pub(super) name: String,
    pub(super) storage: Storage,
}

impl Column {
    /// Converts a row of the pragma `table_xinfo`.
    pub(super) fn of(row: &Row<'_>) -> Result<Self> {
        // `hidden` is 1 for a hidden column of a virtual table, and 2 or 3 for a generated column
        // that is `VIRTUAL` or `STORED`.
        let storage = match row.get("hidden")? {
            0 => Storage::Ordinary,
            3 => Storage::Generated,
            _ => Storage::Virtual,
        };
        Ok(Self { name: row.get("name")?, storage })
    }
}

/// How a column gets its value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Ordinary,
    /// The column is generated, and its value is stored.
    Generated,
    /// The value is computed whenever it is read.
    Virtual,
}

/// Returns the rows of a pragma about a table or an index. This uses a `PRAGMA` statement, because
/// an application's table could shadow the table-valued function `pragma_NAME`.
pub(super) fn describe<T>(
    db: &Connection,
    pragma: &str,
    name: &str,
    convert: impl FnMut(&Row<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    // To describe a view, SQLite compiles the application's SQL.
    let sql = format!("PRAGMA main.{pragma}({})", quoted(name));
    let mut statement = memory::enforced(|| db.prepare(&sql))?;
    statement.query_map([], convert)?.collect()
}

/// Returns the columns of a table or a view.
pub(super) fn columns(db: &Connection, table: &str) -> Result<Vec<Column>> {
    describe(db, "table_xinfo", table, Column::of)
}

/// Returns a name by which SQL can read the rowid of a table with these columns. Returns `None` if
/// ordinary columns have taken all three such names.
pub(super) fn rowid_name(columns: &[Column]) -> Option<&'static str> {
    let is_free = |name: &&str| !columns.iter().any(|it| it.name.eq_ignore_ascii_case(name));
    ["rowid", "_rowid_", "oid"].into_iter().find(is_free)
}

/// Returns whether a table has a rowid. A `WITHOUT ROWID` table is stored as the index of its
/// primary key, so `index_info` returns rows only for such a table.
pub(super) fn has_rowid(db: &Connection, table: &str) -> Result<bool> {
    Ok(describe(db, "index_info", table, |_| Ok(()))?.is_empty())
}

/// Returns the names of the shadow tables: the ordinary tables in which FTS5, SQLite's full-text
/// search, stores the data of a virtual table.
pub(super) fn shadow_tables(virtual_table: &str) -> [String; 5] {
    ["config", "content", "data", "docsize", "idx"].map(|it| format!("{virtual_table}_{it}"))
}

/// Returns whether `name` is a shadow table of one of the `virtual_tables`.
pub(super) fn is_shadow_table(name: &str, virtual_tables: &[String]) -> bool {
    let mut shadow_names = virtual_tables.iter().flat_map(|table| shadow_tables(table));
    shadow_names.any(|shadow_name| shadow_name.eq_ignore_ascii_case(name))
}

pub(super) fn has_table(db: &Connection, table: &str) -> Result<bool> {
    db.prepare("SELECT 1 FROM main.sqlite_schema WHERE name = ?")?.exists([table])
}

/// Returns the number of migrations that were run.
pub(super) fn version(db: &Connection) -> Result<u32> {
    db.pragma_query_value(None, "user_version", |row| row.get(0))
}

/// Quotes a name as an SQL identifier.
pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
