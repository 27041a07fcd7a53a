//! [`SqliteMachine`] is the state machine of a replicated SQLite database. It turns each command
//! and migration into a [`Step`], one atomic change, and runs it on the [`Store`], the database
//! file. It also imports snapshots.
//!
//! Two numbers describe a database. Its *version* is the number of the application's migrations
//! that have run. Its *edition* selects the rules by which jangada applies entries. The cluster has
//! an *active* value for each, and `catch_up` brings the database up to both before a command runs.

mod queries;
mod step;
mod step_session;
mod store;

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jangada_files::internal::checksum::{self, mix};
use jangada_machine::internal::{Records, active_edition};
use uuid::Uuid;

pub(super) use self::queries::with_schema;
use self::step::{Reply, Step, Work, normalized};
use self::store::Store;
use super::first_edition::Importer;
use super::records::{Page, Record};
use super::rules::Edition;
use super::session::Session;
use super::{Rows, Schema, SqlError, Sqlite, Statement, catalog, pages};
use crate::{Context, DiskMachine, DiskResult};

/// The name of the database in the state machine's directory.
pub(super) const FILE: &str = "database.sqlite";
/// The error for using the database while the import of a snapshot's pages is unfinished.
const INCOMPLETE_IMPORT: &str = "the snapshot of the database ends before its last page";

/// The [`DiskMachine`] behind [`Sqlite`].
pub struct SqliteMachine<S> {
    /// The open database. It is `None` while a snapshot's pages are being imported.
    store: Option<Store>,
    /// The import in progress of a snapshot of edition 2, which consists of pages.
    page_import: Option<pages::Import>,
    /// The import in progress of a snapshot of edition 1, which consists of SQL and rows.
    row_import: Option<Importer>,
    /// A connection to an in-memory database, to which only the migrations were applied. The real
    /// database gets its schema with the first command, so this one answers the queries until then.
    empty: Session,
    file: PathBuf,
    /// The number of migrations that were run.
    version: u32,
    edition: Edition,
    /// The log index of the last step.
    last_index: Option<u64>,
    /// The time of the last step. A trial, which is a test run of a large transaction on one node,
    /// has no log entry, and uses this as the current time.
    time: Duration,
    /// The secret key for the random numbers of queries.
    secret: Uuid,
    /// The number of queries so far. It is hashed with `secret`, so that each query gets different
    /// random numbers.
    queries: Cell<u64>,
    /// Counts the long queries that are running on other threads. Each holds a clone of this `Arc`.
    readers: Arc<()>,
    schema: PhantomData<fn() -> S>,
}

impl<S: Schema> SqliteMachine<S> {
    fn store(&self) -> DiskResult<&Store> {
        Ok(self.store.as_ref().ok_or(INCOMPLETE_IMPORT)?)
    }

    fn store_mut(&mut self) -> DiskResult<&mut Store> {
        Ok(self.store.as_mut().ok_or(INCOMPLETE_IMPORT)?)
    }

    #[cfg(test)]
    pub(super) fn limit_transactions(&mut self, bytes: i64) {
        self.store_mut().unwrap().transaction_bytes = bytes;
    }

    fn open_store(&mut self) -> DiskResult {
        let store = Store::open(&self.file)?;
        self.version = catalog::version(&store.session.db)?;
        self.edition = store::edition_of(&store.session.db)?;
        self.store = Some(store);
        Ok(())
    }

    /// Runs one step, with the time and a random seed that are derived from the log entry.
    fn perform(&mut self, work: Work, context: &Context<Sqlite<S>>) -> DiskResult<Reply> {
        // In edition 2, an entry must not reuse the prepared statements of earlier entries, because
        // a node that has restarted in between would not have them.
        let is_new_entry = self.last_index != Some(context.index());
        self.last_index = Some(context.index());
        if is_new_entry && self.edition == Edition::Second {
            self.store()?.session.forget_transactions()?;
        }

        self.time = context.time();

        // The seed must be the same on all nodes, but differ between steps. So hash the log index,
        // the command's position within its entry, the time and the version. The version tells
        // apart the migrations that run for one command.
        let seed_inputs =
            [context.place() as u64, self.time.as_millis() as u64, self.version.into()];
        let seed = seed_inputs.into_iter().fold(context.index(), mix);
        let step = Step { work, edition: self.edition, time: self.time, seed };
        self.store_mut()?.perform(step)
    }

    /// Converts the database from edition 1 to edition 2.
    pub(super) fn raise_edition(&mut self) -> DiskResult {
        // This step uses no random numbers, so its seed does not matter.
        let step =
            Step { work: Work::RaiseEdition, edition: self.edition, time: self.time, seed: 0 };
        self.store_mut()?.perform(step)??;
        self.edition = Edition::Second;
        Ok(())
    }

    /// Raises the database to the active edition, and runs the migrations up to the active version.
    /// The inner error is that of a failed migration.
    ///
    /// Every command calls this first. The node calls `migrate` only when the version is raised, so
    /// a new cluster's first command has to run the migrations with which the cluster starts.
    fn catch_up(&mut self, context: &Context<Sqlite<S>>) -> DiskResult<Result<(), SqlError>> {
        // An edition 1 snapshot has no end marker, so its import ends here, before the next write.
        if let Some(importer) = self.row_import.take() {
            importer.finish(&self.store()?.session.db)?;
        }
        if self.edition == Edition::First && active_edition(context) > 1 {
            self.raise_edition()?;
        }

        while self.version < context.version() {
            let sql = S::MIGRATIONS[self.version as usize];
            let migration = Work::Migration { version: self.version + 1, sql };
            if let Err(error) = self.perform(migration, context)? {
                return Ok(Err(error));
            }
            self.version += 1;
        }
        Ok(Ok(()))
    }

    fn import_page(&mut self, page: &Page) -> DiskResult {
        // Close the database, because the import replaces its file.
        self.store = None;
        let mut import = match self.page_import.take() {
            Some(import) => import,
            None => pages::Import::begin(&self.file)?,
        };
        import.append(page)?;
        if page.is_last {
            import.finish()?;
            return self.open_store();
        }
        self.page_import = Some(import);
        Ok(())
    }
}

impl<S: Schema> DiskMachine for SqliteMachine<S> {
    const NAME: &str = S::NAME;
    const VERSION: u32 = S::MIGRATIONS.len() as u32;
    const EDITION: u32 = 2;
    const USES_TIME: bool = true;
    const CHECKS_TYPES: bool = true;
    type Command = Vec<Statement>;
    type Reply = Reply;
    type Query = Statement;
    type Answer = Result<Rows, SqlError>;
    type Record = Record;

    fn open(directory: &Path) -> DiskResult<Self> {
        // `version`, `edition` and `secret` are placeholders. `open_store` reads the first two from
        // the file, and the node sets the secret through `draw_secret`.
        let mut machine = Self {
            store: None,
            page_import: None,
            row_import: None,
            empty: with_schema(S::MIGRATIONS)?,
            file: directory.join(FILE),
            version: 0,
            edition: Edition::First,
            last_index: None,
            time: Duration::ZERO,
            secret: Uuid::nil(),
            queries: Cell::new(0),
            readers: Arc::default(),
            schema: PhantomData,
        };
        machine.open_store()?;
        Ok(machine)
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
        if let Err(error) = self.catch_up(context)? {
            context.refuse_migration(error);
        }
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
        // `checkpoint` is the node's record of how far it has applied the log. A node also commits
        // in the middle of an import, but a restart discards an unfinished import. So that
        // checkpoint is never read back, and it is enough to fsync the pages that have arrived.
        if let Some(import) = &mut self.page_import {
            return Ok(import.sync()?);
        }
        if let Some(importer) = &self.row_import {
            importer.before_commit(&self.store()?.session.db)?;
        }
        let edition = self.edition;
        self.store_mut()?.commit(checkpoint, edition)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.store()?.checkpoint()?)
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<Record>> + 'static> {
        self.store()?.export()
    }

    fn import(&mut self, record: Record) -> DiskResult {
        if let Record::Page(page) = &record
            && self.row_import.is_none()
        {
            return self.import_page(page);
        }

        // The snapshot is of edition 1. Its importer rejects any page among the rows.
        let db = &self.store.as_ref().ok_or(INCOMPLETE_IMPORT)?.session.db;
        let importer = match self.row_import.take() {
            Some(importer) => importer,
            None => Importer::begin(db)?,
        };
        self.row_import.insert(importer).import(db, &record)?;
        if let Record::Version(version) = record {
            self.version = version;
        }
        Ok(())
    }

    fn compared_records(&self) -> DiskResult<Option<Records<Record>>> {
        self.store()?.contents()
    }

    fn draw_secret(&mut self, draw: &dyn Fn() -> Uuid) {
        self.secret = draw();
    }

    fn check_migrations() -> DiskResult {
        with_schema(S::MIGRATIONS).map(drop)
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
