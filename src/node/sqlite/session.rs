//! A [`Session`] is a connection that runs an application's SQL: it enforces the [`rules`], limits
//! the work and the size of the results, and has deterministic [`functions`].

use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_net::internal::lock;
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY;
use rusqlite::hooks::{AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, OptionalExtension, ffi, params_from_iter};
use tokio::time::Instant;

use super::functions::{self, Sources};
use super::rules::{self, Access};
use super::value::MAX_VALUE_BYTES;
use super::{Rows, SqlError, Statement, Value};

/// The most bytes of the results of one call, which must fit into a reply.
const MAX_RESULT_BYTES: usize = crate::MAX_VALUE_BYTES - 1024;
/// SQLite reports its progress after this many of its instructions.
const INSTRUCTIONS_PER_TICK: u64 = 1000;
/// The prefix of this module's own cached statements. They were prepared without the rules, so an
/// application must not get them from the cache.
const OWN: &str = "/*jangada*/";

pub(super) struct Session {
    pub(super) db: Connection,
    sources: Arc<Mutex<Sources>>,
    /// Set while the application's SQL runs.
    supervision: Arc<Mutex<Option<Supervision>>>,
}

/// The limits beyond which SQL fails. The default has none.
#[derive(Clone, Copy, Default)]
pub(super) struct Budget {
    pub(super) instructions: Option<u64>,
    pub(super) deadline: Option<Instant>,
    /// A lower limit for the bytes of a value, on which the time of one instruction depends.
    pub(super) value_bytes: Option<usize>,
}

/// What SQLite's callbacks know about the running SQL.
struct Supervision {
    budget: Budget,
    access: Access,
    /// The rule that it has broken.
    rejection: Option<String>,
}

impl Session {
    pub(super) fn new(db: Connection) -> rusqlite::Result<Self> {
        let supervision = Arc::<Mutex<Option<Supervision>>>::default();
        db.set_prepared_statement_cache_capacity(128);
        let shared = supervision.clone();
        db.authorizer(Some(move |AuthContext { action, .. }: AuthContext<'_>| {
            let Some(it) = &mut *lock(&shared) else { return Authorization::Allow };
            match rules::authorize(action) {
                Ok(access) => it.access = it.access.max(access),
                Err(why) => it.rejection = Some(why),
            }
            if it.rejection.is_some() { Authorization::Deny } else { Authorization::Allow }
        }))?;
        let shared = supervision.clone();
        let is_spent = move || lock(&shared).as_mut().is_some_and(|it| it.budget.spend_tick());
        db.progress_handler(INSTRUCTIONS_PER_TICK as i32, Some(is_spent))?;
        let shared = supervision.clone();
        db.update_hook(Some(move |_, _: &str, _: &str, rowid: i64| {
            // After this rowid, SQLite would choose the next ones at random.
            if let (i64::MAX, Some(it)) = (rowid, &mut *lock(&shared)) {
                it.rejection = Some(format!("the rowid {rowid} is reserved: use a smaller one"));
            }
        }))?;
        Ok(Self { sources: functions::install(&db, true)?, db, supervision })
    }

    /// Executes a statement of this module, without the rules.
    pub(super) fn own(&self, sql: &str) -> rusqlite::Result<()> {
        self.db.prepare_cached(&[OWN, sql].concat())?.execute([]).map(drop)
    }

    /// Sets the time and the seed that the next statements see.
    pub(super) fn set_sources(&self, time: Option<Duration>, seed: u64) {
        let sources = &mut *lock(&self.sources);
        (sources.time, sources.random) = (time, (seed, 0));
    }

    /// Runs statements in order, and stops at the first that fails. Nothing is rolled back.
    pub(super) fn write(&self, all: &[Statement], budget: Budget) -> Result<Vec<Rows>, SqlError> {
        let mut room = MAX_RESULT_BYTES;
        self.supervised(budget, || {
            let all =
                all.iter().map(|it| self.run(it, true, &mut room)).collect::<Result<_, _>>()?;
            let why = "the rows of `sqlite_schema` differ between nodes: read them in a query";
            match lock(&self.supervision).as_ref().map(|it| it.access) {
                Some(Access::ReadsSchema) => Err(SqlError::rejected(why)),
                _ => Ok(all),
            }
        })
    }

    /// Runs a statement that must not write.
    pub(super) fn read(&self, statement: &Statement, budget: Budget) -> Result<Rows, SqlError> {
        self.supervised(budget, || self.run(statement, false, &mut { MAX_RESULT_BYTES }))
    }

    /// Runs the migration to a version. Foreign keys are checked only at its end, so that it can
    /// replace a table. Nothing is rolled back.
    pub(super) fn migrate(&self, sql: &str, version: u32) -> Result<(), SqlError> {
        self.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, false).map_err(SqlError::of)?;
        let done =
            self.supervised(Budget::default(), || self.db.execute_batch(sql).map_err(SqlError::of));
        self.db.set_db_config(SQLITE_DBCONFIG_ENABLE_FKEY, true).map_err(SqlError::of)?;
        done?;
        let violated =
            self.db.query_row("PRAGMA foreign_key_check", [], |row| row.get::<_, String>(0));
        if let Some(table) = violated.optional().map_err(SqlError::of)? {
            let why = format!("FOREIGN KEY constraint failed in `{table}`");
            return Err(SqlError::new(ffi::SQLITE_CONSTRAINT_FOREIGNKEY, why));
        }
        self.db.pragma_update(None, "user_version", version).map_err(SqlError::of)
    }

    fn supervised<T>(
        &self,
        budget: Budget,
        work: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        *lock(&self.supervision) =
            Some(Supervision { budget, access: Access::Data, rejection: None });
        // The limit applies only now, because the checkpoint may be larger.
        let limit =
            |bytes| self.db.set_limit(Limit::SQLITE_LIMIT_LENGTH, bytes).map_err(SqlError::of);
        let done = limit(budget.value_bytes.unwrap_or(MAX_VALUE_BYTES) as i32).and_then(|_| work());
        let supervision = lock(&self.supervision).take();
        limit(i32::MAX)?;
        // The rules see a statement only when it is prepared, and the nodes' caches differ.
        if supervision.as_ref().is_some_and(|it| it.access != Access::Data) {
            self.db.flush_prepared_statement_cache();
        }
        match (done, supervision) {
            (Err(error), _) if !error.is_same_on_all_nodes() => Err(error),
            (_, Some(Supervision { rejection: Some(why), .. })) => Err(SqlError::rejected(why)),
            (Ok(done), Some(Supervision { access: Access::ChangesSchema, .. })) => {
                rules::check_schema(&self.db).map_err(SqlError::of)?.map(|()| done)
            }
            (done, _) => done,
        }
    }

    /// Runs one statement, and takes the size of its result from `room`.
    fn run(
        &self,
        statement: &Statement,
        may_write: bool,
        room: &mut usize,
    ) -> Result<Rows, SqlError> {
        let (db, text) = (&self.db, statement.text.trim());
        if text.starts_with(OWN) || text.contains('\0') {
            return Err(SqlError::rejected(format!("the SQL has a NUL, or begins with {OWN}")));
        }
        let mut prepared = db.prepare_cached(text).map_err(SqlError::of)?;
        if !may_write && !prepared.readonly() {
            return Err(SqlError::rejected("a query cannot write: use `Database::execute`"));
        }
        if prepared.is_explain() > 0 && may_write {
            return Err(SqlError::rejected("`EXPLAIN` differs between nodes: use it in a query"));
        }
        let (given, needed) = (statement.parameters.len(), prepared.parameter_count());
        if given != needed {
            return Err(SqlError::of(rusqlite::Error::InvalidParameterCount(given, needed)));
        }
        let mut take = |bytes: usize| {
            let why = "the result has more than 4 MiB: select fewer rows, for example with `LIMIT`";
            room.checked_sub(bytes)
                .map(|left| *room = left)
                .ok_or_else(|| SqlError::new(ffi::SQLITE_TOOBIG, why))
        };
        let (before, mut result) = (db.total_changes(), Rows::default());
        let parameters = params_from_iter(statement.parameters.iter().map(Value::to_sql));
        let mut rows = prepared.query(parameters).map_err(SqlError::of)?;
        while let Some(row) = rows.next().map_err(SqlError::of)? {
            take(3)?;
            let values = (0..).map_while(|place| row.get_ref(place).ok()).map(Value::of);
            let values = values.map(|value| take(value.encoded_bytes()).map(|()| value));
            result.rows.push(values.collect::<Result<_, _>>()?);
        }
        drop(rows);
        // The names are read last, because a cached statement learns of a new schema when it runs.
        result.columns = prepared.column_names().into_iter().map(str::to_owned).collect();
        take(32 + result.columns.iter().map(|name| 5 + name.len()).sum::<usize>())?;
        let has_changed = may_write && db.total_changes() != before;
        if has_changed {
            // SQLite counts no changes for a view, but `RETURNING` has a row for each.
            result.changes = db.changes().max(result.rows.len() as u64);
        }
        if may_write {
            result.last_insert_rowid = db.last_insert_rowid();
        }
        match statement.required_changes() {
            Some(_) if has_changed && result.changes == 0 => Err(SqlError::rejected(
                "`must_change` can count the rows of a view only by their result: add `RETURNING 1`",
            )),
            Some(rows) if rows != result.changes => Err(SqlError::new(
                ffi::SQLITE_CONSTRAINT,
                format!("`{text:.200}` must change {rows} rows, but changes {}", result.changes),
            )),
            _ => Ok(result),
        }
    }
}

impl Budget {
    /// Returns whether nothing is left.
    fn spend_tick(&mut self) -> bool {
        self.instructions = self.instructions.map(|it| it.saturating_sub(INSTRUCTIONS_PER_TICK));
        self.instructions == Some(0) || self.deadline.is_some_and(|it| Instant::now() >= it)
    }
}
