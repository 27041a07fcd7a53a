//! What commit cfe76432 promises beyond a9fd7c1e, with a file for each crate. (`jangada-s3` has no
//! documented items.)
//!
//! `names!` lists every item with all of its paths, because the paths of the crates are new. The
//! other lists have only what the first release lacks: new items, fields, variants and traits, and
//! futures that have become `Send`.
#![allow(unused_imports, reason = "to import a name is to check that it exists")]
#![allow(clippy::extra_unused_lifetimes, reason = "the check for `Send` leaves the result out")]

mod actors;
mod client;
mod console;
mod daemon;
mod files;
mod invariants;
mod lab;
mod log;
mod machine;
mod museum;
mod net;
mod node;
mod raft;
mod script;
mod storage;
mod text;
mod web;
mod why;

/// The short names that the lists use.
mod prelude {
    pub(super) use std::borrow::{Borrow, Cow};
    pub(super) use std::cell::RefCell;
    pub(super) use std::collections::{BTreeMap, BTreeSet};
    pub(super) use std::convert::Infallible;
    pub(super) use std::error::Error as StdError;
    pub(super) use std::fmt::{self, Debug, Display};
    pub(super) use std::hash::Hash;
    pub(super) use std::io;
    pub(super) use std::net::SocketAddr;
    pub(super) use std::ops::Range;
    pub(super) use std::panic::{RefUnwindSafe, UnwindSafe};
    pub(super) use std::path::{Path, PathBuf};
    pub(super) use std::pin::Pin;
    pub(super) use std::rc::Rc;
    pub(super) use std::str::FromStr;
    pub(super) use std::sync::Arc;
    pub(super) use std::time::Duration;

    pub(super) use bytes::Bytes;
    pub(super) use serde::de::DeserializeOwned;
    pub(super) use serde::{Deserialize, Serialize};
    pub(super) use uuid::Uuid;
    pub(super) use {
        jangada_actors as actors, jangada_client as client, jangada_daemon as daemon,
        jangada_files as files, jangada_invariants as invariants, jangada_lab as lab,
        jangada_machine as machine, jangada_net as net, jangada_raft as raft,
        jangada_script as script, jangada_storage as storage, jangada_why as why,
    };

    pub(super) use crate::api::{Auto, Serde, Value};
}
