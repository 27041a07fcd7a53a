//! These simulated clients contend for locks, and behave as badly as holders can. They stall until
//! just before or after their TTL expires, continue writing when they have lost a lock, and die.
//!
//! Each lock protects a *ledger*: a file that the holder reads, and writes with its fencing token.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, Lock};
use jangada_files::{LockToken, Refusal};
use jangada_invariants::internal::{LockFact, LockOperation, LockOutcome};
use jangada_invariants::{Content, Operation, Outcome};
use jangada_raft::Time;

use super::WorkloadClient;
use crate::run::call_history::outcome_of;

/// The names of the locks. The first is used through a `Lock` guard, which waits for the lock and
/// renews it. The others are taken, renewed and released by explicit calls.
pub(crate) const LOCKS: [&str; 3] = ["locks/gate", "locks/hive", "locks/nest"];

/// One simulated client that contends for locks.
pub(super) struct Contender {
    client: WorkloadClient,
    ttl: Duration,
    /// How many lines the contender has written.
    lines: u64,
}

/// A lock that a contender has taken, and may have lost since.
#[derive(Clone, Copy)]
struct Taken {
    lock: &'static str,
    token: LockToken,
}

impl Contender {
    pub(super) fn new(client: WorkloadClient, ttl: Duration) -> Self {
        Self { client, ttl, lines: 0 }
    }

    pub(super) async fn run(mut self) {
        while self.client.pause().await {
            match self.client.random_below(LOCKS.len() as u64) {
                0 => self.hold_with_a_guard(LOCKS[0]).await,
                place => self.hold_with_calls(LOCKS[place as usize]).await,
            }
        }
    }

    /// Takes a lock, uses it and usually releases it, all with explicit calls.
    async fn hold_with_calls(&mut self, lock: &'static str) {
        let client = self.any_server();
        let ttl = self.ttl;
        let take = async { client.take(lock, "", ttl).await.map(|it| Some(it.token)) };
        let operation = LockOperation::Take { lock: lock.to_owned() };
        let Ok(Some(token)) = self.record(operation, take).await else { return };
        let taken = Taken { lock, token };

        // For a random number of rounds, use the ledger or renew the lock. After a stall, the
        // contender carries on even if the lock has expired.
        let mut renewed = self.now();
        while self.client.random_below(8) > 0 && self.client.pause().await {
            let stalls = self.client.random_below(8) == 0;
            if stalls {
                self.stall(renewed).await;
            }
            if self.client.random_below(if stalls { 2 } else { 3 }) > 0 {
                self.use_ledger(taken).await;
                continue;
            }

            let client = self.any_server();
            let renew = async { client.renew(token).await.map(|_| None) };
            let operation = LockOperation::Renew { lock: lock.to_owned(), token: token.index() };
            if self.record(operation, renew).await.is_ok() {
                renewed = self.now();
            }
        }

        // A contender that dies leaves its lock to expire.
        if !self.dies() {
            let client = self.any_server();
            let release = async { client.release(token).await.map(|()| None) };
            let operation = LockOperation::Release { lock: lock.to_owned(), token: token.index() };
            let _ = self.record(operation, release).await;
        }
    }

    /// Waits until the lock is about to expire, so that the next call races with the expiry, or
    /// until others have had time to take it.
    async fn stall(&mut self, renewed: Time) {
        self.count("holder stalled");
        let wakes_before_expiry = self.client.random_below(2) == 0;
        let mut millis = |limit| Duration::from_millis(self.client.random_below(limit));
        let time = if wakes_before_expiry {
            self.ttl.saturating_sub(millis(30))
        } else {
            self.ttl + millis(1000)
        };
        self.client.caller.clock.sleep_until(renewed + time).await;
    }

    /// Awaits a call, and sometimes stalls between two polls of it, so that the answer is outdated
    /// when the contender sees it.
    async fn stall_amid<T>(&mut self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        let mut steps = self.client.random_below(16);
        if steps > 2 {
            return call.await;
        }
        let first_steps = poll_fn(|context| match call.as_mut().poll(context) {
            Poll::Pending if steps == 0 => Poll::Ready(None),
            polled => {
                steps = steps.saturating_sub(1);
                polled.map(Some)
            }
        });
        if let Some(done) = first_steps.await {
            return done;
        }
        self.stall(self.now()).await;
        call.await
    }

    fn dies(&mut self) -> bool {
        let dies = self.client.random_below(6) == 0;
        if dies {
            self.count("holder died");
        }
        dies
    }

    /// Takes a lock through a guard, and works under it. The history records only the acquisition:
    /// renewals do not matter to the check, and a release has the same effect as an expiry.
    async fn hold_with_a_guard(&mut self, lock: &'static str) {
        let caller = self.client.caller.clone();
        let began = self.now();
        let wait = self.ttl * self.client.random_below(3) as u32;
        let take = LockOperation::Take { lock: lock.to_owned() };
        let pending = caller.calls.borrow_mut().begin_on_lock(caller.number, began, take);
        let client = self.any_server();
        let guard = self.stall_amid(client.lock(lock, "", self.ttl, wait)).await;
        let outcome = match &guard {
            Ok(guard) => LockOutcome::Token(guard.token().index()),
            Err(_) => LockOutcome::Other(Outcome::NotDone),
        };
        caller.calls.borrow_mut().end_on_lock(&pending, self.now(), outcome);
        let Ok(guard) = guard else { return };
        if self.now() > began + self.ttl / 2 {
            self.count("taken after waiting");
        }
        self.work_under(&guard, Taken { lock, token: guard.token() }).await;
        if self.dies() {
            guard.abandon();
        } else {
            let _ = guard.release().await;
        }
    }

    /// Uses the ledger for up to twice the time to live, and tells the monitor for how long the
    /// guard believes that it holds the lock.
    async fn work_under(&mut self, guard: &Lock, taken: Taken) {
        let recorder = self.client.recorder.clone();
        let token = taken.token.index();
        let tell = |believes| recorder.report_lock(&LockFact::Guard { token, believes });
        let until = self.now() + self.ttl * self.client.random_below(9) as u32 / 4;
        tell(guard.is_held());
        let work = async {
            while self.client.pause().await && self.now() < until {
                self.use_ledger(taken).await;
            }
        };
        tokio::select! {
            biased;
            _ = guard.lost() => self.count("guard gave up"),
            () = work => {}
        }
        tell(false);
    }

    /// Reads the lock's ledger, or writes to it with the fencing token.
    async fn use_ledger(&mut self, Taken { lock, token }: Taken) {
        let name = format!("{lock}.ledger");
        let kind = self.client.random_below(6);
        if kind < 2 {
            let _ = self.client.caller.read(&name, self.client.reading, |_| Ok(())).await;
            return;
        }
        self.lines += 1;
        let line = Bytes::from(format!("{}.{}\n", self.client.caller.number, self.lines));
        let content = Content(line.clone());
        let client = self.any_server().if_lock(token);
        let change = match kind {
            2 => Operation::Create { name: name.clone(), content, replace: true },
            _ => Operation::Append { name: name.clone(), content },
        };
        let write = async {
            let done = match kind {
                2 => client.load(&name, line.len() as u64, line, true, |_| {}).await,
                _ => client.append_bytes(&name, line).await,
            };
            done.map(|_| None)
        };
        let fenced = LockOperation::Fenced { lock: lock.to_owned(), token: token.index(), change };
        let _ = self.record(fenced, write).await;
    }

    /// Makes a call, and records it in the history. Sometimes the call is abandoned after a short
    /// timeout. `call` returns a token if it takes a lock.
    async fn record(
        &mut self,
        operation: LockOperation,
        call: impl Future<Output = Result<Option<LockToken>, ClientError>>,
    ) -> Result<Option<LockToken>, ClientError> {
        let calls = self.client.caller.calls.clone();
        let number = self.client.caller.number;
        let pending = calls.borrow_mut().begin_on_lock(number, self.now(), operation);
        let done = tokio::time::timeout(self.client.random_timeout(), call).await;
        let done = done.unwrap_or(Err(ClientError::Unknown));
        let outcome = match &done {
            Ok(Some(token)) => LockOutcome::Token(token.index()),
            Ok(None) => LockOutcome::Other(Outcome::Done),
            Err(ClientError::Refused(Refusal::LockLost { .. })) => LockOutcome::LockLost,
            Err(error) => LockOutcome::Other(outcome_of(error)),
        };
        calls.borrow_mut().end_on_lock(&pending, self.now(), outcome);
        done
    }

    fn any_server(&mut self) -> Client {
        self.client.random_caller().client
    }

    fn count(&self, what: &'static str) {
        self.client.caller.calls.borrow_mut().count_lock_event(what);
    }

    fn now(&self) -> Time {
        self.client.caller.clock.now()
    }
}
