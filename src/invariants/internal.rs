//! Items of `jangada-invariants` for use within the jangada workspace. They are not a stable API,
//! and may change in any release.

pub use crate::blackbox::folder::{RingFile, RingFolder};
#[cfg(any(test, feature = "fuzzing"))]
pub use crate::blackbox::fuzzing::fuzz;
pub use crate::blackbox::join::{replay_facts, replay_watched};
pub use crate::blackbox::record::Payloads;
pub use crate::fact::{DiskState, EntryDigest, Fact};
pub use crate::history::lock_calls::{LockAnswer, LockCall, LockOperation, LockOutcome};
pub use crate::locks::{LockEvent, LockFact};
pub use crate::monitor::Monitor;
pub use crate::one_vote_a_term::vote_in;
pub use crate::violation::panic_message;

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::blackbox::recorder::BlackBoxExt as _;
    pub use crate::blackbox::report::ReportExt as _;
    pub use crate::history::HistoryExt as _;
    pub use crate::history::json_lines::HistoryJsonLinesExt as _;
    pub use crate::violation::PropertyExt as _;
}
