//! `jangada_client` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_client: {
        ArchivePoint, Change, Client, Error, FileDetails, FileInfo, FileList, ListPage, Watch,
    }
    jangada_client = jangada::client: {
        Author, BackupSource, FailedFile, Finding, LeftOut, Loss, MachineSource, MachineVersions,
        MemberVersion, RestoreReport, RestoredCredentials, TokenInfo, Verification,
    }
    jangada_client = jangada::client = jangada::node = jangada_node: { MachineBackup, Restored }
}

structs! {
    Change { index: u64, kind: String, uuid: Uuid, name: String, revision: u64, size: Option<u64>,
        added: Option<u64>, from: Option<String>, replaced: Option<Uuid> };
    FileInfo { uuid: Uuid, name: String, size: u64, hash: Option<String>, revision: u64, index: u64,
        replaced: Option<Uuid> };
}

fields! {
    ArchivePoint { id: String, time_ms: i64, index: u64, files: u64, bytes: u64 };
    Author {
        time: String, via: files::Via, name: String, key: Option<String>,
        address: Option<std::net::IpAddr>,
    };
    FailedFile { name: String, error: Error };
    FileDetails {
        file: FileInfo, ttl_ms: Option<u64>, attributes: files::Attributes, parts: u32,
        author: Option<Box<Author>>,
    };
    Finding { code: &'static str, servers: Vec<u64>, problem: String, remedy: String };
    LeftOut {
        locks: Option<Vec<String>>, uploads: Option<Vec<String>>, keys: Option<Vec<String>>,
        limits: Option<client::NewLimits>,
    };
    ListPage { files: Vec<FileDetails> };
    Loss { name: String, lacks: Vec<&'static str>, was_present: bool };
    MachineBackup { machine: String, index: u64, version: u32, bytes: u64 };
    MachineVersions { machine: String, in_force: u32, members: Vec<MemberVersion> };
    MemberVersion { id: u64, version: Option<u32> };
    RestoreReport {
        stored: usize, present: usize, failed: Vec<FailedFile>, not_tried: usize, losses: Vec<Loss>,
        skipped_markers: Vec<String>, configured_buckets: Vec<String>,
        unconfigured_buckets: Vec<FailedFile>, left_out: LeftOut, doubts: Vec<String>,
        is_altered: bool,
    };
    Restored { index: u64, version: u32 };
    RestoredCredentials { effects: Vec<String>, refused: Vec<FailedFile> };
    TokenInfo { name: String, roles: Vec<String>, rate: Option<u32>, created: Option<i64> };
    Verification { backup: client::Backup, damaged: Vec<FailedFile>, doubt: Option<String> };
}

implements! {
    for ArchivePoint { Value + Serde + Default }
    for Author { Value + Serde + From<files::Attribution> + Display }
    for BackupSource { Auto + Debug }
    for Change { Value + Serde + for<'a> From<&'a files::Change> }
    for FailedFile { Send + Sync + Unpin + Debug + Serialize }
    for FileDetails { Value + Serde + From<files::FileDetails> }
    for FileInfo { Value + Serde + From<files::FileInfo> }
    for Finding { Value + Serialize }
    for LeftOut { Value + Serde + Default }
    for Loss { Value + Serialize }
    for MachineBackup { Value + Serde }
    for MachineSource { Auto + Debug }
    for MachineVersions { Value + Serde }
    for MemberVersion { Value + Serde }
    for RestoreReport { Send + Sync + Unpin + Debug + Default + Serialize }
    for Restored { Value + Serde }
    for RestoredCredentials { Send + Sync + Unpin + Debug }
    for TokenInfo { Value + Serde + From<files::BearerToken> }
    for Verification { Send + Sync + Unpin + Debug }
}

functions! { BackupSource:
    fn archive(file: std::fs::File, what: &str) -> Result<BackupSource, Error>;
    send async fn folder(folder: &Path) -> Result<BackupSource, Error>;
    fn backup(it: &BackupSource) -> &client::Backup;
    fn keep_expired_files(it: &mut BackupSource, now: files::Timestamp) -> Vec<String>;
    fn buckets_that_delete_files(it: &BackupSource, present: &[files::Bucket], replace: bool,
        now: files::Timestamp) -> Vec<String>;
    fn without_settings(it: BackupSource) -> BackupSource;
}

functions! { Client:
    async fn archive_now(it: &Client, progress: impl Fn(u64, u64))
        -> Result<Option<ArchivePoint>, Error>;
    send async fn archive_now(it: &Client, progress: impl Fn(u64, u64) + Send + Sync)
        -> Result<Option<ArchivePoint>, Error>;
    send async fn restore_credentials(it: &Client, source: &BackupSource)
        -> Result<RestoredCredentials, Error>;
    async fn backup_machine(it: &Client, folder: &Path, consistency: net::Consistency,
        progress: impl Fn(u64)) -> Result<MachineBackup, Error>;
    send async fn backup_machine(it: &Client, folder: &Path, consistency: net::Consistency,
        progress: impl Fn(u64) + Send + Sync) -> Result<MachineBackup, Error>;
    async fn backup_machine_to(it: &Client, to: impl io::Write + Send + 'static, what: &str,
        consistency: net::Consistency, progress: impl Fn(u64)) -> Result<MachineBackup, Error>;
    send async fn backup_machine_to(it: &Client, to: impl io::Write + Send + 'static, what: &str,
        consistency: net::Consistency, progress: impl Fn(u64) + Send + Sync)
        -> Result<MachineBackup, Error>;
    async fn restore_machine(it: &Client, source: &MachineSource, replace: bool,
        progress: impl Fn(u64)) -> Result<Restored, Error>;
    send async fn restore_machine(it: &Client, source: &MachineSource, replace: bool,
        progress: impl Fn(u64) + Send + Sync) -> Result<Restored, Error>;
    async fn restore_from(it: &Client, source: &BackupSource, replace: bool,
        progress: impl Fn(usize, usize)) -> Result<RestoreReport, Error>;
    send async fn restore_from(it: &Client, source: &BackupSource, replace: bool,
        progress: impl Fn(usize, usize) + Send + Sync) -> Result<RestoreReport, Error>;
    fn blocking(it: &Client) -> Result<client::blocking::Client, Error>;
    send async fn bucket_details(it: &Client, bucket: &str) -> Result<files::Bucket, Error>;
    send async fn configured_buckets(it: &Client, consistency: net::Consistency)
        -> Result<Vec<files::Bucket>, Error>;
    send async fn configure_bucket(it: &Client, bucket: &str, change: &files::BucketChange)
        -> Result<(), Error>;
    send async fn create_bucket_with(it: &Client, bucket: &str, change: &files::BucketChange)
        -> Result<(), Error>;
    send async fn delete_bucket(it: &Client, bucket: &str) -> Result<(), Error>;
    send async fn set_tags(it: &Client, name: &str, tags: files::Tags) -> Result<(), Error>;
    fn of_founding(it: &Client, founding: Uuid) -> Client;
    fn with_timeout(it: &Client, timeout: Duration) -> Client;
    send async fn diagnose(it: &Client) -> Result<Vec<Finding>, Error>;
    send async fn copy(it: &Client, from: &str, to: &str, attributes: Option<&files::Attributes>,
        precondition: client::Precondition) -> Result<FileInfo, Error>;
    send async fn set_attributes(it: &Client, name: &str, attributes: &files::Attributes,
        precondition: client::Precondition) -> Result<FileInfo, Error>;
    send async fn delete_unchanged(it: &Client, files: &[&FileDetails])
        -> Result<client::Deleted, Error>;
    send async fn stat(it: &Client, name: &str, at: Option<u64>, consistency: net::Consistency)
        -> Result<FileInfo, Error>;
    send async fn details(it: &Client, name: &str, at: Option<u64>, consistency: net::Consistency)
        -> Result<FileDetails, Error>;
    send async fn details_with_author(it: &Client, name: &str, at: Option<u64>,
        consistency: net::Consistency) -> Result<FileDetails, Error>;
    send async fn folder_size(it: &Client, prefix: &str, after: Option<&str>,
        consistency: net::Consistency) -> Result<files::FolderSize, Error>;
    async fn put_bytes(it: &Client, name: &str, content: impl Into<Bytes>,
        attributes: files::Attributes) -> Result<FileInfo, Error>;
    send async fn put_bytes(it: &Client, name: &str, content: impl Into<Bytes> + Send,
        attributes: files::Attributes) -> Result<FileInfo, Error>;
    async fn append_bytes(it: &Client, name: &str, content: impl Into<Bytes>)
        -> Result<client::Appended, Error>;
    send async fn append_bytes(it: &Client, name: &str, content: impl Into<Bytes> + Send)
        -> Result<client::Appended, Error>;
    send async fn read_bytes(it: &Client, name: &str) -> Result<Bytes, Error>;
    send async fn unlock(it: &Client, token: files::LockToken) -> Result<(), Error>;
    send async fn machine_versions(it: &Client) -> Result<MachineVersions, Error>;
    send async fn raise_machine_version(it: &Client, version: u32) -> Result<(), Error>;
    async fn put(it: &Client, name: &str, content: &client::Content,
        precondition: client::Precondition, progress: impl Fn(u64) + 'static)
        -> Result<FileInfo, Error>;
    send async fn put(it: &Client, name: &str, content: &client::Content,
        precondition: client::Precondition, progress: impl Fn(u64) + Send + Sync + 'static)
        -> Result<FileInfo, Error>;
    async fn put_with(it: &Client, name: &str, content: &client::Content,
        options: &client::PutOptions, progress: impl Fn(u64) + 'static) -> Result<FileInfo, Error>;
    send async fn put_with(it: &Client, name: &str, content: &client::Content,
        options: &client::PutOptions, progress: impl Fn(u64) + Send + Sync + 'static)
        -> Result<FileInfo, Error>;
    send async fn create_token(it: &Client, name: &str, roles: &[&str], rate: Option<u32>)
        -> Result<String, Error>;
    send async fn tokens(it: &Client) -> Result<Vec<TokenInfo>, Error>;
    send async fn revoke_token(it: &Client, name: &str) -> Result<(), Error>;
    send async fn complete_upload(it: &Client, upload: &client::Upload, parts: Vec<client::Part>,
        precondition: client::Precondition) -> Result<FileInfo, Error>;
}

functions! { Error:
    fn is_outage(it: &Error) -> bool;
}

functions! { FileList:
    send async fn next(it: &mut FileList<'_>) -> Result<Vec<FileInfo>, Error>;
    send async fn all(it: &mut FileList<'_>) -> Result<Vec<FileInfo>, Error>;
}

functions! { MachineBackup:
    fn verify(input: impl io::Read, what: &str) -> Result<MachineBackup, Error>;
}

functions! { MachineSource:
    fn open(path: &Path) -> Result<MachineSource, Error>;
    fn new(content: client::Content) -> Result<MachineSource, Error>;
    fn backup(it: &MachineSource) -> &MachineBackup;
}

functions! { Verification:
    fn of_archive(input: impl io::Read, what: &str) -> Result<Verification, Error>;
    send async fn of_folder(folder: &Path) -> Result<Verification, Error>;
    fn is_sound(it: &Verification) -> bool;
}

functions! { Watch:
    send async fn next(it: &mut Watch<'_>) -> Result<Change, Error>;
    fn founding(it: &Watch<'_>) -> Option<Uuid>;
    fn author['a](it: &'a Watch<'_>) -> Option<&'a Author>;
}
