//! The museum is a catalogue of bugs that real Raft implementations have had, or that students
//! make. Each can be switched on in jangada's own code, to teach what a rule is for, and to prove
//! that the simulation would catch its violation.
//!
//! Wherever a bug would change the behavior, the code asks whether that bug is on, which reads a
//! thread-local variable. Unless one of the following Cargo features is enabled, the answer is a
//! constant `false`, and the check is compiled out.
//!
//! - With the feature `lessons`, which `jangada-lab` turns on, the command `bug` enables one bug
//!   for one run. Only the supervisor of a sandbox in virtual time sets the variable, so a server
//!   with a real clock never has a bug enabled.
//! - With the feature `museum`, each thread can have one bug enabled, too. The environment variable
//!   `JANGADA_BUG` sets the initial one, and `switch_on` changes it.
//!
//! The museum also has bugs that jangada itself has had in HTTP, S3 and the operator's tools. No
//! sandbox runs that code, so these are compiled in only with the feature `museum`.
//!
//! [`Bug`] lists the bugs. In the source of a bug, "TRAPS 8" refers to item 8 in `docs/traps.md`: a
//! known mistake of other implementations, which the tests named `trap_08_...` would catch.

#![forbid(unsafe_code)]

mod catalogue;
#[doc(hidden)]
pub mod internal;
mod run;

use std::fmt;
use std::str::FromStr;

pub use catalogue::Bug;

/// The catalogue's entry for a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BugInfo {
    /// What goes wrong, in one line.
    pub what: &'static str,
    /// The module that contains the bug.
    pub module: &'static str,
    /// Where the bug was seen, or the rule that it violates.
    pub source: &'static str,
    /// The property that is expected to be violated first, as it is named in reports. It is
    /// [`FOUND_BY_TEST`] in two cases: the simulation would need too many seeds, so a test of the
    /// module finds the bug; or the bug is in code that only `jangada sim --whole` runs.
    pub breaks: &'static str,
}

/// The value of `BugInfo::breaks` for a bug that the simulation of a sandbox is not expected to
/// find.
pub const FOUND_BY_TEST: &str = "a test";

/// The error for a name that matches no bug in the museum.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("there is no bug `{0}` in the museum; docs/museum.md lists them")]
pub struct UnknownBug(pub String);

/// Returns a warning if `JANGADA_BUG` is set but this build ignores the variable. Without the
/// warning, the user would think that the simulation had failed to find the bug.
pub fn unavailable() -> Option<&'static str> {
    let is_requested = std::env::var_os("JANGADA_BUG").is_some_and(|name| !name.is_empty());
    (is_requested && !cfg!(feature = "museum")).then_some(
        "JANGADA_BUG is set, but this program has bugs only for the order `bug`: build it with \
         `cargo build --release --features museum`, or run `unset JANGADA_BUG`",
    )
}

/// Returns whether this bug is enabled outside a sandbox. Without the feature `museum`, the answer
/// is always `false`.
#[cfg(not(feature = "museum"))]
#[inline(always)]
pub const fn enabled(_: Bug) -> bool {
    false
}

#[cfg(feature = "museum")]
mod switch {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        /// The bug that is enabled for the whole thread.
        static ON: Cell<Option<Bug>> = Cell::new(from_environment());
    }

    /// Returns whether this bug is enabled. If the current sandbox run has a bug, that bug
    /// overrides the bug of the thread.
    #[inline]
    pub fn enabled(bug: Bug) -> bool {
        crate::run::OF_RUN.get().or(ON.get()) == Some(bug)
    }

    /// Enables this bug in the current thread, and disables any other.
    pub fn switch_on(bug: Bug) {
        ON.set(Some(bug));
    }

    /// Disables all bugs in the current thread.
    pub fn switch_off() {
        ON.set(None);
    }

    /// Reads the bug that `JANGADA_BUG` names. Panics on an unknown name, because a run without the
    /// bug could otherwise be mistaken for a run with it.
    fn from_environment() -> Option<Bug> {
        let name = std::env::var("JANGADA_BUG").ok()?;
        match name.parse() {
            Ok(bug) => Some(bug),
            Err(error) => panic!("JANGADA_BUG: {error}"),
        }
    }
}

#[cfg(feature = "museum")]
pub use switch::{enabled, switch_off, switch_on};

impl Bug {
    /// Returns the name that users type, such as `votes-twice` for `VotesTwice`.
    pub fn name(self) -> String {
        let mut name = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.name())
    }
}

impl FromStr for Bug {
    type Err = UnknownBug;

    fn from_str(name: &str) -> Result<Self, UnknownBug> {
        let found = Bug::ALL.iter().find(|bug| bug.name() == name);
        found.copied().ok_or_else(|| UnknownBug(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_told_apart_and_understood() {
        for bug in Bug::ALL {
            assert_eq!(bug.name().parse(), Ok(*bug));
        }
        assert_eq!(Bug::VotesTwice.to_string(), "votes-twice");
        assert_eq!("sails-twice".parse::<Bug>(), Err(UnknownBug("sails-twice".to_owned())));
    }

    #[test]
    fn what_goes_wrong_is_one_line() {
        for bug in Bug::ALL {
            let BugInfo { what, source, .. } = bug.info();
            assert!(!what.starts_with(' ') && what.ends_with('.'), "{bug}: {what}");
            assert!(what.len() <= 92 && !source.is_empty(), "{bug}: {what}");
        }
    }

    /// Programs expect the simulation of the engine to find every bug that names a property.
    #[test]
    fn bugs_of_the_whole_server_name_no_property() {
        assert!(Bug::FoundingsMerge.needs_whole_server());
        assert_eq!(Bug::FoundingsMerge.info().breaks, FOUND_BY_TEST);
        assert!(!Bug::SnapshotWithoutUploads.needs_whole_server());
    }

    #[test]
    fn lessons_cannot_switch_on_a_bug_of_the_whole_server() {
        run::replace_bug_of_run(Some(Bug::FoundingsMerge));
        assert_eq!(run::is_on(Bug::FoundingsMerge), cfg!(feature = "museum"));
    }

    #[test]
    fn a_bug_is_on_where_it_was_switched_on() {
        assert!(!enabled(Bug::VotesTwice));
        #[cfg(feature = "museum")]
        {
            switch_on(Bug::VotesTwice);
            assert!(enabled(Bug::VotesTwice) && !enabled(Bug::HalfIsAMajority));
            switch_off();
            assert!(!enabled(Bug::VotesTwice));
        }
    }
}
