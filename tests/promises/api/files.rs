//! `jangada::files` of release 0.1.0. Never edit this file to make it compile.

use std::borrow::{Borrow, Cow};
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use jangada::files::{
    Answer, BatchPart, ByteSize, CHUNK_BYTES, Change, ChangeKind, ChunkStore, Command, ContentHash,
    FileInfo, FileName, FileStore, FrozenStore, HistoryLimits, IdempotencyKey, KEY_WINDOW, Limits,
    MAX_BATCH, MAX_DATA, MAX_FOLDER, MAX_PAGE, MAX_READ, MAX_VERSIONS, NameError, PendingUploads,
    Query, Refusal, Reply, Request, Restore, RestoreError, VersionInfo, close_session,
    escape_control, makes_room, open_session,
};
use jangada::{actors, http};
use uuid::Uuid;

use super::{Local, Serde, Value};

constants! {
    CHUNK_BYTES: usize;
    FileName::MAX_BYTES: usize;
    IdempotencyKey::ONE_SHOT: u64;
    KEY_WINDOW: u64;
    MAX_BATCH: usize;
    MAX_DATA: usize;
    MAX_FOLDER: usize;
    MAX_PAGE: usize;
    MAX_READ: usize;
    MAX_VERSIONS: usize;
}

aliases! {
    Reply = Result<Answer, Refusal>;
}

structs! {
    BatchPart { command: Command, bytes: u32 };
    ByteSize(u64);
    Change { index: u64, uuid: Uuid, name: FileName, revision: u64, kind: ChangeKind };
    ContentHash([u8; 32]);
    FileInfo {
        uuid: Uuid, name: FileName, size: u64, hash: ContentHash, revision: u64, index: u64,
    };
    HistoryLimits { changes: usize, bytes: u64, tail_bytes: u64 };
    IdempotencyKey { client: u64, serial: u64, fingerprint: u64 };
    Limits {
        file_bytes: u64, store_bytes: u64, files: usize, uploads: usize, chunks_ahead: usize,
        ahead_bytes: u64, session_ahead_bytes: u64, sessions: usize, keyed_clients: usize,
        unacknowledged: usize, answer_bytes: u64, keyed_bytes: u64,
    };
    PendingUploads { session: u64, last_used: u64, uploads: u64, bytes: u64 };
    Request { session: u64, serial: u64, acknowledged: u64, command: Command };
    VersionInfo { uuid: Uuid, name: FileName, size: u64, revision: u64, index: u64 };
}

variants! {
    Answer {
        SessionOpened { session: u64 }, SessionClosed, Staged { upload: Uuid, received: u64 },
        Created { file: FileInfo, replaced: Option<Uuid> },
        Appended { uuid: Uuid, name: FileName, size: u64, revision: u64, added: u64 },
        Deleted { uuid: Uuid, name: FileName, size: u64 },
        Renamed { uuid: Uuid, from: FileName, name: FileName, revision: u64 },
        Discarded { upload: Uuid, bytes: u64 }, Stat(FileInfo),
        List { files: Vec<FileInfo>, more: bool }, Content { offset: u64, size: u64, bytes: Bytes },
        Checksum { checksum: u64, files: u64, bytes: u64 }, Batch(Vec<Answer>),
        Changes { changes: Vec<Change>, next: u64 }, Version(VersionInfo),
        Fetched { file: FileInfo, offset: u64, bytes: Bytes }, Uploads(Vec<PendingUploads>),
        FolderRenamed,
    }
    ChangeKind {
        Created { size: u64, replaced: Option<Uuid> }, Appended { added: u64, size: u64 },
        Renamed { from: FileName }, Deleted { size: u64 },
    }
    Command {
        Stage { upload: Uuid, offset: u64, onto: Option<Uuid> },
        Create { uuid: Uuid, name: String, size: u64, upload: Option<Uuid>, replace: bool },
        Append { file: String }, AppendStaged { file: String, upload: Uuid, size: u64 },
        Delete { file: String }, Rename { file: String, name: String }, Discard { upload: Uuid },
        If { file: String, revision: u64, command: Box<Command> }, Batch { parts: Vec<BatchPart> },
        IfVersion { file: String, versions: Vec<(Uuid, u64)>, is: bool, command: Box<Command> },
        RenameFolder { folder: String, name: String },
    }
    NameError { Empty, TooLong { bytes: u64 }, Absolute, EmptySegment, DotSegment, Control(char) }
    Query {
        Stat { file: String }, List { after: Option<String>, limit: u64 },
        Read { uuid: Uuid, offset: u64, limit: u64 }, Checksum, Changes { after: u64, limit: u64 },
        StatAt { file: String, index: u64 },
        ReadAt { file: String, index: u64, offset: u64, limit: u64 },
        ReadRevision { uuid: Uuid, revision: u64, offset: u64, limit: u64 },
        Fetch { file: String, offset: u64, limit: u64 }, Uploads,
    }
    Refusal {
        Malformed { bytes: u64 }, UnknownAnswer { bytes: u64 }, SessionExpired { session: u64 },
        AlreadyAcknowledged { serial: u64, acknowledged: u64 },
        TooManyUnacknowledged { limit: u64 }, BadName { name: String, reason: NameError },
        NoSuchFile { file: String },
        Ambiguous { prefix: String, candidates: Vec<(Uuid, FileName)>, more: bool },
        Gone { uuid: Uuid }, NameExists { name: FileName, uuid: Uuid },
        UuidExists { uuid: Uuid, name: FileName }, SizeMismatch { size: u64, received: u64 },
        NoSuchUpload { upload: Uuid }, UploadIncomplete { upload: Uuid, received: u64, size: u64 },
        Overlap { upload: Uuid, offset: u64 }, TooFarAhead { upload: Uuid, received: u64 },
        FileTooLarge { file: String, size: u64, limit: u64 },
        DataTooLarge { bytes: u64, limit: u64 }, StoreFull { bytes: u64, limit: u64 },
        TooManyFiles { limit: u64 }, TooManyUploads { limit: u64 },
        RevisionChanged { file: String, expected: u64, found: u64 },
        InBatch { place: u64, reason: Box<Refusal> }, NestedBatch,
        BatchTooLong { commands: u64, limit: u64 }, HistoryGone { first: u64 },
        NotYet { index: u64, applied: u64 },
        OtherVersion { file: String, found: Option<(Uuid, u64)> },
        TooManyVersions { count: u64, limit: u64 }, KeyReused { serial: u64 },
        KeyForgotten { serial: u64, first: u64 }, ContentLost { chunk: ContentHash },
        FolderTooLarge { folder: String, limit: u64 },
    }
    RestoreError {
        Version { found: u32 }, BadChunk { number: u64, reason: &'static str },
        Unfinished { chunks: u64 }, StateMismatch,
    }
}

implements! {
    for Answer { Value + Serde }
    for BatchPart { Value + Serde }
    for ByteSize { Value + Copy + Display }
    for Change { Value + Serde }
    for http::ChangeEvent { From<&'static Change> }
    for ChangeKind { Value + Serde }
    for Command { Value + Serde }
    for ContentHash { Value + Copy + Display + From<blake3::Hash> + Ord + Serde }
    for FileInfo { Value + Serde }
    for http::File { From<FileInfo> }
    for FileName { Value + Borrow<str> + Display + Ord + Serde
        + TryFrom<String, Error = NameError> }
    for FileStore { Debug + Default + Unpin + actors::StateMachine }
    for FrozenStore { Debug + Unpin + actors::StateSnapshot }
    for HistoryLimits { Value + Default }
    for IdempotencyKey { Value + Copy + Serde }
    for Limits { Value + Default }
    for NameError { Value + Copy + Error + Serde }
    for PendingUploads { Value + Copy + Ord + Serde }
    for Query { Value + Serde }
    for Refusal { Value + Error + Serde }
    for Request { Value + Serde }
    for Restore { Debug + Unpin + actors::StateRestorer }
    for RestoreError { Value + Error }
    for VersionInfo { Value + Serde }
}

functions! {
    fn close_session(session: u64) -> Bytes;
    fn escape_control(text: &str) -> Cow<'_, str>;
    fn makes_room(payload: &Bytes) -> bool;
    fn open_session() -> Bytes;
}

functions! { Answer:
    fn decode(reply: &[u8]) -> Reply;
}

functions! { Command:
    fn if_revision(it: Command, file: impl Into<String>, revision: u64) -> Command;
    fn if_version(it: Command, file: impl Into<String>, versions: Vec<(Uuid, u64)>, is: bool)
        -> Command;
    fn batch['a](commands: impl IntoIterator<Item = (Command, &'a [u8])>) -> (Command, Bytes);
}

functions! { FileName:
    fn new(text: &str) -> Result<FileName, NameError>;
    fn as_str(it: &FileName) -> &str;
}

functions! { FileStore:
    fn new(limits: Limits) -> FileStore;
    fn with_history(it: FileStore, limits: HistoryLimits) -> FileStore;
    fn set_chunk_store(it: &mut FileStore, chunks: Box<dyn ChunkStore>);
    fn prepare(it: &mut FileStore, index: u64, command: &Bytes) -> bool;
    fn apply(it: &mut FileStore, index: u64, command: &Bytes) -> Bytes;
    fn apply_without_reply(it: &mut FileStore, index: u64, command: &Bytes);
    fn advance_applied(it: &mut FileStore, index: u64);
    fn freeze(it: &FileStore) -> FrozenStore;
    fn evict_next_block(it: &mut FileStore) -> bool;
    fn restore(it: &FileStore) -> Restore;
    fn prune_removed(it: &mut FileStore, index: u64);
    fn chunks_in_use(it: &mut FileStore, now: Duration) -> BTreeSet<ContentHash>;
    fn state_hash(it: &FileStore) -> u64;
    fn query(it: &FileStore, query: &Bytes) -> Bytes;
    fn digest(it: &FileStore) -> ContentHash;
    fn describe(it: &FileStore, payload: &Bytes) -> String;
    fn last_executed(it: &FileStore) -> Option<(u64, u64)>;
    fn size(it: &FileStore) -> (u64, u64);
}

functions! { FrozenStore:
    fn prepare(it: &mut FrozenStore) -> bool;
    fn next_chunk(it: &mut FrozenStore) -> Option<(ContentHash, Option<Bytes>)>;
    fn mark_durable(it: FrozenStore);
}

functions! { Query:
    fn encode(it: &Query) -> Bytes;
}

functions! { Request:
    fn encode(it: &Request, data: &[u8]) -> Bytes;
    fn encode_keyed(it: &Request, key: IdempotencyKey, data: &[u8]) -> Bytes;
}

functions! { Restore:
    fn skip(it: &mut Restore, id: ContentHash) -> Result<bool, RestoreError>;
    fn feed(it: &mut Restore, id: ContentHash, chunk: &Bytes) -> Result<(), RestoreError>;
    fn finish(it: Restore, index: u64) -> Result<FileStore, RestoreError>;
}

impl ChunkStore for Local {
    fn chunk(&self, _: &ContentHash) -> Option<Bytes> {
        unreachable!()
    }
    fn has_chunk(&self, _: &ContentHash) -> bool {
        unreachable!()
    }
}

const _: Option<&dyn ChunkStore> = None;

functions! { ChunkStore:
    fn chunk_range[T: ChunkStore](it: &T, arg1: &ContentHash, arg2: Range<usize>) -> Option<Bytes>;
}
