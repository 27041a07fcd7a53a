//! The two benchmark programs of this package share these modules: to launch servers, send them
//! HTTP requests, read their use of CPU and memory, and format the results.

pub mod figures;
pub mod http;
#[path = "../../../src/console/fleet/launcher.rs"]
pub mod launcher;
pub mod usage;
