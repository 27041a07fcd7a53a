//! The other crates of the workspace need these items of `jangada-raft`. They are not part of the
//! public API, and may change in any release.

pub use crate::configuration::{ConfigurationExt, majority};
pub use crate::feature_level::NEWEST_LEVEL;
pub use crate::ids::ServerIdExt;
pub use crate::machine_name::MachineNameExt;
pub use crate::node::busy_links::NodeBusyLinksExt;
pub use crate::node::inspect::NodeInspectExt;
pub use crate::node::manual_control::NodeManualControlExt;
pub use crate::node::membership::MAX_MEMBERS;
pub use crate::node::rejoin::NodeRejoinExt;
pub use crate::persistent_state::PersistentStateExt;
pub use crate::status::RoleKindExt;
pub use crate::trace::Seconds;
