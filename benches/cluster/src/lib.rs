//! What the two programs share.

pub mod figures;
pub mod http;
#[path = "../../../src/console/fleet/launcher.rs"]
pub mod launcher;
pub mod usage;
