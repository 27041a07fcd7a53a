//! A client of the replicated file store: finds the leader, retries, and has every change applied
//! exactly once.

mod state_machine;
mod upload;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

pub use state_machine::{RequestError, StateMachineClient};
use tokio::sync::{MutexGuard, SemaphorePermit, oneshot};
pub(super) use upload::WINDOW;
use uuid::Uuid;

use super::call::Call;
use super::client_transport::ClientTransport;
use super::clock::Clock;
use jangada_files::{Answer, CHUNK_BYTES, Command, IdempotencyKey, Query};
use jangada_museum::{Bug, enabled};
use jangada_net::{CallError, Consistency, Request, Response};
use jangada_raft::{Index, Refusal, ServerId, Time, majority};

/// A client with its own session. Clones share the session, and stay on its thread.
///
/// It is the same from a [`Sandbox`](super::Sandbox), a [`Connection`](super::Connection) or a
/// [`ReplicaHandle`](super::ReplicaHandle), so code that takes a client can be tested against a
/// cluster that fails on command.
///
/// Each request goes to one server after the other until one answers, for 5 s unless
/// [`set_timeout`](Self::set_timeout) says otherwise. A change is made once all the same. If its
/// future is dropped, it may have been made, or may still be.
///
/// Keep a client, and clone it: each new one opens a session, and the cluster forgets all but the
/// 4,096 that were used last. A change in a forgotten session is refused once, with
/// [`SessionExpired`](jangada_files::Refusal::SessionExpired), and can be sent again.
#[derive(Clone)]
pub struct Client {
    shared: Rc<Shared>,
    /// The only server to ask; without it, the client looks for the leader.
    pinned: Option<ServerId>,
    /// The consistency of its reads.
    consistency: Consistency,
    /// The revision that a file must have for a change to be made.
    condition: Option<(String, u64)>,
    /// What identifies its change, whoever repeats it.
    key: Option<IdempotencyKey>,
    /// For chunks of an upload: why the last one got no answer, if so. An earlier attempt may have
    /// succeeded.
    chunk_lost: Option<Rc<Cell<Option<NotDone>>>>,
    /// Whether to give up, not retry, when a write may have been applied. Each attempt may then
    /// take the whole timeout.
    at_most_once: bool,
    /// How long to retry a request that is refused, if that is less than the timeout.
    patience: Duration,
}

struct Shared {
    transport: Rc<dyn ClientTransport>,
    clock: Clock,
    rng: RefCell<ChaCha8Rng>,
    /// The session, once it is open (Raft thesis, section 6.3).
    session: tokio::sync::Mutex<Option<u64>>,
    serials: RefCell<Serials>,
    /// The server that answered last, or was named as the leader.
    target: Cell<Option<ServerId>>,
    timeout: Cell<Duration>,
    duplicates_requests: Cell<bool>,
    /// Uploads that nobody will use but that may be in the cluster, and since when that is known.
    abandoned: RefCell<VecDeque<(Time, Uuid)>>,
    /// Whether a task is discarding them.
    discarding: Cell<bool>,
}

/// The serial numbers of a client's requests. None is used twice, not even in different sessions.
#[derive(Default)]
struct Serials {
    last: u64,
    /// Those that wait for an answer, ascending.
    open: VecDeque<u64>,
}

/// The serial number of a request, until it is answered or given up.
struct Serial<'a> {
    serials: &'a RefCell<Serials>,
    number: u64,
    /// No answer is awaited below this number.
    acknowledged: u64,
}

/// The outcome of a request.
struct Outcome {
    answered: Result<Response, NotDone>,
    /// Whether a server took it and did not answer: it may be applied, whatever other servers say.
    maybe_applied: bool,
}

/// The answer to a command or a query, and the index that it belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientResponse {
    /// The index of the entry; for a query, an index that the answer includes at least.
    pub index: Index,
    /// The answer.
    pub answer: Answer,
}

/// Why a file command failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The file store refused: a committed answer, the same on every server. Nothing was changed.
    #[error(transparent)]
    Refused(#[from] jangada_files::Refusal),
    /// The cluster did not accept the command: it did not happen, and will not.
    #[error("not done: {0}")]
    NotDone(NotDone),
    /// The command may have happened, or may still happen.
    #[error(
        "outcome unknown: a server received the command and did not answer; it may have been \
         applied, or may still be: check the file"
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
        /// As announced.
        expected: u64,
        /// As read.
        found: u64,
    },
    /// The content that was read does not have the file's hash.
    #[error("the content of `{name}` was corrupted on the way: its hash is not that of the file")]
    Damaged {
        /// The file.
        name: String,
    },
}

/// Why the cluster did not accept a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotDone {
    /// Too few voters are up to elect a leader.
    #[error(
        "no quorum: {up} of {servers} servers are up, {needed} are needed; start some",
        needed = majority(*servers)
    )]
    NoQuorum {
        /// Voters that are up.
        up: usize,
        /// All voters.
        servers: usize,
    },
    /// A server refused.
    #[error("{server} refuses: {refusal}")]
    Refused {
        /// The server.
        server: ServerId,
        /// The reason.
        refusal: Refusal,
    },
    /// The server that was asked last is down.
    #[error("{0} is down")]
    Down(ServerId),
    /// No server confirmed a chunk of an upload in time.
    #[error("the upload was interrupted: no server confirmed one of its chunks; load it again")]
    UploadLost,
    /// No server answered in time.
    #[error("no answer in {:.1} s", .0.as_secs_f64())]
    Timeout(Duration),
}

/// Provides the content to load, chunk by chunk.
pub trait Source {
    /// Returns the next bytes, at most [`CHUNK_BYTES`]; `None` at the end.
    fn next(&mut self) -> impl Future<Output = io::Result<Option<Bytes>>>;
}

/// Splits the bytes into chunks.
impl Source for Bytes {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let length = self.len().min(CHUNK_BYTES);
        Ok((length > 0).then(|| self.split_to(length)))
    }
}

/// How long a client keeps trying by default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for one server before it asks another.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The longest pause between two attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(40);
/// A session is nearly full with this many requests since the first unanswered one: it keeps 256
/// answers.
const MAX_OPEN_REQUESTS: u64 = 192;
/// No session has this id, because a session's id is the index of the entry that opened it.
const NO_SESSION: u64 = 0;

impl Client {
    pub(crate) fn new(transport: Rc<dyn ClientTransport>, clock: Clock, rng: ChaCha8Rng) -> Self {
        Self::from_shared(Rc::new(Shared {
            transport,
            clock,
            rng: RefCell::new(rng),
            session: tokio::sync::Mutex::new(None),
            serials: RefCell::default(),
            target: Cell::new(None),
            timeout: Cell::new(DEFAULT_TIMEOUT),
            duplicates_requests: Cell::new(false),
            abandoned: RefCell::default(),
            discarding: Cell::new(false),
        }))
    }

    fn from_shared(shared: Rc<Shared>) -> Self {
        let consistency = Consistency::default();
        Self {
            shared,
            pinned: None,
            consistency,
            condition: None,
            key: None,
            chunk_lost: None,
            at_most_once: false,
            patience: Duration::MAX,
        }
    }

    /// Returns a client with the same transport and a session of its own.
    #[doc(hidden)]
    pub fn with_new_session(&self) -> Client {
        let rng = ChaCha8Rng::from_rng(&mut *self.shared.rng.borrow_mut());
        let another = Self::new(self.shared.transport.clone(), self.shared.clock, rng);
        another.set_timeout(self.shared.timeout.get());
        another
    }

    /// Returns the same client, which asks only this server, and only once.
    pub fn at(&self, server: ServerId) -> Client {
        Client { pinned: Some(server), ..self.clone() }
    }

    /// Like [`at`](Self::at), but waits for the whole timeout: the server may have to read its
    /// snapshot first.
    #[doc(hidden)]
    pub fn waiting_at(&self, server: ServerId) -> Client {
        Client { at_most_once: true, ..self.at(server) }
    }

    /// Returns the same client, which retries refusals only for this long. It still goes on to a
    /// leader that is named, waits for its answer, and retries a write that may have been applied.
    #[doc(hidden)]
    pub fn with_patience(self, patience: Duration) -> Client {
        Client { patience, ..self }
    }

    /// Returns the same client, with this consistency for its reads.
    pub fn with(&self, consistency: Consistency) -> Client {
        Client { consistency, ..self.clone() }
    }

    /// Returns the same client, which makes a change only if this file (a name or a uuid) has this
    /// revision then, or does not exist if it is 0. Otherwise the change is refused.
    pub fn if_revision(&self, file: &str, revision: u64) -> Client {
        Client { condition: Some((file.to_owned(), revision)), ..self.clone() }
    }

    /// Returns the same client, for one change with this key. Whoever repeats the change with the
    /// same key, through any client and server, gets the same answer, and it is made once.
    pub fn with_key(&self, key: IdempotencyKey) -> Client {
        Client { key: Some(key), ..self.clone() }
    }

    /// Whether the session may soon have no space for another answer, because many requests are
    /// under way, or one for long. Every clone counts, because it may be about to send one.
    #[doc(hidden)]
    pub fn is_session_nearly_full(&self) -> bool {
        let Serials { last, open } = &*self.shared.serials.borrow();
        Rc::strong_count(&self.shared) as u64 >= MAX_OPEN_REQUESTS
            || open.front().is_some_and(|first| last - first >= MAX_OPEN_REQUESTS)
    }

    /// Sets how long to keep trying, for all clones, too.
    pub fn set_timeout(&self, timeout: Duration) {
        self.shared.timeout.set(timeout);
    }

    /// Sends one request in eight twice from now on, as an impatient program or a network that
    /// duplicates packets would.
    #[doc(hidden)]
    pub fn duplicate_requests(&self) {
        self.shared.duplicates_requests.set(true);
    }

    /// Checks that the cluster accepts writes, with a command that changes nothing. A full disk
    /// accepts it, as it accepts deletions.
    ///
    /// # Errors
    /// As [`ClientError`] says.
    pub async fn check_writable(&self) -> Result<(), ClientError> {
        match self.close_session(NO_SESSION).await {
            Err(ClientError::Refused(jangada_files::Refusal::SessionExpired { .. })) => Ok(()),
            touched => touched.map(|_| ()),
        }
    }

    /// Loads `size` bytes as a new file, which appears all at once or not at all. If there are more
    /// than [`CHUNK_BYTES`], `progress` is called with the number of bytes that the cluster has.
    ///
    /// # Errors
    /// Refused if the name is taken (unless `replace`) or a limit is exceeded; else as
    /// [`ClientError`] says.
    pub async fn load(
        &self,
        name: &str,
        size: u64,
        mut source: impl Source,
        replace: bool,
        progress: impl FnMut(u64),
    ) -> Result<ClientResponse, ClientError> {
        let uuid = self.new_uuid();
        let name = name.to_owned();
        if size <= CHUNK_BYTES as u64 {
            let data = read_all(&mut source, size).await?;
            let command = Command::Create { uuid, name, size, upload: None, replace };
            return self.change(command, &data).await;
        }
        let (upload, _) = self.stage(Some(size), None, source, progress).await?;
        let command = Command::Create { uuid, name, size, upload: Some(upload), replace };
        self.use_upload(upload, command).await
    }

    /// Appends `size` bytes to a file, all at once or not at all. `progress` is called as by
    /// [`load`](Self::load).
    ///
    /// # Errors
    /// As [`ClientError`] says.
    pub async fn append(
        &self,
        file: &str,
        size: u64,
        mut source: impl Source,
        progress: impl FnMut(u64),
    ) -> Result<ClientResponse, ClientError> {
        let file = file.to_owned();
        if size <= CHUNK_BYTES as u64 {
            let data = read_all(&mut source, size).await?;
            return self.change(Command::Append { file }, &data).await;
        }
        let onto = self.append_target(&file, self.key.is_some()).await?;
        let (upload, _) = self.stage(Some(size), onto, source, progress).await?;
        self.use_upload(upload, Command::AppendStaged { file, upload, size }).await
    }

    /// Returns the uuid of the file that an upload is to be appended to. If the change is `keyed`,
    /// the file may be gone: it may have existed when the change was first made.
    #[doc(hidden)]
    pub async fn append_target(
        &self,
        file: &str,
        keyed: bool,
    ) -> Result<Option<Uuid>, ClientError> {
        match self.query(Query::Stat { file: file.to_owned() }).await {
            Ok(ClientResponse { answer: Answer::Stat(info), .. }) => Ok(Some(info.uuid)),
            Ok(_) => Ok(None),
            Err(ClientError::Refused(_)) if keyed => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Closes a session, whoever opened it, and discards its uploads.
    ///
    /// # Errors
    /// As [`ClientError`] says.
    #[doc(hidden)]
    pub async fn close_session(&self, session: u64) -> Result<ClientResponse, ClientError> {
        self.call(Request::Write(jangada_files::close_session(session)), None).await.into_response()
    }

    /// Reads a whole file as of when its size was requested, and passes it on chunk by chunk. The
    /// content of a uuid only grows, so all chunks are of one state.
    ///
    /// # Errors
    /// As [`ClientError`] says; an error of `sink` becomes [`ClientError::Sink`].
    pub async fn read(
        &self,
        file: &str,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<ClientResponse, ClientError> {
        let stat = self.query(Query::Stat { file: file.to_owned() }).await?;
        let Answer::Stat(info) = &stat.answer else { return Ok(stat) };
        let mut hasher = blake3::Hasher::new();
        if info.size > 0 {
            let page = |offset, limit| Query::Read { uuid: info.uuid, offset, limit };
            let hash_and_pass_on = |bytes: &[u8]| {
                hasher.update(bytes);
                sink(bytes)
            };
            self.read_pages(info.uuid, 0..info.size, page, hash_and_pass_on).await?;
        }
        if *hasher.finalize().as_bytes() != info.hash.0 {
            return Err(ClientError::Damaged { name: info.name.as_str().to_owned() });
        }
        Ok(stat)
    }

    /// Loads bytes in memory as a new file; see [`load`](Self::load).
    ///
    /// # Errors
    /// As [`ClientError`] says; refused if the name is taken.
    pub async fn load_bytes(
        &self,
        name: &str,
        content: impl Into<Bytes>,
    ) -> Result<ClientResponse, ClientError> {
        let content = content.into();
        self.load(name, content.len() as u64, content, false, |_| {}).await
    }

    /// Appends bytes in memory to a file; see [`append`](Self::append).
    ///
    /// # Errors
    /// As [`ClientError`] says.
    pub async fn append_bytes(
        &self,
        file: &str,
        content: impl Into<Bytes>,
    ) -> Result<ClientResponse, ClientError> {
        let content = content.into();
        if content.len() <= CHUNK_BYTES {
            return self.change(Command::Append { file: file.to_owned() }, &content).await;
        }
        self.append(file, content.len() as u64, content, |_| {}).await
    }

    /// Reads a whole file into memory; see [`read`](Self::read).
    ///
    /// # Errors
    /// As [`ClientError`] says.
    pub async fn read_bytes(&self, file: &str) -> Result<Bytes, ClientError> {
        let mut content = Vec::new();
        let sink = |chunk: &[u8]| {
            content.extend_from_slice(chunk);
            Ok(())
        };
        self.read(file, sink).await?;
        Ok(content.into())
    }

    /// Reads a file as of the entry at `index`, and passes it on chunk by chunk.
    ///
    /// # Errors
    /// Refused if the history does not reach back that far; otherwise as for [`read`](Self::read).
    pub async fn read_at(
        &self,
        file: &str,
        index: Index,
        sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<ClientResponse, ClientError> {
        let (file, index) = (file.to_owned(), index.0);
        let stat = self.query(Query::StatAt { file: file.clone(), index }).await?;
        let Answer::Version(version) = &stat.answer else { return Ok(stat) };
        let page = |offset, limit| Query::ReadAt { file: file.clone(), index, offset, limit };
        self.read_pages(version.uuid, 0..version.size, page, sink).await?;
        Ok(stat)
    }

    /// Reads a range of a file, as far as the file has it, and passes it on chunk by chunk. All
    /// bytes are of one revision: the current one, unless another is given.
    ///
    /// # Errors
    /// Refused if the file no longer has the revision and the history does not reach back that far;
    /// otherwise as for [`read`](Self::read).
    pub async fn read_range(
        &self,
        file: &str,
        range: Range<u64>,
        revision: Option<u64>,
        sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<ClientResponse, ClientError> {
        let mut stat = self.query(Query::Stat { file: file.to_owned() }).await?;
        let Answer::Stat(info) = &mut stat.answer else { return Ok(stat) };
        info.revision = revision.unwrap_or(info.revision);
        let (uuid, revision) = (info.uuid, info.revision);
        let page = |offset, limit| Query::ReadRevision { uuid, revision, offset, limit };
        self.read_pages(uuid, range, page, sink).await?;
        Ok(stat)
    }

    /// Reads page by page, up to the end of the version that `page` requests. Only the first page
    /// needs the history, which may forget the version meanwhile: the content of a uuid only grows.
    async fn read_pages(
        &self,
        uuid: Uuid,
        mut range: Range<u64>,
        page: impl Fn(u64, u64) -> Query,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), ClientError> {
        let limit =
            |range: &Range<u64>| range.end.saturating_sub(range.start).min(CHUNK_BYTES as u64);
        let mut bytes = Bytes::new();
        loop {
            if bytes.is_empty() {
                let answer = self.query(page(range.start, limit(&range))).await?.answer;
                let Answer::Content { size, bytes: first, .. } = answer else { return Ok(()) };
                (range.end, bytes) = (range.end.min(size), first);
            }
            sink(&bytes).map_err(ClientError::Sink)?;
            range.start += bytes.len() as u64;
            if bytes.is_empty() || range.start >= range.end {
                return Ok(());
            }
            let next = Query::Read { uuid, offset: range.start, limit: limit(&range) };
            bytes = match self.query(next).await.map(|done| done.answer) {
                Ok(Answer::Content { bytes, .. }) => bytes,
                // A server that lags behind is asked for the version itself.
                Ok(_) | Err(ClientError::Refused(_)) => Bytes::new(),
                Err(error) => return Err(error),
            };
        }
    }

    /// Returns every file, by name. If there are more than [`MAX_PAGE`](jangada_files::MAX_PAGE), some may
    /// be slightly older than others.
    ///
    /// # Errors
    /// As [`ClientError`] says.
    pub async fn list(&self) -> Result<Vec<jangada_files::FileInfo>, ClientError> {
        self.list_with_index().await.map(|(_, files)| files)
    }

    /// Returns every file, by name, and an index that every page includes.
    #[doc(hidden)]
    pub async fn list_with_index(
        &self,
    ) -> Result<(Index, Vec<jangada_files::FileInfo>), ClientError> {
        let mut all: Vec<jangada_files::FileInfo> = Vec::new();
        let mut seen = None;
        loop {
            let after = all.last().map(|info| info.name.as_str().to_owned());
            let page =
                self.query(Query::List { after, limit: jangada_files::MAX_PAGE as u64 }).await?;
            let seen = *seen.get_or_insert(page.index);
            let Answer::List { files, more } = page.answer else { return Ok((seen, all)) };
            all.extend(files);
            if !more {
                return Ok((seen, all));
            }
        }
    }

    /// Makes one change to the files, exactly once, however often it has to be tried. `data` is the
    /// content that the command adds, and empty for most commands.
    ///
    /// ```
    /// # use jangada_actors::{Client, ClientError};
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
    /// As [`ClientError`] says.
    pub async fn change(
        &self,
        command: Command,
        data: &[u8],
    ) -> Result<ClientResponse, ClientError> {
        let command = match &self.condition {
            Some((file, revision)) => command.if_revision(file.clone(), *revision),
            None => command,
        };
        self.request(command, data, self.key).await
    }

    async fn request(
        &self,
        command: Command,
        data: impl AsRef<[u8]>,
        key: Option<IdempotencyKey>,
    ) -> Result<ClientResponse, ClientError> {
        self.ensure_discard_task();
        let permit = match command {
            Command::Stage { .. } => self.upload_permit().await,
            _ => None,
        };
        let session = self.session().await?;
        let serial = Serial::begin(&self.shared.serials);
        let Serial { number, acknowledged, .. } = serial;
        let request = jangada_files::Request { session, serial: number, acknowledged, command };
        let payload = match key {
            Some(key) => request.encode_keyed(key, data.as_ref()),
            None => request.encode(data.as_ref()),
        };
        // The payload has a copy.
        drop(data);
        let outcome = self.call(Request::Write(payload), permit).await;
        if let Some(lost) = &self.chunk_lost {
            lost.set(outcome.answered.as_ref().err().copied());
        }
        let maybe_applied = outcome.maybe_applied;
        let result = outcome.into_response();
        let Err(ClientError::Refused(refusal)) = &result else { return result };
        let expired = matches!(refusal, jangada_files::Refusal::SessionExpired { .. });
        if expired {
            // The next command opens a new one.
            self.shared.session.lock().await.take_if(|open| *open == session);
        }
        // The lost attempt may have been applied before the session expired, or may still be when
        // the session has space for its answer.
        let full = matches!(refusal, jangada_files::Refusal::TooManyUnacknowledged { .. });
        if maybe_applied && (expired || full) { Err(ClientError::Unknown) } else { result }
    }

    /// Asks about the files. The answer includes every change that was answered before, to anybody,
    /// unless [`with`](Self::with) says otherwise.
    ///
    /// # Errors
    /// As [`ClientError`] says.
    pub async fn query(&self, query: Query) -> Result<ClientResponse, ClientError> {
        self.call(Request::Read(query.encode(), self.consistency), None).await.into_response()
    }

    /// Returns a random uuid.
    #[doc(hidden)]
    pub fn new_uuid(&self) -> Uuid {
        let mut bytes = [0; 16];
        self.shared.rng.borrow_mut().fill_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Returns the session's id, and opens the session first if there is none.
    async fn session(&self) -> Result<u64, ClientError> {
        if let Ok(session) = self.shared.session.try_lock() {
            return self.open_session(session).await;
        }
        // Another request is opening the session. If that fails, this one has to, all within its
        // timeout. However impatient it is, it waits as long as for a server.
        let timeout = self.shared.timeout.get().min(self.patience.max(ATTEMPT_TIMEOUT));
        let opening = async { self.open_session(self.shared.session.lock().await).await };
        let opened = tokio::time::timeout(timeout, opening).await;
        opened.unwrap_or(Err(ClientError::NotDone(NotDone::Timeout(timeout))))
    }

    async fn open_session(
        &self,
        mut session: MutexGuard<'_, Option<u64>>,
    ) -> Result<u64, ClientError> {
        if let Some(id) = *session {
            return Ok(id);
        }
        // Opening a session twice is harmless, because an unused one expires. So the command that
        // needed it has not happened, even if it is unknown whether the session is open.
        let outcome = self.call(Request::Write(jangada_files::open_session()), None).await;
        let done = decode(&outcome.answered.map_err(ClientError::NotDone)?)?;
        let Answer::SessionOpened { session: id } = done.answer else {
            return Err(jangada_files::Refusal::UnknownAnswer { bytes: 0 }.into());
        };
        *session = Some(id);
        Ok(id)
    }

    /// Asks one server after the other, until one answers or the timeout expires. `permit` is for a
    /// request that needs one.
    async fn call(&self, request: Request, mut permit: Option<SemaphorePermit<'_>>) -> Outcome {
        let shared = &*self.shared;
        let (needs_permit, mut maybe_applied) = (permit.is_some(), false);
        let began = shared.clock.now();
        let mut deadline = began + shared.timeout.get();
        let mut now = began;
        // Refusals that say more than the last answer, which may only name the leader.
        let (mut full, mut last_refusal) = (None, None);
        let answered = loop {
            let target = self.target();
            let left = deadline.since(now);
            let attempt = if self.at_most_once { left } else { left.min(ATTEMPT_TIMEOUT) };
            let answer = self.call_server(target, &request, attempt).await;
            // Others need not wait while this one pauses.
            drop(permit);
            let mut leader = None;
            let reason = match answer {
                Ok(answered) => {
                    shared.target.set(Some(target));
                    break Ok(answered);
                }
                Err(CallError::Refused(refusal)) => {
                    let refused = NotDone::Refused { server: target, refusal };
                    match refusal {
                        Refusal::TooLarge => break Err(refused),
                        Refusal::NotLeader(it) | Refusal::HandingOver(it) => leader = Some(it),
                        Refusal::DiskFull => full = full.or(Some(refused)),
                        _ => {}
                    }
                    if leader.is_none() {
                        last_refusal = Some(refused);
                    }
                    full.unwrap_or(refused)
                }
                Err(CallError::Unreachable) => last_refusal.unwrap_or(NotDone::Down(target)),
                Err(CallError::Unknown) => {
                    let write = matches!(request, Request::Write(_));
                    maybe_applied |= write && !enabled(Bug::ForgetsLostAttempts);
                    NotDone::Timeout(shared.clock.now().since(began))
                }
            };
            shared.target.set(leader.or_else(|| self.next_server(target)));
            if let Some(hopeless) = self.no_quorum() {
                break Err(hopeless);
            }
            let last = self.pinned.is_some() || (self.at_most_once && maybe_applied);
            let is_refused = last_refusal.is_some() && leader.is_none() && !maybe_applied;
            now = shared.clock.now();
            if last || now >= deadline || is_refused && now.since(began) >= self.patience {
                break Err(reason);
            }
            let nanoseconds =
                shared.rng.borrow_mut().next_u64() % MAX_RETRY_DELAY.as_nanos() as u64;
            shared.clock.sleep(Duration::from_nanos(nanoseconds)).await;
            let queued = shared.clock.now();
            permit = if needs_permit { self.upload_permit().await } else { None };
            now = shared.clock.now();
            // Waiting for a permit does not count towards the timeout.
            deadline = deadline + now.since(queued);
            if now >= deadline {
                break Err(reason);
            }
        };
        Outcome { answered, maybe_applied }
    }

    /// Asks one server. If it does not answer in time, it may still have taken the request.
    async fn call_server(
        &self,
        target: ServerId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let shared = &*self.shared;
        if shared.duplicates_requests.get() && shared.rng.borrow_mut().next_u64().is_multiple_of(8)
        {
            let (reply, _) = oneshot::channel();
            shared.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        }
        let (reply, answer) = oneshot::channel();
        shared.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(answer)) => answer,
            _ => Err(CallError::Unknown),
        }
    }

    /// Waits until the next chunk of an upload may be sent, if the transport limits them.
    async fn upload_permit(&self) -> Option<SemaphorePermit<'_>> {
        // The semaphore is never closed.
        self.shared.transport.upload_permits()?.acquire().await.ok()
    }

    fn target(&self) -> ServerId {
        self.pinned
            .or(self.shared.target.get())
            .unwrap_or_else(|| self.shared.transport.default_server())
    }

    /// Returns the server after this one, in a circle.
    fn next_server(&self, asked: ServerId) -> Option<ServerId> {
        let servers = self.shared.transport.servers();
        servers.iter().find(|id| **id > asked).or(servers.first()).copied()
    }

    /// Returns an error if too few voters are up to elect a leader.
    fn no_quorum(&self) -> Option<NotDone> {
        let (up, servers) = self.shared.transport.voters_up()?;
        let hopeless = up <= servers / 2 && self.pinned.is_none();
        hopeless.then_some(NotDone::NoQuorum { up, servers })
    }
}

impl<'a> Serial<'a> {
    /// Assigns the next number.
    fn begin(serials: &'a RefCell<Serials>) -> Self {
        let Serials { last, open } = &mut *serials.borrow_mut();
        *last += 1;
        open.push_back(*last);
        let acknowledged = open.front().copied().unwrap_or(*last);
        Self { serials, number: *last, acknowledged }
    }
}

impl Drop for Serial<'_> {
    fn drop(&mut self) {
        let open = &mut self.serials.borrow_mut().open;
        if let Ok(place) = open.binary_search(&self.number) {
            open.remove(place);
        }
    }
}

impl Outcome {
    fn into_response(self) -> Result<ClientResponse, ClientError> {
        match self.into_raw() {
            Ok(answered) => decode(&answered),
            Err(RequestError::Unknown) => Err(ClientError::Unknown),
            Err(RequestError::NotDone(reason)) => Err(ClientError::NotDone(reason)),
        }
    }
}

fn decode(answered: &Response) -> Result<ClientResponse, ClientError> {
    Ok(ClientResponse { index: answered.index, answer: Answer::decode(&answered.answer)? })
}

/// Reads all of a small source, which must have `size` bytes.
async fn read_all(source: &mut impl Source, size: u64) -> Result<Vec<u8>, ClientError> {
    let mut data = Vec::with_capacity(size as usize);
    while let Some(chunk) = source.next().await.map_err(ClientError::Source)? {
        data.extend_from_slice(&chunk);
        if data.len() as u64 > size {
            break;
        }
    }
    let found = data.len() as u64;
    if found == size { Ok(data) } else { Err(ClientError::SizeChanged { expected: size, found }) }
}
