//! The simulated users of the file store. Each user is an activity that makes calls through one
//! interface, such as HTTP or S3. All users share the same few file [names].
//!
//! A user checks every call against the *history*, the sequence of states that the committed log
//! has produced.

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
