//! [`Property`] names each invariant that the monitor checks, and a [`Violation`] reports how one
//! was broken.

use std::any::Any;
use std::fmt;

use easy_ext::ext;

/// A property that must always hold, named as in figure 3 of the Raft paper if it appears there.
/// Sections and figures refer to that paper, and "thesis" to Ongaro's thesis.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Property {
    /// At most one server leads a term (section 5.2).
    ElectionSafety,
    /// A leader never overwrites or removes entries of its log (section 5.3).
    LeaderAppendOnly,
    /// Logs that have an entry with the same index and term are equal up to that entry (section
    /// 5.3).
    LogMatching,
    /// An entry that is committed in a term is in the logs of the leaders of all later terms
    /// (section 5.4).
    LeaderCompleteness,
    /// No two servers apply different entries at an index, and none skips one (section 5.4.3).
    StateMachineSafety,
    /// A server votes for at most one candidate per term, even across crashes (section 5.2).
    OneVoteATerm,
    /// The term of a server never decreases, nor does its commit index between restarts (figure 2).
    Monotonic,
    /// A server reports something as stored only once it is on disk, and the disk preserves it
    /// (figure 2: "updated on stable storage before responding").
    StableStorage,
    /// An acknowledged command remains on the disks of a majority forever (section 8).
    AcknowledgedIsKept,
    /// Only voters lead, and any two quorums that can make decisions intersect (section 6).
    Configuration,
    /// The committed entry at an index is the same on all servers, forever.
    CommittedIsFixed,
    /// A request of a session is executed at one index only (section 8).
    SessionsApplyOnce,
    /// A linearizable read includes everything that was committed when it began (thesis 6.4).
    FreshReads,
    /// The same entries lead to the same responses and the same state on all servers.
    StateHash,
    /// No resource exceeds its bound.
    MemoryBounds,
    /// The code's own assertions hold: no part of a server panics.
    Assertion,
    /// Only the holder of a lock makes changes that depend on it, and tokens only grow.
    Fencing,
    /// No lock expires before its time to live has passed on the fastest server's clock, nor while
    /// the client's lock guard still reports that it holds the lock.
    NeverEarly,
    /// Each step of a student's Raft, as run by `jangada exercise`, follows the rules of figure 2.
    Figure2,
}

/// A violated property, and how it was violated.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[error("{property} is violated: {text}")]
pub struct Violation {
    /// The property.
    pub property: Property,
    /// What was observed, with the servers, terms and indexes involved.
    pub text: String,
}

/// The result of checking a property.
pub(super) type Check = Result<(), Violation>;

impl Property {
    /// Returns the name of the property, which is also the name of the source file that checks it.
    pub fn name(self) -> &'static str {
        match self {
            Self::ElectionSafety => "election_safety",
            Self::LeaderAppendOnly => "leader_append_only",
            Self::LogMatching => "log_matching",
            Self::LeaderCompleteness => "leader_completeness",
            Self::StateMachineSafety => "state_machine_safety",
            Self::OneVoteATerm => "one_vote_a_term",
            Self::Monotonic => "monotonic",
            Self::StableStorage => "stable_storage",
            Self::AcknowledgedIsKept => "acknowledged_is_kept",
            Self::Configuration => "configuration",
            Self::CommittedIsFixed => "committed_is_fixed",
            Self::SessionsApplyOnce => "sessions_apply_once",
            Self::FreshReads => "fresh_reads",
            Self::StateHash => "state_hash",
            Self::MemoryBounds => "memory_bounds",
            Self::Assertion => "assertion",
            Self::Fencing => "fencing",
            Self::NeverEarly => "never_early",
            Self::Figure2 => "figure_2",
        }
    }

    /// Returns `Ok` if `condition` is true. Otherwise returns a violation of this property, with
    /// the text that `describe` produces.
    pub(super) fn holds(self, condition: bool, describe: impl FnOnce() -> String) -> Check {
        if condition { Ok(()) } else { Err(Violation { property: self, text: describe() }) }
    }
}

/// The methods of [`Property`] that are internal to the workspace, and not part of the public API.
#[ext(PropertyExt)]
pub impl Property {
    /// Every property.
    const ALL: &[Property] = &[
        Self::ElectionSafety,
        Self::LeaderAppendOnly,
        Self::LogMatching,
        Self::LeaderCompleteness,
        Self::StateMachineSafety,
        Self::OneVoteATerm,
        Self::Monotonic,
        Self::StableStorage,
        Self::AcknowledgedIsKept,
        Self::Configuration,
        Self::CommittedIsFixed,
        Self::SessionsApplyOnce,
        Self::FreshReads,
        Self::StateHash,
        Self::MemoryBounds,
        Self::Assertion,
        Self::Fencing,
        Self::NeverEarly,
        Self::Figure2,
    ];
}

/// Returns the message of a panic, or `None` if its payload is not a string. The message serves as
/// the text of a violation of [`Property::Assertion`].
pub fn panic_message(payload: &(dyn Any + Send)) -> Option<&str> {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str))
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
