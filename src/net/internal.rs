//! The other crates of the workspace need these items of `jangada-net`. They are not part of the
//! public API, and may change in any release.

pub use crate::free_space::FreeSpace;
#[cfg(feature = "tcp")]
pub use crate::hosts::host_of;
pub use crate::link_rule::LinkOutcome;
pub use crate::mutex::lock;
#[cfg(feature = "tcp")]
pub use crate::peers::caller::{Origin, Proof};
#[cfg(feature = "tcp")]
pub use crate::peers::report::{Report, ReportError};
#[cfg(feature = "tcp")]
pub use crate::peers::roster::{Roster, Ticket};
#[cfg(feature = "tcp")]
pub use crate::peers::{
    Bootstrap, CharterError, Levels, LogLimiter, Machines, NEWEST_LEVEL, PeersExt,
};
#[cfg(feature = "tcp")]
pub use crate::tls::authority::is_host;
#[cfg(feature = "tcp")]
pub use crate::tls::https::Https;
#[cfg(feature = "tcp")]
pub use crate::tls::succession::Partner;

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::call::RequestExt as _;
    pub use crate::link_rule::LinkRuleExt as _;
    pub use crate::packet::PacketExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::peers::PeersExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::peers::caller::CallerExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::tls::TlsExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::tls::authority::AuthorityExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::tls::files::TlsFilesExt as _;
    #[cfg(feature = "tcp")]
    pub use crate::tls::succession::TlsSuccessionExt as _;
}
