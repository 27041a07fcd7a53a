//! SQLite executes `SELECT count(*)` of a whole table as one instruction of its virtual machine.
//! That instruction may read gigabytes, and neither an instruction limit nor a deadline can
//! interrupt it. This replacement for `count(*)` is called once for each row, so the limits apply.

use rusqlite::functions::{Aggregate, Context, FunctionFlags, WindowAggregate};
use rusqlite::{Connection, Result};

struct Count;

/// Replaces the built-in `count(*)`, which is `count` with no arguments, on this connection.
pub(super) fn install(db: &Connection) -> Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    db.create_window_function("count", 0, flags, Count)
}

impl Aggregate<i64, i64> for Count {
    fn init(&self, _: &mut Context<'_>) -> Result<i64> {
        Ok(0)
    }

    fn step(&self, _: &mut Context<'_>, rows: &mut i64) -> Result<()> {
        *rows += 1;
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, rows: Option<i64>) -> Result<i64> {
        Ok(rows.unwrap_or(0))
    }
}

impl WindowAggregate<i64, i64> for Count {
    fn value(&self, rows: Option<&mut i64>) -> Result<i64> {
        Ok(rows.map_or(0, |rows| *rows))
    }

    fn inverse(&self, _: &mut Context<'_>, rows: &mut i64) -> Result<()> {
        *rows -= 1;
        Ok(())
    }
}
