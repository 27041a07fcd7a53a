//! The data structures that hold the state of the store.
//!
//! The replicated tables are the [`catalogue`] of files, staged [`upload`]s, [`multiparts`],
//! [`locks`], [`access_keys`], the settings of [`buckets`], and the stored responses in [`session`]
//! and [`idempotency`]. Each keeps its own checksum up to date. The [`history`], [`active_reads`]
//! and [`layout`] may differ between servers, so no command depends on them. What a command does to
//! the tables is decided in `store/`.

pub(crate) mod access_keys;
pub(crate) mod active_reads;
pub(crate) mod attributes;
pub(crate) mod bucket_sizes;
pub(crate) mod buckets;
pub(crate) mod catalogue;
mod content_index;
pub(crate) mod duplicates;
pub(crate) mod file;
pub(crate) mod history;
pub(crate) mod idempotency;
pub(crate) mod layout;
pub(crate) mod locks;
pub(crate) mod multiparts;
mod name_sums;
pub(crate) mod procedures;
pub(crate) mod revocations;
pub mod session;
pub(crate) mod shards;
pub(crate) mod stamp;
pub(crate) mod tokens;
pub(crate) mod undo_log;
pub(crate) mod upload;
pub(crate) mod versions;
