//! The requests and replies of a replicated SQLite database. A client sends [`Statement`]s, and
//! gets [`Rows`] or a [`SqlError`]. Logs and snapshots store these types, so they can only gain
//! variants.
//!
//! A client first sends each transaction marked as *untried*, which limits it to a small amount of
//! work. If the transaction exceeds that limit, the client requests a *trial*: a test run on one
//! node, which is rolled back. After a successful trial, it sends the transaction without the mark.

use std::io;
use std::time::Duration;

use rusqlite::{ErrorCode, ffi};
use serde::de::value::{self, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Visitor};
use serde::{Deserialize, Serialize};

use super::compatibility::extended_code;
use super::value::{Column, Value};

/// One SQL statement with its parameters. [`sql`] creates it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[must_use = "a statement does nothing until a `Database` is given it"]
pub struct Statement {
    pub(super) text: String,
    pub(super) parameters: Vec<Value>,
    options: Vec<StatementOption>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum StatementOption {
    MustChange(u64),
    /// The time after which a node interrupts the statement, if it is a long query or a trial.
    Timeout(Duration),
    /// The transaction that begins with this statement has had no trial, so it must be small.
    Untried,
    /// This query is a trial of these statements, with their parameters.
    Trial(Vec<(String, Vec<Value>)>),
}

/// Returns a statement. Write its parameters as `?` or `?1`, and [bind](Statement::bind) them in
/// order.
pub fn sql(text: impl Into<String>) -> Statement {
    Statement { text: text.into(), parameters: Vec::new(), options: Vec::new() }
}

impl Statement {
    /// Sets the next parameter.
    pub fn bind(mut self, value: impl Into<Value>) -> Self {
        self.parameters.push(value.into());
        self
    }

    /// Fails the whole transaction unless this statement inserts, updates or deletes exactly this
    /// many rows. With a `WHERE` clause, that makes the transaction conditional.
    pub fn must_change(mut self, rows: u64) -> Self {
        self.options.push(StatementOption::MustChange(rows));
        self
    }

    pub(super) fn with_timeout(mut self, timeout: Duration) -> Self {
        self.options.push(StatementOption::Timeout(timeout));
        self
    }

    /// Returns a copy of `transaction` that is marked as untried, so that it fails if it needs more
    /// than a small amount of work. The first statement carries the mark.
    pub(super) fn untried(transaction: &[Self]) -> Vec<Self> {
        let mut copy = transaction.to_vec();
        if let Some(statement) = copy.first_mut() {
            statement.options.push(StatementOption::Untried);
        }
        copy
    }

    pub(super) fn is_untried(&self) -> bool {
        self.options.contains(&StatementOption::Untried)
    }

    /// Returns a query that runs a transaction on one node, and rolls it back.
    pub(super) fn trial_of(transaction: &[Self]) -> Self {
        let statements = transaction.iter().map(|it| (it.text.clone(), it.parameters.clone()));
        Self { options: vec![StatementOption::Trial(statements.collect())], ..sql("") }
    }

    /// Returns the statements to try, if this query was made by [`trial_of`](Self::trial_of).
    pub(super) fn trial(&self) -> Option<Vec<Self>> {
        let StatementOption::Trial(statements) = self.options.first()? else { return None };
        Some(
            statements
                .iter()
                .cloned()
                .map(|(text, parameters)| Self { parameters, ..sql(text) })
                .collect(),
        )
    }

    /// Returns the argument of [`must_change`](Self::must_change), if that was called.
    pub(super) fn required_changes(&self) -> Option<u64> {
        self.options.iter().find_map(|option| match option {
            StatementOption::MustChange(rows) => Some(*rows),
            _ => None,
        })
    }

    pub(super) fn timeout(&self) -> Option<Duration> {
        self.options.iter().find_map(|option| match option {
            StatementOption::Timeout(timeout) => Some(*timeout),
            _ => None,
        })
    }
}

/// The result of a statement.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rows {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The rows of a `SELECT`, or of a `RETURNING` clause.
    pub rows: Vec<Vec<Value>>,
    /// How many rows the statement has inserted, updated or deleted.
    pub changes: u64,
    /// The rowid of the transaction's latest insert, or 0.
    pub last_insert_rowid: i64,
}

impl Rows {
    /// Converts each row to a struct, by the names of its columns, or to a tuple, by their order.
    ///
    /// # Errors
    /// [`Error::Decode`] if a row does not fit the type.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<Vec<T>, Error> {
        let decode = |(number, values): (usize, &Vec<Value>)| {
            T::deserialize(Row(&self.columns, values)).map_err(|error| {
                let columns = self.columns.join(", ");
                let name = std::any::type_name::<T>();
                Error::Decode(format!("row {number} ({columns}) is not a `{name}`: {error}. Decode a row to a struct or a tuple, such as `(i64,)`"))
            })
        };
        (1..).zip(&self.rows).map(decode).collect()
    }
}

/// Presents one row to serde: the names of the columns, and their values.
struct Row<'a>(&'a [String], &'a [Value]);

impl<'de> Deserializer<'de> for Row<'de> {
    type Error = value::Error;

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct tuple_struct map struct enum identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        let columns = self.0.iter().map(String::as_str).zip(self.1.iter().map(Column));
        MapDeserializer::new(columns).deserialize_any(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        SeqDeserializer::new(self.1.iter().map(Column)).deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.deserialize_seq(visitor)
    }
}

/// Why a statement has failed. Its transaction has changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct SqlError {
    /// SQLite's [extended result code](https://sqlite.org/rescode.html).
    pub code: i32,
    /// What has failed.
    pub message: String,
}

impl SqlError {
    /// Returns whether the data has violated a constraint, or [`Statement::must_change`].
    pub fn is_constraint(&self) -> bool {
        self.kind() == ErrorCode::ConstraintViolation
    }

    /// Returns an error whose message is truncated to 1,000 characters.
    pub(super) fn new(code: i32, message: impl std::fmt::Display) -> Self {
        Self { code, message: format!("{:.1000}", message.to_string()) }
    }

    /// Returns the error for SQL that breaks one of jangada's rules.
    pub(super) fn rejected(message: impl std::fmt::Display) -> Self {
        Self::new(ffi::SQLITE_AUTH, message)
    }

    pub(super) fn is_rejection(&self) -> bool {
        self.code == ffi::SQLITE_AUTH
    }

    /// Returns the error for a text with only white space, comments and semicolons.
    pub(super) fn empty() -> Self {
        Self::rejected("the SQL is empty: leave it out")
    }

    pub(super) fn is_interrupt(&self) -> bool {
        self.kind() == ErrorCode::OperationInterrupted
    }

    /// Returns whether the SQL has exceeded its limit on time, on instructions, or on the size of a
    /// value.
    pub(super) fn exceeds_budget(&self) -> bool {
        self.is_interrupt() || self.kind() == ErrorCode::TooBig
    }

    /// Returns the error for an untried transaction that may be slow to compile. The error counts
    /// as an exceeded budget, so the client responds with a trial.
    pub(super) fn needs_trial() -> Self {
        Self::new(ffi::SQLITE_TOOBIG, "the transaction may be slow to compile, so it needs a trial")
    }

    pub(super) fn interrupted() -> Self {
        Self::new(ffi::SQLITE_INTERRUPT, "interrupted")
    }

    /// Returns whether one of SQLite's allocations has failed.
    pub(super) fn is_out_of_memory(&self) -> bool {
        self.kind() == ErrorCode::OutOfMemory
    }

    /// Returns whether the SQL has exceeded jangada's limit on memory.
    pub(super) fn needs_memory(&self) -> bool {
        *self == Self::too_much_memory()
    }

    pub(super) fn too_much_memory() -> Self {
        let why =
            "the SQL needs too much memory: simplify it, or select fewer large values at once";
        Self::new(ffi::SQLITE_TOOBIG, why)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.kind() == ErrorCode::DatabaseBusy
    }

    /// Returns whether SQLite has reported corruption. The cause need not be a faulty disk: some
    /// SQL can make the data inconsistent, such as a wrong `'delete'` command of FTS5.
    pub(super) fn is_corruption(&self) -> bool {
        self.kind() == ErrorCode::DatabaseCorrupt
    }

    /// Returns whether every node gets this error, because its cause is known to be the statement
    /// or the data, and not this node's disk or memory.
    pub(super) fn is_same_on_all_nodes(&self) -> bool {
        !Self::is_local(self.code)
    }

    /// Returns whether this node's disk or memory may be the cause of an error with this code.
    pub(super) fn is_local(code: i32) -> bool {
        use ErrorCode::*;
        let is_local = matches!(
            ffi::Error::new(code).code,
            PermissionDenied
                | DatabaseBusy
                | OutOfMemory
                | ReadOnly
                | SystemIoFailure
                | DiskFull
                | CannotOpen
                | FileLockingProtocolFailed
                | NoLargeFileSupport
                | NotADatabase
        );
        // Only the plain code `SQLITE_CORRUPT` indicates malformed pages, which may be the fault of
        // this node's disk. Its extended codes report inconsistent indexes or virtual tables, which
        // SQL can cause on all nodes alike.
        is_local || code == ffi::SQLITE_CORRUPT
    }

    /// Returns whether SQLite has refused to prepare a statement because of its text.
    pub(super) fn is_in_the_sql(error: &rusqlite::Error) -> bool {
        matches!(error, rusqlite::Error::SqlInputError { .. })
            || error.sqlite_error().is_some_and(|it| extended_code(*it) == ffi::SQLITE_ERROR)
    }

    /// Returns the error for a query that a new cluster cannot answer yet. The cluster runs its
    /// migrations at its first transaction. If they use the time or random numbers, the contents of
    /// the tables are unknown until then.
    pub(super) fn not_created() -> Self {
        let why = "the database does not exist yet, and its migrations write the time or a random \
                   value: send any transaction first, even an empty one, as `Database::query` does";
        Self::new(ffi::SQLITE_EMPTY, why)
    }

    pub(super) fn is_not_created(&self) -> bool {
        self.code == ffi::SQLITE_EMPTY
    }

    fn kind(&self) -> ErrorCode {
        ffi::Error::new(self.code).code
    }

    /// Converts an error of rusqlite.
    pub(super) fn of(error: rusqlite::Error) -> Self {
        match error {
            // Earlier versions of rusqlite prepare an empty SQL text without an error, and then
            // report an API misuse when they run it.
            _ if error.sqlite_error_code() == Some(ErrorCode::ApiMisuse) => Self::empty(),
            // SQLite reports an exhausted `AUTOINCREMENT` with the same code as a full disk. Only a
            // full disk also sets `errno`.
            _ if error.sqlite_error_code() == Some(ErrorCode::DiskFull)
                && io::Error::last_os_error().kind() != io::ErrorKind::StorageFull =>
            {
                let why = "`AUTOINCREMENT` has no number left: lower the table's `seq` in `sqlite_sequence`";
                Self::new(ffi::SQLITE_CONSTRAINT_ROWID, why)
            }
            rusqlite::Error::SqliteFailure(failure, _) => Self::new(extended_code(failure), error),
            rusqlite::Error::SqlInputError { error, msg, .. } => {
                Self::new(extended_code(error), msg)
            }
            rusqlite::Error::InvalidParameterCount(given, needed) => Self::new(
                ffi::SQLITE_RANGE,
                format!("the statement has {needed} parameters, but {given} are bound"),
            ),
            rusqlite::Error::MultipleStatement => Self::rejected(
                "the text has several statements: give them to `transaction` one by one",
            ),
            other => Self::new(ffi::SQLITE_ERROR, other),
        }
    }
}

/// Why a call of a [`Database`] has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The statement has failed, and its transaction has changed nothing.
    #[error(transparent)]
    Sql(#[from] SqlError),
    /// The cluster has not responded. The error says whether the transaction may have been applied.
    #[error(transparent)]
    Cluster(#[from] crate::Error),
    /// A row does not fit the type that it was to be [decoded](Rows::decode) to.
    #[error("{0}")]
    Decode(String),
}
