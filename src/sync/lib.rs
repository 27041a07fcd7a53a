//! Transfers whole folders, for `jangada sync`, `put -r`, `get -r` and `cp -r`. The folder that the
//! user has named is called the *top*. In the cluster, a folder's own attributes are kept in its
//! *marker*, an empty file whose name ends in `/`.
//!
//! Each command reads its source and its destination into a `Side`, and hands both to `transfer`.
//! `plan` compares them, and `run` orders the steps, which a `LocalFolder` or a `StoredFolder`
//! carries out. Every step first checks that the destination still has what the plan has seen
//! there. A `Reporter` is told of all that is done, skipped or has failed.
//!
//! Local folders are reached through a `FileSystem`, which the simulation replaces. This crate
//! serves the command and the simulation, and promises nothing to programs.

#![forbid(unsafe_code)]

mod attributes;
mod delete;
mod error;
mod exclude;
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
