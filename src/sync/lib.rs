//! Transfers whole folders, for `jangada sync`, `put -r`, `get -r` and `cp -r`. The root folder of
//! a transfer is called the *top*. In the file store, a folder's own attributes are kept in its
//! *marker*, an empty file whose name ends in `/`.
//!
//! Each command lists its source and its destination as a `Side`, and passes both to a `Route`.
//! `plan` compares them, and `run` orders the steps, which a `LocalFolder` or a `StoredFolder`
//! executes. Every step first checks that its destination has not changed since the listing. A
//! `Reporter` receives each change, skip and failure.
//!
//! Local directories are accessed through a `FileSystem`, which the simulation replaces. Only the
//! `jangada` binary and the simulation use this crate, and its API is not stable.

#![forbid(unsafe_code)]

mod delete;
mod error;
mod exclude;
mod extract;
mod file_system;
#[doc(hidden)]
pub mod internal;
mod local;
mod plan;
mod reporter;
mod run;
mod side;
mod spelling;
mod stored;
mod synchronization;
mod walk;
mod wildcard;
