//! Keeps the states of a cluster in an object store, and reads them back without a cluster.
//!
//! A *point* is a whole snapshot: a tree of chunks, most of which it shares with the point before.
//! New chunks are stored in encrypted *packs*. A *catalogue* lists the points that are kept, and
//! the packs that each needs. The catalogues of one cluster form its *series*.
//!
//! | module | what it is |
//! |---|---|
//! | `store` | the four operations of a bucket, and the settings that lead to a real one |
//! | `format` | the objects, as `src/archive/FORMAT.md` describes them |
//! | `read` | finds points, and reads their files |
//! | `write` | what a leader does, and why a deposed one can spoil nothing |
//!
//! This crate serves the servers, the command and the simulation, and promises nothing to programs.

#![forbid(unsafe_code)]

mod format;
#[doc(hidden)]
pub mod internal;
mod read;
#[cfg(test)]
mod round_trips;
mod store;
mod write;

type Result<T = (), E = jangada_client::Error> = std::result::Result<T, E>;
