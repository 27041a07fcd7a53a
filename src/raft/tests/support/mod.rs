//! The tests of the protocol share two harnesses. With `node`, a test runs a single server and
//! plays everything else. With `cluster`, it runs a whole cluster and controls every message, disk
//! write and clock tick.

#![allow(dead_code, reason = "every test binary uses a part of it")]

pub(crate) mod cluster;
pub(crate) mod disk;
pub(crate) mod node;
pub(crate) mod show;
pub(crate) mod snapshot;
