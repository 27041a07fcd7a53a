//! The queries that read the store. A query changes nothing, so it does not go through the log: one
//! server answers it from its own copy, in `store/queries.rs`.
//!
//! Queries about the past use the *history*, which is each server's limited record of recent
//! changes and of earlier versions of files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::access_keys::Access;
use super::command::IdempotencyKey;
use super::listing::{Selection, Span};
use super::metadata::ContentHash;
use super::multipart::Multipart;
use super::nested;
use super::refusal::Refusal;
use super::scope::Scope;
use super::timestamp::Timestamp;

/// A query to [`FileStore::query`](crate::FileStore::query). Each variant names the variant of
/// `Answer` that it is answered with. New variants are only ever added at the end.
///
/// A field `file` refers to a file as in [`Command`](crate::Command): by its name, its uuid, or the
/// beginning of its uuid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Query {
    /// The metadata of a file; answered with `Stat`.
    Stat {
        /// The file: a name, a uuid, or the beginning of a uuid.
        file: String,
    },
    /// The files by name, page by page; answered with `List`.
    List {
        /// Lists only the names after this one. To continue, pass the previous page's last name.
        after: Option<String>,
        /// At most this many files, and at most [`MAX_PAGE`](crate::MAX_PAGE).
        limit: u64,
    },
    /// Part of a file's content; answered with `Content`. The answer is shorter than `limit` at the
    /// end of the file, and empty beyond the end.
    ///
    /// The file is identified by its uuid, so that all pages come from the same file. A client that
    /// has begun to read can continue even if the file is deleted or replaced, as long as the
    /// client reads at least once a minute.
    Read {
        /// Which file.
        uuid: Uuid,
        /// The offset of the first byte.
        offset: u64,
        /// At most this many bytes, and at most [`MAX_READ`](crate::MAX_READ).
        limit: u64,
    },
    /// The checksum of all files, and their number and size; answered with `Checksum`.
    Checksum,
    /// The changes after an index, in order and without gaps; answered with `Changes`. To follow
    /// the files, query again with the answer's `next`. Refused with [`Refusal::HistoryGone`] if
    /// changes after `after` have been forgotten.
    Changes {
        /// Only changes of entries after this log index.
        after: u64,
        /// At most this many changes, and at most [`MAX_PAGE`](crate::MAX_PAGE). However, the
        /// changes of one log entry are never split between pages.
        limit: u64,
    },
    /// The metadata of a file as it was when the entry at an index had been applied; answered with
    /// `Version`. Includes files that were deleted or replaced since, as far as the history
    /// reaches.
    StatAt {
        /// Which file. The reference is resolved as of that index.
        file: String,
        /// The log index.
        index: u64,
    },
    /// Part of a file's content as it was when the entry at an index had been applied; answered
    /// with `Content`. All pages that are read with the same index come from the same version.
    ReadAt {
        /// Which file. The reference is resolved as of that index.
        file: String,
        /// The log index.
        index: u64,
        /// The offset of the first byte.
        offset: u64,
        /// At most this many bytes, and at most [`MAX_READ`](crate::MAX_READ).
        limit: u64,
    },
    /// Part of a file's content at one revision, so that all pages come from one version; answered
    /// with `Content`. Refused if the file has another revision by now, and the history does not
    /// reach back that far.
    ReadRevision {
        /// Which file.
        uuid: Uuid,
        /// The revision.
        revision: u64,
        /// The offset of the first byte.
        offset: u64,
        /// At most this many bytes, and at most [`MAX_READ`](crate::MAX_READ).
        limit: u64,
    },
    /// The metadata of a file, and part of its content, at once; answered with `Fetched`.
    Fetch {
        /// The file: a name, a uuid, or the beginning of a uuid.
        file: String,
        /// The offset of the first byte.
        offset: u64,
        /// At most this many bytes, and at most [`MAX_READ`](crate::MAX_READ).
        limit: u64,
    },
    /// The sessions with staged uploads that no command has consumed yet; answered with `Uploads`.
    /// A staged upload is content that a client sends in chunks, ahead of the command that uses it.
    Uploads,
    /// The feature level; answered with `Level`.
    Level,
    /// Wraps a `Stat`, `StatAt`, `List` or `Fetch`, and also asks which of the files in its answer
    /// are locks; answered with `WithLocks`, or with the refusal of the wrapped query.
    WithLocks {
        /// The query.
        #[serde(deserialize_with = "nested::deserialize")]
        query: Box<Query>,
    },
    /// Waits for the client's turn to [acquire](crate::Command::Acquire) a lock; answered with
    /// `Turn`.
    ///
    /// This is a long poll. The server delays the answer until no file has the lock's name and no
    /// other client has waited longer, so releasing a lock wakes only one client. If that client
    /// does not take the lock at once, the server wakes the next client.
    Turn {
        /// The exact name of the lock.
        name: String,
        /// The client's place in the queue, from the previous answer; `None` at first.
        place: Option<u64>,
        /// How long the server may delay the answer. It waits for one second at most.
        wait: Duration,
    },
    /// A file's metadata and attributes, and the first bytes of a range of its content; answered
    /// with `Excerpt`. `Read` returns the remaining bytes.
    Get {
        /// The file: a name, a uuid, or the beginning of a uuid.
        file: String,
        /// The range of the content that the client wants.
        span: Span,
        /// At most this many bytes, and at most [`MAX_READ`](crate::MAX_READ).
        limit: u64,
    },
    /// What `StatAt` returns, and the attributes; answered with `VersionAttributes`.
    AttributesAt {
        /// Which file. The reference is resolved as of that index.
        file: String,
        /// The log index.
        index: u64,
    },
    /// Files with their attributes, and folders, page by page; answered with `Listing`.
    Browse(Selection),
    /// Checks that a [bucket](crate::Condition::Bucket) exists, and then answers the wrapped query.
    InBucket {
        /// The name of the bucket, without a `/`.
        bucket: String,
        /// The query.
        #[serde(deserialize_with = "nested::deserialize")]
        query: Box<Query>,
    },
    /// The open multipart uploads, page by page; answered with `Multiparts`.
    Multiparts {
        /// Selects the uploads by their names.
        selection: Selection,
        /// Where to continue among uploads that have the same name. The page also lists the uploads
        /// whose name equals the selection's `after`, if their ID is higher than this one.
        after_id: Option<Uuid>,
    },
    /// The parts of an upload; answered with `Parts`.
    Parts {
        /// The upload.
        upload: Multipart,
        /// Lists only the parts with a higher number than this.
        after: u32,
        /// At most this many parts.
        limit: u64,
    },
    /// The parts of the multipart upload that created a file; answered with `Layout`.
    Layout {
        /// Which file.
        uuid: Uuid,
    },
    /// The limits of the store, and how full it is; answered with `Usage`.
    Usage,
    /// Access keys; answered with `AccessKeys`.
    AccessKeys {
        /// The ID of the key to return, or `None` for all keys.
        id: Option<String>,
    },
    /// Checks that an access key [has a permission](crate::Condition::Granted) in a bucket, and
    /// then answers the wrapped query.
    Granted {
        /// The ID of the key.
        key: String,
        /// The bucket, which need not exist.
        bucket: String,
        /// The permission that the key must have in the bucket.
        access: Access,
        /// The query.
        #[serde(deserialize_with = "nested::deserialize")]
        query: Box<Query>,
    },
    /// The answer that a retry with this idempotency key would get from the store's records, or
    /// `Unanswered` if the request would be executed. Unlike a retry, this needs no space in the
    /// log.
    RecallKey(IdempotencyKey),
    /// The stored answer to a request in a session; answered with `Unanswered` if there is none.
    RecallSerial {
        /// The session.
        session: u64,
        /// The serial number of the request.
        serial: u64,
    },
    /// Like `Layout`, for the file as it was at a log index; answered with `Layout`.
    LayoutAt {
        /// Which file. The reference is resolved as of that index.
        file: String,
        /// The log index.
        index: u64,
    },
    /// The size and the settings of a bucket; answered with `Bucket`.
    Bucket {
        /// Its name, without a `/`.
        name: String,
    },
    /// The buckets that have settings, page by page; answered with `Buckets`.
    Buckets {
        /// Only names after this one.
        after: Option<String>,
    },
    /// The number and size of the files with a prefix; answered with `FolderSize`.
    FolderSize {
        /// The beginning of their names.
        prefix: String,
        /// If given, the answer also has the sizes of a page of subfolders, whose names sort after
        /// this text. Pass the empty string for the first page, and then the last answer's `next`.
        after: Option<String>,
    },
    /// The locks that are held, the oldest first, page by page; answered with `Locks`.
    Locks {
        /// Lists only the locks that were acquired after this log index.
        after: u64,
    },
    /// Like `Changes`, but also returns the author of each change, and any changes of settings in
    /// the same range; answered with `AttributedChanges`.
    AttributedChanges {
        /// Only changes of entries after this log index.
        after: u64,
        /// At most this many changes, as for `Changes`.
        limit: u64,
    },
    /// Who has made a change of a file; answered with `Author`.
    Author {
        /// Which file.
        uuid: Uuid,
        /// The log index of the change.
        index: u64,
    },
    /// The tokens of the HTTP API; answered with `Tokens`.
    Tokens {
        /// The checksum of an earlier answer. If it still matches, the answer omits the tokens.
        known: Option<u64>,
    },
    /// The files that the asked server knows to be corrupted, page by page; answered with
    /// `Corrupted`. Other servers may answer differently.
    Corrupted {
        /// The file name at which to start: at first the empty string, then the last answer's
        /// `next`.
        from: String,
    },
    /// Makes the asked server read a part of a file from its disk, and repair it if necessary;
    /// answered with `Verified`.
    Verify {
        /// The file.
        file: String,
        /// The bytes that remain to be verified. The range may end beyond the file.
        range: Range<u64>,
        /// Roughly how many bytes of the range to read, and at most 4 MiB. With 0, the server reads
        /// only the file's tail: the bytes after its last piece, which an append would extend.
        /// Whatever the limit, the query is refused if the server already knows that any byte of
        /// the range is corrupted.
        limit: u64,
    },
    /// Makes the asked server verify the older parts of a multipart upload by reading them from its
    /// disk; answered with `Verified`, or refused with `NoSuchPart` if a part is corrupted.
    ///
    /// Reading back every part would slow down all uploads, so the server skips the *recent* parts:
    /// those that have arrived since the client last paused the upload. If the server has restored
    /// the upload from a snapshot, as it does after a restart, no part counts as recent.
    VerifyParts {
        /// The upload.
        upload: Multipart,
        /// The numbers of the parts. Recent parts are not read, but the query is refused if the
        /// server already knows that one of them is corrupted.
        numbers: Vec<u32>,
        /// The current time, which determines the recent parts. Without it, all parts are read.
        now: Option<Timestamp>,
        /// The offset at which to start, in the concatenation of these parts: at first 0, then the
        /// last answer's `next`.
        from: u64,
    },
    /// The files whose last bytes are stored in one of these snapshot blocks, and are unreadable on
    /// the asked server, page by page; answered with `UnreadableTails`.
    UnreadableTails {
        /// The IDs of the blocks.
        blocks: BTreeSet<ContentHash>,
        /// The file name at which to start: at first the empty string, then the last answer's
        /// `next`.
        from: String,
    },
    /// The operators' multi-step commands, such as restores, that have not finished; answered with
    /// `Procedures`.
    Procedures,
    /// The access keys and the public access that were revoked; answered with `Revocations`.
    Revocations,
}

/// The first byte of an encoded [`Query::Turn`].
const TURN: u8 = 12;

/// Returns the `name` and the `wait` of an encoded [`Query::Turn`], or `None` for any other bytes.
pub fn awaited_turn(query: &[u8]) -> Option<(String, Duration)> {
    let (_scope, query) = Scope::of_query(query);
    if query.first() != Some(&TURN) {
        return None;
    }
    match Query::decode(query) {
        Ok(Query::Turn { name, wait, .. }) => Some((name, wait)),
        _ => None,
    }
}

/// Returns whether an encoded query asks for the tokens, which only servers may do.
pub fn reads_tokens(query: &[u8]) -> bool {
    matches!(Query::innermost(query), Some(Query::Tokens { .. }))
}

impl Query {
    /// Decodes a query, and returns the query inside any wrappers (`WithLocks`, `InBucket` and
    /// `Granted`). Returns `None` if the bytes are not a query.
    pub(super) fn innermost(query: &[u8]) -> Option<Self> {
        let mut query = Self::decode(query).ok()?;
        while let Self::WithLocks { query: inner }
        | Self::InBucket { query: inner, .. }
        | Self::Granted { query: inner, .. } = query
        {
            query = *inner;
        }
        Some(query)
    }

    /// Makes this query also ask which of the files in its answer are locks.
    pub fn with_locks(self) -> Self {
        Self::WithLocks { query: Box::new(self) }
    }

    /// Encodes the query.
    pub fn encode(&self) -> Bytes {
        postcard::to_stdvec(self).expect("invariant: a vector grows, and queries serialize").into()
    }

    pub(crate) fn decode(query: &[u8]) -> Result<Self, Refusal> {
        match postcard::take_from_bytes(query) {
            Ok((query, [])) => Ok(query),
            _ => Err(Refusal::Malformed { bytes: query.len() as u64 }),
        }
    }
}
