//! The guard of a lock that this program holds.
//!
//! A background task, the `Keeper`, renews the lock and tells the guard when it is lost. The lock
//! is lost when the cluster reports that it is gone, or when its deadline passes without a
//! confirmed renewal. The engine's `Tenure` says how long the lock is certain to be held. It
//! computes that deadline and the times of the renewals from the lock's time to live (TTL).

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use easy_ext::ext;

use jangada_engine::Loss;
use jangada_engine::internal::{Renewal, Tenure, watch};
use jangada_files::LockToken;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::call::Client;
use super::error::Error;
use crate::api::RENEW;
use crate::call::request::Request;
use crate::transport::probe;

/// A lock that this program holds: see [`Client::lock`]. The guard can be sent to any thread.
///
/// A task on the runtime that acquired the lock renews it, so that runtime must keep running and
/// must not be blocked for long. When the guard is dropped, the task releases the lock. If the
/// runtime has shut down, the lock expires instead.
///
/// A program can be paused at any moment, even right after [`is_held`](Self::is_held) returns. Only
/// changes made through [`Client::if_lock`] are guaranteed to fail once another client has acquired
/// the lock.
#[must_use = "the lock is released when this is dropped"]
pub struct Lock {
    keeper: Arc<Keeper>,
    /// A message makes the renewal task end without releasing the lock. Dropping this sender
    /// without a message makes the task release the lock.
    abandon: oneshot::Sender<()>,
}

/// The state and logic that the guard shares with the renewal task.
struct Keeper {
    client: Client,
    name: String,
    token: LockToken,
    state: watch::Sender<State>,
}

#[derive(Clone, Copy)]
struct State {
    /// When the lock counts as lost, unless a renewal is confirmed before.
    deadline: Instant,
    /// Why the lock was lost, once the renewal task has noticed the loss.
    loss: Option<Loss>,
}

/// How long a lock is held before the task starts to watch for its deletion. Most locks are
/// released sooner, which saves the request.
const WATCH_AFTER: Duration = Duration::from_millis(100);
/// The pause before a failed request that watches for the lock's deletion is repeated. The pause
/// can be long, because the next renewal also detects a deletion.
const WATCH_PAUSE: Duration = Duration::from_secs(5);
/// The pause after a renewal has failed at one server, while another has not answered yet.
const RENEWAL_PAUSE: Duration = Duration::from_millis(20);

impl Lock {
    pub(super) fn new(client: Client, name: &str, token: LockToken, tenure: Tenure) -> Self {
        let state = watch::Sender::new(State { deadline: tenure.deadline(), loss: None });
        let keeper = Arc::new(Keeper { client, name: name.to_owned(), token, state });
        let (abandon, abandoned) = oneshot::channel();
        tokio::spawn(Arc::clone(&keeper).run(tenure, abandoned));
        Self { keeper, abandon }
    }

    /// Returns the name of the lock, which is also the name of the file that represents it.
    pub fn name(&self) -> &str {
        &self.keeper.name
    }

    /// Returns the fencing token, for [`Client::if_lock`].
    pub fn token(&self) -> LockToken {
        self.keeper.token
    }

    /// Returns the time at which the lock counts as lost, unless it is renewed first. As a safety
    /// margin, this is a tenth of the TTL before the cluster can expire the lock.
    pub fn deadline(&self) -> Instant {
        self.keeper.state.borrow().deadline
    }

    /// Returns whether the lock is still held, as far as this program knows.
    pub fn is_held(&self) -> bool {
        self.keeper.state.borrow().loss().is_none()
    }

    /// Waits until the lock is lost: at its [`deadline`](Self::deadline), or as soon as it is known
    /// to be gone. A loss is final.
    pub async fn lost(&self) -> Loss {
        self.keeper.lost().await
    }

    /// Releases the lock, so that the next client need not wait for it to expire.
    ///
    /// # Errors
    /// See [`Error`]: `lock_lost` if the lock was already lost. Renewal stops in any case.
    pub async fn release(self) -> Result<(), Error> {
        let keeper = Arc::clone(&self.keeper);
        self.abandon();
        keeper.release().await
    }

    /// Stops renewing the lock, and leaves it to expire.
    pub fn abandon(self) {
        // Sending fails only if the task has already ended, so that there is nothing to stop.
        let _ = self.abandon.send(());
    }
}

/// Methods of [`Lock`] for jangada's own crates. They are not part of the public API.
#[ext(LockExt)]
pub impl Lock {
    /// Waits until a renewal has moved the lock's deadline past `known`, and returns the new
    /// deadline. Returns the reason for the loss if the lock is lost first.
    async fn renewed_beyond(&self, known: Instant) -> Result<Instant, Loss> {
        self.keeper.renewed_beyond(known).await
    }
}

impl State {
    /// Returns why the lock is lost, or `None` if it is still held. This checks the deadline
    /// itself, because the renewal task may be delayed, or its runtime may have shut down.
    fn loss(&self) -> Option<Loss> {
        let is_overdue = Instant::now() >= self.deadline;
        if self.loss.is_none() && is_overdue { Some(Loss::Unconfirmed) } else { self.loss }
    }

    /// Extends the deadline, unless the lock is already lost. Another thread may have seen the
    /// loss, so it must be permanent.
    fn extend(&mut self, deadline: Instant) {
        if self.loss().is_none() {
            self.deadline = deadline;
        }
    }
}

impl Keeper {
    /// Waits until the lock is lost, and returns the reason.
    async fn lost(&self) -> Loss {
        loop {
            let known = self.state.borrow().deadline;
            if let Err(loss) = self.renewed_beyond(known).await {
                return loss;
            }
        }
    }

    /// Waits until the deadline is later than `known`, and returns it. Fails if the lock is lost.
    async fn renewed_beyond(&self, known: Instant) -> Result<Instant, Loss> {
        let mut states = self.state.subscribe();
        loop {
            let deadline = {
                let state = states.borrow();
                if let Some(loss) = state.loss() {
                    return Err(loss);
                }
                state.deadline
            };
            if deadline > known {
                return Ok(deadline);
            }
            // Wake up on a change or at the deadline. The next iteration checks which it was.
            let _ = timeout_at(deadline, states.changed()).await;
        }
    }

    /// The body of the renewal task. `abandoned` receives a message if the guard is abandoned, and
    /// closes if the guard is dropped.
    async fn run(self: Arc<Self>, tenure: Tenure, mut abandoned: oneshot::Receiver<()>) {
        // A renewal waits `hedge_delay` for one server before it asks the next server, too. The
        // delay is the time within which a healthy server answers (`probe::PROMPT`). With a short
        // TTL it is less, so that six servers can be tried before the deadline.
        let time_for_renewal = tenure.deadline().duration_since(tenure.renew_at());
        let hedge_delay = probe::PROMPT.min(time_for_renewal / 6);
        let on_renewed = |new: Tenure| self.state.send_modify(|it| it.extend(new.deadline()));

        // Renew the lock until it is lost, and then tell the guard.
        let keep = async {
            let loss = tokio::select! {
                biased;
                // `keep` calls `renew` whenever a renewal is due, until it finds the lock lost.
                loss = tenure.keep(|| self.renew(hedge_delay), on_renewed) => loss,
                // The cluster reports between two renewals that the lock is gone.
                () = self.until_gone() => Loss::Gone,
                // The deadline that the guard sees has passed.
                loss = self.lost() => loss,
            };
            self.state.send_modify(|it| it.loss = Some(loss));

            // Unless the cluster has reported the lock as gone, it may still exist. Releasing it
            // now would let another client in while this program may still be working. So stay
            // pending, and leave the release to the dropping of the guard.
            if loss != Loss::Gone {
                pending::<()>().await;
            }
        };

        // Release the lock when the guard is dropped, which closes the channel. An abandoned lock
        // is left to expire.
        let is_dropped = tokio::select! {
            biased;
            message = &mut abandoned => message.is_err(),
            () = keep => false,
        };
        if is_dropped && let Err(error) = self.release().await {
            log::debug!(
                "the lock `{}` could not be released, and will expire after its TTL: {error}",
                self.name
            );
        }
    }

    /// Renews the lock with hedged requests. A server that has not answered within `hedge_delay`
    /// may hang, or the whole cluster may be slow. The request is therefore left running while the
    /// next server is asked too, and the first answer counts.
    async fn renew(self: &Arc<Self>, hedge_delay: Duration) -> Renewal {
        // The indices of the servers at which no attempt is running.
        let mut idle = VecDeque::from_iter(self.client.servers());
        let mut attempts = JoinSet::new();
        loop {
            if let Some(server) = idle.pop_front() {
                let this = Arc::clone(self);
                attempts.spawn(async move { (server, this.renew_at(server).await) });
            }

            // Wait for any attempt to finish. If none does in time, start another one.
            let Ok(Some(Ok((server, outcome)))) = timeout(hedge_delay, attempts.join_next()).await
            else {
                continue;
            };
            match outcome {
                Ok(()) => {
                    self.client.prefer_server(server);
                    return Renewal::Confirmed;
                }
                Err(error) if error.code() == "lock_lost" => return Renewal::Refused,
                Err(error) => log::debug!("the lock `{}` was not renewed: {error}", self.name),
            }

            // This attempt has failed. If no other attempt is running, so has the renewal, and
            // `Tenure::keep` starts another one. That one begins at the next server.
            idle.push_back(server);
            if attempts.is_empty() {
                self.client.prefer_server(idle[0]);
                return Renewal::Failed;
            }
            sleep(RENEWAL_PAUSE).await;
        }
    }

    /// Sends one renewal to the server with this index, without retries.
    async fn renew_at(&self, server: usize) -> Result<(), Error> {
        let request = Request::idempotent(RENEW).if_lock(self.token);
        let answer = self.client.call_once(&self.client.endpoint(server), request).await;
        if answer.is_err() {
            self.client.note_failure(server);
        }
        answer?.without_content()
    }

    /// Completes when the cluster reports that the lock no longer exists.
    async fn until_gone(&self) {
        sleep(WATCH_AFTER).await;
        // Each watch occupies a connection, so only a limited number of locks is watched at a time.
        let _permit = self.client.watched_locks().acquire().await;
        while let Err(error) = self.client.until_gone(&self.name, self.token).await {
            log::debug!("the lock `{}` cannot be watched: {error}", self.name);
            sleep(WATCH_PAUSE).await;
        }
    }

    async fn release(&self) -> Result<(), Error> {
        self.client.unlock(self.token).await
    }
}
