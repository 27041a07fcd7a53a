//! The simulated users of the file store. Each is an activity that makes calls through one
//! interface, on the [names] that all of them share, and accounts for every call in the history.

pub(crate) mod expiry;
pub(crate) mod http;
pub(crate) mod locks;
pub(crate) mod names;
pub(crate) mod native;
pub(crate) mod quotas;
pub(crate) mod s3;
pub(crate) mod tenant;
pub(crate) mod watch;

pub(crate) use self::http::{delete_everything, read_everything};
