//! The archive: a continuous, incremental copy of a cluster's state in an object store, for
//! point-in-time recovery. It can be read without a cluster.
//!
//! A *restore point* is a full snapshot: a tree of chunks, most of which it shares with the
//! previous restore point. New chunks are stored in encrypted *packs*. A *catalogue* lists the
//! retained restore points and the packs that each one needs. The catalogues of one cluster form
//! its *series*.
//!
//! | module | what it is |
//! |---|---|
//! | `store` | the four operations of a bucket, and the settings that select an object store |
//! | `format` | the objects, as `src/archive/FORMAT.md` describes them |
//! | `read` | finds restore points, and reads their files |
//! | `predecessors` | finds the restore points that other clusters have left |
//! | `write` | how a leader writes the archive, and why a deposed leader cannot corrupt it |
//!
//! The servers, the command line and the simulation use this crate. It has no stable API.

#![forbid(unsafe_code)]

mod format;
#[cfg(feature = "fuzzing")]
mod fuzzing;
#[doc(hidden)]
pub mod internal;
mod predecessors;
mod read;
mod repair;
#[cfg(test)]
mod round_trips;
mod store;
mod write;

type Result<T = (), E = jangada_client::Error> = std::result::Result<T, E>;
