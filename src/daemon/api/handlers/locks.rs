//! These handlers acquire, renew and release locks, and report who holds one. A lock is a file with
//! a TTL. A request may wait in a queue until the lock is free.
//!
//! The holder of a lock gets a *fencing token*, which identifies that one acquisition. It sends the
//! token in the header `If-Lock` to renew or release the lock.
//!
//! A client that gets no response sends its HTTP request again. Each sending is an *attempt*. A
//! later attempt must find the lock that an earlier attempt acquired, or the client would wait for
//! its own lock. If the request has an idempotency key, there are two ways to find that lock:
//!
//! - All attempts number their commands in the same way, so the store replays the answers that it
//!   has saved for an earlier attempt.
//! - All attempts derive the same UUID for the lock's file. An attempt recognizes the lock by that
//!   UUID even if the store has forgotten the answers.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use jangada_client::internal::api::{Holder, MAX_VALUE_BYTES};
use jangada_client::internal::prelude::*;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, ClientResponse, Consistency, NotDone};
use jangada_files::{
    Answer, Command, FileName, IdempotencyKey, LockInfo, LockToken, MIN_TTL, Query, Refusal,
};
use jangada_host::internal::{
    AuthContext, Body, Code, Problem, RequestTracker, Wait, Waiting, json, query,
};
use jangada_raft::Refusal::DiskFull;
use serde::{Deserialize, Deserializer, de};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use uuid::Uuid;

use super::sender::{Sender, unexpected};
use super::writes::{By, file_reference};
use crate::api::FileApi;
use crate::api::answers::to_refusal;
use crate::api::headers::fence;
use crate::api::headers::prefer::with_wait;
use crate::api::watch::feed::subscription::Subscription;
use crate::api::watch::freshness::NOTHING;

/// One attempt of an HTTP request to acquire a lock.
///
/// A request that waits may send several `Acquire` commands. If the request has an idempotency key,
/// these commands get the serial numbers 0, 1, 2 and so on, and the store saves the answer to each
/// number. If the request gives up, it saves its refusal under the next number.
///
/// For example, the first attempt gets "taken" for command 0 and the lock for command 1, but its
/// HTTP response is lost. The second attempt begins at 0 again. The store replays both answers, so
/// this attempt gets the same lock.
struct Acquisition<'a> {
    api: &'a FileApi,
    request: &'a HttpRequest,
    name: &'a FileName,
    /// The UUID that the lock's file will have.
    uuid: Uuid,
    /// The `Acquire` command.
    command: Command,
    /// The content of the lock's file.
    value: Bytes,
    /// The idempotency key for the next command, if the request has a key.
    key: Cell<Option<IdempotencyKey>>,
}

/// The outcome of one command of an [`Acquisition`].
enum Step {
    /// The request holds the lock, with a full TTL.
    Held(LockInfo),
    /// Another lock or file has the name.
    Taken,
    /// The command belongs to an earlier attempt and is of no use now: either the lock that it
    /// acquired has been lost, or the store has forgotten its answer.
    Outdated,
}

/// What is currently stored under the name of the lock.
enum Occupant {
    Nothing,
    /// A file without a time to live.
    File,
    /// A lock, and its value.
    Lock(LockInfo, Bytes),
}

/// How long a request waits before it checks what occupies the lock's name. Most requests have
/// acquired the lock by then, and so avoid the query.
const OCCUPANT_CHECK_DELAY: Duration = Duration::from_millis(100);
/// How often a waiting request checks whether the server is stopping.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Parameters of a request for a lock.
#[derive(Debug, Deserialize)]
#[serde(default)]
pub(crate) struct LockParameters {
    /// How long the lock lasts without a renewal.
    #[serde(deserialize_with = "duration")]
    ttl: Duration,
    /// How long the request waits for the lock to be free.
    #[serde(deserialize_with = "duration")]
    wait: Duration,
    /// Whether to replace any lock or file that has the name.
    replace: bool,
}

impl Default for LockParameters {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), wait: Duration::ZERO, replace: false }
    }
}

/// Parameters of a request for the holder of a lock.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct HolderParameters {
    /// How long the request waits for the lock to be acquired or lost.
    #[serde(deserialize_with = "duration")]
    wait: Duration,
}

impl FileApi {
    /// Acquires a lock, whose value is the request body. Waits up to `wait` for the lock to be
    /// free.
    pub(crate) async fn lock(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let LockParameters { ttl, wait, replace } = query::from_request(request)?;
        if ttl < MIN_TTL {
            // The store would refuse this TTL, too, but only after the request has waited in the
            // queue.
            return Err(ClientError::from(Refusal::BadTtl { ttl }).into());
        }
        let sender = Sender::of(request, auth, fence::token(request)?)?;
        let limits = &self.shared.config.limits;
        let mut body = Body::new(request, payload, limits, MAX_VALUE_BYTES as u64)?;
        // Asking for one byte more than the limit reads the whole body, or fails.
        let value = body.chunk(MAX_VALUE_BYTES + 1).await?;

        // With an idempotency key, every attempt derives the same UUID.
        let uuid = match sender.request_id {
            Some(id) => self.with_bootstrap_id(id.uuid_for_lock(name.as_str(), &value)).await?,
            None => self.store.reader(Consistency::Linearizable).new_uuid(),
        };
        // If the request has `If-Lock`, `guard` makes the command depend on that other lock.
        let command = sender.guard(Command::Acquire { uuid, name: name.to_string(), ttl, replace });
        let key = Cell::new(sender.request_id.map(|request_id| request_id.key_for_lock(uuid)));
        let acquisition = Acquisition { api: self, request, name, uuid, command, value, key };

        // A request that replaces the current holder has nothing to wait for.
        let wait = if replace { Duration::ZERO } else { wait };
        let lock = acquisition.acquire_or_record_refusal(wait).await?;
        Ok(json(HttpResponse::Created(), &holder(name, &lock, &acquisition.value)))
    }

    /// Responds with the holder of a lock. With `wait`, the response is delayed until the lock has
    /// a holder. With both `wait` and `If-Lock`, it is delayed until that lock is lost.
    pub(crate) async fn holder(
        self: &Rc<Self>,
        request: &HttpRequest,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let HolderParameters { wait } = query::from_request(request)?;
        let token = fence::token(request)?;
        let until = Instant::now() + wait;

        // Subscribe before the first read, so that no change after it is missed. `waiting` is
        // `None` if the request does not wait, or no longer does.
        let mut waiting = if wait.is_zero() {
            None
        } else {
            Some((self.wait(request, Wait::Change)?, Subscription::new(self, name).await?))
        };

        // Read the holder after every change, until the awaited event happens or the wait times
        // out.
        loop {
            let (answer, is_wait_over) = match (self.occupant(request, name).await?, token) {
                // The lock is held. A request without `If-Lock` has waited for exactly this. A
                // request whose `If-Lock` names this lock keeps waiting for the lock to be lost.
                (Occupant::Lock(lock, value), _) if token.is_none_or(|it| it == lock.token) => {
                    (Ok(json(HttpResponse::Ok(), &holder(name, &lock, &value))), token.is_none())
                }
                // The lock that `If-Lock` names is gone.
                (_, Some(token)) => {
                    return Err(ClientError::from(Refusal::LockLost { token }).into());
                }
                // There is no lock, so the request keeps waiting for a holder.
                (_, None) => {
                    let detail =
                        format!("nobody holds the lock `{}`", name.as_str().escape_debug());
                    (Err(Problem::new(Code::NoSuchFile, detail)), false)
                }
            };

            if is_wait_over {
                return answer;
            }
            let Some((_, changes)) = waiting.as_mut() else { return answer };
            match timeout_at(until, changes.changed()).await {
                Ok(changed) => changed?,
                // The wait has timed out. Read the holder once more, because the last answer is
                // stale by now.
                Err(_) => waiting = None,
            }
        }
    }

    /// Restores the full TTL of the lock that `If-Lock` names.
    pub(crate) async fn renew(&self, request: &HttpRequest) -> Result<HttpResponse, Problem> {
        self.sessionless(request).renew(fence::required(request)?).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    /// Releases the lock that `If-Lock` names.
    pub(crate) async fn release(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
    ) -> Result<HttpResponse, Problem> {
        let release = Command::Release { token: fence::required(request)? };
        self.change(request, Sender::of(request, auth, None)?, release).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    /// Mixes the bootstrap ID into a UUID that was derived from a request.
    ///
    /// The UUID becomes part of the ETag of the lock's file. Without the bootstrap ID, the same
    /// request could produce the same ETag in a cluster that has been bootstrapped again.
    async fn with_bootstrap_id(&self, uuid: Uuid) -> Result<Uuid, Problem> {
        if self.shared.admin.founding().is_none() && self.shared.admin.leader().is_none() {
            // A new server learns the bootstrap ID from its first leader. This query serves only to
            // wait until there is a leader.
            self.store.reader(Consistency::Linearizable).query(NOTHING).await?;
        }
        let bits = uuid.as_u128() ^ self.shared.admin.founding().unwrap_or_default().as_u128();
        Ok(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid())
    }

    /// Returns a client for queries and renewals. These need no session, so they work even if all
    /// sessions are busy with changes.
    fn sessionless(&self, request: &HttpRequest) -> Client {
        with_wait(self.reader(request, Consistency::Linearizable), request)
    }

    /// Reads what is currently stored under `name`.
    async fn occupant(&self, request: &HttpRequest, name: &FileName) -> Result<Occupant, Problem> {
        let file = file_reference(name, By::Name);
        let query = Query::Fetch { file, offset: 0, limit: MAX_VALUE_BYTES as u64 };
        match query_with_locks(&self.sessionless(request), query).await {
            Ok((ClientResponse { answer: Answer::Fetched { bytes, .. }, .. }, mut locks)) => {
                Ok(locks.pop().map_or(Occupant::File, |lock| Occupant::Lock(lock, bytes)))
            }
            Ok(_) => Err(unexpected()),
            Err(ClientError::Refused(Refusal::NoSuchFile { .. })) => Ok(Occupant::Nothing),
            Err(error) => Err(error.into()),
        }
    }

    /// Registers the request as waiting until the two returned guards are dropped. The first guard
    /// counts it towards the server's limit on waiting requests. The second has it cancelled if its
    /// client disconnects.
    ///
    /// Fails if that limit is reached, or if the client has already disconnected.
    fn wait(
        &self,
        request: &HttpRequest,
        wait: Wait,
    ) -> Result<(OwnedSemaphorePermit, Option<Waiting>), Problem> {
        let detail =
            "the wait was cancelled, because the client has closed its side of the connection";
        let tracker = request.conn_data::<Rc<RequestTracker>>().cloned();
        let waiting = tracker
            .map(|tracker| tracker.wait().ok_or_else(|| Problem::new(Code::Incomplete, detail)));
        Ok((self.shared.acquire_wait(wait)?, waiting.transpose()?))
    }
}

impl Acquisition<'_> {
    /// [Acquires](Self::acquire_within) the lock. If the request gives up, it saves the refusal in
    /// the store under its idempotency key. Otherwise another attempt, delayed in the network,
    /// could acquire the lock after the client has been told that the request failed.
    async fn acquire_or_record_refusal(&self, mut wait: Duration) -> Result<LockInfo, Problem> {
        loop {
            // Only the first iteration waits, because `take` leaves zero behind.
            let problem = match self.acquire_within(std::mem::take(&mut wait)).await {
                Err(problem) if matches!(problem.code, Code::LockHeld | Code::NameExists) => {
                    problem
                }
                result => return result,
            };

            // Without an idempotency key, there is nothing to save the refusal under.
            let Some(key) = self.key.get() else { return Err(problem) };
            let client = self.api.writer(self.request)?.with_key(key);
            // Normally `decline` saves the refusal, and `interpret` returns it as an error. But if
            // another attempt has already used this serial number, `decline` returns the answer
            // that the other attempt got. Unless that answer yields the lock, the loop tries again
            // with the next serial number.
            let result = client.decline(to_refusal(&problem)).await;
            if let Step::Held(lock) = self.interpret(result).await? {
                return Ok(lock);
            }
        }
    }

    /// Acquires the lock, waiting at most `wait` for it. The time spent waiting does not count
    /// against the TTL, which begins with the command that succeeds.
    async fn acquire_within(&self, wait: Duration) -> Result<LockInfo, Problem> {
        let waiting =
            if wait.is_zero() { None } else { Some(self.api.wait(self.request, Wait::Lock)?) };
        let until = Instant::now() + wait;
        let mut queue_position = None;
        let client = self.api.sessionless(self.request);
        loop {
            // Wait until this request is first in the queue and the lock is free, or time is up.
            if waiting.is_some() {
                tokio::select! {
                    biased;
                    turn = client.wait_for_turn(self.name.as_str(), &mut queue_position) => turn?,
                    () = sleep_until(until) => {}
                    result = self.until_waiting_is_useless() => return result,
                }
            }

            if let Some(lock) = self.try_acquire().await? {
                return Ok(lock);
            }

            // The name is taken, but perhaps by a lock that an earlier attempt acquired.
            let occupant = self.api.occupant(self.request, self.name).await?;
            if let Some(lock) = self.reclaim(&occupant).await? {
                return Ok(lock);
            }
            if Instant::now() >= until {
                return Err(lock_held(self.name, &occupant));
            }
        }
    }

    /// Sends `Acquire` commands until one of them decides the outcome. Returns `None` if the name
    /// is taken.
    async fn try_acquire(&self) -> Result<Option<LockInfo>, Problem> {
        let client = self.api.writer(self.request)?;
        loop {
            let key = self.key.get();
            let result = match (client.request(self.command.clone(), &self.value, key).await, key) {
                // A fencing token contains the log index at which its lock was acquired. If that is
                // the index of this command, the answer is not a replay, so the TTL is full and the
                // lock needs no renewal. Without an idempotency key, no answer is a replay.
                (Ok(ClientResponse { index, answer: Answer::Acquired { lock, .. } }), _)
                    if key.is_none() || lock.token.index() == index.0 =>
                {
                    return Ok(Some(lock));
                }
                // The leader refuses new entries if the disks are full, but the store may still
                // have the answer to an earlier attempt. `recall` reads it without writing to the
                // log.
                (
                    Err(full @ ClientError::NotDone(NotDone::Refused { refusal: DiskFull, .. })),
                    Some(key),
                ) => client.with_key(key).recall().await.unwrap_or(Err(full)),
                (result, _) => result,
            };
            match self.interpret(result).await? {
                Step::Held(lock) => return Ok(Some(lock)),
                Step::Taken => return Ok(None),
                Step::Outdated => {}
            }
        }
    }

    /// Interprets the answer to a command, and advances the idempotency key to the next serial
    /// number. The answer may be a replay of an earlier attempt's answer.
    async fn interpret(
        &self,
        result: Result<ClientResponse, ClientError>,
    ) -> Result<Step, Problem> {
        let mut next_serial = self.key.get().map_or(0, |key| key.serial + 1);
        let step = match result.map(|response| response.answer) {
            Ok(Answer::Acquired { lock, .. }) => {
                // A replayed answer may be old, so renew the lock to restore its full TTL.
                self.renewed(lock.token).await?.map_or(Step::Outdated, Step::Held)
            }
            Ok(_) => return Err(unexpected()),
            Err(ClientError::Refused(Refusal::NameExists { .. } | Refusal::UuidExists { .. })) => {
                Step::Taken
            }
            Err(ClientError::Refused(Refusal::KeyForgotten { first, .. })) => {
                // Skip to the first serial number that the store has not forgotten.
                next_serial = first;
                Step::Outdated
            }
            Err(error) => return Err(error.into()),
        };
        self.key.set(self.key.get().map(|key| IdempotencyKey { serial: next_serial, ..key }));
        Ok(step)
    }

    /// Renews and returns the lock if an earlier attempt with the same idempotency key acquired it.
    ///
    /// # Errors
    /// Fails if the occupant is an ordinary file, which never expires.
    async fn reclaim(&self, occupant: &Occupant) -> Result<Option<LockInfo>, Problem> {
        match occupant {
            Occupant::Lock(lock, _) if lock.uuid == self.uuid => self.renewed(lock.token).await,
            Occupant::File => Err(not_a_lock(self.name)),
            _ => Ok(None),
        }
    }

    /// Renews a lock to its full TTL and returns it. Returns `None` if the lock has been lost.
    async fn renewed(&self, token: LockToken) -> Result<Option<LockInfo>, Problem> {
        match self.api.sessionless(self.request).renew(token).await.map(|done| done.answer) {
            Ok(Answer::Renewed(lock)) => Ok(Some(lock)),
            Ok(_) => Err(unexpected()),
            Err(ClientError::Refused(Refusal::LockLost { .. })) => Ok(None),
            Err(error) => {
                let detail = format!(
                    "an earlier attempt of this request acquired the lock, but renewing it \
                     failed: {error}"
                );
                Err(Problem::new(Code::OutcomeUnknown, detail))
            }
        }
    }

    /// Completes when further waiting is pointless. Returns the lock if an earlier attempt of this
    /// request holds it. Fails if the name belongs to an ordinary file, or if the server is
    /// stopping.
    async fn until_waiting_is_useless(&self) -> Result<LockInfo, Problem> {
        sleep(OCCUPANT_CHECK_DELAY).await;
        let occupant = self.api.occupant(self.request, self.name).await?;
        if let Some(lock) = self.reclaim(&occupant).await? {
            return Ok(lock);
        }

        // The occupant is checked only once. From here on, only a shutdown ends this future.
        while !self.api.shared.admin.is_stopping() {
            sleep(SHUTDOWN_POLL_INTERVAL).await;
        }
        Err(Problem::new(
            Code::Unavailable,
            "this server is shutting down: repeat the request on another server",
        ))
    }
}

/// Runs a query about files, and also returns the locks among the files in its answer.
pub(crate) async fn query_with_locks(
    client: &Client,
    query: Query,
) -> Result<(ClientResponse, Vec<LockInfo>), ClientError> {
    match client.query(query.clone().with_locks()).await {
        Ok(ClientResponse { index, answer: Answer::WithLocks { answer, locks } }) => {
            Ok((ClientResponse { index, answer: *answer }, locks))
        }
        // The leader runs a release that predates locks, so the cluster has none.
        Err(ClientError::Refused(Refusal::Malformed { .. })) => {
            Ok((client.query(query).await?, Vec::new()))
        }
        other => Ok((other?, Vec::new())),
    }
}

fn holder(name: &FileName, lock: &LockInfo, value: &[u8]) -> Holder {
    Holder::new(name.to_string(), value, lock.token, lock.ttl)
}

/// Returns the problem for a lock that somebody else holds.
fn lock_held(name: &FileName, occupant: &Occupant) -> Problem {
    let whom = match occupant {
        Occupant::Lock(_, value) if !value.is_empty() => {
            format!("`{}`", String::from_utf8_lossy(value).escape_debug())
        }
        _ => "somebody else".to_owned(),
    };
    let name = name.as_str().escape_debug();
    Problem::new(Code::LockHeld, format!("the lock `{name}` is held by {whom}"))
}

/// Returns the problem for a name that belongs to an ordinary file.
fn not_a_lock(name: &FileName) -> Problem {
    let detail = format!(
        "`{}` is a file without a time to live, not a lock: delete it, or choose another name",
        name.as_str().escape_debug()
    );
    Problem::new(Code::NameExists, detail)
}

/// Deserializes a duration such as `10s` from a query parameter. Fails if it exceeds `MAX_TTL`.
fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    match jangada_text::duration(&String::deserialize(from)?).map_err(de::Error::custom)? {
        time if time <= jangada_files::MAX_TTL => Ok(time),
        _ => Err(de::Error::custom("the duration must be at most 24h")),
    }
}
