//! The other crates of the workspace need these items of `jangada-raft`. They are not part of the
//! public API, and may change in any release.

pub use crate::configuration::majority;
pub use crate::feature_level::NEWEST_LEVEL;
pub use crate::ids::ServerIdExt;
pub use crate::node::membership::MAX_MEMBERS;
pub use crate::status::RoleKindExt;
pub use crate::trace::Seconds;

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::configuration::ConfigurationExt as _;
    pub use crate::ids::ServerIdExt as _;
    pub use crate::machine_name::MachineNameExt as _;
    pub use crate::node::bootstrap::NodeBootstrapExt as _;
    pub use crate::node::busy_links::NodeBusyLinksExt as _;
    pub use crate::node::inspect::NodeInspectExt as _;
    pub use crate::node::manual_control::NodeManualControlExt as _;
    pub use crate::persistent_state::PersistentStateExt as _;
    pub use crate::status::RoleKindExt as _;
}
