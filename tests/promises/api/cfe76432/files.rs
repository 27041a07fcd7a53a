//! `jangada_files` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_files = jangada::files: {
        Access, AccessKey, Answer, Attributes, BatchPart, ByteSize, CHUNK_BYTES, Capacity, Change,
        ChangeKind, ChunkStore, Command, Completion, Condition, ContentHash, Deletion, Excerpt,
        FeatureLevel, FileDetails, FileInfo, FileName, FileStore, Folder, FrozenStore,
        HistoryLimits, IdempotencyKey, JoinedPart, KEY_WINDOW, Limits, Listing, LockInfo, LockToken,
        MAX_ACCESS_KEYS, MAX_BATCH, MAX_CONDITIONS, MAX_DATA, MAX_DELETIONS, MAX_FOLDER,
        MAX_HEADERS, MAX_LISTING, MAX_LOCKS, MAX_METADATA, MAX_PAGE, MAX_PARTS, MAX_READ,
        MAX_REHASH, MAX_TTL, MAX_VERSIONS, MAX_WAITERS, MIN_TTL, MULTIPART_LIFETIME, Multipart,
        MultipartInfo, MultipartListing, NameError, PartInfo, PartLabel, PartListing,
        PendingUploads, Query, Refusal, Removal, Reply, Request, Restore, RestoreError, Selection,
        Span, Test, Timestamp, TokenError, Usage, VersionInfo, Written, close_session,
        escape_control, makes_room, open_session, renew,
    }
}

constants! {
    ContentHash::UNKNOWN: ContentHash;
    FeatureLevel::FIRST: FeatureLevel;
    FeatureLevel::LOCKS: FeatureLevel;
    FeatureLevel::ATTRIBUTES: FeatureLevel;
    FeatureLevel::NEWEST: FeatureLevel;
    FileName::MAX_BUCKET_BYTES: usize;
    FileName::MAX_EXTENDED_BYTES: usize;
    MAX_ACCESS_KEYS: usize;
    MAX_CONDITIONS: usize;
    MAX_DELETIONS: usize;
    MAX_HEADERS: usize;
    MAX_LISTING: usize;
    MAX_LOCKS: usize;
    MAX_METADATA: usize;
    MAX_PARTS: usize;
    MAX_REHASH: u64;
    MAX_TTL: Duration;
    MAX_WAITERS: usize;
    MIN_TTL: Duration;
    MULTIPART_LIFETIME: Duration;
}

fields! {
    AccessKey {
        id: String, label: String, grants: BTreeMap<String, Access>, check: [u8; 32],
        created: Option<Timestamp>,
    };
    Attributes {
        modified: Option<Timestamp>, mode: Option<u32>, content_type: Option<String>,
        headers: BTreeMap<String, String>, metadata: BTreeMap<String, String>, etag: Option<String>,
        checksum: Option<String>,
    };
    Capacity { file_bytes: u64, store_bytes: u64, files: u64 };
    Completion {
        parts: Vec<(u32, String)>, etag: Option<String>, checksum: Option<String>,
        min_part_bytes: u64, replace: bool,
    };
    Deletion { name: String, tests: Vec<Test> };
    Excerpt { file: FileDetails, span: Range<u64>, bytes: Bytes };
    FileDetails { info: FileInfo, attributes: Attributes, parts: u32, lock: Option<LockInfo> };
    Folder { prefix: String, modified: Option<Timestamp> };
    JoinedPart { size: u64, checksum: Option<String> };
    Listing { files: Vec<FileDetails>, folders: Vec<Folder>, next: Option<String> };
    LockInfo { uuid: Uuid, token: LockToken, ttl: Duration, renewed: u64 };
    Multipart { name: String, id: Uuid };
    MultipartInfo {
        upload: Multipart, attributes: Attributes, began: Option<Timestamp>, parts: u32, bytes: u64,
    };
    MultipartListing { uploads: Vec<MultipartInfo>, folders: Vec<String>, more: bool };
    PartInfo { label: PartLabel, size: u64, modified: Option<Timestamp> };
    PartLabel { number: u32, etag: String, checksum: Option<String> };
    PartListing { upload: MultipartInfo, parts: Vec<PartInfo>, more: bool };
    Selection { prefix: String, delimiter: Option<String>, after: Option<String>, limit: u64 };
    Usage { capacity: Capacity, files: u64, bytes: u64 };
    Written { file: FileInfo, modified: Option<Timestamp>, etag: String, replaced: Option<Uuid> };
}

variants! {
    Access { Read, Write, Admin }
    Answer {
        Level(FeatureLevel), Acquired { file: FileInfo, lock: LockInfo, replaced: Option<Uuid> },
        Renewed(LockInfo), Expired { files: u64 },
        WithLocks { answer: Box<Answer>, locks: Vec<LockInfo> }, Turn { free: bool, place: u64 },
        Done, Written(Written), Removals(Vec<Removal>), Begun(Multipart), Part(PartInfo),
        Usage(Usage), Excerpt(Box<Excerpt>),
        VersionAttributes { version: VersionInfo, attributes: Box<Attributes> }, Listing(Listing),
        Multiparts(MultipartListing), Parts(Box<PartListing>), Layout(Vec<JoinedPart>),
        AccessKeys(Vec<AccessKey>),
    }
    ChangeKind { AttributesSet }
    Command {
        Acquire { uuid: Uuid, name: String, ttl: Duration, replace: bool },
        Release { token: LockToken }, IfLock { token: LockToken, command: Box<Command> },
        Put { uuid: Uuid, name: String, size: u64, upload: Option<Uuid>, replace: bool,
            attributes: Box<Attributes> },
        Copy { file: String, uuid: Uuid, name: String, replace: bool,
            attributes: Option<Box<Attributes>> },
        Move { file: String, name: String, replace: bool },
        SetAttributes { file: String, attributes: Box<Attributes> },
        When { conditions: Vec<Condition>, command: Box<Command> },
        DeleteEach { files: Vec<Deletion> }, DeleteBucket { name: String },
        StagePart { upload: Uuid, offset: u64, at: u64 },
        BeginMultipart { upload: Multipart, attributes: Box<Attributes> },
        PutPart { upload: Multipart, label: PartLabel, at: u64, size: u64, staged: Option<Uuid> },
        CopyPart { upload: Multipart, label: PartLabel, file: String, range: Option<Range<u64>> },
        CompleteMultipart { upload: Multipart, completion: Completion },
        AbortMultipart { upload: Multipart },
        SetCapacity { file_bytes: Option<u64>, store_bytes: Option<u64>, files: Option<u64> },
        PutAccessKey { key: AccessKey, replace: bool }, RevokeAccessKey { id: String },
    }
    Condition {
        File { file: String, test: Test }, Bucket { name: String },
        Granted { key: String, bucket: String, access: Access },
    }
    Query {
        Level, WithLocks { query: Box<Query> },
        Turn { name: String, place: Option<u64>, wait: Duration },
        Get { file: String, span: Span, limit: u64 }, AttributesAt { file: String, index: u64 },
        Browse(Selection), InBucket { bucket: String, query: Box<Query> },
        Multiparts { selection: Selection, after_id: Option<Uuid> },
        Parts { upload: Multipart, after: u32, limit: u64 }, Layout { uuid: Uuid }, Usage,
        AccessKeys { id: Option<String> },
        Granted { key: String, bucket: String, access: Access, query: Box<Query> },
    }
    Refusal {
        NeedsLevel { needed: FeatureLevel, level: FeatureLevel },
        UnknownLevel { level: FeatureLevel, newest: FeatureLevel }, LockLost { token: LockToken },
        BadTtl { ttl: Duration }, TooManyLocks { limit: u64 }, SecondLockInBatch,
        TooManyWaiters { limit: u64 }, ConditionFailed { file: String },
        WrongSize { file: String, expected: u64, found: u64 }, NoSuchBucket { bucket: String },
        BucketNotEmpty { bucket: String }, NoSuchMultipart { id: Uuid }, NoSuchPart { number: u32 },
        PartsOutOfOrder, PartTooSmall { number: u32, size: u64, least: u64 },
        BadRange { size: u64 }, MetadataTooLarge { bytes: u64, limit: u64 },
        BadValue { reason: String }, TooMany { what: String, limit: u64 },
        AccessKeyExists { id: String }, NoSuchAccessKey { id: String },
        NotGranted { bucket: String },
    }
    Removal { Deleted, Missing, ConditionFailed }
    Span { From(u64), Last(u64), Part(u32) }
    Test {
        Exists, Absent, EtagIn(Vec<String>), EtagNotIn(Vec<String>), ModifiedSince(Timestamp),
        UnmodifiedSince(Timestamp), Size(u64),
    }
}

implements! {
    for Access { Value + Copy + Ord + Serde }
    for AccessKey { Value + Serde }
    for Attributes { Value + Default + Serde }
    for Capacity { Value + Copy + Default + Serde }
    for Completion { Value + Serde }
    for Condition { Value + Serde }
    for Deletion { Value + Serde }
    for Excerpt { Value + Serde }
    for FeatureLevel { Value + Copy + Default + Display + Hash + Ord + Serde }
    for FileDetails { Value + Serde }
    for Folder { Value + Serde }
    for JoinedPart { Value + Serde }
    for Listing { Value + Default + Serde }
    for LockInfo { Value + Copy + Serde }
    for LockToken { Value + Copy + Display + FromStr<Err = TokenError> + Hash + Ord + Serde }
    for Multipart { Value + Serde }
    for MultipartInfo { Value + Serde }
    for MultipartListing { Value + Default + Serde }
    for PartInfo { Value + Serde }
    for PartLabel { Value + Serde }
    for PartListing { Value + Serde }
    for Removal { Value + Copy + Serde }
    for Selection { Value + Serde }
    for Span { Value + Copy + Serde }
    for Test { Value + Serde }
    for Timestamp { Value + Copy + From<i64> + Hash + Ord + Serde }
    for TokenError { Value + Copy + StdError }
    for Usage { Value + Copy + Serde }
    for Written { Value + Serde }
    for i64 { From<Timestamp> }
}

functions! {
    fn renew(token: LockToken) -> Bytes;
}

functions! { AccessKey:
    fn new(id: impl Into<String>, check: [u8; 32]) -> AccessKey;
    fn access(it: &AccessKey, bucket: &str) -> Option<Access>;
}

functions! { Attributes:
    fn check(it: &Attributes) -> Result<(), Refusal>;
}

functions! { Command:
    fn if_lock(it: Command, token: LockToken) -> Command;
    fn when(it: Command, conditions: Vec<Condition>) -> Command;
}

functions! { Completion:
    fn new(parts: Vec<(u32, String)>) -> Completion;
}

functions! { Condition:
    fn on(name: &str, test: Test) -> Condition;
}

functions! { ContentHash:
    fn is_known(it: &ContentHash) -> bool;
}

functions! { Deletion:
    fn new(name: impl Into<String>) -> Deletion;
}

functions! { FeatureLevel:
    const fn new(number: u32) -> FeatureLevel;
    const fn get(it: FeatureLevel) -> u32;
}

functions! { FileDetails:
    fn etag(it: &FileDetails) -> String;
}

functions! { FileName:
    fn extended(text: &str) -> Result<FileName, NameError>;
}

functions! { FileStore:
    fn with_level(it: FileStore, level: FeatureLevel) -> FileStore;
    fn level(it: &FileStore) -> FeatureLevel;
    fn usage(it: &FileStore) -> Usage;
}

functions! { LockToken:
    const fn new(cluster: Uuid, index: u64) -> LockToken;
    const fn cluster(it: LockToken) -> Uuid;
    const fn index(it: LockToken) -> u64;
}

functions! { Multipart:
    fn new(name: impl Into<String>, id: Uuid) -> Multipart;
}

functions! { PartLabel:
    fn new(number: u32, etag: impl Into<String>) -> PartLabel;
}

functions! { Query:
    fn with_locks(it: Query) -> Query;
}

functions! { Selection:
    fn new(prefix: impl Into<String>) -> Selection;
}

functions! { Timestamp:
    fn from_nanos(nanos: i64) -> Timestamp;
    fn from_seconds(seconds: i64) -> Timestamp;
    fn nanos(it: Timestamp) -> i64;
    fn seconds(it: Timestamp) -> i64;
}
