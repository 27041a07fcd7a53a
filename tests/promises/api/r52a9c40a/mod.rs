//! What commit 52a9c40a promises beyond 87e592b3, with a file for each crate: new paths, items,
//! fields, variants and traits. The traits named `...Ext` are left out, because their documentation
//! says that they are not for programs.
#![allow(unused_imports, reason = "to import a name is to check that it exists")]

mod actors;
mod files;
mod host;
mod machine;
mod museum;
#[cfg(feature = "sqlite")]
mod node_sqlite;
mod storage;
mod text;

use super::cfe76432::prelude;
