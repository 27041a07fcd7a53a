//! Sends each change with a session and a serial number. The file store uses them to recognise a
//! change that is sent again, and applies it only once (Raft thesis, section 6.3).
//!
//! For that, the store saves the answer to each request in the session, until a later request
//! acknowledges it. A session has space for a limited number of answers, and it can expire.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Mutex;

use easy_ext::ext;
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, Command, IdempotencyKey, Query, Refusal};
use jangada_net::Request;
use jangada_net::internal::lock;
use jangada_raft::Refusal::DiskFull;
use tokio::sync::MutexGuard;
use tokio::time::Instant;

use super::cutter::Chunk;
use super::{Client, ClientError, ClientResponse, decode};
use crate::client::{ATTEMPT_TIMEOUT, NotDone};
use crate::files::bulk::MAX_OVERTAKING;

/// The serial numbers of a client's requests. None is used twice, not even in different sessions.
#[derive(Default)]
pub(super) struct Serials {
    /// The last number that was assigned.
    last: u64,
    /// The numbers of the requests that await an answer, in ascending order.
    open: VecDeque<u64>,
    /// The number of the latest chunk of an upload.
    last_chunk: u64,
}

/// A guard that keeps the serial number of a request in `Serials::open`. It is dropped when the
/// request is answered or given up.
struct Serial<'a> {
    serials: &'a Mutex<Serials>,
    number: u64,
    /// All requests below this number are finished, so the store may forget their answers.
    acknowledged: u64,
}

/// The content that follows a command.
pub(super) enum Data<'a> {
    Borrowed(&'a [u8]),
    Chunk(Chunk),
}

impl Data<'_> {
    fn len(&self) -> usize {
        match self {
            Self::Borrowed(bytes) => bytes.len(),
            Self::Chunk(chunk) => chunk.len(),
        }
    }
}

/// A session counts as nearly full once this many requests have followed its oldest unanswered one.
/// The store must keep the answers to all of those, and has space for 256 answers per session.
const MAX_OPEN_REQUESTS: u64 = 192;
/// No session has this id, because a session's id is the index of the entry that opened it.
const NO_SESSION: u64 = 0;

impl Client {
    /// Sends a command in this client's session, with the idempotency key `key` if there is one.
    pub(super) async fn send(
        &self,
        command: Command,
        data: Data<'_>,
        key: Option<IdempotencyKey>,
    ) -> Result<ClientResponse, ClientError> {
        // A dropped `Staged` only queues its upload to be discarded. The next request, such as this
        // one, starts the task that discards it.
        self.ensure_discard_task();
        let session = self.session().await?;

        // A chunk of an upload must wait for space in the upload window, which limits the bytes in
        // flight.
        let permit = match command {
            Command::Stage { .. } | Command::StagePart { .. } => {
                let admitted = self.shared.requester.admit_new(data.len(), self.timeout()).await;
                Some(admitted.map_err(ClientError::NotDone)?)
            }
            _ => None,
        };

        let is_chunk = permit.is_some();
        let serial = Serial::begin(&self.shared.session.serials, is_chunk);
        let author = if is_chunk { None } else { self.author.as_deref() };
        let payload = serial.encode(session, command, key, author, data);

        // Send the request. The upload window needs the link's round-trip time, and a few samples
        // are enough for that, so only the requests whose serial number is a power of two are
        // timed.
        let is_sample = !is_chunk && serial.number.is_power_of_two();
        let sent = if is_sample { Some(Instant::now()) } else { None };
        let outcome = self.call(payload, permit).await;
        if let Some(sent) = sent
            && outcome.answered.is_ok()
        {
            self.shared.requester.window().note_round_trip(sent.elapsed());
        }
        // If this is a chunk and it got no answer, pass the reason on to its upload.
        if let Some(chunk_lost) = &self.chunk_lost {
            chunk_lost.set(outcome.answered.as_ref().err().copied());
        }

        // Resolve outcomes that leave open whether the command was or will be applied.
        let maybe_applied = outcome.maybe_applied;
        let hit_full_disk = outcome.answered.as_ref().is_err_and(is_disk_full);
        // The rare cases are boxed, because they would enlarge the future of every change.
        let result = match outcome.into_response() {
            // A full disk refused the retries, but an unanswered attempt may have been applied.
            // Look up its answer with a query.
            Err(ClientError::Unknown) if hit_full_disk && !is_chunk => {
                let recall = Query::RecallSerial { session, serial: serial.number };
                let mut answer = Box::pin(self.recall_by(recall)).await;
                // If this serial number has no answer yet, an earlier call with the same
                // idempotency key may still have one.
                if answer.is_none()
                    && let Some(key) = key
                {
                    answer = Box::pin(self.recall_by(Query::RecallKey(key))).await;
                }
                answer.unwrap_or(Err(ClientError::Unknown))
            }
            // These two refusals can mean that the cluster's feature level is too low for the
            // command, and the store does not save them as the request's answer. So another attempt
            // at the same request could still be applied after the level is raised, although the
            // caller got a refusal.
            //
            // Prevent that with a *stand-in*: a command with the same serial number and key, which
            // changes nothing. Its refusal is saved as the answer to all attempts.
            Err(ClientError::Refused(
                refusal @ (Refusal::NeedsLevel { .. } | Refusal::Malformed { .. }),
            )) if maybe_applied || key.is_some() => {
                let stand_in =
                    serial.encode(session, refusal.stand_in(), key, None, Data::Borrowed(&[]));
                match Box::pin(self.call(stand_in, None)).await.into_response() {
                    // The stand-in got no answer, so the unanswered attempt may still be applied.
                    Err(ClientError::NotDone(_) | ClientError::Unknown) if maybe_applied => {
                        Err(ClientError::Unknown)
                    }
                    // If only the stand-in's outcome is unknown, this call has changed nothing, so
                    // `never_sent` turns `Unknown` into `NotDone`.
                    result => result.map_err(|error| self.never_sent(error)),
                }
            }
            result => result,
        };

        let Err(ClientError::Refused(refusal)) = &result else { return result };
        let is_session_expired = matches!(refusal, Refusal::SessionExpired { .. });
        if is_session_expired {
            // Forget the ID, so that the next command opens a new session. Keep it if another
            // request has already opened one.
            self.shared.session.id.lock().await.take_if(|current| *current == session);
        }

        // An unanswered attempt may have been applied before the session expired, or may still be
        // applied once the session has space for its answer.
        let is_session_full = matches!(refusal, Refusal::TooManyUnacknowledged { .. });
        if maybe_applied && (is_session_expired || is_session_full) {
            Err(ClientError::Unknown)
        } else {
            result
        }
    }

    /// Returns the ID of the session, and opens a session first if there is none. The caller holds
    /// the lock on the ID.
    async fn open_session(
        &self,
        mut session: MutexGuard<'_, Option<u64>>,
    ) -> Result<u64, ClientError> {
        if let Some(id) = *session {
            return Ok(id);
        }

        let sent = Instant::now();
        // Opening a session twice is harmless, because an unused one expires. So any failure here
        // is `NotDone`: the command that needs the session has not been sent, even if the session
        // may be open.
        let outcome = self.call(Request::Write(jangada_files::open_session()), None).await;
        let response = decode(&outcome.answered.map_err(ClientError::NotDone)?)?;
        let Answer::SessionOpened { session: id } = response.answer else {
            return Err(Refusal::UnknownAnswer { bytes: 0 }.into());
        };
        *session = Some(id);
        self.shared.requester.window().note_round_trip(sent.elapsed());
        Ok(id)
    }

    /// Checks that the cluster accepts writes, with a command that changes nothing.
    ///
    /// A server with a full disk still accepts deletions, for which it has reserved space. This
    /// check may use a small share of that reserve, so it only fails once the rest is needed for
    /// deletions.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn check_writable(&self) -> Result<(), ClientError> {
        // Close a session that cannot exist. The expected refusal proves that the command was
        // committed.
        match self.close_session(NO_SESSION).await {
            Err(ClientError::Refused(Refusal::SessionExpired { .. })) => Ok(()),
            result => result.map(|_| ()),
        }
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientSessionExt)]
pub impl Client {
    /// Sends a command unchanged, without this client's conditions, and with the idempotency key
    /// `key` instead of the client's own. The answer
    /// comes from applying the command, possibly in an earlier attempt of this same call.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn request(
        &self,
        command: Command,
        data: &[u8],
        key: Option<IdempotencyKey>,
    ) -> Result<ClientResponse, ClientError> {
        self.send(command, Data::Borrowed(data), key).await
    }

    /// Returns the session's id, and opens the session first if there is none.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn session(&self) -> Result<u64, ClientError> {
        if let Ok(session) = self.shared.session.id.try_lock() {
            return self.open_session(session).await;
        }

        // Another request holds the lock while it opens the session. Wait for it, and open the
        // session here if it fails.
        //
        // One timeout covers both the wait and the opening. The client's retry timeout can shorten
        // it, but not below `ATTEMPT_TIMEOUT`, the time that a single server may take to answer.
        let timeout = self.timeout().min(self.attempts.retry_timeout.max(ATTEMPT_TIMEOUT));
        let opening = async { self.open_session(self.shared.session.id.lock().await).await };
        let opened = tokio::time::timeout(timeout, opening).await;
        opened.unwrap_or(Err(ClientError::NotDone(NotDone::Timeout(timeout))))
    }

    /// Closes a session, whoever opened it, and discards its uploads.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn close_session(&self, session: u64) -> Result<ClientResponse, ClientError> {
        self.call(Request::Write(jangada_files::close_session(session)), None).await.into_response()
    }

    /// Returns whether the session may soon have no space for another answer. That happens if many
    /// requests are in flight, or if one old request keeps all later answers unacknowledged. Every
    /// clone of the client counts as a request, because it may be about to send one.
    fn is_session_nearly_full(&self) -> bool {
        let Serials { last, open, last_chunk } = &*lock(&self.shared.session.serials);
        if Rc::strong_count(&self.shared) as u64 >= MAX_OPEN_REQUESTS {
            return true;
        }
        let Some(oldest) = open.front() else { return false };

        // The leader may hold back the chunks of an upload, and lets only `MAX_OVERTAKING` later
        // requests of the same session overtake a chunk. Any further request would have to wait.
        // A chunk can only be unanswered if the latest one is not older than `oldest`.
        let may_have_open_chunk = last_chunk >= oldest;
        let limit = if may_have_open_chunk { MAX_OVERTAKING } else { MAX_OPEN_REQUESTS };
        last - oldest >= limit
    }
}

impl<'a> Serial<'a> {
    /// Assigns the next number.
    fn begin(serials: &'a Mutex<Serials>, is_chunk: bool) -> Self {
        let Serials { last, open, last_chunk } = &mut *lock(serials);
        *last += 1;
        if is_chunk {
            *last_chunk = *last;
        }
        open.push_back(*last);
        let acknowledged = open.front().copied().unwrap_or(*last);
        Self { serials, number: *last, acknowledged }
    }

    /// Encodes a command and its data as a write request with this serial number. `author` is an
    /// encoded header, which goes before the command.
    fn encode(
        &self,
        session: u64,
        command: Command,
        key: Option<IdempotencyKey>,
        author: Option<&[u8]>,
        data: Data<'_>,
    ) -> Request {
        let Self { number: serial, acknowledged, .. } = *self;
        let request = jangada_files::Request { session, serial, acknowledged, command };
        let encode = |data| match key {
            Some(key) => request.encode_keyed(key, data),
            None => request.encode(data),
        };
        Request::Write(match (data, author) {
            (Data::Borrowed(data), None) => encode(data),
            (Data::Borrowed(data), Some(author)) => [author, &encode(&[]), data].concat().into(),
            (Data::Chunk(chunk), _) => chunk.behind(&encode(&[])),
        })
    }
}

impl Drop for Serial<'_> {
    fn drop(&mut self) {
        let open = &mut lock(self.serials).open;
        if let Ok(place) = open.binary_search(&self.number) {
            open.remove(place);
        }
    }
}

pub(super) fn is_disk_full(reason: &NotDone) -> bool {
    matches!(reason, NotDone::Refused { refusal: DiskFull, .. })
}
