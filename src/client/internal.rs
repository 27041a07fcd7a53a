//! The other crates of the workspace need these items of `jangada-client`. They are not promised to
//! programs, and may change in any release.

pub use crate::backup::{FrameReader, FrameWriter, Names, ReadFolder, WriteFolder};
pub use crate::call::client_in;
pub use crate::connection::{Connection as HttpConnection, ResponseBody};
pub use crate::environment::{Environment, Socket};
pub use crate::error::FailureKind;

pub mod api {
    pub use crate::api::*;
}
