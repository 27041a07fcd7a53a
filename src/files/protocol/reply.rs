//! The responses that the store gives to commands and queries, and their encoding. Responses to
//! commands are kept for retries and written to snapshots, so the encoding is a stored format.

use bytes::Bytes;
use easy_ext::ext;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use uuid::Uuid;

use super::access_keys::AccessKey;
use super::attributes::{Attributes, Written};
use super::author::Attribution;
use super::bucket::Bucket;
use super::capacity::Usage;
use super::change::Change;
use super::condition::Removal;
use super::corruption::{CorruptedFile, UnreadableTail};
use super::level::FeatureLevel;
use super::limits::MIN_SHARED_BYTES;
use super::listing::{Excerpt, FolderSize, Listing};
use super::locks::LockInfo;
use super::metadata::{FileInfo, VersionInfo};
use super::multipart::{JoinedPart, Multipart, MultipartListing, PartInfo, PartListing};
use super::name::FileName;
use super::nested;
use super::recovery::{Procedure, Revocation};
use super::refusal::Refusal;
use super::tokens::BearerToken;

/// The outcome of a command or a query, encoded with postcard.
pub type Reply = Result<Answer, Refusal>;

/// The result of a successful command or query. New variants are only ever added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// A session was opened.
    SessionOpened {
        /// Its ID: the log index at which it was opened.
        session: u64,
    },
    /// The session was closed.
    SessionClosed,
    /// The chunk was staged.
    Staged {
        /// Its upload.
        upload: Uuid,
        /// How many bytes the upload has before its first gap.
        received: u64,
    },
    /// The file was created, and is visible as a whole.
    Created {
        /// Its metadata.
        file: FileInfo,
        /// The file that had the name before, and was deleted.
        replaced: Option<Uuid>,
    },
    /// The file has grown.
    Appended {
        /// Its uuid.
        uuid: Uuid,
        /// Its name.
        name: FileName,
        /// Its size now, in bytes.
        size: u64,
        /// Its revision now.
        revision: u64,
        /// Bytes added.
        added: u64,
    },
    /// The file was deleted.
    Deleted {
        /// The uuid it had.
        uuid: Uuid,
        /// The name it had.
        name: FileName,
        /// The size it had, in bytes.
        size: u64,
    },
    /// The file was renamed.
    Renamed {
        /// Its uuid.
        uuid: Uuid,
        /// The name it had.
        from: FileName,
        /// Its name now.
        name: FileName,
        /// Its revision now.
        revision: u64,
    },
    /// The upload was dropped.
    Discarded {
        /// The uuid it had.
        upload: Uuid,
        /// Bytes that were staged.
        bytes: u64,
    },
    /// The metadata of a file.
    Stat(FileInfo),
    /// A page of files, by name.
    List {
        /// The files.
        files: Vec<FileInfo>,
        /// Whether there are more after the last one.
        more: bool,
    },
    /// Part of a file's content.
    Content {
        /// The offset at which it begins.
        offset: u64,
        /// The size of the whole file, in bytes.
        size: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// The totals of the whole store.
    Checksum {
        /// A checksum of all files, which is equal on servers that have applied the same entries.
        checksum: u64,
        /// How many files there are.
        files: u64,
        /// Bytes in all files.
        bytes: u64,
    },
    /// All commands of the batch were executed.
    Batch(
        /// Their answers, in order.
        #[serde(deserialize_with = "nested::deserialize")]
        Vec<Answer>,
    ),
    /// Changes of files.
    Changes {
        /// The changes, by log index.
        changes: Vec<Change>,
        /// The index after which to continue.
        next: u64,
    },
    /// The metadata of an earlier version of a file.
    Version(VersionInfo),
    /// The metadata of a file, and part of its content.
    Fetched {
        /// Its metadata.
        file: FileInfo,
        /// The offset at which the part begins.
        offset: u64,
        /// Its bytes.
        bytes: Bytes,
    },
    /// The sessions with staged uploads that no command has consumed yet.
    Uploads(Vec<PendingUploads>),
    /// All files in the folder were renamed.
    FolderRenamed,
    /// The feature level.
    Level(FeatureLevel),
    /// The lock was created.
    Acquired {
        /// The metadata of its file.
        file: FileInfo,
        /// Its token and its time to live.
        lock: LockInfo,
        /// The file that had the name before, and was deleted.
        replaced: Option<Uuid>,
    },
    /// The lock is still held, and its time to live has begun anew.
    Renewed(LockInfo),
    /// One of the leader's housekeeping entries was applied. Such an entry either deletes expired
    /// locks, files or multipart uploads, or only reports the ages of the locks.
    Expired {
        /// How many locks, files and uploads the entry deleted.
        files: u64,
    },
    /// The answer to a query, and the locks among its files.
    WithLocks {
        /// The answer.
        #[serde(deserialize_with = "nested::deserialize")]
        answer: Box<Answer>,
        /// The locks, in the order of the files.
        locks: Vec<LockInfo>,
    },
    /// Whether it is the client's turn to acquire a lock.
    Turn {
        /// Whether the client should try to acquire the lock now. Otherwise it repeats the query.
        free: bool,
        /// The client's position in the queue, which is valid at any server: the last applied log
        /// index at the time of the client's first request.
        place: u64,
    },
    /// The command was executed.
    Done,
    /// The file was written.
    Written(Written),
    /// What has become of each of the files that were to be deleted, in order.
    Removals(Vec<Removal>),
    /// The multipart upload has begun.
    Begun(Multipart),
    /// The part was added.
    Part(PartInfo),
    /// The limits of the store, and how full it is.
    Usage(Usage),
    /// A file, and some of its bytes.
    Excerpt(Box<Excerpt>),
    /// An earlier version of a file.
    VersionAttributes {
        /// Its metadata.
        version: VersionInfo,
        /// The attributes it had.
        attributes: Box<Attributes>,
    },
    /// A page of files and folders.
    Listing(Listing),
    /// A page of multipart uploads.
    Multiparts(MultipartListing),
    /// A page of the parts of an upload.
    Parts(Box<PartListing>),
    /// The parts that a file was assembled from, in order. Empty unless it came from a multipart
    /// upload.
    Layout(Vec<JoinedPart>),
    /// Access keys, by ID.
    AccessKeys(Vec<AccessKey>),
    /// The store has no stored answer for the request that `RecallKey` or `RecallSerial` asks
    /// about.
    Unanswered,
    /// A bucket.
    Bucket(Box<Bucket>),
    /// A page of buckets.
    Buckets {
        /// The buckets, by name.
        buckets: Vec<Bucket>,
        /// Whether there are more after the last one.
        more: bool,
    },
    /// The number and size of some files.
    FolderSize(FolderSize),
    /// A page of locks.
    Locks {
        /// The file of each lock, with the first 4 KiB of its content.
        locks: Vec<Excerpt>,
        /// Whether there are more after the last one.
        more: bool,
    },
    /// Changes, and who has made them.
    AttributedChanges {
        /// The changes, oldest first.
        changes: Vec<Change>,
        /// The author of each log entry whose author is known, oldest first.
        attributions: Vec<Attribution>,
        /// The index after which to continue.
        next: u64,
    },
    /// Who has made a change, if that is known.
    Author(Option<Box<Attribution>>),
    /// The tokens of the HTTP API.
    Tokens {
        /// All tokens, both valid and revoked. Empty if the query already had the current checksum.
        tokens: Vec<BearerToken>,
        /// A checksum of the tokens, which changes whenever a token does.
        checksum: u64,
    },
    /// A page of corrupted files. One query scans a limited number of files, so a page may be empty
    /// although more pages follow.
    Corrupted {
        /// The files, by name.
        files: Vec<CorruptedFile>,
        /// The name at which to continue, or `None` if all files were scanned.
        next: Option<String>,
    },
    /// The beginning of a range of a file is intact.
    Verified {
        /// The offset at which to continue, unless the whole range is verified.
        next: Option<u64>,
    },
    /// A page of files whose last bytes cannot be read. It may be empty although more follow.
    UnreadableTails {
        /// The files, by name.
        tails: Vec<UnreadableTail>,
        /// The name at which to continue, or `None` if all files were scanned.
        next: Option<String>,
    },
    /// The operators' multi-step commands, such as restores, that have not finished, by name.
    Procedures(Vec<Procedure>),
    /// The access keys and the public access that were revoked. The store keeps only the latest
    /// revocations.
    Revocations(Vec<Revocation>),
}

/// A summary of the uploads that one session has staged, and that no command has consumed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PendingUploads {
    /// The session.
    pub session: u64,
    /// The log index of the session's last request.
    pub last_used: u64,
    /// How many uploads there are.
    pub uploads: u64,
    /// Their total size.
    pub bytes: u64,
}

impl Answer {
    /// Decodes what [`FileStore::apply`](crate::FileStore::apply) or
    /// [`FileStore::query`](crate::FileStore::query) returned.
    ///
    /// # Errors
    /// The refusal, if it was one; [`Refusal::UnknownAnswer`] for anything else.
    pub fn decode(reply: &[u8]) -> Reply {
        match postcard::take_from_bytes::<Reply>(reply) {
            // A client can have the store remember a refusal by sending a *stand-in*: a command on
            // a nonexistent file whose name encodes that refusal (see `declined.rs`). Turn the
            // store's `NoSuchFile` for such a name back into the refusal.
            Ok((reply, [])) => reply.map_err(Refusal::resolve_stand_in),
            _ => Err(Refusal::UnknownAnswer { bytes: reply.len() as u64 }),
        }
    }
}

/// The methods of [`Answer`] that are for the other crates, and not for programs.
#[ext(AnswerExt)]
pub impl Answer {
    /// Decodes a reply as [`decode`](Answer::decode) does, except that the bytes of a large
    /// `Content` answer share the buffer of `reply` instead of being copied.
    ///
    /// # Errors
    /// The refusal, if the reply is one; [`Refusal::UnknownAnswer`] if it cannot be decoded.
    fn decode_shared(reply: &Bytes) -> Reply {
        // Decode the three fields of `Content` as a tuple, which borrows the page from `reply`.
        let fields =
            reply.strip_prefix(&CONTENT).map(postcard::take_from_bytes::<(u64, u64, &[u8])>);
        match fields {
            Some(Ok(((offset, size, page), []))) if page.len() >= MIN_SHARED_BYTES => {
                Ok(Self::Content { offset, size, bytes: reply.slice_ref(page) })
            }
            _ => Self::decode(reply),
        }
    }
}

/// The first bytes of an encoded [`Answer::Content`]: the variant indexes of `Ok` and `Content`.
const CONTENT: [u8; 2] = [0, 10];

/// A size that fits most encoded answers. For example, `Created` has two uuids and a hash.
const INLINE_BYTES: usize = 128;

/// An encoded answer, in most cases without a heap allocation.
pub(crate) type EncodedReply = SmallVec<[u8; INLINE_BYTES]>;

/// Returns how many bytes a stored answer counts towards memory limits: its size plus an estimate
/// of its overhead. The result is the same on all servers.
pub(crate) fn memory_cost(reply: &[u8]) -> u64 {
    (INLINE_BYTES + reply.len()) as u64
}

/// Encodes a reply, without a heap allocation if it fits into `INLINE_BYTES`.
pub(crate) fn encode_inline(reply: &Reply) -> EncodedReply {
    let mut buffer = [0; INLINE_BYTES];
    match postcard::to_slice(reply, &mut buffer) {
        Ok(encoded) => EncodedReply::from_slice(encoded),
        Err(_) => EncodedReply::from_slice(&encode(reply)),
    }
}

/// Encodes a reply, for [`Answer::decode`].
pub fn encode(reply: &Reply) -> Bytes {
    // Estimate the size, so that the buffer need not grow while file content is copied into it. An
    // excerpt gets some extra room for the file's attributes.
    let extra_bytes = match reply {
        Ok(Answer::Content { bytes, .. } | Answer::Fetched { bytes, .. }) => bytes.len(),
        Ok(Answer::Excerpt(excerpt)) => 2 * INLINE_BYTES + excerpt.bytes.len(),
        _ => 0,
    };
    postcard::to_io(reply, Vec::with_capacity(INLINE_BYTES + extra_bytes))
        .expect("invariant: a vector grows, and answers serialize")
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_round_trip() {
        let content = Answer::Content { offset: 3, size: 9, bytes: Bytes::from_static(b"hello") };
        for reply in [Ok(content), Err(Refusal::SessionExpired { session: 7 })] {
            assert_eq!(Answer::decode(&encode(&reply)), reply);
        }
    }

    #[test]
    fn a_page_shares_the_memory_of_its_reply() {
        let bytes = Bytes::from(vec![7; MIN_SHARED_BYTES]);
        let page = Ok(Answer::Content { offset: 300, size: 1 << 40, bytes });
        let reply = encode(&page);
        let decoded = Answer::decode_shared(&reply);
        assert_eq!(decoded, page);
        let Ok(Answer::Content { bytes, .. }) = decoded else { unreachable!() };
        assert!(reply.as_ptr_range().contains(&bytes.as_ptr()));
    }

    #[test]
    fn rejects_unknown_reply_bytes() {
        let trailing = [&encode(&Ok(Answer::SessionClosed))[..], b"x"].concat();
        for bytes in [&b""[..], b"\xff\xff", &trailing] {
            let unknown = Refusal::UnknownAnswer { bytes: bytes.len() as u64 };
            assert_eq!(Answer::decode(bytes), Err(unknown));
        }
    }
}
