//! `jangada_client` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_client = jangada::client: {
        AccessKey, Archive, Backup, BackupEntry, Change, Client, ClusterLevel, Content,
        DEFAULT_ENDPOINTS, Deleted, Download, Endpoint, EndpointError, Error, FileDetails, FileInfo,
        FileList, Holder, KeyRequest, ListPage, Lock, MemberLevel, NewLimits, Options, Part,
        Precondition, PutOptions, ReadOptions, Refusal, RestoreSummary, StoreLimits, Upload, Watch,
        for_each, read_token, run,
    }
    jangada_client = jangada::client = jangada::http: {
        Appended, ChangeMembers, NewMember, Priority, Progress, Renamed,
    }
    jangada_client = jangada_node = jangada::client = jangada::http = jangada::node: {
        Member, Membership, Status,
    }
}

fields! {
    AccessKey {
        id: String, name: String, secret: Option<String>, created: Option<i64>, read: Vec<String>,
        write: Vec<String>, admin: Vec<String>,
    };
    ClusterLevel {
        level: u32, understands: u32, members: Vec<MemberLevel>, machine: Option<String>,
    };
    Deleted { deleted: Vec<bool>, index: u64 };
    FileDetails { file: FileInfo, ttl_ms: Option<u64>, attributes: files::Attributes };
    Holder { name: String, value: String, token: files::LockToken, ttl_ms: u64 };
    KeyRequest { name: String, read: Vec<String>, write: Vec<String>, admin: Vec<String> };
    ListPage { files: Vec<FileDetails>, folders: Vec<String> };
    MemberLevel { id: u64, understands: Option<u32>, connected: bool };
    NewLimits { file_bytes: Option<u64>, store_bytes: Option<u64>, files: Option<u64> };
    Part { number: u32, size: u64, hash: String };
    PutOptions {
        precondition: Precondition, attributes: files::Attributes, guessed_type: Option<String>,
        part_bytes: u64,
    };
    StoreLimits { file_bytes: u64, store_bytes: u64, files: u64, used_bytes: u64, used_files: u64 };
    Upload {
        name: String, id: Uuid, began: Option<String>, parts: u32, bytes: u64,
        attributes: files::Attributes,
    };
}

implements! {
    for AccessKey { Value + Serde }
    for Archive { Auto + Debug }
    for Change { for<'a> From<&'a files::Change> }
    for Client { Clone + Send + Sync }
    for ClusterLevel { Value + Serde }
    for Content { Send + Sync }
    for Deleted { Value + Serde }
    for Download<'static> { Send + Sync }
    for FileDetails { Value + From<files::FileDetails> + Serde }
    for FileList<'static> { Send + Sync }
    for Holder { Value + Serde }
    for KeyRequest { Value + Serde }
    for ListPage { Value }
    for Lock { Debug + Send + Sync + Unpin }
    for MemberLevel { Value + Serde }
    for NewLimits { Value + Copy + Default + Serde }
    for Part { Value + From<files::PartInfo> + Serde }
    for PutOptions { Auto + Clone + Debug + Default }
    for StoreLimits { Value + Copy + From<files::Usage> + Serde }
    for Upload { Value + From<files::MultipartInfo> + Serde }
    for Watch<'static> { Send + Sync }
}

functions! { Archive:
    fn read(file: std::fs::File, what: &str) -> Result<Archive, Error>;
    fn backup(it: &Archive) -> &Backup;
}

functions! { Client:
    async fn backup_to_archive(it: &Client, to: impl io::Write + Send + 'static, what: &str,
        consistency: net::Consistency, progress: impl Fn(usize, usize)) -> Result<Backup, Error>;
    send async fn backup_to_archive(it: &Client, to: impl io::Write + Send + 'static, what: &str,
        consistency: net::Consistency, progress: impl Fn(usize, usize) + Send)
        -> Result<Backup, Error>;
    send async fn backup(it: &Client, folder: &Path, consistency: net::Consistency,
        progress: impl Fn(usize, usize) + Send) -> Result<Backup, Error>;
    send async fn restore(it: &Client, folder: &Path, replace: bool, progress: impl Fn(usize, usize)
        + Send) -> Result<RestoreSummary, Error>;
    async fn restore_archive(it: &Client, archive: &Archive, replace: bool, progress: impl Fn(usize,
        usize)) -> Result<RestoreSummary, Error>;
    send async fn restore_archive(it: &Client, archive: &Archive, replace: bool,
        progress: impl Fn(usize, usize) + Send) -> Result<RestoreSummary, Error>;
    fn if_lock(it: &Client, token: files::LockToken) -> Client;
    send async fn statuses(it: &Client) -> Vec<(Endpoint, Result<Status, Error>)>;
    send async fn status(it: &Client) -> Result<Status, Error>;
    send async fn change_members(it: &Client, change: &ChangeMembers) -> Result<(), Error>;
    send async fn transfer(it: &Client, to: Option<u64>) -> Result<(), Error>;
    send async fn inject_fault(it: &Client, order: &str) -> Result<(), Error>;
    send async fn why(it: &Client, question: &str) -> Result<String, Error>;
    send async fn snapshots(it: &Client) -> Vec<(Endpoint, Result<(), Error>)>;
    send async fn read['a](it: &Client, name: &str, options: ReadOptions)
        -> Result<Download<'a>, Error>;
    send async fn append(it: &Client, name: &str, content: &Content, precondition: Precondition,
        progress: impl Fn(u64) + 'static + Send) -> Result<Appended, Error>;
    send async fn copy(it: &Client, from: &str, to: &str, attributes: Option<&files::Attributes>,
        precondition: Precondition) -> Result<FileInfo, Error>;
    send async fn set_attributes(it: &Client, name: &str, attributes: &files::Attributes,
        precondition: Precondition) -> Result<FileInfo, Error>;
    send async fn rename(it: &Client, name: &str, to: &str, precondition: Precondition)
        -> Result<Renamed, Error>;
    send async fn rename_over(it: &Client, name: &str, to: &str, precondition: Precondition)
        -> Result<Renamed, Error>;
    send async fn rename_folder(it: &Client, folder: &str, to: &str) -> Result<u64, Error>;
    send async fn delete(it: &Client, name: &str, precondition: Precondition) -> Result<u64, Error>;
    send async fn delete_each(it: &Client, names: &[String]) -> Result<Deleted, Error>;
    send async fn stat(it: &Client, name: &str, at: Option<u64>, consistency: net::Consistency)
        -> Result<FileInfo, Error>;
    send async fn details(it: &Client, name: &str, at: Option<u64>, consistency: net::Consistency)
        -> Result<FileDetails, Error>;
    send async fn create_key(it: &Client, key: &KeyRequest) -> Result<AccessKey, Error>;
    send async fn keys(it: &Client) -> Result<Vec<AccessKey>, Error>;
    send async fn revoke_key(it: &Client, id: &str) -> Result<(), Error>;
    send async fn levels(it: &Client) -> Vec<(Endpoint, Result<ClusterLevel, Error>)>;
    send async fn level(it: &Client) -> Result<ClusterLevel, Error>;
    send async fn raise_level(it: &Client, level: u32) -> Result<(), Error>;
    send async fn limits(it: &Client) -> Result<StoreLimits, Error>;
    send async fn set_limits(it: &Client, limits: &NewLimits) -> Result<StoreLimits, Error>;
    fn list_level['a](it: &Client, prefix: &str, consistency: net::Consistency) -> FileList<'a>;
    send async fn lock(it: &Client, name: &str, value: &str, ttl: Duration, wait: Duration)
        -> Result<Lock, Error>;
    send async fn announce(it: &Client, name: &str, value: &str, ttl: Duration)
        -> Result<Lock, Error>;
    send async fn holder(it: &Client, name: &str) -> Result<Option<Holder>, Error>;
    send async fn holders(it: &Client, prefix: &str) -> Result<Vec<Holder>, Error>;
    send async fn next_holder(it: &Client, name: &str, known: Option<files::LockToken>)
        -> Result<Holder, Error>;
    send async fn put(it: &Client, name: &str, content: &Content, precondition: Precondition,
        progress: impl Fn(u64) + 'static + Send) -> Result<FileInfo, Error>;
    async fn put_with(it: &Client, name: &str, content: &Content, options: &PutOptions,
        progress: impl Fn(u64) + 'static) -> Result<FileInfo, Error>;
    send async fn put_with(it: &Client, name: &str, content: &Content, options: &PutOptions,
        progress: impl Fn(u64) + 'static + Send) -> Result<FileInfo, Error>;
    send async fn begin_upload(it: &Client, name: &str, size: Option<u64>,
        attributes: &files::Attributes) -> Result<Upload, Error>;
    async fn put_part(it: &Client, upload: &Upload, number: u32, at: u64, content: &Content,
        progress: impl Fn(u64) + 'static) -> Result<Part, Error>;
    send async fn put_part(it: &Client, upload: &Upload, number: u32, at: u64, content: &Content,
        progress: impl Fn(u64) + 'static + Send) -> Result<Part, Error>;
    send async fn parts(it: &Client, upload: &Upload) -> Result<Vec<Part>, Error>;
    send async fn complete_upload(it: &Client, upload: &Upload, parts: Vec<Part>,
        precondition: Precondition) -> Result<FileInfo, Error>;
    send async fn abort_upload(it: &Client, upload: &Upload) -> Result<(), Error>;
    send async fn uploads(it: &Client, prefix: &str) -> Result<Vec<Upload>, Error>;
    send async fn watch['a](it: &Client, from: Option<u64>, prefix: &str)
        -> Result<Watch<'a>, Error>;
}

functions! { Content:
    send async fn hash(it: &Content) -> Result<blake3::Hash, Error>;
}

functions! { Download:
    fn modified(it: &Download<'_>) -> Option<files::Timestamp>;
    fn mode(it: &Download<'_>) -> Option<u32>;
    send async fn next(it: &mut Download<'_>) -> Result<Option<Bytes>, Error>;
}

functions! { FileInfo:
    fn version(it: &FileInfo) -> String;
}

functions! { FileList:
    send async fn next(it: &mut FileList<'_>) -> Result<Vec<FileInfo>, Error>;
    send async fn next_page(it: &mut FileList<'_>) -> Result<Option<ListPage>, Error>;
    send async fn all(it: &mut FileList<'_>) -> Result<Vec<FileInfo>, Error>;
}

functions! { KeyRequest:
    fn new(name: impl Into<String>) -> KeyRequest;
}

functions! { Lock:
    fn name(it: &Lock) -> &str;
    fn token(it: &Lock) -> files::LockToken;
    fn deadline(it: &Lock) -> tokio::time::Instant;
    fn is_held(it: &Lock) -> bool;
    send async fn lost(it: &Lock) -> actors::Loss;
    send async fn release(it: Lock) -> Result<(), Error>;
    fn abandon(it: Lock);
}

functions! { Watch:
    send async fn next(it: &mut Watch<'_>) -> Result<Change, Error>;
}

mod blocking {
    use super::super::prelude::*;

    names! {
        jangada_client::blocking = jangada::client::blocking: { Client, Download, Lock, Watch }
    }

    implements! {
        for Client { Clone + Debug + Send + Sync + Unpin }
        for Download { Debug + Send + Sync + Unpin + io::BufRead + io::Read }
        for Lock { Debug + Send + Sync + Unpin }
        for Watch { Debug + Iterator<Item = Result<client::Change, client::Error>> + Send + Sync
            + Unpin }
    }

    functions! { Client:
        fn new(options: client::Options) -> Result<Client, client::Error>;
        fn run['a, F: Future](it: &'a Client, call: impl FnOnce(&'a client::Client) -> F)
            -> F::Output;
        fn if_lock(it: &Client, token: files::LockToken) -> Client;
        fn put(it: &Client, name: &str, content: &client::Content,
            precondition: client::Precondition) -> Result<client::FileInfo, client::Error>;
        fn append(it: &Client, name: &str, content: &client::Content,
            precondition: client::Precondition) -> Result<client::Appended, client::Error>;
        fn get(it: &Client, name: &str) -> Result<Vec<u8>, client::Error>;
        fn read(it: &Client, name: &str, options: client::ReadOptions)
            -> Result<Download, client::Error>;
        fn stat(it: &Client, name: &str) -> Result<client::FileInfo, client::Error>;
        fn list(it: &Client, prefix: &str) -> Result<Vec<client::FileInfo>, client::Error>;
        fn copy(it: &Client, from: &str, to: &str, precondition: client::Precondition)
            -> Result<client::FileInfo, client::Error>;
        fn rename(it: &Client, name: &str, to: &str, precondition: client::Precondition)
            -> Result<client::Renamed, client::Error>;
        fn delete(it: &Client, name: &str, precondition: client::Precondition)
            -> Result<u64, client::Error>;
        fn watch(it: &Client, from: Option<u64>, prefix: &str) -> Result<Watch, client::Error>;
        fn lock(it: &Client, name: &str, value: &str, ttl: Duration, wait: Duration)
            -> Result<Lock, client::Error>;
        fn announce(it: &Client, name: &str, value: &str, ttl: Duration)
            -> Result<Lock, client::Error>;
        fn holder(it: &Client, name: &str) -> Result<Option<client::Holder>, client::Error>;
        fn status(it: &Client) -> Result<client::Status, client::Error>;
    }

    functions! { Download:
        fn length(it: &Download) -> u64;
    }

    functions! { Lock:
        fn name(it: &Lock) -> &str;
        fn token(it: &Lock) -> files::LockToken;
        fn is_held(it: &Lock) -> bool;
        fn lost_within(it: &Lock, wait: Duration) -> Option<actors::Loss>;
        fn release(it: Lock) -> Result<(), client::Error>;
        fn abandon(it: Lock);
    }

    functions! { Watch:
        fn next_within(it: &mut Watch, wait: Duration)
            -> Result<Option<client::Change>, client::Error>;
    }
}
