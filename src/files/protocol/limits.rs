//! The limits that bound the store's memory and the size of each request. [`ByteSize`] prints byte
//! counts for people, as in the refusals that name a limit.

use std::fmt;
use std::time::Duration;

use super::refusal::Refusal;

/// The recommended size of a chunk of a staged upload, in bytes.
pub const CHUNK_BYTES: usize = 256 * 1024;

/// The chunk size for large uploads on a fast link. Sixteen such chunks fit into a log segment with
/// their headers, whereas only fifteen chunks of 1 MiB would.
pub const LARGE_CHUNK_BYTES: usize = 1008 * 1024;

/// The most data one command may carry, in bytes.
pub const MAX_DATA: usize = 1024 * 1024;

/// The most content one [`Query::Read`](crate::Query::Read) returns, in bytes.
pub const MAX_READ: usize = 1024 * 1024;

/// The most files one [`Query::List`](crate::Query::List) returns.
pub const MAX_PAGE: usize = 500;

/// The most commands of one [`Command::Batch`](crate::Command::Batch).
pub const MAX_BATCH: usize = 64;

/// The most files that one [`Command::RenameFolder`](crate::Command::RenameFolder) renames. The
/// limit is low enough that one answer to [`Query::Changes`](crate::Query::Changes) can report all
/// of the renames, even with the longest names.
pub const MAX_FOLDER: usize = 1000;

/// The most versions that one [`Command::IfVersion`](crate::Command::IfVersion) names.
pub const MAX_VERSIONS: usize = 16;

/// How many of a client's serial numbers are remembered with their answers, counting down from the
/// highest one in its [keys](crate::IdempotencyKey).
pub const KEY_WINDOW: u64 = 128;

/// The shortest time to live of a [lock](crate::Command::Acquire). With a shorter time, a lock
/// could expire during a leader election, while its holder cannot renew it.
pub const MIN_TTL: Duration = Duration::from_secs(1);

/// The longest time to live of a [lock](crate::Command::Acquire).
pub const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The maximum number of locks.
pub const MAX_LOCKS: usize = 65_536;

/// The maximum number of clients that wait for [their turn](crate::Query::Turn) to acquire a lock,
/// at one server.
pub const MAX_WAITERS: usize = 16_384;

/// The most bytes in the names and values of a file's [metadata](crate::Attributes::metadata).
pub const MAX_METADATA: usize = 2048;

/// The most bytes in a file's type, other headers, ETag and checksum together.
pub const MAX_HEADERS: usize = 4096;

/// The most conditions of one [`Command::When`](crate::Command::When).
pub const MAX_CONDITIONS: usize = 16;

/// The maximum number of files in one [`Command::DeleteEach`](crate::Command::DeleteEach). One
/// answer to a query for changes can hold all of these deletions.
pub const MAX_DELETIONS: usize = MAX_FOLDER;

/// The most files and folders in one [`Listing`](crate::Listing).
pub const MAX_LISTING: usize = 1000;

/// The most parts of one [upload](crate::Command::BeginMultipart).
pub const MAX_PARTS: usize = 10_000;

/// The maximum number of bytes that are rehashed when the parts of a multipart upload are joined.
///
/// The hash of a part depends on its offset in the file. A part is hashed on arrival for the offset
/// that the client expects, and must be rehashed if it ends up elsewhere. If such parts exceed this
/// limit, the hash of the file is [unknown](crate::ContentHash::UNKNOWN).
pub const MAX_REHASH: u64 = 64 << 20;

/// How long a [multipart upload](crate::Command::BeginMultipart) is kept after its last part.
pub const MULTIPART_LIFETIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The maximum number of access keys.
pub const MAX_ACCESS_KEYS: usize = 1000;

/// The maximum number of locks that one entry expires. One answer to a query for changes can hold
/// all of these deletions.
pub const MAX_EXPIRED: usize = MAX_FOLDER;

/// The maximum number of lock ages in one log entry. A lock's *age* is the time since its last
/// renewal. The leader logs the ages, so that a later leader knows when the locks expire.
pub const MAX_AGES: usize = 1024;

/// The limits of the store. They must be equal on all servers, because a refusal is part of the
/// replicated history. `file_bytes`, `store_bytes` and `files` apply only until the store has a
/// [`Capacity`](crate::Capacity).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of one file or one staged upload, in bytes. Default 1 GiB.
    pub file_bytes: u64,
    /// The maximum total size of all files and staged uploads, in bytes. Default 64 GiB.
    pub store_bytes: u64,
    /// The maximum number of files. Default 1,000,000.
    pub files: usize,
    /// The maximum number of staged uploads that are not yet used or discarded, over all sessions.
    /// Default 1024.
    pub uploads: usize,
    /// The maximum number of chunks of one upload that have arrived out of order, and wait for an
    /// earlier chunk. When the missing chunk arrives, the waiting chunks are hashed all at once, so
    /// this limit bounds that work. Default 256.
    pub chunks_ahead: usize,
    /// The maximum total size of the chunks that wait for an earlier chunk, over all uploads. Every
    /// server keeps these chunks in memory until the missing chunk arrives. Default 1 GiB.
    pub ahead_bytes: u64,
    /// The share of `ahead_bytes` that one session may use, so that a client whose uploads are
    /// stuck does not block other clients. Default 256 MiB, which is as much as one upload can use.
    pub session_ahead_bytes: u64,
    /// The maximum number of sessions. Opening one more expires the least recently used session.
    /// Default 4096.
    pub sessions: usize,
    /// The maximum number of clients with [idempotency keys](crate::IdempotencyKey) whose latest
    /// answers are stored. One more client replaces the least recently used. Clients that [make
    /// only one request](crate::IdempotencyKey::ONE_SHOT) are counted separately, with the same
    /// limit. Default 16,384, some 5 MiB if each makes one request.
    pub keyed_clients: usize,
    /// The maximum number of answers that are stored for one session, because the client has not
    /// acknowledged them. Most answers are smaller than 100 bytes, and none exceeds 16 KiB per
    /// command. Default 256.
    pub unacknowledged: usize,
    /// The maximum total size of the answers stored for all sessions. Each answer counts 128 extra
    /// bytes for its memory overhead. Beyond this limit, the session with the most bytes expires,
    /// unless it is the one in use. Default 64 MiB, which is more than one session can have.
    pub answer_bytes: u64,
    /// The maximum total size of the answers stored for clients with idempotency keys, counted like
    /// `answer_bytes`. Clients that make only one request have a separate budget of the same size.
    /// Beyond this limit, the least recently used clients are forgotten. Default 32 MiB.
    pub keyed_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            file_bytes: 1 << 30,
            store_bytes: 64 << 30,
            files: 1_000_000,
            uploads: 1024,
            chunks_ahead: 256,
            ahead_bytes: 1 << 30,
            session_ahead_bytes: 256 << 20,
            sessions: 4096,
            keyed_clients: 16_384,
            unacknowledged: 256,
            answer_bytes: 64 << 20,
            keyed_bytes: 32 << 20,
        }
    }
}

/// How much of the past a store keeps beside its files, for clients that follow the changes or read
/// earlier versions. Each server may have limits of its own: applying entries does not depend on
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// The maximum number of remembered changes. The oldest are forgotten first. Default 65,536,
    /// which takes about 10 MiB.
    pub changes: usize,
    /// The maximum total size of the deleted or replaced files that are kept. The oldest are
    /// forgotten first. Default 256 MiB.
    pub bytes: u64,
    /// The maximum memory for the *tails* of the deleted or replaced files. A tail is up to 64 KiB
    /// at the end of a file, and so the whole of most files. Unless a snapshot already had it, the
    /// tail of a removed file cannot be evicted from memory. Tails also count towards `bytes`.
    /// Default 256 MiB.
    pub tail_bytes: u64,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self { changes: 65_536, bytes: 256 << 20, tail_bytes: 256 << 20 }
    }
}

/// Checks that `count` is at most `limit`. `what` names the counted items in the refusal.
pub(crate) fn check_count(what: &str, count: usize, limit: usize) -> Result<(), Refusal> {
    if count > limit {
        return Err(Refusal::TooMany { what: what.to_owned(), limit: limit as u64 });
    }
    Ok(())
}

/// Caps the number of items that a query asks for at `limit`.
pub(crate) fn bounded(wanted: u64, limit: usize) -> usize {
    usize::try_from(wanted).map_or(limit, |wanted| wanted.min(limit))
}

/// A number of bytes, shown in the largest binary unit it reaches: `5 B`, `256 KiB`, `1.5 GiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteSize(pub u64);

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, unit_bytes) = match self.0 {
            0..1024 => return write!(f, "{} B", self.0),
            bytes if bytes < 1 << 20 => ("KiB", 1 << 10),
            bytes if bytes < 1 << 30 => ("MiB", 1 << 20),
            bytes if bytes < 1 << 40 => ("GiB", 1 << 30),
            _ => ("TiB", 1_u64 << 40),
        };
        if self.0.is_multiple_of(unit_bytes) {
            write!(f, "{} {unit}", self.0 / unit_bytes)
        } else {
            write!(f, "{:.1} {unit}", self.0 as f64 / unit_bytes as f64)
        }
    }
}

/// Data of at least this many bytes is kept as a slice of the log entry that contained it. Shorter
/// data is copied, because a short slice would keep a whole entry, or a whole network frame, in
/// memory.
pub(crate) const MIN_SHARED_BYTES: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_sizes_use_binary_units() {
        let shown = [0, 5, 1023, 1024, 1536, CHUNK_BYTES as u64, 1 << 30, 3 << 29, 16 << 40]
            .map(|bytes| ByteSize(bytes).to_string());
        let expected =
            ["0 B", "5 B", "1023 B", "1 KiB", "1.5 KiB", "256 KiB", "1 GiB", "1.5 GiB", "16 TiB"];
        assert_eq!(shown, expected);
    }
}
