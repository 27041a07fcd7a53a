//! The paths, the header and the JSON type with which a client takes, renews and releases a lock.
//!
//! A lock is a file with a time to live. The client that has taken the lock is its *holder*, and
//! the content of the file is the lock's *value*. Clients can also use a lock for an election among
//! themselves, in which the holder is the *master*.

use std::time::Duration;

use easy_ext::ext;
use jangada_files::LockToken;
use serde::{Deserialize, Serialize};

/// The prefix of the URL path of every lock.
pub const LOCKS: &str = "/v1/locks/";
/// The path that renews a lock.
pub const RENEW: &str = "/v1/lock/renew";
/// The path that releases a lock.
pub(crate) const RELEASE: &str = "/v1/lock/release";
/// The request header with the fencing token of a lock.
pub const IF_LOCK: &str = "if-lock";
/// The longest value of a lock, in bytes.
pub const MAX_VALUE_BYTES: usize = 4096;

/// A lock that is held: of an election, the master.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Holder {
    /// The name of the lock, and of its file.
    pub name: String,
    /// What the holder says about itself: the first 4 KiB of the file, as text.
    pub value: String,
    /// The fencing token, `INDEX@CLUSTER`. Every later holder has a higher index.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub token: LockToken,
    /// For how many milliseconds the lock lives after each renewal.
    pub ttl_ms: u64,
}

/// Methods of [`Holder`] that only jangada's own crates use. They are not part of the public API.
#[ext(HolderExt)]
pub impl Holder {
    /// Describes a held lock. Bytes of `value` that are not valid UTF-8 become U+FFFD.
    fn new(name: String, value: &[u8], token: LockToken, ttl: Duration) -> Self {
        let value = String::from_utf8_lossy(value).into_owned();
        Self { name, value, token, ttl_ms: ttl.as_millis() as u64 }
    }
}

/// A page of the locks that are held.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HolderPage {
    /// The locks, the oldest first.
    pub locks: Vec<Holder>,
    /// The index after which to continue, if there are more.
    pub next: Option<u64>,
}
