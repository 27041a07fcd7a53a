//! The other crates of the workspace need these items of `jangada-net`. They are not part of the
//! public API, and may change in any release.

pub use crate::call::RequestExt;
pub use crate::free_space::Room;
#[cfg(feature = "tcp")]
pub use crate::hosts::host_of;
pub use crate::link_rule::{LinkOutcome, LinkRuleExt};
pub use crate::mutex::lock;
pub use crate::packet::PacketExt;
#[cfg(feature = "tcp")]
pub use crate::peers::caller::{CallerExt, Origin, Proof};
#[cfg(feature = "tcp")]
pub use crate::peers::roster::{Roster, Ticket};
#[cfg(feature = "tcp")]
pub use crate::peers::{
    Founding, FoundingError, Levels, LogLimiter, Machines, NEWEST_LEVEL, PeersExt,
};
#[cfg(feature = "tcp")]
pub use crate::tls::files::TlsFilesExt;
#[cfg(feature = "tcp")]
pub use crate::tls::{TlsExt, authority::is_host, https::Https};
#[cfg(feature = "tcp")]
pub use crate::tls::{authority::AuthorityExt, succession::Partner, succession::TlsSuccessionExt};
