//! These methods of the file store's client take a lock, with or without waiting, and release it.
//! `guard.rs` uses them to build self-renewing locks.

use std::time::Duration;

use easy_ext::ext;
use jangada_files::{Answer, Command, IdempotencyKey, LockInfo, LockToken, Refusal};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Client, ClientError, ClientExt, Tenure};
use crate::client::{MAX_RETRY_DELAY, NotDone, Timeout};
use crate::files::client::locks::ClientLocksExt;

/// A request for a lock. A lock is a file with a time to live (TTL).
#[derive(Clone, Copy, Debug)]
pub struct LockRequest<'a> {
    /// The name of the file.
    pub name: &'a str,
    /// The content of the file, which tells others who holds the lock.
    pub value: &'a [u8],
    /// How long the file outlives the last renewal.
    pub ttl: Duration,
    /// Whether to replace an existing file with this name.
    pub replace: bool,
}

impl Client {
    /// Takes a lock if it is free. The lock is a file with the content `value`, which the cluster
    /// deletes unless it is [renewed](Self::renew) within each `ttl`. To be safe, count the TTL
    /// from just before this call.
    ///
    /// [`lock`](Self::lock) also waits for the lock, renews it, and reports when it is lost.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail. It is refused with
    /// [`Refusal::NameExists`] if the lock is held.
    pub async fn take(
        &self,
        name: &str,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<LockInfo, ClientError> {
        let request = LockRequest { name, value: value.as_ref(), ttl, replace: false };
        self.send_acquire(request).await
    }

    /// Releases a lock, so that the next waiter gets it.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail. It is refused with
    /// [`Refusal::LockLost`] if the lock is gone already.
    pub async fn release(&self, token: LockToken) -> Result<(), ClientError> {
        self.change_after_idling(Command::Release { token }, &[]).await.map(drop)
    }

    /// Sends one request for a lock, and retries it under the same idempotency key until its
    /// outcome is known, or `wait` expires. Without the key, a retry could find that an earlier
    /// attempt has taken the lock, and this client would wait for its own lock to expire.
    ///
    /// Returns the lock and its `Tenure`, the period in which it is certain to be held.
    async fn try_acquire(
        &self,
        request: LockRequest<'_>,
        wait: &Timeout,
    ) -> Result<(LockInfo, Tenure), ClientError> {
        // An idempotency key makes all attempts count as one request. The key gets a random client
        // ID, with the bit `ONE_SHOT` that marks a client that makes only one request. Its
        // fingerprint normally is a hash of the request, but a random number will do, because no
        // other request uses this key.
        let (high, low) = self.new_uuid().as_u64_pair();
        let client_id = (high ^ low) | IdempotencyKey::ONE_SHOT;
        let keyed_client =
            self.with_key(IdempotencyKey { client: client_id, serial: 1, fingerprint: low });
        let began = Instant::now();
        let mut may_be_held = false;

        // Once an attempt may have taken the lock, only a definite answer ends the retries: the
        // lock, or a *final* refusal, which every attempt with this key gets. Any other error is
        // about one attempt only, and says nothing about the earlier ones.
        let lock = loop {
            match keyed_client.send_acquire(request).await {
                Err(ClientError::Unknown) => may_be_held = true,
                Err(ClientError::NotDone(_)) if may_be_held => {}
                Err(ClientError::Refused(refusal)) if may_be_held && !refusal.is_final() => {}
                done => break done?,
            }
            if wait.has_expired() {
                return Err(ClientError::Unknown);
            }
            sleep(MAX_RETRY_DELAY).await;
        };

        let mut tenure = Tenure::new(request.ttl, began);
        if is_on(Bug::WaiterGetsExpiredLock) {
            tenure.confirm(Instant::now());
        }

        // The retries may have taken longer than the TTL. If a renewal is due, which means that the
        // tenure is no longer fresh, renew the lock before returning it.
        while !tenure.is_fresh() {
            let sent = Instant::now();
            match self.renew(lock.token).await {
                Ok(_) => tenure.confirm(sent),
                // The lock has expired in the meantime, so the caller can ask for it again.
                Err(ClientError::Refused(_)) => {
                    return Err(ClientError::NotDone(NotDone::Timeout(began.elapsed())));
                }
                Err(_) => sleep(MAX_RETRY_DELAY).await,
            }
            // Even if another renewal is due, the lock can be used until its deadline.
            if Instant::now() < tenure.deadline() {
                break;
            }
            if wait.has_expired() {
                return Err(ClientError::Unknown);
            }
        }
        Ok((lock, tenure))
    }

    async fn send_acquire(&self, request: LockRequest<'_>) -> Result<LockInfo, ClientError> {
        let LockRequest { name, value, ttl, replace } = request;
        let command = Command::Acquire { uuid: self.new_uuid(), name: name.into(), ttl, replace };
        match self.change_after_idling(command, value).await? {
            Answer::Acquired { lock, .. } => Ok(lock),
            _ => Err(Refusal::UnknownAnswer { bytes: 0 }.into()),
        }
    }

    /// Makes a change, and retries it once in a new session if the old one has expired. That can
    /// easily happen with locks, because neither waiting for a lock nor renewing it keeps a session
    /// open.
    async fn change_after_idling(
        &self,
        command: Command,
        data: &[u8],
    ) -> Result<Answer, ClientError> {
        let done = match self.change(command.clone(), data).await {
            Err(ClientError::Refused(Refusal::SessionExpired { .. })) => {
                self.change(command, data).await
            }
            done => done,
        };
        Ok(done?.answer)
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientAcquireExt)]
pub impl Client {
    /// Waits for a lock for at most `wait`, even while the cluster cannot be reached. The lock has
    /// not expired when it is returned, and the `Tenure` says how long it is certain to be held.
    async fn acquire(
        &self,
        request: LockRequest<'_>,
        wait: Duration,
    ) -> Result<(LockInfo, Tenure), ClientError> {
        let wait = Timeout { from: Instant::now(), length: wait };
        // This client's place in the queue for the lock, which it keeps across attempts.
        let mut place = None;
        loop {
            // Wait until it is this client's turn. If the wait times out, try to take the lock
            // anyway, so that the error says why the lock is not available.
            let turn = if wait.has_expired() {
                Ok(())
            } else {
                let waiting = self.wait_for_turn(request.name, &mut place);
                timeout_at(wait.end(), waiting).await.unwrap_or(Ok(()))
            };

            let error = match turn {
                Ok(()) => match self.try_acquire(request, &wait).await {
                    Ok(held) => return Ok(held),
                    Err(error) => error,
                },
                Err(error) => error,
            };

            if wait.has_expired() {
                return Err(error);
            }
            let pause = match error {
                // Another client was faster: join the queue.
                ClientError::Refused(Refusal::NameExists { .. }) => Duration::from_millis(1),
                ClientError::NotDone(_) => MAX_RETRY_DELAY,
                _ => return Err(error),
            };
            sleep(pause).await;
        }
    }
}
