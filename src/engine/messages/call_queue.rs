//! A bounded queue of client calls for one server. Any thread can push to the queue, and the server
//! drains it in batches. When the queue is full, calls are refused as busy.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use actix::Recipient;
use jangada_net::CallError;
use jangada_net::internal::lock;
use jangada_net::internal::prelude::*;
use jangada_raft::Refusal;

use crate::messages::CallsQueued;
use crate::messages::call::{Call, answer};

/// The client calls that wait for one server. They are not in its mailbox, so that Raft messages
/// never queue behind a burst of calls.
#[derive(Debug)]
pub(crate) struct CallQueue {
    server: Recipient<CallsQueued>,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    calls: VecDeque<Call>,
    bytes: usize,
    /// Whether the server was notified, and has not taken calls since.
    notified: bool,
    /// Whether the server has ended.
    closed: bool,
}

/// The maximum number of queued calls. Further callers are told that the server is busy.
const MAX_CALLS: usize = 1 << 17;
/// The maximum total size of the queued requests, in bytes.
const MAX_BYTES: usize = 64 << 20;

impl CallQueue {
    pub(crate) fn new(server: Recipient<CallsQueued>) -> Arc<Self> {
        Arc::new(Self { server, queue: Mutex::default() })
    }

    /// Drops the waiting calls, and rejects later ones: the server has ended.
    pub(crate) fn close(&self) {
        let left = Queue { closed: true, ..Queue::default() };
        let waited = std::mem::replace(&mut *lock(&self.queue), left);
        drop(waited);
    }

    /// Accepts calls again, for a test that looks at them.
    #[cfg(test)]
    pub(crate) fn reopen(&self) {
        lock(&self.queue).closed = false;
    }

    /// Queues calls, and notifies the server. If it is busy or has ended, callers are told so.
    pub(crate) fn push(&self, calls: impl IntoIterator<Item = Call>) {
        let mut queue = lock(&self.queue);
        let mut calls = calls.into_iter();
        if queue.closed {
            drop(queue);
            return {
                for call in calls {
                    answer(call.reply, Err(CallError::Unreachable));
                }
            };
        }
        while queue.calls.len() < MAX_CALLS && queue.bytes < MAX_BYTES {
            let Some(call) = calls.next() else { break };
            queue.bytes += call.request.size();
            queue.calls.push_back(call);
        }
        let notify = !queue.calls.is_empty() && !std::mem::replace(&mut queue.notified, true);
        drop(queue);
        for call in calls {
            call.refuse(Refusal::Busy);
        }
        if notify {
            self.server.do_send(CallsQueued);
        }
    }

    /// Takes up to `limit` calls. Returns `true` if calls remain, so the server must call this
    /// again.
    pub(crate) fn take(&self, limit: usize, into: &mut Vec<Call>) -> bool {
        let mut queue = lock(&self.queue);
        let count = limit.min(queue.calls.len());
        into.extend(queue.calls.drain(..count));
        let taken: usize = into.iter().map(|call| call.request.size()).sum();
        queue.bytes -= taken;
        queue.notified = !queue.calls.is_empty();
        queue.notified
    }
}
