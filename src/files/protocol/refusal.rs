//! The reasons for which the store refuses a command or a query, each with its message for people.
//! A refusal is an ordinary response, and leaves the files unchanged.
//!
//! Scenarios match these messages with `expect refused because`. Once a message is released, its
//! text may therefore be extended at the end, but not changed.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use super::level::FeatureLevel;
use super::limits::{ByteSize, MAX_TTL, MIN_TTL};
use super::locks::LockToken;
use super::metadata::ContentHash;
use super::name::{FileName, NameError, printable};
use super::nested;

/// The reason why a request was refused and changed nothing. A refusal is deterministic like any
/// other response: it depends only on the store and the request, so it is the same on all servers.
/// New variants are only ever added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The request is not a command or query that this version knows.
    #[error("these {bytes} bytes are not a request to the file store; is the client newer?")]
    Malformed {
        /// How many bytes were received.
        bytes: u64,
    },
    /// The reply is not an answer that this version knows. Whether the request was executed is
    /// unknown.
    #[error(
        "these {bytes} bytes are not an answer of the file store; does the server run another \
         state machine, or is it newer?"
    )]
    UnknownAnswer {
        /// How many bytes were received.
        bytes: u64,
    },
    /// The session was closed, or was evicted to make room for other sessions.
    #[error("session {session} has expired: open a new one and check what was applied before")]
    SessionExpired {
        /// Its ID.
        session: u64,
    },
    /// The client has already acknowledged the answer to this request.
    #[error("request {serial} was already acknowledged: all below {acknowledged} were")]
    AlreadyAcknowledged {
        /// Its serial number.
        serial: u64,
        /// All serial numbers below this one are acknowledged.
        acknowledged: u64,
    },
    /// Too many answers are stored for this session.
    #[error(
        "{limit} answers of this session are unacknowledged, which is the limit: acknowledge some"
    )]
    TooManyUnacknowledged {
        /// The maximum number of stored answers.
        limit: u64,
    },
    /// The text is not a [`FileName`].
    #[error("`{}` is not a file name: {reason}", printable(name))]
    BadName {
        /// The text.
        name: String,
        /// The rule it breaks.
        reason: NameError,
    },
    /// No file has this name or uuid, or a uuid with this prefix.
    #[error(
        "no file named `{}`, nor with this uuid; `list` shows the current files",
        printable(file)
    )]
    NoSuchFile {
        /// The reference that was given.
        file: String,
    },
    /// Several uuids begin with these digits.
    #[error(
        "`{}` begins several uuids: {}; give more digits",
        printable(prefix),
        listed(candidates, *more)
    )]
    Ambiguous {
        /// The digits.
        prefix: String,
        /// The first few files that match, by uuid.
        candidates: Vec<(Uuid, FileName)>,
        /// Whether there are more.
        more: bool,
    },
    /// The file was deleted or replaced.
    #[error("file {uuid} is gone: deleted or replaced")]
    Gone {
        /// The uuid it had.
        uuid: Uuid,
    },
    /// The name is taken.
    #[error("a file named `{name}` exists ({uuid}): choose another name, replace or delete it")]
    NameExists {
        /// The name.
        name: FileName,
        /// The file that has it.
        uuid: Uuid,
    },
    /// The uuid of a new file is taken.
    #[error("uuid {uuid} belongs to `{name}`: generate another one")]
    UuidExists {
        /// The uuid.
        uuid: Uuid,
        /// The file that has it.
        name: FileName,
    },
    /// The content does not have the announced size.
    #[error("expected {size} bytes, received {received}")]
    SizeMismatch {
        /// Bytes announced.
        size: u64,
        /// Bytes received.
        received: u64,
    },
    /// This session has no such upload.
    #[error("no upload {upload} in this session: stage its chunks (again), then use it")]
    NoSuchUpload {
        /// Its uuid.
        upload: Uuid,
    },
    /// Chunks of the upload are missing.
    #[error("upload {upload} of {size} bytes is incomplete: the chunk at {received} is missing")]
    UploadIncomplete {
        /// Its uuid.
        upload: Uuid,
        /// Bytes received without a gap.
        received: u64,
        /// Bytes announced.
        size: u64,
    },
    /// The chunk overlaps another one.
    #[error("the chunk at {offset} of upload {upload} overlaps one staged before")]
    Overlap {
        /// The upload.
        upload: Uuid,
        /// The offset of the chunk.
        offset: u64,
    },
    /// Too much out-of-order data is waiting for an earlier chunk: too many chunks of this upload,
    /// or too many bytes in its session or in all uploads.
    #[error("upload {upload} is too far ahead: the chunk at {received} must come first")]
    TooFarAhead {
        /// The upload.
        upload: Uuid,
        /// Bytes received without a gap.
        received: u64,
    },
    /// The file would exceed the maximum size.
    #[error(
        "`{file}` would have {size} bytes; the limit of a file is {limit} ({})",
        ByteSize(*limit)
    )]
    FileTooLarge {
        /// Its name.
        file: String,
        /// The size it would have, in bytes.
        size: u64,
        /// The maximum size of a file.
        limit: u64,
    },
    /// The data of one command is larger than allowed.
    #[error(
        "{bytes} bytes in one command; the limit is {limit} ({}): send chunks",
        ByteSize(*limit)
    )]
    DataTooLarge {
        /// How many bytes were received.
        bytes: u64,
        /// The maximum for one command.
        limit: u64,
    },
    /// The store would exceed its maximum size.
    #[error(
        "the store has no space for {} more, its limit is {}: delete files",
        ByteSize(*bytes),
        ByteSize(*limit)
    )]
    StoreFull {
        /// Bytes to be added.
        bytes: u64,
        /// The maximum size of the store, including staged uploads.
        limit: u64,
    },
    /// There are too many files.
    #[error("the store has {limit} files, which is the limit: delete some")]
    TooManyFiles {
        /// The maximum number of files.
        limit: u64,
    },
    /// There are too many uploads.
    #[error("{limit} uploads are open, which is the limit: finish or discard some")]
    TooManyUploads {
        /// The maximum number of uploads, over all sessions.
        limit: u64,
    },
    /// The file does not have the revision that the client expects.
    #[error("{}", revision_changed(file, *expected, *found))]
    RevisionChanged {
        /// The reference that was given.
        file: String,
        /// The expected revision; 0 if it should not exist.
        expected: u64,
        /// The revision it has; 0 if it does not exist.
        found: u64,
    },
    /// A command of a batch was refused, so none was executed.
    #[error("nothing was done, because command {place} of the batch was refused: {reason}")]
    InBatch {
        /// The position of the command, counted from 1.
        place: u64,
        /// Why it was refused.
        #[serde(deserialize_with = "nested::deserialize")]
        reason: Box<Refusal>,
    },
    /// A batch contains a command that is not allowed there: another batch, a folder rename, an
    /// upload chunk, or any other command that does not change a single file.
    #[error(
        "a batch can hold no batch, no rename of a folder and no chunk of an upload: send that on \
         its own"
    )]
    NestedBatch,
    /// The batch has too many commands.
    #[error("{commands} commands in one batch; the limit is {limit}: send several")]
    BatchTooLong {
        /// How many it has.
        commands: u64,
        /// The maximum number of commands.
        limit: u64,
    },
    /// The query concerns something before the beginning of this server's history.
    #[error(
        "the history before entry {first} is no longer available here: ask from index {first} on"
    )]
    HistoryGone {
        /// The first index that can be queried.
        first: u64,
    },
    /// The query concerns an index that this server has not applied yet.
    #[error("entry {index} is not applied yet, the last one was {applied}: ask again later")]
    NotYet {
        /// The index that was queried.
        index: u64,
        /// The index of the last entry that was applied.
        applied: u64,
    },
    /// The file is not one of the versions that the condition requires, or is one that it excludes.
    #[error("{}", other_version(file, *found))]
    OtherVersion {
        /// The reference that was given.
        file: String,
        /// Its uuid and revision, if it exists.
        found: Option<(Uuid, u64)>,
    },
    /// A condition lists too many versions.
    #[error(
        "{count} versions in one condition; the limit is {limit}: list fewer file versions (ETags) \
         in If-Match or If-None-Match"
    )]
    TooManyVersions {
        /// How many it lists.
        count: u64,
        /// The maximum number of versions.
        limit: u64,
    },
    /// The idempotency key was used before for a different request.
    #[error("this key was used for a different request: generate a new key for each request")]
    KeyReused {
        /// The serial number of the key.
        serial: u64,
    },
    /// The serial number of the idempotency key is so far below the client's highest serial number
    /// that the store has forgotten the answer.
    #[error(
        "the outcome of request {serial} of this client is forgotten, as of all below {first}: \
         check whether it was applied"
    )]
    KeyForgotten {
        /// The serial number of the key.
        serial: u64,
        /// The lowest serial number that is remembered.
        first: u64,
    },
    /// Content cannot be read from the disk of the server that was asked. Only releases up to 0.1.2
    /// use this in place of [`Corrupted`](Self::Corrupted).
    #[error("chunk {chunk} of the content is lost on this server's disk: ask another server")]
    ContentLost {
        /// The hash of the chunk.
        chunk: ContentHash,
    },
    /// The folder has too many files to be renamed.
    #[error(
        "`{}/` has more than {limit} files, and no more can be renamed at once: rename the files \
         or folders in it one by one",
        printable(folder)
    )]
    FolderTooLarge {
        /// The folder.
        folder: String,
        /// The maximum number of files.
        limit: u64,
    },
    /// The cluster's feature level is too low for this request.
    #[error(
        "this needs feature level {needed}, and the cluster is at level {level}: upgrade all \
         servers, then run `jangada upgrade --raise`"
    )]
    NeedsLevel {
        /// The level that introduces the feature.
        needed: FeatureLevel,
        /// The level of the cluster.
        level: FeatureLevel,
    },
    /// The requested feature level is known only to a later release than this server's.
    #[error("this server knows feature levels up to {newest}, not {level}: upgrade it first")]
    UnknownLevel {
        /// The level that was asked for.
        level: FeatureLevel,
        /// The highest level that the server knows.
        newest: FeatureLevel,
    },
    /// No lock is held with this token.
    #[error(
        "lock {token} is not held: it has expired, was released, deleted or renamed, or is of \
         another cluster; stop the work that it guards, and acquire it again"
    )]
    LockLost {
        /// The token.
        token: LockToken,
    },
    /// The time to live is too short or too long.
    #[error(
        "a time to live of {} s is not possible: choose one from {} s to {} h",
        ttl.as_secs_f64(),
        MIN_TTL.as_secs(),
        MAX_TTL.as_secs() / 3600
    )]
    BadTtl {
        /// The time that was asked for.
        ttl: Duration,
    },
    /// There are too many files with a time to live.
    #[error("{limit} files have a time to live, which is the limit: release some")]
    TooManyLocks {
        /// The maximum number of such files.
        limit: u64,
    },
    /// A batch acquires more than one lock.
    #[error("a batch can acquire only one lock: send this one on its own")]
    SecondLockInBatch,
    /// Too many clients wait for locks at the server that was asked.
    #[error("{limit} clients wait for locks at this server, which is the limit: try again later")]
    TooManyWaiters {
        /// The maximum number of waiting clients.
        limit: u64,
    },
    /// The file has failed a [test](crate::Test).
    #[error("`{}` is not as the condition requires: see what changed", printable(file))]
    ConditionFailed {
        /// Its name.
        file: String,
    },
    /// The file does not have the size that the client expects.
    #[error("`{}` has {found} bytes, not {expected}: see what changed", printable(file))]
    WrongSize {
        /// Its name.
        file: String,
        /// The expected size, in bytes.
        expected: u64,
        /// The size it has.
        found: u64,
    },
    /// The bucket does not exist: no file name begins with the bucket's name and a `/`.
    #[error("there is no bucket `{}`: create it first", printable(bucket))]
    NoSuchBucket {
        /// Its name.
        bucket: String,
    },
    /// The bucket has files other than its own marker file, `NAME/`.
    #[error("the bucket `{}` is not empty: delete its files and folders first", printable(bucket))]
    BucketNotEmpty {
        /// Its name.
        bucket: String,
    },
    /// No multipart upload has this ID and this name.
    #[error("no upload {id} for this name: it was completed or aborted, or has expired")]
    NoSuchMultipart {
        /// Its ID.
        id: Uuid,
    },
    /// There is no part with this number, or the part's ETag is not the expected one.
    #[error("part {number} is missing, or is another one than expected")]
    NoSuchPart {
        /// Its number.
        number: u32,
    },
    /// The list of parts to join is empty, or its part numbers are not strictly ascending.
    #[error("name at least one part, and each once, in ascending order")]
    PartsOutOfOrder,
    /// A part other than the last is below the minimum size that the command to complete the upload
    /// specifies.
    #[error("part {number} has {size} bytes; all but the last need {}", ByteSize(*least))]
    PartTooSmall {
        /// Its number.
        number: u32,
        /// Its size, in bytes.
        size: u64,
        /// The minimum.
        least: u64,
    },
    /// The range is not within the file.
    #[error("the range is not within the {size} bytes of the file")]
    BadRange {
        /// The size of the file, in bytes.
        size: u64,
    },
    /// The user's metadata is too large.
    #[error("the names and values of the metadata have {bytes} bytes; the limit is {limit}")]
    MetadataTooLarge {
        /// How many bytes it has.
        bytes: u64,
        /// The maximum.
        limit: u64,
    },
    /// An attribute, a part label, a field of an access key or a limit has an invalid value.
    #[error("{reason}")]
    BadValue {
        /// Says which value is invalid, and why. Servers store and compare this text, so a later
        /// release must not reword it.
        reason: String,
    },
    /// There would be too many of something.
    #[error("too many {what}: the limit is {limit}")]
    TooMany {
        /// What there would be too many of. Servers store and compare this text, so a later release
        /// must not reword it.
        what: String,
        /// The maximum number.
        limit: u64,
    },
    /// The ID of a new access key is taken.
    #[error("the access key {id} exists: choose another ID")]
    AccessKeyExists {
        /// The ID.
        id: String,
    },
    /// No access key has this ID.
    #[error("there is no access key `{}`", printable(id))]
    NoSuchAccessKey {
        /// The ID.
        id: String,
    },
    /// The access key lacks the required permission.
    #[error("the access key may not do this in the bucket `{}`", printable(bucket))]
    NotGranted {
        /// The bucket.
        bucket: String,
    },
    /// The server that received the client's request rejected it before sending a command, and
    /// recorded the rejection in the store, so that a retry gets the same response.
    #[error("{detail}")]
    Declined {
        /// The code of the error, in the protocol of that client.
        code: String,
        /// The error message that the client received.
        detail: String,
    },
    /// The bucket would exceed its quota.
    #[error(
        "the bucket `{}` has no space for {} more, since it uses {} of its quota of {}: delete \
         files or unfinished uploads, or raise the quota",
        printable(bucket), ByteSize(*bytes), ByteSize(*used), ByteSize(*quota)
    )]
    QuotaExceeded {
        /// Its name.
        bucket: String,
        /// Bytes to be added.
        bytes: u64,
        /// Bytes that the bucket already uses.
        used: u64,
        /// The bucket's quota, in bytes.
        quota: u64,
    },
    /// The asked server cannot read the content of a file, and has found no intact copy of it.
    #[error(
        "`{}` is corrupted on the server's disk, and the server has found no intact copy yet. \
         Upload the file again, or restore it from a backup or a restore point; `jangada doctor` \
         says if a repair is still pending",
        printable(name.as_str())
    )]
    Corrupted {
        /// The name of the file.
        name: FileName,
    },
}

impl Refusal {
    /// Returns whether this refusal is permanent, so that every retry with the same [idempotency
    /// key](crate::IdempotencyKey) gets it too. Otherwise the attempt failed only because of its
    /// session or its upload, and the change can be retried with the same key.
    pub fn is_final(&self) -> bool {
        let is_transient = matches!(
            self,
            Self::SessionExpired { .. }
                | Self::AlreadyAcknowledged { .. }
                | Self::TooManyUnacknowledged { .. }
                | Self::TooManyUploads { .. }
                | Self::TooFarAhead { .. }
                | Self::UnknownAnswer { .. }
        );
        !is_transient && !self.lacks_upload()
    }

    /// Returns whether the only reason is that an upload is missing or incomplete: the same request
    /// may succeed when it is staged again.
    pub(crate) fn lacks_upload(&self) -> bool {
        match self {
            Self::NoSuchUpload { .. } | Self::UploadIncomplete { .. } => true,
            Self::InBatch { reason, .. } => reason.lacks_upload(),
            _ => false,
        }
    }
}

/// Formats the message of `Refusal::OtherVersion`.
fn other_version(file: &str, found: Option<(Uuid, u64)>) -> String {
    let file = printable(file.strip_prefix('/').unwrap_or(file));
    match found {
        Some((uuid, revision)) => {
            format!("`{file}` is {uuid} at revision {revision}, which the condition excludes")
        }
        None => format!("`{file}` does not exist, but the condition requires it"),
    }
}

/// Formats the message of `Refusal::RevisionChanged`. Revision 0 stands for a missing file.
fn revision_changed(file: &str, expected: u64, found: u64) -> String {
    let file = printable(file);
    match (expected, found) {
        (0, _) => format!(
            "`{file}` exists, at revision {found}, but the condition requires that it does not"
        ),
        (_, 0) => {
            format!("`{file}` does not exist, but the condition requires revision {expected}")
        }
        _ => format!("`{file}` is at revision {found}, not {expected}: see what changed"),
    }
}

/// Formats the candidates of `Refusal::Ambiguous`, followed by an ellipsis if there are `more`.
fn listed(candidates: &[(Uuid, FileName)], more: bool) -> String {
    let shown: Vec<_> = candidates.iter().map(|(uuid, name)| format!("{uuid} `{name}`")).collect();
    shown.join(", ") + if more { ", …" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_the_file_and_the_limit() {
        let name = || FileName::new("notes.txt").unwrap();
        let limit = 1 << 30;
        let cases = [
            (
                Refusal::NoSuchFile { file: "notes\n".into() },
                "no file named `notes\\n`, nor with this uuid; `list` shows the current files",
            ),
            (
                Refusal::BadName { name: "/x".into(), reason: NameError::Absolute },
                "`/x` is not a file name: it starts with `/`; names are relative",
            ),
            (
                Refusal::FileTooLarge { file: "notes.txt".into(), size: limit + 1, limit },
                "`notes.txt` would have 1073741825 bytes; \
                 the limit of a file is 1073741824 (1 GiB)",
            ),
            (
                Refusal::Ambiguous {
                    prefix: "0000".into(),
                    candidates: vec![(Uuid::nil(), name())],
                    more: true,
                },
                "`0000` begins several uuids: \
                 00000000-0000-0000-0000-000000000000 `notes.txt`, …; give more digits",
            ),
            (
                Refusal::RevisionChanged { file: "a".into(), expected: 3, found: 4 },
                "`a` is at revision 4, not 3: see what changed",
            ),
            (
                Refusal::RevisionChanged { file: "a".into(), expected: 3, found: 0 },
                "`a` does not exist, but the condition requires revision 3",
            ),
            (
                Refusal::InBatch {
                    place: 2,
                    reason: Box::new(Refusal::RevisionChanged {
                        file: "a".into(),
                        expected: 0,
                        found: 4,
                    }),
                },
                "nothing was done, because command 2 of the batch was refused: `a` exists, at \
                 revision 4, but the condition requires that it does not",
            ),
        ];
        for (refusal, message) in cases {
            assert_eq!(refusal.to_string(), message);
        }
    }
}
