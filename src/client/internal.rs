//! The other crates of the workspace need these items of `jangada-client`. They are not promised to
//! programs, and may change in any release.

pub use crate::backup::{FrameReader, FrameWriter};
pub use crate::connection::Connection as HttpConnection;
pub use crate::error::FailureKind;

pub mod api {
    pub use crate::api::*;
}
