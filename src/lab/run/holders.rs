//! Statements such as `lock NAME as HOLDER` create *holders*: named clients that hold locks.
//!
//! A *claim* is one holder's request for one lock. Each claim is a task with its own session, which
//! waits for the lock, renews it and loses it as a real program does. The task publishes its view
//! of the lock as a `Standing`, through a watch channel.
//!
//! There are three kinds of claim (`Manner`):
//!
//! - `lock` waits for a limited time, and fails if the lock is still taken then.
//! - `elect` makes the holder a *candidate*, which waits in the background without a time limit. A
//!   candidate that loses the lock waits for it again.
//! - `announce` takes the lock away from its current holder.
//!
//! The statement `stall` simulates a paused process: the holder's tasks are no longer polled, so
//! its locks expire without its knowledge.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use easy_ext::ext;
use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{LockRequest, Tenure};
use jangada_engine::{Client, ClientError, Loss};
use jangada_files::{LockInfo, LockToken, Refusal};
use jangada_raft::Time;
use jangada_script::internal::{Claim, Manner, MaybeQuoted, Take};
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::caller::Caller;
use super::{Cluster, Failure, Runner};

/// The maximum number of claims that can exist at the same time.
const MAX_CLAIMS: usize = 256;

/// What a holder knows about one lock. A stalled holder's knowledge may be out of date.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Standing {
    /// The names of the lock and of the holder.
    pub claim: Claim,
    /// The time to live that the client has asked for.
    pub ttl: Duration,
    /// Whether the client is waiting for the lock.
    pub waits: bool,
    /// The fencing token that the client received last.
    pub token: Option<LockToken>,
    /// The earliest time at which the lock with that token can expire.
    pub expiry: Time,
    /// Why the client no longer holds the lock, if it has lost it.
    pub loss: Option<Loss>,
    /// Whether `stall` has paused the client.
    pub stalled: bool,
}

/// All current claims.
#[derive(Default)]
pub(super) struct Holders(BTreeMap<Claim, Entry>);

/// The runner's handles to the task of one claim.
struct Entry {
    /// The claim's state. Both the task and the statements `stall` and `wake` update it.
    standing: watch::Sender<Standing>,
    task: AbortHandle,
}

/// The task that acquires and renews the lock of one claim.
struct Claimant {
    caller: Caller,
    /// The statement that made the claim.
    take: Take,
    standing: watch::Sender<Standing>,
}

impl Standing {
    /// Returns whether the client has acquired the lock, and has not noticed a loss since.
    pub fn believes_it_holds(&self) -> bool {
        self.token.is_some() && self.loss.is_none()
    }
}

impl Holders {
    pub(super) fn all(&self) -> Vec<Standing> {
        self.0.values().map(|entry| entry.standing.borrow().clone()).collect()
    }

    pub(super) fn get(&self, claim: &Claim) -> Result<Standing, Failure> {
        let standing = self.0.get(claim).map(|entry| entry.standing.borrow().clone());
        standing.ok_or_else(|| {
            let (holder, lock) = names(claim);
            Failure::Holder(format!("{holder} has not asked for `{lock}`; `locks` shows who has"))
        })
    }

    /// Removes a claim and aborts its task, without releasing the lock.
    fn remove(&mut self, claim: &Claim) {
        if let Some(entry) = self.0.remove(claim) {
            entry.task.abort();
        }
    }

    /// Checks that a new claim may be started.
    fn check_new(&self, claim: &Claim) -> Result<(), Failure> {
        let standings = self.all();
        let is_holder_stalled =
            standings.iter().any(|other| other.stalled && other.claim.holder == claim.holder);
        let is_already_active = standings
            .iter()
            .any(|other| other.claim == *claim && (other.waits || other.believes_it_holds()));
        // A claim that replaces an inactive one does not increase the number of claims.
        let exceeds_limit = standings.len() >= MAX_CLAIMS && !self.0.contains_key(claim);

        let (holder, lock) = names(claim);
        let refusal = if is_holder_stalled {
            format!("{holder} is stalled; `wake {holder}` first")
        } else if is_already_active {
            format!("{holder} has asked for `{lock}` already; `unlock {claim}` ends that")
        } else if exceeds_limit {
            format!(
                "the holders have asked for {MAX_CLAIMS} locks, which is the limit; `unlock` one"
            )
        } else {
            return Ok(());
        };
        Err(Failure::Holder(refusal))
    }
}

impl<C: Cluster> Runner<C> {
    /// Stalls or wakes all claims of a holder.
    pub(super) fn set_stalled(&self, holder: &str, stalled: bool) -> Result<(), Failure> {
        let holders = self.holders.borrow();
        let claims = holders.0.iter().filter(|(claim, _)| claim.holder == holder);
        let standings: Vec<_> = claims.map(|(_, entry)| &entry.standing).collect();
        let holder = MaybeQuoted(holder);
        if standings.is_empty() {
            return Err(Failure::Holder(format!(
                "no holder is named {holder}; `lock NAME as {holder}` makes one, and servers have \
                 `pause` and `resume`"
            )));
        }
        for standing in &standings {
            standing.send_modify(|it| it.stalled = stalled);
        }
        Ok(())
    }

    /// Ends all claims. If the cluster is shared with other users, also releases the locks, so that
    /// those users need not wait for the locks to expire.
    pub(super) async fn dismiss_holders(&self) {
        let standings = self.holders.borrow().all();
        for standing in &standings {
            self.holders.borrow_mut().remove(&standing.claim);
        }
        if !self.cluster.is_shared() {
            return;
        }

        let held = standings.iter().filter(|standing| standing.believes_it_holds());
        for token in held.filter_map(|it| it.token) {
            // If the cluster does not respond, give up and let the remaining locks expire.
            let result = self.client.release(token).await;
            if !matches!(result, Ok(()) | Err(ClientError::Refused(_))) {
                return;
            }
        }
    }

    pub(crate) fn standings(&self) -> Vec<Standing> {
        self.holders.borrow().all()
    }
}

/// The methods of [`Runner`] that only jangada's own crates use. They are not public API.
#[ext(RunnerHoldersExt)]
pub impl<C: Cluster> Runner<C> {
    /// Returns the names of the holders, for tab completion at the prompt.
    fn known_holders(&self) -> Vec<String> {
        let names: BTreeSet<_> = self.standings().into_iter().map(|it| it.claim.holder).collect();
        names.into_iter().collect()
    }
}

impl Caller {
    /// Executes `lock`, `elect` or `announce`. Starts the task of a new claim, and waits for its
    /// first attempt to acquire the lock. Returns a description of the outcome.
    pub(super) async fn take(&self, take: &Take) -> Result<String, Failure> {
        super::jobs::check_local_set()?;
        let claim = &take.claim;
        self.holders.borrow().check_new(claim)?;

        // A lock is stored as a file, which is created and deleted by calls that the history does
        // not record. So the linearizability check must skip that file. And because the file can
        // vanish unrecorded, a read that does not find a file is no longer necessarily stale.
        self.calls.borrow_mut().exclude_file(&claim.lock);
        self.calls.borrow_mut().stale_reads.may_be_gone = true;

        // Start the claim's task, with a session of its own.
        let (standing, standing_receiver) = watch::channel(Standing {
            claim: claim.clone(),
            ttl: take.ttl,
            waits: true,
            token: None,
            expiry: Time::default(),
            loss: None,
            stalled: false,
        });
        let client = self.client.with_new_session();
        let client = self.server.map_or_else(|| client.clone(), |server| client.at(server));
        let caller = Self { client, ..self.clone() };
        let claimant = Claimant { caller, take: take.clone(), standing: standing.clone() };
        let (answer, answer_receiver) = oneshot::channel();
        let task =
            actix_rt::spawn(unless_stalled(standing_receiver, claimant.run(answer))).abort_handle();
        self.holders.borrow_mut().0.insert(claim.clone(), Entry { standing, task });

        // The channel closes without an answer if the task is aborted, for example by `unlock`.
        answer_receiver.await.unwrap_or_else(|_| Ok(no_longer_waits(claim)))
    }

    /// Executes `unlock`: ends a claim, and releases its lock. If the release fails, the lock still
    /// expires later, because nothing renews it any more.
    pub(super) async fn unlock(&self, claim: &Claim) -> Result<String, Failure> {
        let token = self.holders.borrow().get(claim)?.token;
        self.holders.borrow_mut().remove(claim);
        let Some(token) = token else { return Ok(no_longer_waits(claim)) };
        let (holder, lock) = names(claim);
        match self.client.release(token).await {
            Ok(()) => Ok(format!("{holder} has released `{lock}`")),
            Err(ClientError::Refused(Refusal::LockLost { .. })) => {
                Ok(format!("{holder} had lost `{lock}`, and releases nothing"))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns a caller whose changes carry the fencing token of this claim, even if the lock has
    /// been lost.
    pub(super) fn fenced(&self, claim: &Claim) -> Result<Self, Failure> {
        let (holder, lock) = names(claim);
        let token = self.holders.borrow().get(claim)?.token.ok_or_else(|| {
            Failure::Holder(format!("{holder} still waits for `{lock}`, and has no token"))
        })?;
        Ok(Self { client: self.client.if_lock(token), ..self.clone() })
    }
}

impl Claimant {
    /// Acquires the lock and keeps renewing it. Sends the result of the first attempt to `answer`.
    async fn run(self, mut answer: oneshot::Sender<Result<String, Failure>>) {
        let Take { claim, manner, .. } = &self.take;
        let (holder, lock) = names(claim);
        // Only `lock` waits in its first attempt. `elect` and `announce` are answered at once.
        let wait = if let Manner::Lock { wait } = manner { *wait } else { Duration::ZERO };

        // Make the first attempt to take the lock.
        let first_attempt = tokio::select! {
            biased;
            // The statement that waits for the answer was interrupted, so abandon the claim.
            () = answer.closed() => return self.caller.holders.borrow_mut().remove(claim),
            result = self.acquire(wait) => result,
        };

        // Answer the statement. `NameExists` means that another client holds the lock. That is a
        // failure, except for a candidate (`elect`), which keeps waiting.
        let (mut held, outcome) = match first_attempt {
            Ok((held, text)) => (Some(held), Ok(text)),
            Err(ClientError::Refused(Refusal::NameExists { .. })) => match manner {
                Manner::Elect => (None, Ok(format!("{holder} waits for `{lock}`"))),
                _ => (None, Err(Failure::Holder(taken(lock, wait)))),
            },
            Err(error) => (None, Err(error.into())),
        };
        let is_refused = outcome.is_err();
        drop(answer.send(outcome));
        if is_refused {
            return self.caller.holders.borrow_mut().remove(claim);
        }

        // Renew the lock until it is lost. A candidate then waits for it again.
        loop {
            if let Some((token, tenure)) = held {
                // `tenure` says how long the lock is certain to be held. `keep` passes the new
                // tenure to the closure after each renewal, and returns only when the lock is lost.
                let loss =
                    self.client().keep(token, tenure, |tenure| self.publish_expiry(tenure)).await;
                let is_candidate = *manner == Manner::Elect;
                self.standing.send_modify(|standing| {
                    standing.loss = Some(loss);
                    standing.waits = is_candidate;
                });
                self.caller.screen.info(&format!("{holder} has lost `{lock}`: {loss}"));
                if !is_candidate {
                    return;
                }
            }

            // Only a candidate gets here. It waits for the lock without a time limit.
            match self.acquire(Duration::MAX).await {
                Ok((next, text)) => {
                    held = Some(next);
                    self.caller.screen.info(&text);
                }
                Err(error) => {
                    self.standing.send_modify(|it| it.waits = false);
                    self.caller.screen.info(&format!("{}: {error}", no_longer_waits(claim)));
                    return;
                }
            }
        }
    }

    fn client(&self) -> &Client {
        &self.caller.client
    }

    /// Waits up to `wait` for the lock. Returns the token and its validity period, and a message
    /// for the user.
    async fn acquire(&self, wait: Duration) -> Result<((LockToken, Tenure), String), ClientError> {
        let Take { claim, ttl, manner } = &self.take;
        let name = &claim.lock;
        let value = claim.holder.as_bytes();
        let request = LockRequest { name, value, ttl: *ttl, replace: *manner == Manner::Announce };
        let (LockInfo { uuid, token, .. }, tenure) = self.client().acquire(request, wait).await?;
        self.caller.calls.borrow_mut().record_name(uuid, name);

        self.standing.send_modify(|standing| {
            standing.token = Some(token);
            standing.waits = false;
            standing.loss = None;
        });
        self.publish_expiry(tenure);

        let (holder, lock) = names(claim);
        Ok(((token, tenure), format!("{holder} holds `{lock}`, with token {}", token.index())))
    }

    /// Publishes the lock's earliest expiry, converted to the cluster's clock.
    fn publish_expiry(&self, tenure: Tenure) {
        let left = tenure.expiry().saturating_duration_since(Instant::now());
        self.standing.send_modify(|it| it.expiry = self.caller.clock.now() + left);
    }
}

/// Polls `work` only while the holder is not stalled.
async fn unless_stalled(mut standing: watch::Receiver<Standing>, work: impl Future<Output = ()>) {
    let mut work = pin!(work);
    while standing.wait_for(|it| !it.stalled).await.is_ok() {
        tokio::select! {
            biased;
            _ = standing.wait_for(|it| it.stalled) => {}
            () = &mut work => return,
        }
    }
}

/// Returns the names of the holder and of the lock, for use in a message to the user.
pub(super) fn names(claim: &Claim) -> (MaybeQuoted<'_>, &str) {
    (MaybeQuoted(&claim.holder), &claim.lock)
}

fn no_longer_waits(claim: &Claim) -> String {
    let (holder, lock) = names(claim);
    format!("{holder} no longer waits for `{lock}`")
}

/// Returns the message for a lock that another client holds.
fn taken(lock: &str, waited: Duration) -> String {
    if waited.is_zero() {
        format!("`{lock}` is taken; `locks` shows by whom, and `wait 30s` waits for it")
    } else {
        format!("`{lock}` is still taken after {}", jangada_script::internal::Time(waited))
    }
}
