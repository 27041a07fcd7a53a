//! Sends each change with a session and a serial number. The file store uses them to recognise a
//! change that is sent again, and applies it only once (Raft thesis, section 6.3).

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

/// The serial number of a request, until it is answered or given up.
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

/// A session counts as nearly full at this many requests since its oldest unanswered one. The store
/// keeps 256 answers per session.
const MAX_OPEN_REQUESTS: u64 = 192;
/// No session has this id, because a session's id is the index of the entry that opened it.
const NO_SESSION: u64 = 0;

impl Client {
    /// Sends a command in this client's session.
    pub(super) async fn send(
        &self,
        command: Command,
        data: Data<'_>,
        key: Option<IdempotencyKey>,
    ) -> Result<ClientResponse, ClientError> {
        self.ensure_discard_task();
        let session = self.session().await?;

        // A chunk of an upload must wait for space in the upload window.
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

        // Send the request. A few samples are enough to measure the link's round-trip time, so only
        // serial numbers that are powers of two are timed.
        let is_sample = !is_chunk && serial.number.is_power_of_two();
        let sent = is_sample.then(Instant::now);
        let outcome = self.call(payload, permit).await;
        if let Some(sent) = sent
            && outcome.answered.is_ok()
        {
            self.shared.requester.window().note_round_trip(sent.elapsed());
        }
        if let Some(lost) = &self.chunk_lost {
            lost.set(outcome.answered.as_ref().err().copied());
        }

        // Resolve outcomes that leave open whether the command was or will be applied.
        let maybe_applied = outcome.maybe_applied;
        let is_full = outcome.answered.as_ref().is_err_and(is_disk_full);
        // The rare cases are boxed, because they would enlarge the future of every change.
        let result = match outcome.into_response() {
            // A full disk refused the retries, but an unanswered attempt may have been applied.
            // Look up its answer with a query.
            Err(ClientError::Unknown) if is_full && !is_chunk => {
                let recall = Query::RecallSerial { session, serial: serial.number };
                let mut answer = Box::pin(self.recall_by(recall)).await;
                // This attempt waits for space, but an earlier one with the key may have an answer.
                if answer.is_none()
                    && let Some(key) = key
                {
                    answer = Box::pin(self.recall_by(Query::RecallKey(key))).await;
                }
                answer.unwrap_or(Err(ClientError::Unknown))
            }
            // The store remembers neither refusal, so another attempt could be applied once the
            // feature level is raised. Prevent that with a stand-in: a command that changes
            // nothing, and whose refusal is remembered for all attempts.
            Err(ClientError::Refused(
                refusal @ (Refusal::NeedsLevel { .. } | Refusal::Malformed { .. }),
            )) if maybe_applied || key.is_some() => {
                let stand_in =
                    serial.encode(session, refusal.stand_in(), key, None, Data::Borrowed(&[]));
                match Box::pin(self.call(stand_in, None)).await.into_response() {
                    Err(ClientError::NotDone(_) | ClientError::Unknown) if maybe_applied => {
                        Err(ClientError::Unknown)
                    }
                    result => result.map_err(|error| self.never_sent(error)),
                }
            }
            result => result,
        };

        let Err(ClientError::Refused(refusal)) = &result else { return result };
        let expired = matches!(refusal, Refusal::SessionExpired { .. });
        if expired {
            // The next command opens a new session.
            self.shared.session.id.lock().await.take_if(|open| *open == session);
        }

        // An unanswered attempt may have been applied before the session expired, or may still be
        // applied once the session has space for its answer.
        let full = matches!(refusal, Refusal::TooManyUnacknowledged { .. });
        if maybe_applied && (expired || full) { Err(ClientError::Unknown) } else { result }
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
        let done = decode(&outcome.answered.map_err(ClientError::NotDone)?)?;
        let Answer::SessionOpened { session: id } = done.answer else {
            return Err(Refusal::UnknownAnswer { bytes: 0 }.into());
        };
        *session = Some(id);
        self.shared.requester.window().note_round_trip(sent.elapsed());
        Ok(id)
    }

    /// Checks that the cluster accepts writes, with a command that changes nothing. A full disk
    /// accepts this command, as it accepts deletions, until the rest of its reserved space is
    /// needed for deletions.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn check_writable(&self) -> Result<(), ClientError> {
        match self.close_session(NO_SESSION).await {
            Err(ClientError::Refused(Refusal::SessionExpired { .. })) => Ok(()),
            touched => touched.map(|_| ()),
        }
    }
}

/// The methods of [`Client`] that are for the other crates, and not for programs.
#[ext(ClientSessionExt)]
pub impl Client {
    /// Sends a command unchanged, without this client's conditions and idempotency key. The answer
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
        // Another request is opening the session. If that fails, this request opens it. One timeout
        // covers the wait and the opening. A short retry timeout does not reduce that timeout below
        // `ATTEMPT_TIMEOUT`, the time that one server may take.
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

    /// Whether the session may soon have no space for another answer, because many requests are in
    /// flight, or one has been for a long time. Every clone of the client counts as a request,
    /// because it may be about to send one.
    fn is_session_nearly_full(&self) -> bool {
        let Serials { last, open, last_chunk } = &*lock(&self.shared.session.serials);
        if Rc::strong_count(&self.shared) as u64 >= MAX_OPEN_REQUESTS {
            return true;
        }
        let Some(oldest) = open.front() else { return false };

        // Beyond `MAX_OVERTAKING`, the leader would make a request wait for the session's chunks.
        let limit = if last_chunk >= oldest { MAX_OVERTAKING } else { MAX_OPEN_REQUESTS };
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

    /// Returns the request that has this number.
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
