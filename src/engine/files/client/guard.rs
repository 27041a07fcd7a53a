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

/// A lock that is held, an election that is won, or a presence that is announced. A task renews
/// it in the background. If it is dropped, the task releases it.
///
/// A process can be paused between any check and the next instruction. So only a change that is
/// [fenced](Client::if_lock) with the [token](Self::token) is certain to be made under the lock.
#[derive(Debug)]
#[must_use = "a lock that is dropped is released"]
pub struct Lock {
    name: String,
    token: LockToken,
    client: Client,
    standing: watch::Receiver<(Tenure, Option<Loss>)>,
    /// Ends the task, which releases the lock if nothing was sent.
    stop: oneshot::Sender<()>,
}

impl Client {
    /// Takes a lock, and keeps it. `value` is the content of its file, by which others know the
    /// [holder](Self::holder): so this is an election, too. If the holder dies, the lock passes on
    /// after `ttl`.
    ///
    /// It waits for the lock, and for a cluster that cannot be reached, as long as `wait` says:
    /// [`Duration::MAX`] is for ever. A last attempt follows that time. A release wakes one
    /// waiter. If the future is dropped, the lock may have been taken, and expires.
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

    /// Keeps a file in existence while this process lives, and for `ttl` after that. It replaces a
    /// file of this name, such as that of the process before a restart. [`holders`](Self::holders)
    /// lists a group.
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

    async fn guard(&self, request: LockRequest<'_>, wait: Duration) -> Result<Lock, ClientError> {
        let (lock, tenure) = self.acquire(request, wait).await?;
        let token = lock.token;

        let (tell, standing) = watch::channel((tenure, None));
        let (stop, stopped) = oneshot::channel();
        // The conditions under which the lock was taken do not apply to its release.
        let client = Self { attempts: self.attempts, ..Self::from_shared(self.shared.clone()) };

        // The task renews the lock and publishes its state until it is stopped. If the guard was
        // dropped without sending a stop signal, the task also releases the lock.
        let spawned = self.spawn(move |keeper| async move {
            let keeping = async {
                let confirmed = |tenure| tell.send_modify(|it| it.0 = tenure);
                let loss = keeper.keep(token, tenure, confirmed).await;
                tell.send_modify(|it| it.1 = Some(loss));
                std::future::pending().await
            };
            let stopped = tokio::select! {
                biased;
                stopped = stopped => stopped,
                never = keeping => never,
            };
            if stopped.is_err() {
                // If the release fails, the lock expires by itself.
                drop(keeper.release(token).await);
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

/// The methods of [`Client`] that are for the other crates, and not for programs.
#[ext(ClientGuardExt)]
pub impl Client {
    /// Renews a lock until it is lost; see [`Tenure::keep`].
    async fn keep(&self, token: LockToken, tenure: Tenure, confirmed: impl FnMut(Tenure)) -> Loss {
        // A leader that hangs must leave time to ask its successor.
        let half = (tenure.deadline() - tenure.renew_at()) / 2;
        let attempts = Attempts { per_server: self.attempts.per_server.min(half), ..self.attempts };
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
    /// Returns the name of its file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns its fencing token. That of the next holder is greater.
    pub fn token(&self) -> LockToken {
        self.token
    }

    /// Returns when it is lost unless a renewal is confirmed: nine tenths of its time to live after
    /// the last confirmed one was sent. The rest is for servers whose clocks run faster.
    pub fn deadline(&self) -> Instant {
        self.standing.borrow().0.deadline()
    }

    /// Whether it is not known to be lost. Once this is false, it stays so.
    pub fn is_held(&self) -> bool {
        self.standing.borrow().1.is_none() && Instant::now() < self.deadline()
    }

    /// Waits until it is lost. That is before it can expire; if somebody deletes its file, it is at
    /// the next renewal, within 5 s.
    pub async fn lost(&self) -> Loss {
        let mut standing = self.standing.clone();
        let lost = standing.wait_for(|(_, loss)| loss.is_some()).await;
        // Without its task, nobody renews it.
        lost.ok().and_then(|it| it.1).unwrap_or(Loss::Unconfirmed)
    }

    /// Releases it, and waits until the cluster has done so.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail. It is refused with
    /// [`Refusal::LockLost`] if it is gone already. It is not renewed any more in either case.
    pub async fn release(self) -> Result<(), ClientError> {
        let client = self.client.clone();
        let token = self.token;
        self.abandon();
        client.release(token).await
    }

    /// Stops renewing it without releasing it, as the death of its holder does.
    pub fn abandon(self) {
        // The task has ended if the runtime has.
        let _ = self.stop.send(());
    }
}
