//! Items of `jangada-daemon` that the other crates of the workspace need. They are not part of the
//! stable API, and may change in any release.

#[cfg(any(test, feature = "fuzzing"))]
pub use crate::api::fuzzing::{http_body, http_path};
pub use crate::durable::{at, replace};
pub use crate::hosting::file_store_from;
pub use crate::renewal::Holdings;
pub use crate::salvage::{
    Salvaged, corruption_remedy, corruption_report, earlier_corruption, inspect_corruption,
    salvage_corrupted,
};
pub use crate::server::ServerExt;

/// Returns a warning for each setting that is valid but probably a mistake.
pub fn setting_warnings(layers: &crate::config::Layers) -> Vec<String> {
    layers.0.warnings()
}

/// Returns whether these are the settings of a standalone server.
pub fn is_standalone(config: &crate::config::Config) -> bool {
    config.standalone.is_some()
}
