//! These rules reject SQL whose effect could differ between nodes, or could not be restored from a
//! snapshot.

use rusqlite::hooks::AuthAction;
use rusqlite::{Connection, Result};

use super::records::{OWN_TABLE, Object, columns_of, quoted, schema};
use super::{SqlError, functions};

/// The pragmas that only describe the schema or check the data. `ALTER TABLE` uses `quick_check`.
const PRAGMAS: [&str; 9] = [
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_xinfo",
];
/// The tables that describe one node's connection or file.
const LOCAL_TABLES: [&str; 4] = [OWN_TABLE, "dbstat", "sqlite_dbpage", "sqlite_stmt"];
/// The most columns that SQLite can select, which an export must.
const MAX_COLUMNS: usize = 2000;
const TEMPORARY: &str = "temporary objects are not replicated: use an ordinary table, or `WITH`";

/// What SQL does with the schema. A statement that changes it also reads it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Data,
    ReadsSchema,
    ChangesSchema,
}

/// Returns what an action of a statement does with the schema.
///
/// # Errors
/// Why the action is not allowed, and what to do instead.
pub(super) fn authorize(action: AuthAction<'_>) -> Result<Access, String> {
    use AuthAction::*;
    let has = |names: &[&str], name: &str| names.iter().any(|it| it.eq_ignore_ascii_case(name));
    let why = match action {
        Read { table_name, .. }
        | Insert { table_name }
        | Update { table_name, .. }
        | Delete { table_name }
        | AlterTable { table_name, .. }
        | CreateIndex { table_name, .. }
        | CreateTrigger { table_name, .. }
        | DropTable { table_name }
            if has(&LOCAL_TABLES, table_name) =>
        {
            &format!("the table `{table_name}` differs between nodes, and cannot be used")
        }
        // SQLite itself reads the rowid when a connection first uses a function like `json_each`.
        Read { table_name, column_name }
            if has(&["sqlite_master", "sqlite_schema"], table_name) && column_name != "ROWID" =>
        {
            return Ok(Access::ReadsSchema);
        }
        Read { .. }
        | Insert { .. }
        | Update { .. }
        | Delete { .. }
        | Function { .. }
        | Select
        | Recursive
        | Reindex { .. } => return Ok(Access::Data),
        AlterTable { .. }
        | CreateIndex { .. }
        | CreateTable { .. }
        | CreateTrigger { .. }
        | CreateView { .. }
        | DropIndex { .. }
        | DropTable { .. }
        | DropTrigger { .. }
        | DropView { .. } => return Ok(Access::ChangesSchema),
        Pragma { pragma_name, .. } if has(&PRAGMAS, pragma_name) => return Ok(Access::Data),
        Pragma { pragma_name, pragma_value: None } if has(&["user_version"], pragma_name) => {
            return Ok(Access::Data);
        }
        Pragma { pragma_name, .. } if has(&["foreign_keys"], pragma_name) => {
            "`PRAGMA foreign_keys` is not replicated: remove it. Foreign keys are always on"
        }
        Pragma { pragma_name, .. } => {
            &format!("`PRAGMA {pragma_name}` is not replicated, and may differ between nodes")
        }
        Transaction { .. } | Savepoint { .. } => {
            "every call and every migration is a transaction already: remove `BEGIN`, `COMMIT`, \
             `ROLLBACK` and `SAVEPOINT`, and use `Database::transaction` for several statements"
        }
        CreateTempIndex { .. }
        | CreateTempTable { .. }
        | CreateTempTrigger { .. }
        | CreateTempView { .. } => TEMPORARY,
        _ => "`ATTACH`, `ANALYZE` and virtual tables are not replicated, and cannot be used",
    };
    Err(why.to_owned())
}

/// Checks that the schema of `db` can be replicated, by creating it in an empty database.
pub(super) fn check_schema(db: &Connection) -> Result<Result<(), SqlError>> {
    if db.prepare("SELECT 1 FROM sqlite_temp_schema")?.exists([])? {
        return Ok(Err(SqlError::rejected(TEMPORARY)));
    }
    let empty = Connection::open_in_memory()?;
    functions::install(&empty, false)?;
    for Object { name, sql, is_table } in schema(db)? {
        let upper = sql.to_ascii_uppercase();
        // Such a constraint would be checked when the node commits, which is long after the reply.
        if ["DEFERRABLE", "INITIALLY", "DEFERRED"].iter().all(|word| upper.contains(word)) {
            return Ok(Err(SqlError::rejected(format!(
                "`{name}` has a deferred foreign key, which is not supported: remove `DEFERRABLE \
                 INITIALLY DEFERRED`, and insert the parent row first"
            ))));
        }
        if upper.contains(&OWN_TABLE.to_ascii_uppercase()) {
            let why =
                format!("`{name}` contains `{OWN_TABLE}`, which is reserved: use another name");
            return Ok(Err(SqlError::rejected(why)));
        }
        if is_table && columns_of(db, &name)?.len() > MAX_COLUMNS {
            let why =
                format!("`{name}` has more than {MAX_COLUMNS} columns with its rowid: split it");
            return Ok(Err(SqlError::rejected(why)));
        }
        let instead =
            "Instead of a date function in an index or a generated column, use an ordinary column";
        let restored = empty.execute_batch(&sql).map_err(|error| (error, instead)).and_then(|()| {
            let computed = if is_table { compute_virtual_columns(db, &name) } else { Ok(()) };
            computed.map_err(|error| (error, "Fix the rows for which its generated column fails"))
        });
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

/// An import computes these columns for every row, which `ALTER TABLE ADD COLUMN` does not.
fn compute_virtual_columns(db: &Connection, table: &str) -> Result<()> {
    let mut columns = db.prepare("SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 2")?;
    columns.query_map([table], |row| row.get::<_, String>(0))?.try_for_each(|column| {
        let sql = format!("SELECT count({}) FROM {} NOT INDEXED", quoted(&column?), quoted(table));
        db.query_one(&sql, [], |_| Ok(()))
    })
}
