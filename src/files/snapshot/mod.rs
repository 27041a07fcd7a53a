//! Writes the whole store as a sequence of chunks, and restores it from them.
//!
//! A chunk is either a *block* of records or plain content: a piece of a file or of an upload. The
//! sequence is
//!
//! 1. a block with the version of the format;
//! 2. blocks of files, by their last change (`order.rs`), each followed by the pieces of its files,
//!    in order. What is not in pieces, up to the last 64 KiB of a file, is in the block. In a file
//!    with many pieces, a block that describes the next 1024 comes before them;
//! 3. blocks of sessions, with the answers that are stored for them;
//! 4. blocks of uploads, each followed by their pieces, and by the chunks after a gap;
//! 5. blocks of clients that use idempotency keys, with the answers that are stored for them;
//! 6. blocks of locks;
//! 7. blocks of uploads in parts and their parts, each followed by the pieces of these;
//! 8. blocks of access keys;
//! 9. a block with the feature level, the limits, the totals, the checksum of the state, and that of the hashes
//!    of all pieces.
//!
//! Where a block ends is decided by the uuids in it, not by counting. A file that changes therefore
//! changes only the block that it leaves, the last one, and perhaps a piece. All other chunks are
//! the same as in the previous snapshot.
//!
//! For a chunk store that knows lists of chunks, a large store gathers the same sequence in a tree
//! (`tree.rs`). Then a snapshot does not even look at what has not changed: groups of files
//! (`layout.rs`), runs of pieces and blocks of parts (`parts.rs`) are each named by one ID.
//!
//! Blocks contain the length and the checksum of each piece, so a store whose chunk store has the
//! pieces can be [restored](Restore::skip) without reading them. Blocks do not contain the hashes
//! of pieces: each piece is hashed only when it is handed out, and only once. The list of chunks
//! has them, and the last block verifies it.
//!
//! The hash of a file with several pieces is taken from its block, and cannot be verified without
//! reading the file. A damaged block would not match its own hash, so the hash of a file can only
//! be wrong if the server that took the snapshot already had the wrong one.
//!
//! A store at the first feature level writes version 3 of the format, which has neither locks nor
//! a level. At the second, it writes version 4, which has no attributes, uploads in parts, access
//! keys or limits.
//! In versions 1 and 2 of the format, files are ordered by uuid. In version 1, blocks do not
//! describe the pieces, and all pieces are read.

mod frozen;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod layout;
mod order;
mod parts;
mod record;
mod restore;
mod sharing;
mod tree;

#[cfg(test)]
mod tests;

pub(super) use frozen::DurableBlocks;
pub use frozen::FrozenStore;
#[cfg(any(test, feature = "fuzzing"))]
pub use fuzzing::snapshot;
pub(super) use layout::Layout;
pub use record::begins_snapshot;
pub(super) use record::{Record, records, stored_bytes};
pub use restore::{Restore, RestoreError};
pub(super) use sharing::Shared;
pub(super) use tree::{ListFormat, Subtree};
