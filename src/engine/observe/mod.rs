//! What the actors report about themselves: events, traces, metrics and statuses. They all report
//! to a [`Recorder`](record::Recorder).

pub(crate) mod chronicle;
pub(crate) mod event;
pub(crate) mod metrics;
pub(crate) mod record;
pub(crate) mod status;
pub(crate) mod trace;
pub(crate) mod traffic;
