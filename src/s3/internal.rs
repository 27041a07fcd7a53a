//! Items of `jangada-s3` that the other crates of the workspace need. They are not part of the
//! stable API, and may change in any release.

pub use crate::host::{Answer, Body, Direction, Host, RequestBody, Reservation};
pub use crate::refusal::Refusal;
pub use crate::response::slow_down;
pub use crate::secret::{ChosenKey, RootKey};
pub use crate::service::Service;

pub mod signer {
    pub use crate::checksum::{digest, md5};
    pub use crate::signer::{Request, encode};
    pub use crate::text::{hex, http_date, xml_date};
}

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing {
    pub use crate::fuzzing::*;
}
