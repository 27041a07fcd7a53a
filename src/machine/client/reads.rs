//! This module chooses the server that answers a client's read.
//!
//! A read goes first to the server that the client has named, the *chosen* server. If that server
//! is down, or slow to start the query, the read falls back on the other servers. A stale read
//! never falls back. A server that has started the query does not count as slow, however long the
//! query takes.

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
/// While a server counts as slow, only one read in this interval tries it.
const AVOID_FOR: Duration = Duration::from_secs(2);
/// The pause before a server is asked again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(25);

/// Sends reads, and remembers which servers are slow.
pub(super) struct Reader {
    servers: StateMachineClient,
    /// The servers that were too slow, and when a read last tried each.
    slow: RefCell<BTreeMap<ServerId, Instant>>,
}

/// Whether an error is permanent, so that a retry cannot succeed.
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
    /// instead.
    pub(super) async fn read(
        &self,
        query: Bytes,
        consistency: Consistency,
        chosen: Option<ServerId>,
        mut timeout: Duration,
    ) -> Result<Response, NotDone> {
        match chosen {
            Some(server) if consistency == Consistency::Stale => {
                return self.retry_at(server, &Request::Read(query, consistency), timeout).await;
            }
            // The leader needs no attempt of its own: `repeat_query` asks it first, and waits for
            // it as long as it leads.
            Some(server) if self.servers.leader() != Some(server) && self.claim_attempt(server) => {
                // The read is made linearizable, because with a lease a follower would wait for the
                // next heartbeat to learn that the last entry is committed. For a linearizable
                // read, the leader sends a heartbeat at once.
                let request = Request::Read(query.clone(), Consistency::Linearizable);
                match self.try_once(server, &request, &mut timeout).await {
                    Err(_) if !timeout.is_zero() => {}
                    answered => return answered,
                }
            }
            _ => {}
        }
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
        let mut silent = self.servers.servers();
        let mut answers = Vec::new();
        loop {
            for server in std::mem::take(&mut silent) {
                match self.servers.ask_once(server, &request, START_TIMEOUT).await {
                    Ok(response) => answers.push(response),
                    Err(_) => silent.push(server),
                }
                if answers.last().is_some_and(&is_wanted) {
                    return answers;
                }
            }
            if silent.is_empty() || began.elapsed() >= timeout {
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
        let left = || timeout.saturating_sub(began.elapsed());
        loop {
            match self.servers.ask_once(server, request, left()).await {
                Err(reason) if !is_final(reason) && left() > RETRY_DELAY => {}
                Err(NotDone::Timeout(_)) => return Err(NotDone::Timeout(began.elapsed())),
                answered => return answered,
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns whether a read may try `server` now. A slow server gets one attempt per `AVOID_FOR`,
    /// which this call uses up.
    fn claim_attempt(&self, server: ServerId) -> bool {
        let slow = &mut *self.slow.borrow_mut();
        let Some(tried) = slow.get_mut(&server) else { return true };
        let is_due = tried.elapsed() >= AVOID_FOR;
        if is_due {
            *tried = Instant::now();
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
        let start_timeout = START_TIMEOUT.min(*timeout / 2);
        let before = *timeout;
        let answered = self.servers.query_once(server, request, start_timeout, timeout).await;

        // A quick refusal costs little, so only a late failure marks the server as slow.
        let spent = before - *timeout;
        if spent >= start_timeout / 2 && answered.is_err() {
            self.slow.borrow_mut().insert(server, Instant::now());
        } else {
            self.slow.borrow_mut().remove(&server);
        }
        answered
    }
}
