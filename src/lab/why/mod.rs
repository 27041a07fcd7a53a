//! This module answers `why` questions: it finds the orders (commands such as `crash 1`) that
//! caused a symptom, and tells how the symptom came about.
//!
//! A cause is an order without which the run would have gone differently. To test an order, the run
//! is replayed without it, and the two runs are compared. All other lines stay as they were typed,
//! so `leader` means whoever leads then, and they keep their times, unless one that succeeded has
//! to wait longer now. An order that makes no difference is not named. If no single order makes
//! one, a smallest set of them is searched for. How the cause led to the symptom is found by going
//! backwards through the recorded events, with one rule for each kind of event.
//!
//! Two runs are never identical: a single message less changes every random choice after it.
//! Therefore runs are compared with some tolerance (in `jangada-why`), an order that is enough by
//! itself is named without those that only shift the timing, and an order that was undone long
//! before is not named along with those that were not (`cause.rs`).

mod cause;
pub(crate) mod explanation;
pub(crate) mod failure;
pub(crate) mod live;
pub(crate) mod trace;
mod trial;

pub use explanation::explain;
pub(crate) use explanation::explain_unless;
pub use trace::explain_trace;
