//! A client for programs that use a cluster over HTTP.
//!
//! A [`Client`] knows the addresses of some servers. Any of them can handle any request, and
//! forwards it to the leader if necessary. The client sends a request to one server, and tries the
//! next one if that one is unreachable, does not respond, knows no leader, or rejects the token,
//! until one succeeds or the timeout expires. It has the same guarantees as the
//! [`Client`](jangada_engine::Client) inside a process:
//!
//! - **A change is made once.** All attempts have the same `Idempotency-Key`. If the response to a
//!   change was lost, the retry gets it again, and the change is not repeated.
//! - **Unknown outcomes are reported.** If no attempt got a response, and a server may have
//!   received one, the error is [`Error::Unknown`].
//! - **Responses are checked.** A response of an unexpected type, or a content without the right
//!   hash, is an error, whatever proxy is in between.
//! - **Memory is bounded.** Contents of any size are streamed, and hashed on the way. An
//!   interrupted download continues where it stopped, at another server if necessary.
//!
//! It works on any tokio runtime that has timers and I/O, such as that of `#[tokio::main]`, and on
//! several of them; [`run`] creates one. A client is `Clone`, `Send` and `Sync`, and each of its
//! futures is `Send` if the arguments are: they can go to `tokio::spawn`, and into the handlers of
//! axum. Programs that are not async use [`blocking::Client`].
//!
//! ```no_run
//! use jangada_client::{Client, Content, Error, Options, Precondition, ReadOptions, run};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! run(async {
//!     let endpoints = vec!["http://10.0.0.1:3001".parse()?, "http://10.0.0.2:3001".parse()?];
//!     let client = Client::new(Options { endpoints, ..Options::default() })?;
//!
//!     let content = Content::from_bytes("set sail");
//!     match client.put("notes.txt", &content, Precondition::Absent, |_| {}).await {
//!         // docs/http.md lists the codes.
//!         Err(Error::Refused(refusal)) if refusal.code == "name_exists" => {}
//!         put => println!("{} bytes are stored", put?.size),
//!     }
//!     let mut download = client.read("notes.txt", ReadOptions::default()).await?;
//!     while let Some(bytes) = download.next().await? {
//!         println!("received {} bytes", bytes.len());
//!     }
//!     Ok(())
//! })
//! # }
//! ```
//!
//! If the future of a change is dropped, the change may have been applied, or may be applied later.
//! [`Client::is_in_doubt`] says whether a server may have received it. docs/http.md describes the
//! protocol, and docs/client.md describes the commands that use this client.

#![forbid(unsafe_code)]

mod api;
mod archive;
mod backup;
pub mod blocking;
mod buckets;
mod call;
mod cluster;
mod concurrent;
mod content;
mod corruption;
mod doctor;
mod download;
mod endpoint;
mod environment;
mod error;
mod files;
mod forward;
mod guard;
mod in_memory;
#[doc(hidden)]
pub mod internal;
mod keys;
mod level;
mod limits;
mod list;
mod locks;
mod machine;
mod members;
mod procedure;
mod put;
mod rules;
mod tokens;
mod transport;
mod uploads;
mod watch;

pub use backup::{
    Archive, Backup, BackupEntry, BackupSource, FailedFile, LeftOut, Loss, MachineBackup,
    MachineSource, RestoreReport, RestoreSummary, RestoredCredentials, Verification,
};
pub use call::{Client, Options};
pub use concurrent::for_each;
pub use content::Content;
pub use doctor::Finding;
pub use download::{Download, ReadOptions};
pub use endpoint::{DEFAULT_ENDPOINTS, Endpoint, EndpointError};
pub use error::{Error, Refusal};
pub use files::Precondition;
pub use guard::Lock;
pub use list::{FileList, ListPage};
pub use put::PutOptions;
pub use transport::connector::read_token;
pub use watch::Watch;

#[doc(inline)]
pub use api::{AccessKey, ArchivePoint, Author, KeyRequest, TokenInfo};
#[doc(inline)]
pub use api::{
    Appended, ChangeEvent as Change, ChangeMembers, ClusterLevel, Deleted, File as FileInfo,
    Holder, MachineVersions, Member, MemberLevel, MemberVersion, Membership, NewLimits, NewMember,
    Part, Priority, Progress, Renamed, Restored, Stat as FileDetails, Status, StoreLimits, Upload,
};
use jangada_engine::ClockKind;
use jangada_engine::internal::{Background, is_in_runtime};

jangada_engine::impl_debug!(Client, Download<'_>, FileList<'_>, Lock, Watch<'_>);

/// Runs a future that uses [`Client`]s to completion, on the current thread, in an actix system of
/// its own.
///
/// Within another runtime, such as that of `#[tokio::main]`, await the future instead. This
/// function works there, but blocks that runtime's thread, and has no actix system.
///
/// # Panics
/// If the async runtime cannot be created.
pub fn run<F: Future>(program: F) -> F::Output {
    let done = if is_in_runtime() {
        Background::get().map(|background| background.block_on(program))
    } else {
        jangada_engine::run(ClockKind::Real, program)
    };
    done.unwrap_or_else(|error| panic!("cannot create the async runtime: {error}"))
}
