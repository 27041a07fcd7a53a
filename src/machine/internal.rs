//! The other crates of the workspace need these items of `jangada-machine`. They are not part of
//! the public API, and may change in any release.

pub use crate::backup::{Export, ImportError, abandon_stalled_imports, import};
pub use crate::blueprint::Blueprint;
pub use crate::client::SessionClient;
pub use crate::describe::entry as describe_entry;
pub use crate::disk::convert::{from_backup, to_backup};
pub use crate::instance::check_version;
pub use crate::machine::context::active_edition;
pub use crate::machine::controls::Controls;
pub use crate::machine::disk::Records;
pub use crate::machine::factory::{Arguments, MachineFactory};
pub use crate::machine::shapes::{Shapes, check_encoding};
pub use crate::shape::{Collector, Examples, Shape};
pub use crate::skips::Skip;
pub use crate::unopened::Unopened;

pub mod specimen {
    pub use crate::machine::any::Stored;
    pub use crate::specimen::*;
}

pub mod wire {
    pub use crate::wire::*;
}
