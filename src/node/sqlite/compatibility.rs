//! A program can link only one SQLite, so this crate accepts many versions of rusqlite. This module
//! hides the differences between those versions, and between the versions of SQLite.

use rusqlite::ffi;
use rusqlite::types::{Null, ToSql, ValueRef};

/// Returns a value in a form that every version of rusqlite can bind. Text that is not valid UTF-8
/// is bound as a blob, and the SQL from [`placeholder`] casts it back to text.
pub(super) fn parameter<'a>(value: ValueRef<'a>) -> Box<dyn ToSql + 'a> {
    match value {
        ValueRef::Null => Box::new(Null),
        ValueRef::Integer(number) => Box::new(number),
        ValueRef::Real(number) => Box::new(number),
        ValueRef::Text(bytes) => match str::from_utf8(bytes) {
            Ok(text) => Box::new(text),
            Err(_) => Box::new(bytes),
        },
        ValueRef::Blob(bytes) => Box::new(bytes),
    }
}

/// Returns the SQL placeholder to which the result of [`parameter`] for this value must be bound.
pub(super) fn placeholder(value: ValueRef<'_>) -> &'static str {
    match value {
        ValueRef::Text(bytes) if str::from_utf8(bytes).is_err() => "CAST(? AS TEXT)",
        _ => "?",
    }
}

/// Returns the extended result code of an error, as an `i32` in every version of rusqlite.
#[allow(clippy::useless_conversion, reason = "later versions have another type")]
pub(super) fn extended_code(error: ffi::Error) -> i32 {
    error.extended_code.into()
}

/// Unifies the return types of a method that returns a `Result` in some versions of rusqlite, and a
/// plain value in earlier ones.
pub(super) trait MayFail {
    /// Discards the value, and returns the error if there is one.
    fn checked(self) -> rusqlite::Result<()>;
}

impl<T> MayFail for rusqlite::Result<T> {
    fn checked(self) -> rusqlite::Result<()> {
        self.map(drop)
    }
}

impl MayFail for () {
    fn checked(self) -> rusqlite::Result<()> {
        Ok(())
    }
}

impl MayFail for i32 {
    fn checked(self) -> rusqlite::Result<()> {
        Ok(())
    }
}

/// Returns whether SQLite can report on its write-ahead log without running a checkpoint. Versions
/// before 3.51.0 treat the checkpoint mode `NOOP` as `PASSIVE`.
pub(super) fn has_noop_checkpoint() -> bool {
    rusqlite::version_number() >= 3_051_000
}

/// Returns whether `printf` fails if its result exceeds the size limit for values. Before SQLite
/// 3.53.2, it returns `NULL`.
pub(super) fn has_strict_printf() -> bool {
    rusqlite::version_number() >= 3_053_002
}
