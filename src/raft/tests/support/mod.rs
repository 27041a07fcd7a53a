//! Support for the tests of the protocol: a single server, for which the test plays everything else
//! (`node`), and a whole cluster, of which the test controls every message, disk write and clock
//! tick (`cluster`).

#![allow(dead_code, reason = "every test binary uses a part of it")]

pub(crate) mod cluster;
pub(crate) mod disk;
pub(crate) mod node;
pub(crate) mod show;
pub(crate) mod snapshot;
