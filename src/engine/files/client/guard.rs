//! A [`Lock`] is the guard of a lock that a client holds. A background task renews the lock, tells
//! the guard when it is lost, and releases it when the guard is dropped.

use std::time::Duration;

use easy_ext::ext;
use jangada_files::{LockToken, Refusal};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::{Client, ClientError, LockRequest, Loss, Renewal, Tenure};
use crate::client::Attempts;
use crate::files::client::acquire::ClientAcquireExt;

/// The guard of a held lock. A background task renews the lock, and releases it when the guard is
/// dropped. A lock can also serve to elect a leader, or to announce that a process is alive.
///
/// A process can be paused right after it has checked that it holds the lock, and the lock can
/// expire during the pause. So only a change that is
/// [fenced](Client::if_lock) with the [token](Self::token) is certain to be made under the lock.
#[derive(Debug)]
#[must_use = "a lock that is dropped is released"]
pub struct Lock {
    name: String,
    token: LockToken,
    client: Client,
    /// The period in which the lock is certain to be held, and the reason once the lock is lost.
    /// The background task updates both.
    standing: watch::Receiver<(Tenure, Option<Loss>)>,
    /// Ends the background task. If this sender is dropped without sending, the task also releases
    /// the lock.
    stop: oneshot::Sender<()>,
}

impl Client {
    /// Takes a lock, and keeps renewing it. `value` is the content of the lock's file, which tells
    /// others who the [holder](Self::holder) is, so a lock also serves as a leader election. If the
    /// holder dies, the lock becomes free after `ttl`.
    ///
    /// The call waits up to `wait` for the lock, even while the cluster cannot be reached, and then
    /// makes one last attempt. [`Duration::MAX`] waits for ever. A release wakes one waiter. If the
    /// future is dropped, the lock may have been taken, and then expires by itself.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use jangada_engine::{Client, ClientError};
    /// # async fn print(client: &Client) -> Result<(), ClientError> {
    /// let lock = client.lock("printer", "ada", Duration::from_secs(10), Duration::MAX).await?;
    /// let fenced = client.if_lock(lock.token());
    /// tokio::select! {
    ///     loss = lock.lost() => eprintln!("the lock is lost: {loss}"),
    ///     done = fenced.append_bytes("pages.txt", "one more\n") => drop(done?),
    /// }
    /// lock.release().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail. It is refused with
    /// [`Refusal::NameExists`] if the lock is still held.
    pub async fn lock(
        &self,
        name: &str,
        value: impl AsRef<[u8]>,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Lock, ClientError> {
        self.guard(LockRequest { name, value: value.as_ref(), ttl, replace: false }, wait).await
    }

    /// Announces that this process is alive: keeps a file in existence while the process lives, and
    /// for `ttl` after that. An existing file of this name is replaced, such as the one from before
    /// a restart. [`holders`](Self::holders) lists a group of such files.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn announce(
        &self,
        name: &str,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Lock, ClientError> {
        let request = LockRequest { name, value: value.as_ref(), ttl, replace: true };
        self.guard(request, Duration::ZERO).await
    }

    /// Acquires a lock, and starts the task that renews it.
    async fn guard(&self, request: LockRequest<'_>, wait: Duration) -> Result<Lock, ClientError> {
        let (lock, tenure) = self.acquire(request, wait).await?;
        let token = lock.token;

        let (publish, standing) = watch::channel((tenure, None));
        let (stop, stopped) = oneshot::channel();
        // The guard gets a client without this client's conditions. They applied to taking the
        // lock, and must not keep it from being released.
        let client = Self { attempts: self.attempts, ..Self::from_shared(self.shared.clone()) };

        // The task renews the lock and publishes its state until it is stopped. If the guard was
        // dropped without sending a stop signal, the task also releases the lock.
        let spawned = self.spawn(move |task_client| async move {
            let renewing = async {
                let on_renewal = |renewed| publish.send_modify(|(current, _)| *current = renewed);
                let loss = task_client.keep(token, tenure, on_renewal).await;
                publish.send_modify(|(_, lost)| *lost = Some(loss));
                // Even after the lock is lost, only the stop signal ends the task.
                std::future::pending().await
            };
            let stop_signal = tokio::select! {
                biased;
                signal = stopped => signal,
                never = renewing => never,
            };
            let was_guard_dropped = stop_signal.is_err();
            if was_guard_dropped {
                // If the release fails, the lock expires by itself.
                drop(task_client.release(token).await);
            }
        });

        // Without the task, nothing would renew the lock, so give it back.
        if let Err(error) = spawned {
            drop(client.release(token).await);
            return Err(ClientError::NotRenewable(error));
        }

        Ok(Lock { name: request.name.to_owned(), token, client, standing, stop })
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientGuardExt)]
pub impl Client {
    /// Renews a lock until it is lost, and returns why it was lost. Calls `confirmed` with the
    /// extended tenure after each renewal. See [`Tenure::keep`].
    async fn keep(&self, token: LockToken, tenure: Tenure, confirmed: impl FnMut(Tenure)) -> Loss {
        // A renewal starts at `renew_at` and must succeed by `deadline`. Give a single server at
        // most half of that margin, so that there is time to ask a new leader if the old one hangs.
        let half_of_margin = (tenure.deadline() - tenure.renew_at()) / 2;
        let attempts =
            Attempts { per_server: self.attempts.per_server.min(half_of_margin), ..self.attempts };
        let client = Self { attempts, ..self.clone() };
        let renew = || async {
            match client.renew(token).await {
                Ok(_) => Renewal::Confirmed,
                Err(ClientError::Refused(Refusal::LockLost { .. })) => Renewal::Refused,
                Err(_) => Renewal::Failed,
            }
        };
        tenure.keep(renew, confirmed).await
    }
}

impl Lock {
    /// Returns the name of the lock's file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the lock's fencing token. The next holder gets a greater token.
    pub fn token(&self) -> LockToken {
        self.token
    }

    /// Returns the time at which the lock counts as lost, unless another renewal is confirmed. That
    /// is nine tenths of the TTL after the last confirmed renewal was sent. The remaining tenth
    /// allows for servers whose clocks run faster.
    pub fn deadline(&self) -> Instant {
        let (tenure, _) = *self.standing.borrow();
        tenure.deadline()
    }

    /// Returns whether the lock is still held, as far as this client knows. Once this is false, it
    /// stays false.
    pub fn is_held(&self) -> bool {
        let (_, loss) = *self.standing.borrow();
        loss.is_none() && Instant::now() < self.deadline()
    }

    /// Waits until the lock is lost. This completes before the lock can expire at the servers. If
    /// somebody deletes the lock's file, it completes at the next renewal, within 5 s.
    pub async fn lost(&self) -> Loss {
        let mut standing = self.standing.clone();
        let lost = standing.wait_for(|(_, loss)| loss.is_some()).await;
        // If the background task has ended, nothing renews the lock any more.
        lost.ok().and_then(|it| it.1).unwrap_or(Loss::Unconfirmed)
    }

    /// Releases the lock, and waits until the cluster has applied the release.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail. It is refused with
    /// [`Refusal::LockLost`] if the lock is gone already. Renewals stop even if the release fails.
    pub async fn release(self) -> Result<(), ClientError> {
        let client = self.client.clone();
        let token = self.token;
        self.abandon();
        client.release(token).await
    }

    /// Stops renewing the lock without releasing it, as if its holder had died.
    pub fn abandon(self) {
        // Sending fails only if the runtime has shut down, and the task with it.
        let _ = self.stop.send(());
    }
}
