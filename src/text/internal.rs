//! Items of `jangada-text` for use within the jangada workspace. They are not a stable API.

pub use crate::durable::{replace_durably, sync_parent};
