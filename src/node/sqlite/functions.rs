//! This module replaces SQLite's random numbers and its clock by values from the log entry, so that
//! a statement has the same effect on every node and in every replay.
//!
//! Each date function replaces `'now'` in its arguments, and then calls the original function on a
//! second connection. The random numbers are stored in databases, so their sequence must not change.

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

/// The date functions: the name, the built-in function that it calls, and the position of its time
/// argument.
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
const OF_THE_CONNECTION: [&str; 2] = ["load_extension", "total_changes"];
/// The functions that describe one node's SQLite library. Their replacements fail in a log entry,
/// but work in a query.
const OF_THE_LIBRARY: [&str; 4] =
    ["sqlite_compileoption_get", "sqlite_compileoption_used", "sqlite_source_id", "sqlite_version"];
/// The scalar functions that SQLite does not flag as deterministic, but whose result depends only
/// on the transaction, or on the row of a full-text search.
const OF_THE_TRANSACTION: [&str; 7] =
    ["changes", "last_insert_rowid", "bm25", "fts5_insttoken", "highlight", "match", "snippet"];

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

/// Replaces the functions of a connection. If `are_pure` is set, the date functions are flagged as
/// deterministic. Otherwise SQLite rejects them in indexes and generated columns.
pub(super) fn install(db: &Connection, are_pure: bool) -> Result<Arc<Mutex<Sources>>> {
    math::install(db)?;
    let originals = Connection::open_in_memory()?;
    let unknown = unknown_functions(&originals)?;

    let source =
        Source::Entry { edition: Edition::Second, time: Duration::ZERO, seed: 0, drawn: 0 };
    let sources = Arc::new(Mutex::new(Sources { source, has_used_entry: false, originals }));
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;

    let own = sources.clone();
    // Like SQLite's own, this function never returns `i64::MIN`, so that `abs(random())` cannot
    // overflow.
    db.create_scalar_function("random", 0, flags, move |_| {
        Ok(lock(&own).draw().cast_signed().max(-i64::MAX))
    })?;
    let own = sources.clone();
    db.create_scalar_function("randomblob", 1, flags, move |call| {
        lock(&own).blob(call.get::<f64>(0)? as i64)
    })?;

    // Replace the functions whose results may differ between nodes. The authorizer cannot reject
    // them all, because it does not see a column's `DEFAULT`.
    for name in OF_THE_CONNECTION {
        db.create_scalar_function(name, -1, flags, move |_| Err::<i64, _>(differs(name)))?;
    }
    for (name, arguments) in unknown {
        let own = sources.clone();
        db.create_scalar_function(&**name, *arguments, flags, move |call| {
            lock(&own).unknown(name, call)
        })?;
    }
    for name in OF_THE_LIBRARY {
        let own = sources.clone();
        db.create_scalar_function(name, -1, flags, move |call| lock(&own).of_library(name, call))?;
    }

    if !has_strict_printf() {
        // This version of SQLite returns `NULL` for a result that exceeds the limit on values. The
        // second connection has no lowered limit, so this one sees the whole result.
        for name in ["printf", "format"] {
            let own = sources.clone();
            let flags = flags | FunctionFlags::SQLITE_DETERMINISTIC;
            db.create_scalar_function(name, -1, flags, move |call| {
                lock(&own).call_original(name, arguments_of(call))
            })?;
        }
    }

    let flags = if are_pure { flags | FunctionFlags::SQLITE_DETERMINISTIC } else { flags };
    for (name, original, place) in DATE_FUNCTIONS {
        let own = sources.clone();
        db.create_scalar_function(name, -1, flags, move |call| {
            lock(&own).date(original, place, call)
        })?;
    }
    Ok(sources)
}

/// Returns the name and arity of each function that SQLite does not flag as deterministic, and that
/// this module does not know. These are disabled, so that a function from a later version of SQLite
/// cannot make the nodes differ.
fn unknown_functions(originals: &Connection) -> Result<&'static [(String, i32)]> {
    static UNKNOWN: OnceLock<Vec<(String, i32)>> = OnceLock::new();
    if let Some(unknown) = UNKNOWN.get() {
        return Ok(unknown);
    }

    let mut select = originals.prepare(
        "SELECT DISTINCT name, max(narg, -1) FROM pragma_function_list \
         WHERE type = 's' AND (flags & ? = 0 OR name = 'fts5_source_id')",
    )?;
    let deterministic = FunctionFlags::SQLITE_DETERMINISTIC.bits();
    let all = select.query_map([deterministic], |row| <(String, i32)>::try_from(row))?;
    let mut unknown = all.collect::<Result<Vec<_>>>()?;

    let mut known = vec!["random", "randomblob"];
    known.extend(OF_THE_TRANSACTION.iter().chain(&OF_THE_CONNECTION).chain(&OF_THE_LIBRARY));
    known.extend(DATE_FUNCTIONS.map(|(name, ..)| name));
    unknown.retain(|(name, _)| !known.contains(&name.as_str()));
    Ok(UNKNOWN.get_or_init(|| unknown))
}

fn differs(name: &str) -> Error {
    Error::UserFunctionError(format!("`{name}()` differs between nodes, and cannot be used").into())
}

impl Sources {
    /// Makes the next statements see this time, and the random numbers of this seed.
    pub(super) fn set_entry(&mut self, edition: Edition, time: Duration, seed: u64) {
        self.source = Source::Entry { edition, time, seed, drawn: 0 };
    }

    /// Makes the next statement a query, with these random bytes.
    pub(super) fn set_query(&mut self, random: blake3::OutputReader) {
        self.source = Source::Query(Box::new(random));
    }

    /// Returns the next random number.
    fn draw(&mut self) -> u64 {
        match &mut self.source {
            Source::Entry { seed, drawn, .. } => {
                self.has_used_entry = true;
                *drawn += 1;
                mix(mix(*seed, *drawn), 0)
            }
            Source::Query(random) => {
                let mut bytes = [0; 8];
                random.fill(&mut bytes);
                u64::from_le_bytes(bytes)
            }
        }
    }

    /// Implements a function in [`OF_THE_LIBRARY`].
    fn of_library(&self, name: &str, call: &Context<'_>) -> Result<Value> {
        match self.source {
            Source::Entry { .. } => Err(differs(name)),
            Source::Query(_) => self.call_original(name, arguments_of(call)),
        }
    }

    /// Implements one of the [`unknown_functions`]. Only entries of edition 1 may call those.
    fn unknown(&self, name: &str, call: &Context<'_>) -> Result<Value> {
        if let Source::Entry { edition: Edition::First, .. } = self.source {
            return self.call_original(name, arguments_of(call));
        }
        let why = format!("`{name}()` is not replicated, and cannot be used");
        Err(Error::UserFunctionError(why.into()))
    }

    /// Implements `randomblob`.
    fn blob(&mut self, length: i64) -> Result<Vec<u8>> {
        let length = usize::try_from(length).unwrap_or(0).max(1);
        if length > MAX_VALUE_BYTES {
            return Err(Error::UserFunctionError("string or blob too big".into()));
        }
        let words = std::iter::repeat_with(|| self.draw().to_le_bytes());
        Ok(words.flatten().take(length).collect())
    }

    /// Calls a built-in date function, whose time argument is at `place`. In a log entry, the
    /// entry's time replaces every argument that means the current time.
    fn date(&mut self, original: &str, place: usize, call: &Context<'_>) -> Result<Value> {
        let mut arguments = arguments_of(call);
        let now;
        if let Source::Entry { time, .. } = self.source {
            if arguments
                .iter()
                .skip(place + 1)
                .any(|it| is_keyword(*it, "localtime") || is_keyword(*it, "utc"))
            {
                let why = "'localtime' and 'utc' depend on each node's time zone: use them only in queries";
                return Err(Error::UserFunctionError(why.into()));
            }

            // Format the entry's time as SQLite's date functions expect it.
            let sql = "SELECT datetime(?1 / 1000, 'unixepoch') || printf('.%03d', ?1 % 1000)";
            let mut format = self.originals.prepare_cached(sql)?;
            now = format.query_row([time.as_millis() as i64], |row| row.get::<_, String>(0))?;
            let now = ValueRef::Text(now.as_bytes());

            // A missing time argument means 'now'. So does 'subsec' in its place, which is then
            // also a modifier.
            let is_subsec =
                |it: ValueRef<'_>| is_keyword(it, "subsec") || is_keyword(it, "subsecond");
            let has_modifiers = original != "timediff";
            let implies_now = match arguments.get(place) {
                Some(argument) => is_subsec(*argument),
                None => arguments.len() == place,
            };
            if has_modifiers && implies_now {
                arguments.insert(place, now);
            }

            // `timediff` takes two times and no modifiers, so there 'subsec' is only a time.
            let is_now =
                |it: ValueRef<'_>| is_keyword(it, "now") || (!has_modifiers && is_subsec(it));
            for argument in arguments.iter_mut().skip(place).filter(|it| is_now(**it)) {
                *argument = now;
            }
            self.has_used_entry |= arguments.contains(&now);
        }
        self.call_original(original, arguments)
    }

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

/// Whether SQLite reads a value as this keyword. SQLite ignores everything after a NUL byte.
fn is_keyword(value: ValueRef<'_>, keyword: &str) -> bool {
    let text = value.as_bytes().ok().and_then(|it| it.split(|byte| *byte == 0).next());
    text.is_some_and(|it| it.eq_ignore_ascii_case(keyword.as_bytes()))
}
