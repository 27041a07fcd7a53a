//! `jangada::client` of release 0.1.0. Never edit this file to make it compile.

use std::fmt::{Debug, Display};
use std::io;
use std::ops::Range;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use jangada::client::{
    Appended, Backup, BackupEntry, Change, ChangeMembers, Client, Content, DEFAULT_ENDPOINTS,
    Download, Endpoint, EndpointError, Error, FileInfo, FileList, Member, Membership, NewMember,
    Options, Precondition, Priority, Progress, ReadOptions, Refusal, Renamed, RestoreSummary,
    Status, Watch, for_each, read_token, run,
};
use jangada::{http, net};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::{Auto, Serde, Value};

constants! {
    DEFAULT_ENDPOINTS: &str;
}

aliases! {
    Appended = http::Appended;
    Change = http::ChangeEvent;
    ChangeMembers = http::ChangeMembers;
    FileInfo = http::File;
    Member = http::Member;
    Membership = http::Membership;
    NewMember = http::NewMember;
    Priority = http::Priority;
    Progress = http::Progress;
    Renamed = http::Renamed;
    Status = http::Status;
}

structs! {
    Backup { format: String, index: u64, files: Vec<BackupEntry>, incomplete: Option<String> };
    BackupEntry { name: String, size: u64, hash: String, uuid: Uuid, revision: u64 };
    Options {
        endpoints: Vec<Endpoint>, authority: Option<PathBuf>, token: Option<String>,
        timeout: Duration,
    };
    ReadOptions {
        at: Option<u64>, range: Option<Range<u64>>, consistency: net::Consistency,
        version: Option<(Uuid, u64)>,
    };
    Refusal { status: u16, code: String, detail: String, retry_after: Option<u64> };
    RestoreSummary { stored: usize, present: usize };
}

enums! {
    Precondition { Always, Absent, Revision(u64), Version(Uuid, u64) }
}

variants! {
    Error {
        Refused(Refusal), Unavailable(String), Timeout { endpoint: Endpoint, within: Duration },
        Unknown(String), InvalidRequest(String), Conflict(String), Damaged(String),
        InvalidResponse { endpoint: Endpoint, reason: String },
        Local { what: String, error: io::Error }, Gone { first: u64 },
    }
}

implements! {
    for Backup { Value + Serde }
    for BackupEntry { Value + Serde }
    for Client { Debug + Unpin }
    for Content { Clone + Debug + RefUnwindSafe + Unpin + UnwindSafe }
    for Download<'static> { Debug + Unpin }
    for Endpoint { Value + Display + FromStr<Err = EndpointError> }
    for EndpointError { Value + Display + std::error::Error }
    for Error { Debug + Display + Send + Sync + Unpin + std::error::Error }
    for FileList<'static> { Debug + Unpin }
    for Options { Auto + Clone + Debug + Default }
    for Precondition { Value + Copy + Default }
    for ReadOptions { Auto + Clone + Debug + Default }
    for Refusal { Value + DeserializeOwned + Display + std::error::Error }
    for RestoreSummary { Value + Copy + Default + Serialize }
    for Watch<'static> { Debug + Unpin }
}

functions! {
    async fn for_each[T, E](items: &[T], work: impl AsyncFn(&T) -> Result<(), E>) -> Result<(), E>;
    fn read_token(file: Option<&Path>) -> io::Result<Option<String>>;
    fn run[F: Future](program: F) -> F::Output;
}

functions! { Backup:
    send async fn open(folder: &Path) -> Result<Backup, Error>;
}

functions! { Client:
    async fn backup(it: &Client, folder: &Path, consistency: net::Consistency,
        progress: impl Fn(usize, usize)) -> Result<Backup, Error>;
    async fn restore(it: &Client, folder: &Path, replace: bool, progress: impl Fn(usize, usize))
        -> Result<RestoreSummary, Error>;
    fn new(options: Options) -> Result<Client, Error>;
    fn endpoints(it: &Client) -> &[Endpoint];
    fn is_in_doubt(it: &Client) -> bool;
    fn waiting_for(it: &Client, long: Duration) -> Option<String>;
    async fn statuses(it: &Client) -> Vec<(Endpoint, Result<Status, Error>)>;
    async fn status(it: &Client) -> Result<Status, Error>;
    async fn change_members(it: &Client, change: &ChangeMembers) -> Result<(), Error>;
    async fn transfer(it: &Client, to: Option<u64>) -> Result<(), Error>;
    async fn inject_fault(it: &Client, order: &str) -> Result<(), Error>;
    async fn why(it: &Client, question: &str) -> Result<String, Error>;
    async fn snapshots(it: &Client) -> Vec<(Endpoint, Result<(), Error>)>;
    async fn read['s](it: &'s Client, name: &str, options: ReadOptions)
        -> Result<Download<'s>, Error>;
    async fn put(it: &Client, name: &str, content: &Content, precondition: Precondition,
        progress: impl Fn(u64) + 'static) -> Result<FileInfo, Error>;
    async fn append(it: &Client, name: &str, content: &Content, precondition: Precondition,
        progress: impl Fn(u64) + 'static) -> Result<Appended, Error>;
    async fn rename(it: &Client, name: &str, to: &str, precondition: Precondition)
        -> Result<Renamed, Error>;
    async fn rename_over(it: &Client, name: &str, to: &str, precondition: Precondition)
        -> Result<Renamed, Error>;
    async fn rename_folder(it: &Client, folder: &str, to: &str) -> Result<u64, Error>;
    async fn delete(it: &Client, name: &str, precondition: Precondition) -> Result<u64, Error>;
    async fn stat(it: &Client, name: &str, at: Option<u64>, consistency: net::Consistency)
        -> Result<FileInfo, Error>;
    fn list['s](it: &'s Client, prefix: &str, consistency: net::Consistency) -> FileList<'s>;
    async fn watch['s](it: &'s Client, from: Option<u64>, prefix: &str) -> Result<Watch<'s>, Error>;
}

functions! { Content:
    fn from_bytes(bytes: impl Into<Bytes>) -> Content;
    fn from_file(path: &Path) -> Result<Content, Error>;
    fn from_reader(reader: impl io::Read, what: impl Into<String>) -> Result<Content, Error>;
    fn size(it: &Content) -> u64;
}

functions! { Download:
    fn length(it: &Download<'_>) -> u64;
    fn hash(it: &Download<'_>) -> blake3::Hash;
    async fn next(it: &mut Download<'_>) -> Result<Option<Bytes>, Error>;
}

functions! { Endpoint:
    fn is_secure(it: &Endpoint) -> bool;
}

functions! { Error:
    fn code(it: &Error) -> &str;
}

functions! { FileList:
    async fn next(it: &mut FileList<'_>) -> Result<Vec<FileInfo>, Error>;
    async fn all(it: &mut FileList<'_>) -> Result<Vec<FileInfo>, Error>;
}

functions! { Watch:
    async fn next(it: &mut Watch<'_>) -> Result<Change, Error>;
    fn is_within_entry(it: &Watch<'_>) -> bool;
}
