//! The native [`Client`] of the file store ensures that every change is applied exactly once. The
//! HTTP and S3 interfaces reach the store through it, too.
//!
//! This file has the client and its two basic requests, [`change`](Client::change) and
//! [`query`](Client::query). `session.rs` numbers the changes, `staged.rs` uploads contents, and
//! the other modules add the methods for files, locks and settings.
//!
//! A *change* is a command that modifies the store. Options for a request, such as a precondition
//! or a timeout, are not arguments: a method such as `if_revision` returns a clone of the client
//! that applies the option to its requests.

pub(crate) mod acquire;
mod aliases;
pub(crate) mod answers;
pub(crate) mod buckets;
pub(crate) mod corruption;
mod cutter;
pub(crate) mod download;
pub(crate) mod guard;
mod holders;
pub(crate) mod locks;
pub(crate) mod memory;
mod multipart;
mod objects;
pub(crate) mod read;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod staged;
mod tasks;
mod tenure;
mod upload;
pub(crate) mod write;

use std::cell::{Cell, OnceCell};
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use easy_ext::ext;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{Author, Scope};
use jangada_files::{Access, Answer, Command, Condition, IdempotencyKey, LockToken, Query};
use jangada_net::{Consistency, Request, Response};
use jangada_raft::{Index, MachineName, ServerId};
use rand::Rng;
use uuid::Uuid;

use crate::client::upload_window::Permit;
use crate::client::{Attempts, NotDone, Outcome, RequestError, Requester};
pub use acquire::LockRequest;
pub use cutter::Source;
pub use guard::Lock;
pub use holders::Holder;
use memory::ChunkMemory;
use session::{ClientSessionExt, Serials};
pub use staged::Staged;
use tasks::Twin;
pub use tenure::{Loss, Renewal, Tenure};
use upload::Abandoned;

/// Extracts a value from a response whose answer matches the pattern. Any other answer is an error.
macro_rules! answer {
    ($response:expr, $expected:pat => $value:expr) => {
        match $response.answer {
            $expected => Ok($value),
            _ => Err(jangada_files::Refusal::UnknownAnswer { bytes: 0 }.into()),
        }
    };
}
use answer;

/// A client with its own session. Clones share the session, and stay on its thread.
///
/// A client behaves the same whether it comes from a [`Sandbox`](crate::Sandbox), a
/// [`Connection`](crate::Connection) or a [`ReplicaHandle`](crate::ReplicaHandle). So code that
/// takes a client can be tested against a cluster with injected faults.
///
/// Each request goes to one server after another until one answers, for up to 5 s or as long as
/// [`set_timeout`](Self::set_timeout) says. An upload continues as long as the cluster keeps
/// confirming its chunks. Despite these retries, a change is applied only once. If its future is
/// dropped, the change may have been applied, or may still be.
///
/// A client works in any tokio runtime with timers. Outside an actix system, one background thread
/// per process renews locks and discards abandoned uploads.
///
/// Clone a client rather than creating new ones. Each new client opens a session, and the cluster
/// keeps only the 4,096 most recently used sessions. A change in an expired session is refused
/// once, with [`SessionExpired`](jangada_files::Refusal::SessionExpired), and can be sent again.
#[derive(Clone)]
pub struct Client {
    shared: Rc<Shared>,
    /// Which servers to ask, and how long to retry.
    attempts: Attempts,
    /// The consistency of queries.
    consistency: Consistency,
    /// A file, and the revision that it must have for a change to be made.
    condition: Option<(String, u64)>,
    /// Further preconditions of a change.
    conditions: Vec<Condition>,
    /// The bucket that must exist for a change to be made, or a query to be answered.
    bucket: Option<Rc<str>>,
    /// The required grants for changes and queries, each as an access key, a bucket and a right.
    grants: Vec<(Rc<str>, Rc<str>, Access)>,
    /// The lock that must be held for a change to be made.
    fence: Option<LockToken>,
    /// The idempotency key of the one change that this client is for.
    key: Option<IdempotencyKey>,
    /// An encoded header that names the author of a change. It is put before each command.
    author: Option<Rc<[u8]>>,
    /// The scope (a set of name prefixes, encoded as text) to which the store restricts its
    /// requests.
    scope: Option<Rc<str>>,
    /// Tells an upload why one of its chunks has failed, which `ClientError::Unknown` does not say.
    /// It is only set in a client that sends the chunks of an upload.
    ///
    /// After each chunk, the client stores here why the chunk got no answer, or `None` if it got
    /// one. Even if there is a reason, an earlier attempt at that chunk may have succeeded.
    chunk_lost: Option<Rc<Cell<Option<NotDone>>>>,
    /// Limits the memory for the chunks of the one upload that this client is for.
    chunk_memory: Option<Rc<ChunkMemory>>,
    /// Limits the time for checking that the stored bytes which a change reuses, as in a copy, are
    /// not corrupted.
    verification_limit: Option<Duration>,
}

/// What the clones of a client share.
struct Shared {
    requester: Requester,
    session: Arc<Session>,
    /// The channel to the *twin*, a copy of this client on the background thread. The twin runs
    /// tasks such as lock renewals if the client's own thread cannot spawn them.
    twin: OnceCell<Twin>,
    /// Counts the direct downloads, which read stored chunks without copying them. Each such
    /// [`Download`](download::Download) holds a clone of this `Rc`.
    direct_downloads: Rc<()>,
}

/// The state of a session, which a client also shares with its twin on the background thread.
#[derive(Default)]
struct Session {
    /// The session's ID, once it is open (Raft thesis, section 6.3).
    id: tokio::sync::Mutex<Option<u64>>,
    /// The serial numbers of the session's requests.
    serials: Mutex<Serials>,
    /// The uploads that no change will use, and that still have to be discarded.
    abandoned: Mutex<Abandoned>,
}

/// The answer to a command or a query, and the index that it belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientResponse {
    /// The log index of the command. For a query, the answer reflects at least all entries up to
    /// this index.
    pub index: Index,
    /// The answer.
    pub answer: Answer,
}

/// Why a file command failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The file store refused the request, and changed nothing. A refusal is a committed answer,
    /// which is the same on every server.
    #[error(transparent)]
    Refused(#[from] jangada_files::Refusal),
    /// The cluster did not accept the command: it did not happen, and will not.
    #[error("not done: {0}")]
    NotDone(NotDone),
    /// The command may have happened, or may still happen.
    #[error(
        "outcome unknown: a server received the command and did not respond; it may have been \
         applied, or may still be: check the file before you retry"
    )]
    Unknown,
    /// The content to load could not be read.
    #[error("cannot read the content: {0}")]
    Source(io::Error),
    /// The content that was read could not be passed on.
    #[error("cannot write the content: {0}")]
    Sink(io::Error),
    /// The content is not as long as was announced when the load began.
    #[error("the content changed while it was read: expected {expected} bytes, found {found}")]
    SizeChanged {
        /// The size that was announced.
        expected: u64,
        /// The bytes that were read.
        found: u64,
    },
    /// The content that was read does not have the file's hash.
    #[error(
        "the content of `{name}` was corrupted in transit: its hash does not match the stored \
         file's hash"
    )]
    Damaged {
        /// The file.
        name: String,
    },
    /// No thread can renew the lock, so it was not kept.
    #[error("cannot renew the lock in the background: {0}")]
    NotRenewable(io::Error),
}

impl Shared {
    fn new(requester: Requester, session: Arc<Session>) -> Rc<Self> {
        let requester = requester.only_for(MachineName::FILES);
        Rc::new(Self { requester, session, twin: OnceCell::new(), direct_downloads: Rc::default() })
    }
}

#[cfg(feature = "tcp")]
impl crate::client::connection::Connection {
    /// Returns a new client with its own session.
    pub fn client(&self) -> Client {
        Client::new(self.requester())
    }
}

impl Client {
    pub(crate) fn new(requester: Requester) -> Self {
        Self::from_shared(Shared::new(requester, Arc::default()))
    }

    fn from_shared(shared: Rc<Shared>) -> Self {
        Self {
            shared,
            attempts: Attempts::UNLIMITED,
            consistency: Consistency::default(),
            condition: None,
            conditions: Vec::new(),
            bucket: None,
            grants: Vec::new(),
            fence: None,
            key: None,
            author: None,
            scope: None,
            chunk_lost: None,
            chunk_memory: None,
            verification_limit: None,
        }
    }

    /// Returns a clone that sends each request only to this server, and only once.
    pub fn at(&self, server: ServerId) -> Client {
        Client { attempts: Attempts { pinned: Some(server), ..self.attempts }, ..self.clone() }
    }

    /// Returns a clone that reads with this consistency.
    pub fn with(&self, consistency: Consistency) -> Client {
        Client { consistency, ..self.clone() }
    }

    /// Returns a clone whose changes are refused unless `file` (a name or a UUID) has this
    /// `revision` when they are applied. A `revision` of 0 requires that the file does not exist.
    pub fn if_revision(&self, file: &str, revision: u64) -> Client {
        Client { condition: Some((file.to_owned(), revision)), ..self.clone() }
    }

    /// Returns a client for one change with this idempotency key. The change is applied only once,
    /// and whoever repeats it with the same key gets the same answer, through any client and
    /// server. A [final](jangada_files::Refusal::is_final) refusal counts as such an answer.
    /// [`ClientError::NotDone`] does not, because it says nothing about other attempts with the
    /// key.
    pub fn with_key(&self, key: IdempotencyKey) -> Client {
        Client { key: Some(key), ..self.clone() }
    }

    /// Sets how long this client and all its clones keep trying each request.
    pub fn set_timeout(&self, timeout: Duration) {
        self.shared.requester.timeout.set(timeout);
    }

    /// Returns a clone that keeps trying each request for `timeout`, regardless of what
    /// [`set_timeout`](Self::set_timeout) says. Other clones are not affected.
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { attempts: Attempts { timeout: Some(timeout), ..self.attempts }, ..self.clone() }
    }

    fn timeout(&self) -> Duration {
        self.attempts.timeout.unwrap_or(self.shared.requester.timeout.get())
    }

    /// Makes one change to the files, exactly once, however often it has to be tried. `data` is the
    /// content that the command adds, and empty for most commands.
    ///
    /// ```
    /// # use jangada_engine::{Client, ClientError};
    /// use jangada_files::{Answer, Command, Query};
    ///
    /// # async fn tidy_up(client: &Client) -> Result<(), ClientError> {
    /// let (file, name) = ("draft.txt".to_owned(), "notes.txt".to_owned());
    /// client.change(Command::Rename { file, name }, &[]).await?;
    /// let found = client.query(Query::Stat { file: "notes.txt".to_owned() }).await?;
    /// if let Answer::Stat(info) = found.answer {
    ///     println!("{} bytes", info.size);
    /// }
    /// client.change(Command::Delete { file: "notes.txt".to_owned() }, &[]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn change(
        &self,
        command: Command,
        data: &[u8],
    ) -> Result<ClientResponse, ClientError> {
        // Wrap the command in this client's conditions, so that the store checks them when it
        // applies the command.
        let command = match &self.condition {
            Some((file, revision)) => command.if_revision(file.clone(), *revision),
            None => command,
        };
        let bucket_condition =
            self.bucket.iter().map(|name| Condition::Bucket { name: name.to_string() });
        let grant_conditions = self.grants.iter().map(|&(ref key, ref bucket, access)| {
            Condition::Granted { key: key.to_string(), bucket: bucket.to_string(), access }
        });
        let conditions: Vec<_> = grant_conditions
            .chain(bucket_condition)
            .chain(self.conditions.iter().cloned())
            .collect();
        let command = if conditions.is_empty() { command } else { command.when(conditions) };
        let command = match self.fence {
            Some(token) => command.if_lock(token),
            None => command,
        };

        // If the command builds on stored bytes, check those for corruption first.
        let result = if self.must_verify(&command) {
            Box::pin(self.verify_and_request(command, data)).await
        } else {
            self.request(command, data, self.key).await
        };

        // Some failures, such as a full disk, occur before the store looks up the idempotency key.
        // An earlier attempt with that key may have succeeded, so ask for its saved answer.
        match result {
            // This future is boxed, because it is rarely needed and would enlarge the future of
            // every change.
            Err(error) if self.key.is_some() => Box::pin(self.recall_or(error)).await,
            result => result,
        }
    }

    /// Makes a [change](Self::change) that adds no content, exactly once.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn propose(&self, command: Command) -> Result<ClientResponse, ClientError> {
        self.change(command, &[]).await
    }

    /// Sends a query. By default, it is linearizable: the answer reflects every change that was
    /// acknowledged earlier, to any client. [`with`](Self::with) selects another consistency.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn query(&self, query: Query) -> Result<ClientResponse, ClientError> {
        // Wrap the query in this client's conditions, with the first grant outermost.
        let query = match &self.bucket {
            Some(bucket) => Query::InBucket { bucket: bucket.to_string(), query: Box::new(query) },
            None => query,
        };
        let query =
            self.grants.iter().rfold(query, |inner, (key, bucket, access)| Query::Granted {
                key: key.to_string(),
                bucket: bucket.to_string(),
                access: *access,
                query: Box::new(inner),
            });
        self.query_anywhere(&query).await
    }

    /// Sends a query with this consistency, instead of the client's own.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn query_with(
        &self,
        query: Query,
        consistency: Consistency,
    ) -> Result<ClientResponse, ClientError> {
        self.with(consistency).query(query).await
    }

    /// Sends a query without this client's conditions on a bucket and on access keys.
    async fn query_anywhere(&self, query: &Query) -> Result<ClientResponse, ClientError> {
        self.call(Request::Read(query.encode(), self.consistency), None).await.into_response()
    }

    /// Sends an encoded request, restricted to this client's scope. `permit` is the request's place
    /// in the upload window, and is `Some` only for a chunk of an upload.
    fn call<'a>(
        &'a self,
        request: Request,
        permit: Option<Permit<'a>>,
    ) -> impl Future<Output = Outcome> {
        // A chunk is not wrapped in the scope: it names no file, and is too large to copy.
        let request = match self.scope.as_deref() {
            Some(scope) if permit.is_none() => confine(Scope::new(scope), request),
            _ => request,
        };
        self.shared.requester.call(request, self.attempts, permit)
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientExt)]
pub impl Client {
    /// Returns a client with the same transport and a session of its own.
    fn with_new_session(&self) -> Client {
        Self::new(self.shared.requester.fork())
    }

    /// Like [`at`](Client::at), but waits for the whole timeout: the server may have to read its
    /// snapshot first.
    fn waiting_at(&self, server: ServerId) -> Client {
        // `at_most_once` is what lets the single attempt take the whole timeout.
        let attempts = Attempts { pinned: Some(server), at_most_once: true, ..self.attempts };
        Client { attempts, ..self.clone() }
    }

    /// Returns a client that retries refusals only for `retry_timeout`. Regardless of that limit,
    /// it follows a redirect to the leader, waits for the leader's answer, and retries a write that
    /// may have been applied.
    fn with_retry_timeout(self, retry_timeout: Duration) -> Client {
        Client { attempts: Attempts { retry_timeout, ..self.attempts }, ..self }
    }

    /// Returns a client whose changes are recorded with this author. The cluster must be at feature
    /// level 4.
    fn by(self, author: Author<'_>) -> Client {
        Client { author: Some(author.envelope()), ..self }
    }

    /// Returns a client that is restricted to a scope, given as the text from [`Scope::join`].
    /// The cluster must be at feature level 5.
    fn within(self, scope: &str) -> Client {
        Client { scope: Some(scope.into()), ..self }
    }

    /// Sends one request in eight twice from now on, as an impatient program or a network that
    /// duplicates packets would.
    fn duplicate_requests(&self) {
        self.shared.requester.duplicates_requests.set(true);
    }

    /// Returns a random uuid.
    fn new_uuid(&self) -> Uuid {
        let mut bytes = [0; 16];
        self.shared.requester.rng.borrow_mut().fill_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }
}

/// Restricts a request to a scope.
pub fn confine(scope: Scope<'_>, request: Request) -> Request {
    match request {
        Request::Write(payload) => Request::Write(scope.confine_command(&payload)),
        Request::Read(query, consistency) => {
            Request::Read(scope.confine_query(&query), consistency)
        }
    }
}

impl Outcome {
    /// Decodes the file store's answer, or converts the failure into a `ClientError`.
    fn into_response(self) -> Result<ClientResponse, ClientError> {
        match self.into_raw() {
            Ok(answered) => decode(&answered),
            Err(RequestError::Unknown) => Err(ClientError::Unknown),
            Err(RequestError::NotDone(reason)) => Err(ClientError::NotDone(reason)),
        }
    }
}

fn decode(answered: &Response) -> Result<ClientResponse, ClientError> {
    Ok(ClientResponse { index: answered.index, answer: Answer::decode_shared(&answered.answer)? })
}
