//! A [`PackId`] names a pack of the archive, as `TERM-WRITER-NUMBER`. It also names the pack's
//! metadata copy, a second object with everything in the pack except file contents.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Names a pack within its series. No name is used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PackId {
    /// The term of the leader that wrote the pack.
    pub(crate) term: u64,
    /// A random number that the leader chose when it opened the series.
    pub(crate) writer: u32,
    /// Counts the packs that have the same `term` and `writer`.
    pub(crate) number: u32,
}

impl PackId {
    /// Parses the last component of a pack's name, which is `TERM-WRITER-NUMBER`.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [term, writer, number] = name.split('-').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            term: term.parse().ok()?,
            writer: writer.parse().ok()?,
            number: number.parse().ok()?,
        })
    }

    /// Returns the name of the object that holds this pack of `series`.
    pub(crate) fn name_in(self, series: &str) -> String {
        format!("packs/{series}/{self}")
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.term, self.writer, self.number)
    }
}
