//! This module answers `why` questions. A question names a *symptom*, such as the lack of a leader.
//! The answer names the orders (commands such as `crash 1`) that caused the symptom, and tells how
//! it came about.
//!
//! A cause is an order without which the run would have gone differently. To test an order, the run
//! is replayed without it, and the two runs are compared. All other lines stay as they were typed,
//! so `leader` means whichever server leads in the replay. They also keep their times, unless an
//! earlier line, which succeeded in the original run, takes longer in the replay.
//!
//! An order that makes no difference is not named. If no single order makes a difference, the
//! search looks for a minimal set of orders that do so together. The answer also lists the chain of
//! events from the cause to the symptom. That chain is found by going backwards through the
//! recorded events, with one rule for each kind of event.
//!
//! Two runs are never identical, because one missing message changes every random choice after it.
//! Three rules keep such noise out of the answer:
//!
//! - Runs are compared with some tolerance (in `jangada-why`).
//! - If one order causes the symptom by itself, orders that only shift the timing are not named
//!   (`cause.rs`).
//! - If a cause was still in effect when the symptom began, orders that were undone long before are
//!   not named (`cause.rs`).

mod cause;
pub(crate) mod explanation;
pub(crate) mod failure;
pub(crate) mod live;
pub(crate) mod trace;
mod trial;

pub use explanation::explain;
pub(crate) use explanation::explain_unless;
pub use trace::explain_trace;
