//! These rules reject SQL whose effect could differ between nodes, or could not be restored from a
//! snapshot.

use rusqlite::hooks::AuthAction;
use rusqlite::{Connection, Result};

use super::records::{OWN_TABLE, schema};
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
/// The functions and the tables that describe one node's connection, library or file.
const LOCAL_FUNCTIONS: [&str; 6] = [
    "load_extension",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
    "sqlite_source_id",
    "sqlite_version",
    "total_changes",
];
const LOCAL_TABLES: [&str; 4] = [OWN_TABLE, "dbstat", "sqlite_dbpage", "sqlite_stmt"];
const TEMPORARY: &str = "temporary objects are not replicated: use an ordinary table, or `WITH`";

/// Returns whether an action of a statement changes the schema.
///
/// # Errors
/// Why the action is not allowed, and what to do instead.
pub(super) fn authorize(action: AuthAction<'_>) -> Result<bool, String> {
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
        Function { function_name } if has(&LOCAL_FUNCTIONS, function_name) => {
            &format!("`{function_name}()` differs between nodes, and cannot be used")
        }
        Read { .. }
        | Insert { .. }
        | Update { .. }
        | Delete { .. }
        | Function { .. }
        | Select
        | Recursive
        | Reindex { .. }
        | DropIndex { .. }
        | DropTable { .. }
        | DropTrigger { .. }
        | DropView { .. } => return Ok(false),
        AlterTable { .. }
        | CreateIndex { .. }
        | CreateTable { .. }
        | CreateTrigger { .. }
        | CreateView { .. } => return Ok(true),
        Pragma { pragma_name, .. } if has(&PRAGMAS, pragma_name) => return Ok(false),
        Pragma { pragma_name, pragma_value: None } if has(&["user_version"], pragma_name) => {
            return Ok(false);
        }
        Pragma { pragma_name, .. } => &format!(
            "`PRAGMA {pragma_name}` is not replicated: remove it. Foreign keys are always on"
        ),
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
    for object in schema(db)? {
        let (name, upper) = (object.name, object.sql.to_ascii_uppercase());
        // Such a constraint would be checked when the node commits, which is long after the reply.
        if ["DEFERRABLE", "INITIALLY", "DEFERRED"].iter().all(|word| upper.contains(word)) {
            return Ok(Err(SqlError::rejected(format!(
                "`{name}` has a deferred foreign key, which is not supported: remove `DEFERRABLE \
                 INITIALLY DEFERRED`, and insert the parent row first"
            ))));
        }
        match empty.execute_batch(&object.sql).map_err(SqlError::of) {
            Err(error) if error.is_same_on_all_nodes() => {
                return Ok(Err(SqlError::rejected(format!(
                    "`{name}` could not be restored from a snapshot: {error}. Instead of a date \
                     function in an index or a generated column, use an ordinary column"
                ))));
            }
            Err(error) => return Ok(Err(error)),
            Ok(()) => {}
        }
    }
    Ok(Ok(()))
}
