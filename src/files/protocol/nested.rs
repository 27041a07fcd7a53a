//! Limits the nesting depth of recursive values, such as a command inside a condition or a batch.
//! They are decoded recursively, so a few kilobytes of untrusted input could otherwise overflow the
//! stack.

use std::cell::Cell;
use std::thread::LocalKey;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// The maximum number of levels of nesting.
pub(crate) const MAX_DEPTH: usize = 3;

thread_local! {
    /// The nesting depth of the value that is being decoded. It is a thread-local variable, because
    /// serde cannot pass state to a `deserialize_with` function.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    /// The nesting depth of lock conditions (`Command::IfLock`). They are counted separately, so
    /// that an `IfLock` can wrap even a command that already has the maximum depth.
    static LOCK_DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// A guard that counts one level of nesting until it is dropped.
struct Level(&'static LocalKey<Cell<usize>>);

impl Level {
    fn enter<E: Error>(depth: &'static LocalKey<Cell<usize>>) -> Result<Self, E> {
        if depth.get() >= MAX_DEPTH {
            return Err(E::custom("nested too deep"));
        }
        depth.set(depth.get() + 1);
        Ok(Self(depth))
    }
}

impl Drop for Level {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Decodes a value that is nested in another; for `#[serde(deserialize_with)]`.
pub(crate) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    let _level = Level::enter::<D::Error>(&DEPTH)?;
    T::deserialize(deserializer)
}

/// Decodes the command inside a `Command::IfLock`; for `#[serde(deserialize_with)]`.
pub(crate) fn deserialize_fenced<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    let _level = Level::enter::<D::Error>(&LOCK_DEPTH)?;
    T::deserialize(deserializer)
}
