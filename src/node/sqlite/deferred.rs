//! SQLite checks deferred foreign keys at `COMMIT`. But a node runs many of the application's
//! transactions inside one SQLite transaction, and commits it long after it has replied to them. So
//! this module checks the keys at the end of each of the application's transactions instead.

use rusqlite::{Connection, ffi};

use super::SqlError;

/// Returns whether any table may have a deferred foreign key. This only searches the schema's text,
/// so it can give a false positive.
pub(super) fn may_be_in_schema(db: &Connection) -> rusqlite::Result<bool> {
    db.prepare("SELECT 1 FROM sqlite_schema WHERE sql LIKE '%DEFERRED%'")?.exists([])
}

/// Fails as `COMMIT` would, if a deferred foreign key is violated.
pub(super) fn check(db: &Connection) -> Result<(), SqlError> {
    let mut violations = 0;
    let mut high_water_mark = 0;
    #[expect(unsafe_code, reason = "neither rusqlite nor SQL can read this counter")]
    // SAFETY: the handle is valid while `db` is borrowed, and the call only writes to the two
    // numbers.
    let code = unsafe {
        let counter = ffi::SQLITE_DBSTATUS_DEFERRED_FKS;
        ffi::sqlite3_db_status(
            db.handle(),
            counter,
            &raw mut violations,
            &raw mut high_water_mark,
            0,
        )
    };

    match (code, violations) {
        (ffi::SQLITE_OK, 0) => Ok(()),
        (ffi::SQLITE_OK, _) => {
            Err(SqlError::new(ffi::SQLITE_CONSTRAINT_FOREIGNKEY, "FOREIGN KEY constraint failed"))
        }
        _ => Err(SqlError::new(code, "SQLite cannot count the violations of foreign keys")),
    }
}
