//! This module replaces SQLite's random numbers and its clock by values from the log entry, so that
//! a statement has the same effect on every node and in every replay.
//!
//! `install` overrides the built-in SQL functions of a connection. Each replacement of a date
//! function substitutes the entry's time for `'now'` in its arguments, and then calls the built-in
//! function on a second connection, where it is not overridden. Other functions whose results could
//! differ between nodes are replaced by functions that fail.
//!
//! A query is not in the log, and runs on one node only. It therefore sees that node's clock, and
//! gets unpredictable random numbers.
//!
//! The algorithm for the random numbers must never change: a node that replays an old entry must
//! get the same numbers that the other nodes have already stored.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use jangada_files::internal::checksum::mix;
use jangada_net::internal::lock;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, Result, params_from_iter};

use super::compatibility::{has_strict_printf, parameter, placeholder};
use super::math;
use super::rules::Edition;
use super::value::MAX_VALUE_BYTES;

/// The date functions to replace. Each tuple holds the name of the function, the built-in function
/// that its replacement calls, and the index of its time argument.
const DATE_FUNCTIONS: [(&str, &str, usize); 10] = [
    ("date", "date", 0),
    ("time", "time", 0),
    ("datetime", "datetime", 0),
    ("julianday", "julianday", 0),
    ("unixepoch", "unixepoch", 0),
    ("strftime", "strftime", 1),
    ("timediff", "timediff", 0),
    ("current_date", "date", 0),
    ("current_time", "time", 0),
    ("current_timestamp", "datetime", 0),
];

/// The functions that depend on one node's connection. They are replaced by ones that fail.
/// SQLite's authorizer could not reject every use, because it does not see a column's `DEFAULT`.
const CONNECTION_FUNCTIONS: [&str; 2] = ["load_extension", "total_changes"];
/// The functions that describe one node's SQLite library. Their replacements fail in a log entry,
/// but work in a query.
const LIBRARY_FUNCTIONS: [&str; 4] =
    ["sqlite_compileoption_get", "sqlite_compileoption_used", "sqlite_source_id", "sqlite_version"];
/// The scalar functions that SQLite does not flag as deterministic, but whose result depends only
/// on the transaction, or on the row of a full-text search. They are safe, and are not replaced.
const TRANSACTION_FUNCTIONS: [&str; 7] =
    ["changes", "last_insert_rowid", "bm25", "fts5_insttoken", "highlight", "match", "snippet"];

/// Registers a function that accepts any number of arguments.
const ANY_ARITY: i32 = -1;

/// The source of time and random numbers for the replaced functions of one connection.
pub(super) struct Sources {
    source: Source,
    /// Whether a function has used the time or the random numbers of an entry.
    pub(super) has_used_entry: bool,
    /// An in-memory connection that still has SQLite's built-in functions.
    originals: Connection,
}

enum Source {
    /// A log entry has a fixed time and seed. `drawn` counts the random numbers so far.
    Entry { edition: Edition, time: Duration, seed: u64, drawn: u64 },
    /// A query uses the node's clock, and unpredictable numbers.
    Query(Box<blake3::OutputReader>),
}

/// Replaces the functions of `db`, and returns the handle through which the caller sets their time
/// and their random numbers.
///
/// If `dates_are_deterministic` is set, the date functions are flagged as deterministic. Without
/// that flag, SQLite rejects them in indexes and generated columns, which the schema checks use to
/// detect them there.
pub(super) fn install(
    db: &Connection,
    dates_are_deterministic: bool,
) -> Result<Arc<Mutex<Sources>>> {
    math::install(db)?;
    let originals = Connection::open_in_memory()?;
    let unknown = unknown_functions(&originals)?;

    // These values are placeholders, until the caller uses `set_entry` or `set_query`.
    let source =
        Source::Entry { edition: Edition::Second, time: Duration::ZERO, seed: 0, drawn: 0 };
    let sources = Arc::new(Mutex::new(Sources { source, has_used_entry: false, originals }));
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;

    replace_random_functions(db, &sources, flags)?;

    // Replace the functions whose results may differ between nodes. The authorizer cannot reject
    // them all, because it does not see a column's `DEFAULT`.
    for name in CONNECTION_FUNCTIONS {
        db.create_scalar_function(name, ANY_ARITY, flags, move |_| {
            Err::<i64, _>(differs_between_nodes(name))
        })?;
    }
    for (name, arity) in unknown {
        let shared = sources.clone();
        db.create_scalar_function(&**name, *arity, flags, move |call| {
            lock(&shared).call_unknown_function(name, call)
        })?;
    }
    for name in LIBRARY_FUNCTIONS {
        let shared = sources.clone();
        db.create_scalar_function(name, ANY_ARITY, flags, move |call| {
            lock(&shared).call_library_function(name, call)
        })?;
    }

    if !has_strict_printf() {
        replace_printf(db, &sources, flags)?;
    }

    let date_flags =
        if dates_are_deterministic { flags | FunctionFlags::SQLITE_DETERMINISTIC } else { flags };
    replace_date_functions(db, &sources, date_flags)?;
    Ok(sources)
}

/// Replaces `random` and `randomblob`. Like the built-in `random()`, the replacement never returns
/// `i64::MIN`, so that `abs(random())` cannot overflow.
fn replace_random_functions(
    db: &Connection,
    sources: &Arc<Mutex<Sources>>,
    flags: FunctionFlags,
) -> Result<()> {
    let shared = sources.clone();
    db.create_scalar_function("random", 0, flags, move |_| {
        Ok(lock(&shared).next_random().cast_signed().max(-i64::MAX))
    })?;
    let shared = sources.clone();
    db.create_scalar_function("randomblob", 1, flags, move |call| {
        lock(&shared).random_blob(call.get::<f64>(0)? as i64)
    })?;
    Ok(())
}

/// Replaces `printf` and `format`, for a version of SQLite in which they return `NULL` instead of
/// failing if the result exceeds the connection's size limit for values.
///
/// The replacements call them on the second connection, whose limit is not lowered. `db` then
/// receives the whole result, and applies its limit to it.
fn replace_printf(
    db: &Connection,
    sources: &Arc<Mutex<Sources>>,
    flags: FunctionFlags,
) -> Result<()> {
    for name in ["printf", "format"] {
        let shared = sources.clone();
        let flags = flags | FunctionFlags::SQLITE_DETERMINISTIC;
        db.create_scalar_function(name, ANY_ARITY, flags, move |call| {
            lock(&shared).call_original(name, arguments_of(call))
        })?;
    }
    Ok(())
}

/// Replaces the date functions by ones that take the current time from `sources`.
fn replace_date_functions(
    db: &Connection,
    sources: &Arc<Mutex<Sources>>,
    flags: FunctionFlags,
) -> Result<()> {
    for (name, original, time_index) in DATE_FUNCTIONS {
        let shared = sources.clone();
        db.create_scalar_function(name, ANY_ARITY, flags, move |call| {
            lock(&shared).call_date_function(original, time_index, call)
        })?;
    }
    Ok(())
}

/// Returns the name and arity of each function that SQLite does not flag as deterministic, and that
/// this module does not know. These are disabled, so that a function from a later version of SQLite
/// cannot make the nodes differ.
fn unknown_functions(originals: &Connection) -> Result<&'static [(String, i32)]> {
    static UNKNOWN: OnceLock<Vec<(String, i32)>> = OnceLock::new();
    if let Some(unknown) = UNKNOWN.get() {
        return Ok(unknown);
    }

    // Select the scalar functions (type 's') that lack the deterministic flag. Also select
    // `fts5_source_id` whatever its flags, because it describes one node's SQLite library. Any
    // negative `narg` means a variable number of arguments, and becomes -1 (`ANY_ARITY`).
    let mut select = originals.prepare(
        "SELECT DISTINCT name, max(narg, -1) FROM pragma_function_list \
         WHERE type = 's' AND (flags & ? = 0 OR name = 'fts5_source_id')",
    )?;
    let deterministic = FunctionFlags::SQLITE_DETERMINISTIC.bits();
    let all = select.query_map([deterministic], |row| <(String, i32)>::try_from(row))?;
    let mut unknown = all.collect::<Result<Vec<_>>>()?;

    let mut known = vec!["random", "randomblob"];
    known.extend(
        TRANSACTION_FUNCTIONS.iter().chain(&CONNECTION_FUNCTIONS).chain(&LIBRARY_FUNCTIONS),
    );
    known.extend(DATE_FUNCTIONS.map(|(name, ..)| name));
    unknown.retain(|(name, _)| !known.contains(&name.as_str()));
    Ok(UNKNOWN.get_or_init(|| unknown))
}

fn differs_between_nodes(name: &str) -> Error {
    Error::UserFunctionError(format!("`{name}()` differs between nodes, and cannot be used").into())
}

impl Sources {
    /// Makes the next statements see this time, and the random numbers of this seed.
    pub(super) fn set_entry(&mut self, edition: Edition, time: Duration, seed: u64) {
        self.source = Source::Entry { edition, time, seed, drawn: 0 };
    }

    /// Makes the next statement run as a query: it sees the node's clock, and takes its random
    /// numbers from the stream `random`.
    pub(super) fn set_query(&mut self, random: blake3::OutputReader) {
        self.source = Source::Query(Box::new(random));
    }

    /// Returns the next random number.
    fn next_random(&mut self) -> u64 {
        match &mut self.source {
            Source::Entry { seed, drawn, .. } => {
                self.has_used_entry = true;
                *drawn += 1;
                // `mix` is a hash, so the nth number depends only on the seed and on n.
                mix(mix(*seed, *drawn), 0)
            }
            Source::Query(random) => {
                let mut bytes = [0; 8];
                random.fill(&mut bytes);
                u64::from_le_bytes(bytes)
            }
        }
    }

    /// Implements a function in [`LIBRARY_FUNCTIONS`]. It fails in a log entry.
    fn call_library_function(&self, name: &str, call: &Context<'_>) -> Result<Value> {
        match self.source {
            Source::Entry { .. } => Err(differs_between_nodes(name)),
            Source::Query(_) => self.call_original(name, arguments_of(call)),
        }
    }

    /// Implements one of the [`unknown_functions`]. It fails, except in an entry of edition 1. That
    /// edition is the set of rules of release 0.1.2, which allows these functions.
    fn call_unknown_function(&self, name: &str, call: &Context<'_>) -> Result<Value> {
        if let Source::Entry { edition: Edition::First, .. } = self.source {
            return self.call_original(name, arguments_of(call));
        }
        let why = format!("`{name}()` is not replicated, and cannot be used");
        Err(Error::UserFunctionError(why.into()))
    }

    /// Implements `randomblob`, which returns at least one byte.
    fn random_blob(&mut self, length: i64) -> Result<Vec<u8>> {
        let length = usize::try_from(length).unwrap_or(0).max(1);
        if length > MAX_VALUE_BYTES {
            return Err(Error::UserFunctionError("string or blob too big".into()));
        }
        let words = std::iter::repeat_with(|| self.next_random().to_le_bytes());
        Ok(words.flatten().take(length).collect())
    }

    /// Calls the built-in date function `original`, whose time argument is at `time_index`. Any
    /// later arguments are modifiers, as in `date('now', '+1 day')`. In a log entry, the entry's
    /// time replaces every argument that means the current time.
    fn call_date_function(
        &mut self,
        original: &str,
        time_index: usize,
        call: &Context<'_>,
    ) -> Result<Value> {
        let mut arguments = arguments_of(call);
        // Declared outside the `if`, because `arguments` may borrow it until the final call.
        let entry_time_text;
        if let Source::Entry { time, .. } = self.source {
            let uses_time_zone = arguments
                .iter()
                .skip(time_index + 1)
                .any(|it| is_keyword(*it, "localtime") || is_keyword(*it, "utc"));
            if uses_time_zone {
                let why = "'localtime' and 'utc' depend on each node's time zone: use them only in queries";
                return Err(Error::UserFunctionError(why.into()));
            }

            // Format the entry's time as SQLite's date functions expect it.
            let sql = "SELECT datetime(?1 / 1000, 'unixepoch') || printf('.%03d', ?1 % 1000)";
            let mut format = self.originals.prepare_cached(sql)?;
            entry_time_text =
                format.query_row([time.as_millis() as i64], |row| row.get::<_, String>(0))?;
            let now = ValueRef::Text(entry_time_text.as_bytes());

            // Insert the entry's time where the call only implies 'now': `time()` means
            // `time('now')`, and `time('subsec')` means `time('now', 'subsec')`.
            let is_subsec =
                |it: ValueRef<'_>| is_keyword(it, "subsec") || is_keyword(it, "subsecond");
            let has_modifiers = original != "timediff";
            let implies_now = match arguments.get(time_index) {
                Some(argument) => is_subsec(*argument),
                None => arguments.len() == time_index,
            };
            if has_modifiers && implies_now {
                arguments.insert(time_index, now);
            }

            // Replace each explicit 'now'. `timediff` takes two times and no modifiers, so for that
            // function 'subsec' is just another way to write 'now'.
            let is_now =
                |it: ValueRef<'_>| is_keyword(it, "now") || (!has_modifiers && is_subsec(it));
            for argument in arguments.iter_mut().skip(time_index).filter(|it| is_now(**it)) {
                *argument = now;
            }
            self.has_used_entry |= arguments.contains(&now);
        }
        self.call_original(original, arguments)
    }

    /// Calls the built-in function `name` on the second connection, where it is not replaced.
    fn call_original(&self, name: &str, arguments: Vec<ValueRef<'_>>) -> Result<Value> {
        let placeholders = Vec::from_iter(arguments.iter().copied().map(placeholder));
        let sql = format!("SELECT {name}({})", placeholders.join(","));
        let arguments = params_from_iter(arguments.into_iter().map(parameter));
        self.originals.prepare_cached(&sql)?.query_row(arguments, |row| row.get(0))
    }
}

fn arguments_of<'a>(call: &'a Context<'_>) -> Vec<ValueRef<'a>> {
    (0..call.len()).map(|at| call.get_raw(at)).collect()
}

/// Returns whether SQLite reads `value` as `keyword`. SQLite ignores everything after a NUL byte.
fn is_keyword(value: ValueRef<'_>, keyword: &str) -> bool {
    let text = value.as_bytes().ok().and_then(|it| it.split(|byte| *byte == 0).next());
    text.is_some_and(|it| it.eq_ignore_ascii_case(keyword.as_bytes()))
}
