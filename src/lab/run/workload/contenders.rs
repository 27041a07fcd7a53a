//! These simulated clients contend for locks, and misbehave in the ways that real lock holders can.
//! They *stall*, like a paused process, until just before or after their TTL expires. They continue
//! writing when they have lost a lock. They *die*, which means that they never release the lock.
//!
//! Each lock protects a *ledger*: a file that the holder reads, and writes with its fencing token.
//! The calls are recorded in the history, so that `expect linearizable` detects a write that the
//! store accepted from a holder that had lost its lock.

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
    /// How many lines the contender has written to ledgers. The count makes each line unique.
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
        // `pause` sleeps for a random time, and returns `false` once the client's time is up.
        while self.client.pause().await {
            match self.client.random_below(LOCKS.len() as u64) {
                0 => self.hold_with_a_guard(LOCKS[0]).await,
                index => self.hold_with_calls(LOCKS[index as usize]).await,
            }
        }
    }

    /// Takes a lock, uses it and usually releases it, all with explicit calls.
    async fn hold_with_calls(&mut self, lock: &'static str) {
        // Try once to take the lock, with an empty value. `record` makes the call, and adds it to
        // the history. The future that it is given yields a token only if it takes a lock.
        let client = self.any_server();
        let ttl = self.ttl;
        let take = async { client.take(lock, "", ttl).await.map(|it| Some(it.token)) };
        let operation = LockOperation::Take { lock: lock.to_owned() };
        let Ok(Some(token)) = self.record(operation, take).await else { return };
        let taken = Taken { lock, token };

        // For a random number of rounds, use the ledger or renew the lock. After a stall, the
        // contender carries on even if the lock has expired.
        let mut renewed_at = self.now();
        while self.client.random_below(8) > 0 && self.client.pause().await {
            let stalls = self.client.random_below(8) == 0;
            if stalls {
                self.stall(renewed_at).await;
            }

            // Renew in one round out of three, or in one out of two after a stall.
            let renew_one_in = if stalls { 2 } else { 3 };
            let renews = self.client.random_below(renew_one_in) == 0;
            if !renews {
                self.use_ledger(taken).await;
                continue;
            }

            let client = self.any_server();
            let renew = async { client.renew(token).await.map(|_| None) };
            let operation = LockOperation::Renew { lock: lock.to_owned(), token: token.index() };
            if self.record(operation, renew).await.is_ok() {
                renewed_at = self.now();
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

    /// Sleeps until about the time at which a lock that was renewed at `renewed_at` expires. The
    /// contender wakes either just before, so that its next call races with the expiry, or up to a
    /// second later, so that others have had time to take the lock.
    async fn stall(&mut self, renewed_at: Time) {
        self.count("holder stalled");
        let wakes_before_expiry = self.client.random_below(2) == 0;
        let mut random_millis = |limit| Duration::from_millis(self.client.random_below(limit));
        let time = if wakes_before_expiry {
            self.ttl.saturating_sub(random_millis(30))
        } else {
            self.ttl + random_millis(1000)
        };
        self.client.caller.clock.sleep_until(renewed_at + time).await;
    }

    /// Awaits a call, and sometimes stalls between two polls of it, so that the answer is outdated
    /// when the contender sees it.
    async fn stall_amid<T>(&mut self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        // Draw one of 16 numbers. 0, 1 and 2 stall the call after its first, second or third poll.
        // With the other 13, the call runs normally.
        let mut extra_polls = self.client.random_below(16);
        if extra_polls > 2 {
            return call.await;
        }

        // Poll the call `extra_polls + 1` times. Yields `None` if it is still pending then.
        let first_polls = poll_fn(|context| match call.as_mut().poll(context) {
            Poll::Pending if extra_polls == 0 => Poll::Ready(None),
            polled => {
                extra_polls = extra_polls.saturating_sub(1);
                polled.map(Some)
            }
        });
        if let Some(output) = first_polls.await {
            return output;
        }

        // The call is still pending. Leave it unpolled for about one TTL, and then finish it.
        self.stall(self.now()).await;
        call.await
    }

    /// Decides at random whether the contender dies instead of releasing its lock, and counts the
    /// death. The contender still goes on to take further locks.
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
        // Wait for the lock for 0, 1 or 2 TTLs, and record the attempt.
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
        // For the statistics, an attempt that took more than half a TTL counts as having waited.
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

    /// Uses the ledger for up to twice the TTL, or until the guard has lost the lock.
    ///
    /// A lock must not expire while its guard still believes that it holds the lock. So that the
    /// invariant monitor can check this, the contender reports when that belief starts and stops.
    async fn work_under(&mut self, guard: &Lock, taken: Taken) {
        let recorder = self.client.recorder.clone();
        let token = taken.token.index();
        let report_belief = |believes| recorder.report_lock(&LockFact::Guard { token, believes });
        // Work for 0 to 8 quarters of the TTL.
        let until = self.now() + self.ttl * self.client.random_below(9) as u32 / 4;

        report_belief(guard.is_held());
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
        report_belief(false);
    }

    /// Reads the lock's ledger, or writes to it with the fencing token.
    async fn use_ledger(&mut self, Taken { lock, token }: Taken) {
        let name = format!("{lock}.ledger");
        // Of six calls, two read the ledger, one replaces it, and three append to it.
        let choice = self.client.random_below(6);
        if choice < 2 {
            let _ = self.client.caller.read(&name, self.client.reading, |_| Ok(())).await;
            return;
        }
        let replaces = choice == 2;

        // Write a unique line with the fencing token. `write` is the actual call, and `change`
        // describes it for the history.
        self.lines += 1;
        let line = Bytes::from(format!("{}.{}\n", self.client.caller.number, self.lines));
        let content = Content(line.clone());
        let client = self.any_server().if_lock(token);
        let change = if replaces {
            Operation::Create { name: name.clone(), content, replace: true }
        } else {
            Operation::Append { name: name.clone(), content }
        };
        let write = async {
            let result = if replaces {
                client.load(&name, line.len() as u64, line, true, |_| {}).await
            } else {
                client.append_bytes(&name, line).await
            };
            result.map(|_| None)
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

        // The outcome of an abandoned call is unknown.
        let timed = tokio::time::timeout(self.client.random_timeout(), call).await;
        let result = timed.unwrap_or(Err(ClientError::Unknown));

        let outcome = match &result {
            Ok(Some(token)) => LockOutcome::Token(token.index()),
            Ok(None) => LockOutcome::Other(Outcome::Done),
            Err(ClientError::Refused(Refusal::LockLost { .. })) => LockOutcome::LockLost,
            Err(error) => LockOutcome::Other(outcome_of(error)),
        };
        calls.borrow_mut().end_on_lock(&pending, self.now(), outcome);
        result
    }

    /// Returns a client for the next call. Sometimes it contacts only one random server.
    fn any_server(&mut self) -> Client {
        self.client.random_caller().client
    }

    /// Counts an event under the label `what`, for the simulation's statistics.
    fn count(&self, what: &'static str) {
        self.client.caller.calls.borrow_mut().count_lock_event(what);
    }

    fn now(&self) -> Time {
        self.client.caller.clock.now()
    }
}
