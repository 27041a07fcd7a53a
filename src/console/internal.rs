//! Items of `jangada-console` for use within the jangada workspace. They are not a stable API, and
//! may change in any release.

#[cfg(unix)]
pub use crate::fleet::folder::ServerFolder;
#[cfg(unix)]
pub use crate::fleet::launcher::{ChildProcess, ReservedPort, init_server};
#[cfg(unix)]
pub use crate::fleet::view::server as server_status;
pub use crate::grade::{as_saved, doubts_about, grade};
#[cfg(unix)]
pub use crate::virtual_prompt::lesson;
pub use crate::virtual_session::Session;
pub use crate::virtual_session::transcript::{LineKind, Transcript};
