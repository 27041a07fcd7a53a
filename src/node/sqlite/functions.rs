//! This module replaces SQLite's random numbers and its clock by values from the log entry, so that
//! a statement has the same effect on every node and in every replay.
//!
//! Each date function replaces `'now'` in its arguments, and then calls the original function on a
//! second connection. The random numbers are stored in databases, so their sequence must not change.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use jangada_files::internal::checksum::mix;
use jangada_net::internal::lock;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{ToSqlOutput, Value, ValueRef};
use rusqlite::{Connection, Error, Result, params_from_iter};

use super::math;
use super::value::MAX_VALUE_BYTES;

/// The date functions, each with the original that it calls, and the place of its time argument.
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

/// The functions that describe one node's connection or library. They are replaced by ones that
/// fail, because the authorizer does not see a column's `DEFAULT`.
const LOCAL_FUNCTIONS: [&str; 6] = [
    "load_extension",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
    "sqlite_source_id",
    "sqlite_version",
    "total_changes",
];

/// What the functions of one connection take their results from.
pub(super) struct Sources {
    /// The time of the entry. A query has none, and uses the node's clock.
    pub(super) time: Option<Duration>,
    /// The seed of the random numbers, and how many were drawn from it.
    pub(super) random: (u64, u64),
    originals: Connection,
}

/// Replaces the functions of a connection. Unless they `are_pure`, SQLite rejects the date functions
/// in indexes and generated columns.
pub(super) fn install(db: &Connection, are_pure: bool) -> Result<Arc<Mutex<Sources>>> {
    math::install(db)?;
    let originals = Connection::open_in_memory()?;
    let sources = Arc::new(Mutex::new(Sources { time: None, random: (0, 0), originals }));
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    let own = sources.clone();
    // SQLite never returns the least number, so that `abs(random())` cannot overflow.
    let random = move |_: &Context<'_>| Ok(lock(&own).draw().cast_signed().max(-i64::MAX));
    db.create_scalar_function("random", 0, flags, random)?;
    let own = sources.clone();
    db.create_scalar_function("randomblob", 1, flags, move |call| {
        lock(&own).blob(call.get::<f64>(0)? as i64)
    })?;
    for name in LOCAL_FUNCTIONS {
        let why = format!("`{name}()` differs between nodes, and cannot be used");
        let fail =
            move |_: &Context<'_>| Err::<i64, _>(Error::UserFunctionError(why.clone().into()));
        db.create_scalar_function(name, -1, flags, fail)?;
    }
    let flags = if are_pure { flags | FunctionFlags::SQLITE_DETERMINISTIC } else { flags };
    for (name, original, place) in DATE_FUNCTIONS {
        let own = sources.clone();
        let date = move |call: &Context<'_>| lock(&own).date(original, place, call);
        db.create_scalar_function(name, -1, flags, date)?;
    }
    Ok(sources)
}

impl Sources {
    fn draw(&mut self) -> u64 {
        self.random.1 += 1;
        mix(mix(self.random.0, self.random.1), 0)
    }

    fn blob(&mut self, length: i64) -> Result<Vec<u8>> {
        let length = usize::try_from(length).unwrap_or(0).max(1);
        if length > MAX_VALUE_BYTES {
            return Err(Error::UserFunctionError("string or blob too big".into()));
        }
        let words = std::iter::repeat_with(|| self.draw().to_le_bytes());
        Ok(words.flatten().take(length).collect())
    }

    /// Calls an original date function, whose time argument is at `place`.
    fn date(&self, original: &str, place: usize, call: &Context<'_>) -> Result<Value> {
        let mut arguments: Vec<_> = (0..call.len()).map(|at| call.get_raw(at)).collect();
        let now;
        if let Some(time) = self.time {
            if arguments.iter().skip(place + 1).any(|it| is(*it, "localtime") || is(*it, "utc")) {
                let why = "'localtime' and 'utc' depend on each node's time zone: use them only in queries";
                return Err(Error::UserFunctionError(why.into()));
            }
            let sql = "SELECT datetime(?1 / 1000, 'unixepoch') || printf('.%03d', ?1 % 1000)";
            let mut format = self.originals.prepare_cached(sql)?;
            now = format.query_one([time.as_millis() as i64], |row| row.get::<_, String>(0))?;
            let now = ValueRef::Text(now.as_bytes());
            // As a time, 'subsec' means 'now', and is a modifier too.
            let is_subsec = |it: ValueRef<'_>| is(it, "subsec") || is(it, "subsecond");
            let has_modifiers = original != "timediff";
            if has_modifiers
                && arguments.get(place).map_or(arguments.len() == place, |it| is_subsec(*it))
            {
                arguments.insert(place, now);
            }
            let is_now = |it: ValueRef<'_>| is(it, "now") || !has_modifiers && is_subsec(it);
            arguments.iter_mut().skip(place).filter(|it| is_now(**it)).for_each(|it| *it = now);
        }
        let sql = format!("SELECT {original}({})", vec!["?"; arguments.len()].join(","));
        let arguments = params_from_iter(arguments.into_iter().map(ToSqlOutput::Borrowed));
        self.originals.prepare_cached(&sql)?.query_one(arguments, |row| row.get(0))
    }
}

/// Whether SQLite reads a value as this keyword. It stops at a NUL.
fn is(value: ValueRef<'_>, keyword: &str) -> bool {
    let text = value.as_bytes().ok().and_then(|it| it.split(|byte| *byte == 0).next());
    text.is_some_and(|it| it.eq_ignore_ascii_case(keyword.as_bytes()))
}
