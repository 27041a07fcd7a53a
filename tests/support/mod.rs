//! The harness that all test programs share. Each includes it as its module `support`.

#![allow(dead_code, unused_imports, reason = "each test program uses only a part")]
#![allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "processes take real time")]

pub(crate) mod environment;
pub(crate) mod generated;
pub(crate) mod manual;
pub(crate) mod process;
pub(crate) mod raw_client;
pub(crate) mod released;
pub(crate) mod signer;
pub(crate) mod skip;
mod small_disk;
pub(crate) mod terminal;
