//! The other crates of the workspace need these items of `jangada-net`. They are not promised to
//! programs, and may change in any release.

#[cfg(feature = "tcp")]
pub use crate::hosts::host_of;
pub use crate::link_rule::LinkOutcome;
pub use crate::mutex::lock;
#[cfg(feature = "tcp")]
pub use crate::peers::{Founding, FoundingError, Levels, LogLimiter, Machines, NEWEST_LEVEL};
pub use crate::room::Room;
#[cfg(feature = "tcp")]
pub use crate::tls::{authority::is_host, https::Https};
