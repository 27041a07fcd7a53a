//! [`SqliteMachine`] keeps one SQLite transaction open between two of the node's commits, and runs
//! each command in a savepoint within it.
//!
//! Some errors make SQLite roll back the whole transaction, such as an interrupt or `OR ROLLBACK`.
//! The machine therefore remembers the commands since its last commit, and runs them again.

mod queries;

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jangada_files::internal::checksum::{self, mix};
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY;
use rusqlite::{Connection, OpenFlags, OptionalExtension};

use super::records::{self, Importer, RESET_SEQUENCES, Record, SEQUENCES};
use super::session::{Budget, Session};
use super::wal::Checkpointer;
use super::{Rows, Schema, SqlError, Sqlite, Statement, Value, count};
use crate::{Context, DiskMachine, DiskResult};

const FILE: &str = "database.sqlite";
/// The cache has 32 MiB, and an idle write-ahead log at most 64 MiB. Row 1 of `_jangada` has the
/// checkpoint.
const SETUP: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; \
    PRAGMA foreign_keys = ON; PRAGMA cache_size = -32768; PRAGMA journal_size_limit = 67108864; \
    PRAGMA wal_autocheckpoint = 0; CREATE TABLE IF NOT EXISTS _jangada (checkpoint BLOB)";
/// An idle node holds the write lock too, so that other programs cannot edit its database.
const BEGIN: &str = "BEGIN IMMEDIATE";
/// The most instructions of a transaction, which usually take a few seconds. It decides which
/// commands fail, so it is part of the format, as are the two limits below.
const WRITE_INSTRUCTIONS: u64 = 100_000_000;
/// The limits of a query that commands wait for, and of a transaction without a trial. They usually
/// take a few milliseconds.
const SHORT_INSTRUCTIONS: u64 = 200_000;
const SHORT_VALUE_BYTES: usize = 64 << 10;

/// The [`DiskMachine`] behind [`Sqlite`].
pub struct SqliteMachine<S> {
    checkpointer: Checkpointer,
    session: Session,
    /// A database with the schema and no data. It answers the queries before the first command,
    /// which creates the schema in the real one.
    empty: Session,
    file: PathBuf,
    /// The number of migrations that were run.
    version: u32,
    /// The value of `PRAGMA data_version`, which only the commits of other connections change.
    data_version: i64,
    /// The successful steps since the last commit. The node commits after 16 MiB of commands.
    uncommitted: Vec<Step>,
    importer: Option<Importer>,
    /// The time of the last step, which a trial sees.
    time: Duration,
    /// The number of queries, which seeds their random numbers.
    queries: Cell<u64>,
    /// Each long query has a clone while it runs.
    readers: Arc<()>,
    schema: PhantomData<fn() -> S>,
}

/// A change of the database, with the time and the seed that it sees.
struct Step {
    work: Work,
    time: Duration,
    seed: u64,
}

enum Work {
    Transaction(Vec<Statement>),
    Migration(u32),
}

impl Work {
    /// Returns the most instructions, and the most bytes of a value if that is less than usual.
    fn limits(&self) -> (u64, Option<usize>) {
        match self {
            Self::Transaction(all) if all.first().is_some_and(Statement::is_untried) => {
                let bound = |it: &Statement| it.parameters.iter().map(Value::encoded_bytes).sum();
                let bound: usize = all.iter().map(bound).max().unwrap_or(0);
                (SHORT_INSTRUCTIONS, Some(SHORT_VALUE_BYTES + bound))
            }
            _ => (WRITE_INSTRUCTIONS, None),
        }
    }
}

type Reply = Result<Vec<Rows>, SqlError>;

impl<S: Schema> SqliteMachine<S> {
    fn run(&self, Step { work, time, seed }: &Step, budget: Budget) -> Reply {
        self.session.set_sources(Some(*time), *seed);
        match work {
            Work::Transaction(statements) => self.session.write(statements, budget),
            Work::Migration(version) => {
                let sql = normalized(S::MIGRATIONS[*version as usize - 1]);
                self.session.migrate(&sql, *version).map(|()| Vec::new())
            }
        }
    }

    /// Resets `last_insert_rowid()` and `changes()`, which a node that has restarted would not know.
    fn forget_last_insert(&self) -> rusqlite::Result<()> {
        self.session.own("REPLACE INTO _jangada (rowid) VALUES (0)")
    }

    /// Takes the write lock again. SQLite releases it at the end of each transaction, so a program
    /// that was waiting for it may have written meanwhile.
    fn begin(&self) -> DiskResult {
        self.session.own(BEGIN)?;
        if data_version(&self.session.db)? == self.data_version {
            return Ok(());
        }
        self.session.own("ROLLBACK")?;
        Err(format!(
            "another program has written to {}. Move `machine/` out of this node's data directory, \
             and restart the node, which rebuilds its database",
            self.file.display()
        )
        .into())
    }

    /// Restores the open transaction if SQLite has rolled it back.
    fn recover(&self) -> DiskResult {
        if !self.session.db.is_autocommit() {
            return Ok(());
        }
        self.begin()?;
        let redone = self.uncommitted.iter().try_for_each(|step| {
            self.forget_last_insert()?;
            Ok(self.run(step, Budget::default()).map(drop)?)
        });
        // If this fails too, SQLite has already rolled back.
        redone.inspect_err(|_| drop(self.session.own("ROLLBACK")))
    }

    /// Runs a step atomically. Unless it `is_kept`, it is rolled back even if it succeeds.
    fn attempt(&self, step: &Step, budget: Budget, is_kept: bool) -> DiskResult<Reply> {
        self.recover()?;
        self.forget_last_insert()?;
        self.session.own("SAVEPOINT step")?;
        let reply = self.run(step, budget);
        match &reply {
            Ok(_) if is_kept => {}
            Err(error) if is_kept && !error.is_same_on_all_nodes() => {
                return Err(error.clone().into());
            }
            _ if self.session.db.is_autocommit() => return self.recover().map(|()| reply),
            _ => self.session.own("ROLLBACK TO step")?,
        }
        self.session.own("RELEASE step")?;
        Ok(reply)
    }

    fn perform(&mut self, work: Work, context: &Context<Sqlite<S>>) -> DiskResult<Reply> {
        if self.importer.take().is_some() {
            self.enforce_constraints(true)?;
        }
        let time = context.time();
        self.time = time;
        let seed = [context.place() as u64, time.as_millis() as u64, self.version.into()];
        let (instructions, value_bytes) = work.limits();
        let budget = |it| Budget { instructions: Some(it), deadline: None, value_bytes };
        let step = Step { work, time, seed: seed.into_iter().fold(context.index(), mix) };
        // A cached statement counts its instructions from where its last run has ended, which
        // differs between nodes. So only an attempt without the cache may decide against a step.
        let mut reply = self.attempt(&step, budget(instructions / 2), true)?;
        if reply.as_ref().is_err_and(SqlError::is_interrupt) {
            self.session.db.flush_prepared_statement_cache();
            reply = self.attempt(&step, budget(instructions), true)?;
        }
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

    /// Runs the migrations up to the active version. That includes those with which the cluster was
    /// bootstrapped, for which `migrate` is not called.
    fn catch_up(&mut self, context: &Context<Sqlite<S>>) -> DiskResult<Result<(), SqlError>> {
        while self.version < context.version() {
            if let Err(error) = self.perform(Work::Migration(self.version + 1), context)? {
                return Ok(Err(error));
            }
            self.version += 1;
        }
        Ok(Ok(()))
    }

    /// An import switches the constraints off, because its rows come table by table, and a `CHECK`
    /// may depend on the time.
    fn enforce_constraints(&self, are_on: bool) -> rusqlite::Result<()> {
        self.session.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, are_on)?;
        self.session.db.pragma_update(None, "ignore_check_constraints", !are_on)
    }

    /// Opens a connection with a read transaction, which sees the last commit and nothing later.
    fn reader(&self) -> rusqlite::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let db = Connection::open_with_flags(&self.file, flags)?;
        db.execute_batch("BEGIN")?;
        db.query_one("SELECT count(*) FROM _jangada", [], |_| Ok(()))?;
        Ok(db)
    }
}

fn data_version(db: &Connection) -> rusqlite::Result<i64> {
    db.pragma_query_value(None, "data_version", |row| row.get(0))
}

/// Returns a migration as it is on every system, however its file was saved or checked out.
fn normalized(sql: &str) -> String {
    sql.trim_start_matches('\u{feff}').replace("\r\n", "\n").trim().to_owned()
}

/// Returns a database in memory with all migrations, so that a mistake in them shows at the start.
fn with_schema<S: Schema>() -> DiskResult<Session> {
    let session = Session::new(Connection::open_in_memory()?)?;
    session.set_sources(Some(Duration::ZERO), 0);
    for (version, sql) in (1..).zip(S::MIGRATIONS) {
        session.migrate(&normalized(sql), version).map_err(|error| {
            format!(
                "migration {version} fails even on an empty database: {error}. Fix its SQL, or roll \
                 back to the previous binary. To use a table that no migration has created, begin \
                 with its `CREATE TABLE IF NOT EXISTS`"
            )
        })?;
    }
    Ok(session)
}

impl<S: Schema> DiskMachine for SqliteMachine<S> {
    const NAME: &str = S::NAME;
    const VERSION: u32 = S::MIGRATIONS.len() as u32;
    const USES_TIME: bool = true;
    const CHECKS_TYPES: bool = true;
    type Command = Vec<Statement>;
    type Reply = Reply;
    type Query = Statement;
    type Answer = Result<Rows, SqlError>;
    type Record = Record;

    fn open(directory: &Path) -> DiskResult<Self> {
        let (empty, file) = (with_schema::<S>()?, directory.join(FILE));
        let db = Connection::open(&file)?;
        db.execute_batch(SETUP)?;
        // Otherwise only the nodes that once had an `AUTOINCREMENT` column would have this table.
        if !db.table_exists(None, SEQUENCES)? {
            db.execute_batch(RESET_SEQUENCES)?;
        }
        db.execute_batch(BEGIN)?;
        count::install(&db)?;
        Ok(Self {
            version: db.pragma_query_value(None, "user_version", |row| row.get(0))?,
            data_version: data_version(&db)?,
            checkpointer: Checkpointer::default(),
            session: Session::new(db)?,
            empty,
            file,
            uncommitted: Vec::new(),
            importer: None,
            time: Duration::ZERO,
            queries: Cell::new(0),
            readers: Arc::default(),
            schema: PhantomData,
        })
    }

    fn apply_with(
        &mut self,
        statements: Vec<Statement>,
        context: &mut Context<Sqlite<S>>,
    ) -> DiskResult<Reply> {
        match self.catch_up(context)? {
            Ok(()) => self.perform(Work::Transaction(statements), context),
            Err(error) => Ok(Err(error)),
        }
    }

    fn migrate(&mut self, context: &mut Context<Sqlite<S>>) -> DiskResult {
        self.catch_up(context)?.unwrap_or_else(|error| context.refuse_migration(error));
        Ok(())
    }

    fn query(&self, statement: Statement) -> DiskResult<Self::Answer> {
        self.run_query(&statement)
    }

    fn long_query(
        &self,
        statement: Statement,
    ) -> DiskResult<impl FnOnce() -> DiskResult<Self::Answer> + Send + 'static> {
        self.begin_long_query(statement)
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.recover()?;
        let db = &self.session.db;
        db.execute("REPLACE INTO _jangada (rowid, checkpoint) VALUES (1, ?)", [checkpoint])?;
        db.execute_batch("COMMIT")?;
        self.uncommitted.clear();
        self.checkpointer.after_commit(db, &self.file)?;
        #[cfg(test)]
        super::tests::run_other_program(&self.file);
        self.begin()
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        let sql = "SELECT checkpoint FROM _jangada WHERE rowid = 1";
        Ok(self.session.db.query_one(sql, [], |row| row.get(0)).optional()?)
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Record>> + 'static> {
        Ok(records::export(self.reader()?))
    }

    fn import(&mut self, record: Record) -> DiskResult {
        if self.importer.is_none() {
            self.enforce_constraints(false)?;
        }
        if let Record::Version(version) = record {
            self.version = version;
        }
        Ok(self.importer.get_or_insert_default().import(&self.session.db, record)?)
    }

    fn migration_hashes() -> Vec<u64> {
        S::MIGRATIONS.iter().map(|sql| checksum::of(normalized(sql).as_bytes())).collect()
    }
}

impl<S: Schema> fmt::Debug for SqliteMachine<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SqliteMachine").field(&S::NAME).finish()
    }
}
