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
pub(super) mod prelude {
    pub(crate) use std::borrow::{Borrow, Cow};
    pub(crate) use std::cell::RefCell;
    pub(crate) use std::collections::{BTreeMap, BTreeSet};
    pub(crate) use std::convert::Infallible;
    pub(crate) use std::error::Error as StdError;
    pub(crate) use std::fmt::{self, Debug, Display};
    pub(crate) use std::hash::Hash;
    pub(crate) use std::io;
    pub(crate) use std::net::SocketAddr;
    pub(crate) use std::ops::Range;
    pub(crate) use std::panic::{RefUnwindSafe, UnwindSafe};
    pub(crate) use std::path::{Path, PathBuf};
    pub(crate) use std::pin::Pin;
    pub(crate) use std::rc::Rc;
    pub(crate) use std::str::FromStr;
    pub(crate) use std::sync::Arc;
    pub(crate) use std::time::Duration;

    pub(crate) use bytes::Bytes;
    pub(crate) use serde::de::DeserializeOwned;
    pub(crate) use serde::{Deserialize, Serialize};
    pub(crate) use uuid::Uuid;
    pub(crate) use {
        jangada_actors as actors, jangada_client as client, jangada_daemon as daemon,
        jangada_files as files, jangada_invariants as invariants, jangada_lab as lab,
        jangada_machine as machine, jangada_net as net, jangada_raft as raft,
        jangada_script as script, jangada_storage as storage, jangada_why as why,
    };

    pub(in crate::api) use crate::api::{Auto, Serde, Value};
}
