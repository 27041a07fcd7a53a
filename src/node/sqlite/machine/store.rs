//! A [`Store`] is a node's database file, on which the state machine runs steps. A [`Step`] is one
//! of the application's transactions or migrations.
//!
//! The node commits the file only about once a second. Between two commits, the store keeps one
//! SQLite transaction open, and runs each step in a savepoint within it. Each commit also stores
//! the node's *checkpoint*: opaque bytes that hold the last applied entry and the client sessions.
//! It is unrelated to the checkpoints of SQLite's write-ahead log, which `Checkpointer` runs.
//!
//! Some errors make SQLite roll back the whole transaction, such as an interrupt or `OR ROLLBACK`.
//! The store therefore remembers the steps since its last commit, and runs them again.
//!
//! An *edition* is the set of rules by which steps run. Edition 2 is the current one, and edition 1
//! must behave exactly like release 0.1.2.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use jangada_machine::internal::Records;
use rusqlite::{Connection, OpenFlags, OptionalExtension};

use super::step::{Reply, Step, Work};
use super::step_session::StepSession;
use crate::DiskResult;
use crate::sqlite::catalog::{self, RESET_SEQUENCES, SEQUENCES};
use crate::sqlite::records::Record;
use crate::sqlite::rules::Edition;
use crate::sqlite::session::Session;
use crate::sqlite::supervision::Budget;
use crate::sqlite::wal::Checkpointer;
use crate::sqlite::{SqlError, contents, count, first_edition, functions, memory, pages};

/// Configures the connection. The page cache is 32 MiB, and an idle write-ahead log is truncated to
/// 64 MiB. Deleted data is overwritten, because snapshots and backups contain whole pages. Row 1 of
/// the table `_jangada` holds the node's checkpoint. If row 2 exists, the database is at edition 2.
const SETUP: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; \
    PRAGMA foreign_keys = ON; PRAGMA cache_size = -32768; PRAGMA journal_size_limit = 67108864; \
    PRAGMA wal_autocheckpoint = 0; PRAGMA secure_delete = ON; \
    CREATE TABLE IF NOT EXISTS _jangada (checkpoint BLOB)";
/// Begins the store's transaction. `IMMEDIATE` takes the write lock at once, so that other programs
/// cannot edit the database even while the node is idle.
const BEGIN: &str = "BEGIN IMMEDIATE";

/// What becomes of the changes of a step that succeeds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Kept,
    RolledBack,
}

pub(super) struct Store {
    pub(super) checkpointer: Checkpointer,
    pub(super) session: StepSession,
    /// Exports read through this handle. It is closed after the connection, because closing any
    /// handle of a file releases all locks that the process has on that file.
    file: Arc<File>,
    path: PathBuf,
    /// The value of `PRAGMA data_version`, which only the commits of other connections change.
    data_version: i64,
    /// The successful steps since the last commit. The list stays small, because the node commits
    /// after 16 MiB of commands at the latest.
    uncommitted: Vec<Step>,
    /// The most bytes that a transaction may allocate. Only tests change it.
    pub(super) transaction_bytes: i64,
}

impl Store {
    pub(super) fn open(path: &Path) -> DiskResult<Self> {
        let db = Connection::open(path)?;
        db.execute_batch(SETUP)?;

        // Create `sqlite_sequence` on every node. SQLite creates it with the first `AUTOINCREMENT`
        // column and never drops it, so only the nodes that once had such a column would have it.
        if !catalog::has_table(&db, SEQUENCES)? {
            db.execute_batch(RESET_SEQUENCES)?;
        }
        db.execute_batch(BEGIN)?;
        // Replace the built-in `count(*)`, which no limit can interrupt.
        count::install(&db)?;

        let session = Session::new(db)?;
        if edition_of(&session.db)? == Edition::Second {
            // The session learns here which virtual tables and deferred foreign keys exist.
            session.reload()?;
        }
        Ok(Self {
            checkpointer: Checkpointer::default(),
            data_version: data_version(&session.db)?,
            session: StepSession::new(session)?,
            file: Arc::new(File::open(path)?),
            path: path.to_owned(),
            uncommitted: Vec::new(),
            transaction_bytes: memory::TRANSACTION_BYTES,
        })
    }

    /// Begins the next SQLite transaction, and fails if another program has written to the file.
    /// Such a write is possible because SQLite releases the write lock between two transactions.
    fn begin(&self) -> DiskResult {
        self.session.own(BEGIN)?;
        if data_version(&self.session.db)? == self.data_version {
            return Ok(());
        }
        self.session.own("ROLLBACK")?;
        Err(format!(
            "another program has written to {}. Move `machine/` out of this node's data directory, \
             and restart the node, which rebuilds its database",
            self.path.display()
        )
        .into())
    }

    /// If the store's transaction was rolled back, begins a new one and runs the uncommitted steps
    /// again. A connection is in autocommit mode exactly when it has no open transaction.
    pub(super) fn recover(&self) -> DiskResult {
        if !self.session.db.is_autocommit() {
            return Ok(());
        }
        self.begin()?;
        self.session.after_rollback()?;
        let redone = self.uncommitted.iter().try_for_each(|step| self.redo(step));
        // If a step has failed, roll back, so that no partly restored transaction stays open. An
        // error from `ROLLBACK` only means that SQLite has already rolled back by itself.
        redone.inspect_err(|_| drop(self.session.own("ROLLBACK")))
    }

    /// Runs an uncommitted step again, after SQLite has rolled it back.
    fn redo(&self, step: &Step) -> DiskResult {
        // The step has succeeded once, so it must not fail here, and gets no instruction limit. In
        // edition 1, its lowered size limit for values does not apply either. SQLite checks the
        // size of a literal only when a prepared statement first runs, so the step may have passed
        // only because its statement was cached.
        let value_bytes = match step.edition {
            Edition::First => None,
            Edition::Second => step.value_bytes(),
        };
        self.session.begin_step(step.edition)?;
        step.run(&self.session, Budget { value_bytes, ..Budget::default() })?;
        Ok(self.session.end_step()?)
    }

    /// Runs a step of the log, and keeps its effect unless it fails.
    pub(super) fn perform(&mut self, step: Step) -> DiskResult<Reply> {
        let instructions = step.instructions();
        let value_bytes = step.value_bytes();
        let budget = |limit| Budget { instructions: Some(limit), deadline: None, value_bytes };

        let has_memory_limit =
            matches!((&step.work, step.edition), (Work::Transaction(_), Edition::Second));
        let memory = has_memory_limit.then_some(self.transaction_bytes);

        // All nodes must agree on whether the step exceeds a limit, but its measured cost depends
        // on each node's caches. A cached statement keeps its instruction counter from its last
        // run, and a cached page takes no new memory.
        //
        // Emptying the caches for every step would be slow. So first try the step with half the
        // instructions and half the memory. If that is enough, the step is safely within the full
        // limits on every node.
        let half_memory = memory.map(|bytes| bytes / 2);
        let mut reply = self.attempt(&step, budget(instructions / 2), half_memory, Effect::Kept)?;
        let has_hit_limit = reply
            .as_ref()
            .is_err_and(|error| error.is_interrupt() || (has_memory_limit && error.needs_memory()));

        // If the step does not fit into half, empty the caches so that its cost is the same on all
        // nodes, and try it with the full limits. Only this attempt may reject it for its cost.
        if has_hit_limit {
            match step.edition {
                Edition::First => self.session.db.flush_prepared_statement_cache(),
                Edition::Second => {
                    // Drop the prepared statements and the parsed schema, and then the page cache.
                    self.session.reload()?;
                    self.session.release_pages()?;
                }
            }
            reply = self.attempt(&step, budget(instructions), memory, Effect::Kept)?;
        }

        // Remember a successful step, in case SQLite rolls back the open transaction.
        match &mut reply {
            Ok(_) => self.uncommitted.push(step),
            Err(error) if error.is_interrupt() => {
                error.message = format!(
                    "the transaction needs more than {instructions} instructions: add an \
                     index, split it, or make it a migration"
                );
            }
            Err(_) => {}
        }
        Ok(reply)
    }

    /// Runs a step once, in a savepoint, and rolls it back if it fails. If `memory` is set, SQLite
    /// may allocate at most that many bytes for the step.
    ///
    /// With `Effect::Kept`, the reply is the same on all nodes. An error that may be local to this
    /// node, such as a full disk, is then returned as the outer error instead.
    pub(super) fn attempt(
        &self,
        step: &Step,
        budget: Budget,
        memory: Option<i64>,
        effect: Effect,
    ) -> DiskResult<Reply> {
        let is_kept = effect == Effect::Kept;

        self.recover()?;
        self.session.begin_step(step.edition)?;
        let run = || step.run(&self.session, budget);
        let reply = match memory {
            Some(bytes) => memory::limited(bytes, budget.deadline, run),
            None => run(),
        };

        // Keep the step's effect, or roll it back.
        match &reply {
            Ok(_) if is_kept => {}
            Err(error) if error.is_corruption() => {
                return self.recover_from_corruption(error).map(|()| reply);
            }
            // An error that other nodes may not get must not become the reply to an entry.
            Err(error) if is_kept && !error.is_same_on_all_nodes() => {
                return Err(error.clone().into());
            }
            // SQLite has rolled back the whole transaction, so the earlier steps must run again.
            _ if self.session.db.is_autocommit() => return self.recover().map(|()| reply),
            _ => self.session.roll_back_step()?,
        }
        self.session.end_step()?;
        Ok(reply)
    }

    /// Rolls back the open transaction, if there is one. SQLite refuses all further writes in a
    /// transaction that has encountered corruption.
    pub(super) fn roll_back(&self) -> rusqlite::Result<()> {
        if self.session.db.is_autocommit() { Ok(()) } else { self.session.own("ROLLBACK") }
    }

    /// Restores the open transaction after a corruption error, and fails if this node's file is
    /// malformed. Otherwise the corruption is in data that all nodes have, such as an index that
    /// contradicts its table, so only the statement fails.
    fn recover_from_corruption(&self, error: &SqlError) -> DiskResult {
        self.roll_back()?;
        self.recover()?;
        if error.is_same_on_all_nodes() {
            return Ok(());
        }

        // The error code does not tell which case this is, so check the file. `quick_check(1)`
        // returns only the first problem. It reports malformed pages before any other problem, and
        // under the heading that is matched below.
        let reader = self.reader()?;
        // The schema's expressions may call the SQL functions that jangada replaces. `true` flags
        // the date functions as deterministic, as on the connection that writes.
        functions::install(&reader, true)?;
        let report = reader.query_row("PRAGMA quick_check(1)", [], |row| row.get::<_, String>(0));
        let report = match report.map_err(SqlError::of) {
            // After the pages, `quick_check` evaluates the application's expressions, such as
            // `CHECK` constraints. If one of them fails, the pages have passed.
            Err(failure) if failure.is_same_on_all_nodes() => return Ok(()),
            report => report?,
        };
        match report.strip_prefix("*** in database main ***") {
            Some(fault) => Err(format!("{error}: {}", fault.trim()).into()),
            None => Ok(()),
        }
    }

    /// Commits the uncommitted steps together with the node's checkpoint, and begins the next
    /// SQLite transaction.
    pub(super) fn commit(&mut self, checkpoint: &[u8], edition: Edition) -> DiskResult {
        self.recover()?;
        if edition == Edition::Second {
            // SQLite counts the violations of deferred foreign keys, and `COMMIT` fails unless the
            // count is zero. Each step has already passed its own check of these keys, so any
            // remaining count is stale. `expire_statements` resets it as a side effect.
            self.session.expire_statements()?;
        }

        let db = &self.session.db;
        db.execute("REPLACE INTO _jangada (rowid, checkpoint) VALUES (1, ?)", [checkpoint])?;
        db.execute_batch("COMMIT")?;
        self.uncommitted.clear();
        self.session.after_commit();

        self.checkpointer.after_commit(db, &self.path)?;
        #[cfg(test)]
        crate::sqlite::tests::run_other_program(&self.path);
        self.begin()
    }

    /// Returns the node's checkpoint from the last commit, or `None` before the first commit.
    pub(super) fn checkpoint(&self) -> rusqlite::Result<Option<Vec<u8>>> {
        let sql = "SELECT checkpoint FROM _jangada WHERE rowid = 1";
        self.session.db.query_row(sql, [], |row| row.get(0)).optional()
    }

    /// Opens a connection with a read transaction, which sees the last commit and nothing later.
    pub(super) fn reader(&self) -> rusqlite::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let db = Connection::open_with_flags(&self.path, flags)?;
        db.execute_batch("BEGIN")?;
        // `BEGIN` is lazy: only the first read fixes which commit the transaction sees.
        db.query_row("SELECT count(*) FROM _jangada", [], |_| Ok(()))?;
        Ok(db)
    }

    /// Returns the records of a snapshot of the last commit.
    pub(super) fn export(&self) -> DiskResult<Records<Record>> {
        let reader = self.reader()?;
        if edition_of(&reader)? == Edition::First {
            return Ok(Box::new(first_edition::export(reader)));
        }
        functions::install(&reader, true)?;
        Ok(Box::new(pages::Export::begin(reader, &self.path, self.file.clone())?))
    }

    /// Returns the logical contents as of the last commit, which nodes compare to detect
    /// divergence. Returns `None` in edition 1, where nodes compare their exports instead.
    pub(super) fn contents(&self) -> DiskResult<Option<Records<Record>>> {
        let reader = self.reader()?;
        if edition_of(&reader)? == Edition::First {
            return Ok(None);
        }
        functions::install(&reader, true)?;
        Ok(Some(Box::new(contents::read(Rc::new(reader)))))
    }
}

pub(super) fn edition_of(db: &Connection) -> rusqlite::Result<Edition> {
    let is_raised = db.prepare("SELECT 1 FROM _jangada WHERE rowid = 2")?.exists([])?;
    Ok(if is_raised { Edition::Second } else { Edition::First })
}

fn data_version(db: &Connection) -> rusqlite::Result<i64> {
    db.pragma_query_value(None, "data_version", |row| row.get(0))
}
