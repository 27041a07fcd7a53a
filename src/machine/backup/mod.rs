//! Backups of a custom state machine are made by exporting its state, and restored by importing
//! that state into a running cluster.
//!
//! An export consists of a [description](description::Description), which has the state machine's
//! name, version and serde schemas, and a snapshot of the state without the client sessions.
//!
//! An import passes through the log, and changes nothing before its last entry:
//!
//! 1. Every member examines the description, and may refuse it.
//! 2. The snapshot is logged in parts. Each server keeps them in a temporary file, and builds a
//!    second state machine from them, the candidate. If the backup is of an earlier version, the
//!    candidate is migrated.
//! 3. Every member is asked whether it has built its candidate. A server that cannot decode the
//!    backup reports that only in its answer to this query. The log entries of the import have the
//!    same outcome whether or not a server can decode it, so the servers cannot diverge.
//! 4. A final entry replaces the state machine's state with the candidate's. The sessions are kept.
//!
//! The parts are in every snapshot that is taken meanwhile, so a server that restarts or falls
//! behind builds its candidate again.
//!
//! | file | contents |
//! |---|---|
//! | `description.rs` | a backup's metadata, and whether a binary can read it |
//! | `../wire/backup.rs` | the log entries and the queries of exports and imports |
//! | `portable.rs` | wraps a state machine on its thread, and handles those entries and queries |
//! | `staging.rs` | an import that is in progress, and its part of a snapshot |
//! | `spool.rs` | the temporary file that holds the parts |
//! | `export.rs`, `import.rs` | the sending side, which drives an export or an import |

pub(crate) mod description;
mod export;
mod import;
mod portable;
mod spool;
mod staging;
#[cfg(test)]
mod tests;

pub use export::Export;
pub use import::{ImportError, abandon_stalled_imports, import};
pub(crate) use portable::{Portable, Replaceable};
