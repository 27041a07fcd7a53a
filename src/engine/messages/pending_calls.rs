//! Matches the responses that arrive from other processes with the calls that wait for them. Each
//! call is sent with a number, and its response carries the same number.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use jangada_net::internal::lock;
use jangada_net::{CallError, Response};
use jangada_raft::{Refusal, ServerId};

use crate::messages::call::{Call, Reply, answer};
use crate::messages::peer_transport::PeerTransport;

/// The calls of this process that other servers have not answered yet, by number.
#[derive(Debug)]
pub(crate) struct PendingCalls {
    calls: Mutex<BTreeMap<u64, Reply>>,
    /// The number of the next call.
    next: AtomicU64,
}

/// The maximum number of pending calls. Further calls are refused as busy.
const MAX_PENDING_CALLS: usize = 1 << 17;

impl PendingCalls {
    /// Creates an empty table, whose calls are numbered from `first`.
    pub(crate) fn new(first: u64) -> Self {
        Self { calls: Mutex::default(), next: AtomicU64::new(first) }
    }

    /// Sends a call to another server, and keeps its reply channel until the response arrives.
    pub(crate) fn send(&self, transport: &dyn PeerTransport, to: ServerId, call: Call) {
        let Call { request, reply } = call;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let mut calls = lock(&self.calls);
        if calls.len() >= MAX_PENDING_CALLS {
            drop(calls);
            return answer(reply, Err(CallError::Refused(Refusal::Busy)));
        }

        // Register the call before sending it, because the response may arrive immediately.
        calls.insert(number, reply);
        drop(calls);
        if let Err(error) = transport.call(to, number, request) {
            self.complete(number, Err(error));
        }
    }

    /// Passes the outcome of a call to its caller. A number for which nobody waits belongs to a
    /// call from before this server restarted, and is ignored.
    pub(crate) fn complete(&self, number: u64, result: Result<Response, CallError>) {
        let waiting = lock(&self.calls).remove(&number);
        if let Some(reply) = waiting {
            answer(reply, result);
        }
    }

    /// Returns how many calls are waiting.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        lock(&self.calls).len()
    }
}
