//! This module chooses the server that answers a client's read.
//!
//! A read goes first to the server that the client has named, the *chosen* server. If that server
//! is down, or slow to start the query, the read falls back on the other servers. A read with
//! `Consistency::Stale` never falls back. A server that has started the query does not count as
//! slow, however long the query takes.
//!
//! The client remembers which servers were slow, and most later reads skip them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, NotDone, Response, StateMachineClient};
use jangada_net::Request;
use jangada_raft::{Refusal, ServerId};
use tokio::time::{Instant, sleep};

/// How long a read waits for the chosen server to start the query, before it falls back on others.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How long reads skip a slow server. After that, one read tries the server again.
const AVOID_FOR: Duration = Duration::from_secs(2);
/// The pause before a server is asked again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(25);

/// Sends reads, and remembers which servers are slow.
pub(super) struct Reader {
    servers: StateMachineClient,
    /// The servers that were too slow, each with the time at which a read last tried it.
    slow: RefCell<BTreeMap<ServerId, Instant>>,
}

/// Returns whether an error is permanent, so that a retry cannot succeed.
pub(super) fn is_final(reason: NotDone) -> bool {
    matches!(
        reason,
        NotDone::OtherMachine { .. }
            | NotDone::NotMember(_)
            | NotDone::OtherCluster { .. }
            | NotDone::Refused { refusal: Refusal::TooLarge, .. }
    )
}

impl Reader {
    pub(super) fn new(servers: StateMachineClient) -> Self {
        Self { servers, slow: RefCell::default() }
    }

    /// Sends a read to the `chosen` server. Unless the read is stale, another server may answer
    /// instead. Without a chosen server, the read goes first to the presumed leader.
    pub(super) async fn read(
        &self,
        query: Bytes,
        consistency: Consistency,
        chosen: Option<ServerId>,
        mut timeout: Duration,
    ) -> Result<Response, NotDone> {
        if let Some(server) = chosen {
            if consistency == Consistency::Stale {
                return self.retry_at(server, &Request::Read(query, consistency), timeout).await;
            }

            // Try the chosen server once, unless `claim_attempt` says to skip it as slow. If it is
            // the leader, it needs no separate attempt: `repeat_query` below asks the leader first,
            // and waits for it as long as it leads.
            let is_leader = self.servers.leader() == Some(server);
            if !is_leader && self.claim_attempt(server) {
                // Make the read linearizable even if the caller has asked for a lease read. With a
                // lease, a follower would have to wait for the next heartbeat to learn that the
                // last entry is committed. For a linearizable read, the leader sends a heartbeat at
                // once.
                let request = Request::Read(query.clone(), Consistency::Linearizable);
                match self.try_once(server, &request, &mut timeout).await {
                    // There is time left to fall back on the other servers.
                    Err(_) if !timeout.is_zero() => {}
                    answered => return answered,
                }
            }
        }

        // Ask the presumed leader, and retry until the timeout.
        self.servers.repeat_query(Request::Read(query, consistency), timeout).await
    }

    /// Sends a linearizable read to each server in turn, until `is_wanted` accepts an answer.
    /// Servers that do not answer are asked again until the timeout. Returns all answers, in order
    /// of arrival.
    pub(super) async fn ask_all(
        &self,
        query: Bytes,
        timeout: Duration,
        is_wanted: impl Fn(&Response) -> bool,
    ) -> Vec<Response> {
        let request = Request::Read(query, Consistency::Linearizable);
        let began = Instant::now();
        let mut unanswered = self.servers.servers();
        let mut answers = Vec::new();
        loop {
            for server in std::mem::take(&mut unanswered) {
                match self.servers.ask_once(server, &request, START_TIMEOUT).await {
                    Ok(response) => answers.push(response),
                    Err(_) => unanswered.push(server),
                }
                if answers.last().is_some_and(&is_wanted) {
                    return answers;
                }
            }
            if unanswered.is_empty() || began.elapsed() >= timeout {
                return answers;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Retries a request at one server until it answers, or the timeout expires.
    async fn retry_at(
        &self,
        server: ServerId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, NotDone> {
        let began = Instant::now();
        let time_left = || timeout.saturating_sub(began.elapsed());
        loop {
            match self.servers.ask_once(server, request, time_left()).await {
                Err(reason) if !is_final(reason) && time_left() > RETRY_DELAY => {}
                // Report the duration of all attempts, and not only that of the last attempt.
                Err(NotDone::Timeout(_)) => return Err(NotDone::Timeout(began.elapsed())),
                answered => return answered,
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns whether a read may try `server` now. A slow server is tried only once per
    /// `AVOID_FOR`, so returning `true` for a slow server also restarts that interval.
    fn claim_attempt(&self, server: ServerId) -> bool {
        let slow = &mut *self.slow.borrow_mut();
        let Some(last_tried) = slow.get_mut(&server) else { return true };
        let is_due = last_tried.elapsed() >= AVOID_FOR;
        if is_due {
            *last_tried = Instant::now();
        }
        is_due
    }

    /// Sends a read to `server` once, and records whether the server is slow. The time spent is
    /// subtracted from `timeout`.
    async fn try_once(
        &self,
        server: ServerId,
        request: &Request,
        timeout: &mut Duration,
    ) -> Result<Response, NotDone> {
        // If the server does not start the query, leave at least half the time for other servers.
        let start_timeout = START_TIMEOUT.min(*timeout / 2);
        let initial_timeout = *timeout;
        let answered = self.servers.query_once(server, request, start_timeout, timeout).await;

        // A quick refusal costs little, so only a late failure marks the server as slow.
        let spent = initial_timeout - *timeout;
        if spent >= start_timeout / 2 && answered.is_err() {
            self.slow.borrow_mut().insert(server, Instant::now());
        } else {
            self.slow.borrow_mut().remove(&server);
        }
        answered
    }
}
