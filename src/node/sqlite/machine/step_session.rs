//! A [`StepSession`] is the session in which a node runs its steps, which are transactions and
//! migrations. Each step runs in a savepoint, so that a step that fails can be rolled back alone.
//!
//! Three of jangada's own statements run for every step. They stay prepared here, because looking
//! them up in the connection's cache would cost more than running them.

use std::cell::RefCell;
use std::mem;
use std::ops::Deref;
use std::rc::Rc;

use rusqlite::{PrepFlags, Statement, ffi};

use crate::sqlite::rules::Edition;
use crate::sqlite::session::Session;

pub(super) struct StepSession {
    reset_changes: KeptStatement,
    open: KeptStatement,
    release: KeptStatement,
    /// The statements above borrow from the session, so it is declared, and dropped, last. It is in
    /// an `Rc`, which is never cloned, because moving a `Box` would invalidate their references.
    session: Rc<Session>,
}

/// A statement whose real lifetime is that of the [`StepSession`] that holds it.
type KeptStatement = RefCell<Statement<'static>>;

#[expect(unsafe_code, reason = "a statement may change threads together with its connection")]
// SAFETY: a `Session` is `Send`. All references to it, and the only `Rc`, are private fields of
// this type, so they move to another thread together.
unsafe impl Send for StepSession {}

impl StepSession {
    pub(super) fn new(session: Session) -> rusqlite::Result<Self> {
        let session = Rc::new(session);
        let keep = |sql: &str| -> rusqlite::Result<KeptStatement> {
            let flags = PrepFlags::SQLITE_PREPARE_PERSISTENT;
            let prepared = session.db.prepare_with_flags(sql, flags)?;
            #[expect(unsafe_code, reason = "a statement cannot be stored beside its connection")]
            // SAFETY: the connection stays at its address until the statement has been dropped, and
            // the statement is never handed out.
            let prepared = unsafe { mem::transmute::<Statement<'_>, Statement<'static>>(prepared) };
            Ok(RefCell::new(prepared))
        };

        // A `DELETE` that matches no row sets `changes()` to 0.
        let reset_changes = keep("DELETE FROM _jangada WHERE 0")?;
        let open = keep("SAVEPOINT step")?;
        let release = keep("RELEASE step")?;
        Ok(Self { reset_changes, open, release, session })
    }

    /// Opens the savepoint of a step. It first resets `last_insert_rowid()` and `changes()`, whose
    /// values from earlier steps would be missing on a node that has restarted.
    pub(super) fn begin_step(&self, edition: Edition) -> rusqlite::Result<()> {
        match edition {
            // Writing row 0 of jangada's own table sets `last_insert_rowid()` to 0 and `changes()`
            // to 1. `own` runs SQL without the rules, which forbid applications to use that table.
            Edition::First => self.own("REPLACE INTO _jangada (rowid) VALUES (0)")?,
            Edition::Second => self.reset_counters()?,
        }
        execute(&self.open)
    }

    /// Undoes the changes of the step, and leaves its savepoint open.
    pub(super) fn roll_back_step(&self) -> rusqlite::Result<()> {
        self.own("ROLLBACK TO step")?;
        self.after_rollback()
    }

    /// Closes the savepoint of the step, and keeps its changes.
    pub(super) fn end_step(&self) -> rusqlite::Result<()> {
        execute(&self.release)
    }

    /// Resets `last_insert_rowid()` and `changes()` to 0.
    ///
    /// As a side effect, SQLite parses the schema again if a rollback has discarded it. That must
    /// happen here, because it could fail later, once the limit on values is lowered.
    pub(super) fn reset_counters(&self) -> rusqlite::Result<()> {
        #[expect(unsafe_code, reason = "rusqlite cannot set this number")]
        // SAFETY: the handle is valid while `db` is borrowed.
        unsafe {
            ffi::sqlite3_set_last_insert_rowid(self.db.handle(), 0);
        }
        execute(&self.reset_changes)
    }
}

impl Deref for StepSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

fn execute(statement: &KeptStatement) -> rusqlite::Result<()> {
    statement.borrow_mut().execute([]).map(drop)
}
