//! A server shows its operator how it is doing through its log, its metrics and its health checks.
//! None of them waits for the actors, so they still work when the server is stuck.

pub(crate) mod audit;
mod disk_trend;
pub(crate) mod health;
pub(crate) mod incidents;
pub(crate) mod logging;
pub(crate) mod metrics;
pub(crate) mod open_incidents;
pub(crate) mod output;
