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
    /// The total size of the requests in `calls`.
    bytes: usize,
    /// Whether the server already knows that calls are waiting, and so needs no further
    /// `CallsQueued` message.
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

    /// Drops the waiting calls, and rejects later ones. Called when the server has ended.
    pub(crate) fn close(&self) {
        let closed = Queue { closed: true, ..Queue::default() };
        let old_queue = std::mem::replace(&mut *lock(&self.queue), closed);
        // The waiting calls are dropped only after the lock is released.
        drop(old_queue);
    }

    /// Undoes `close`, so that a test can inspect the calls that are pushed afterwards.
    #[cfg(test)]
    pub(crate) fn reopen(&self) {
        lock(&self.queue).closed = false;
    }

    /// Queues calls, and notifies the server. Calls are refused if the queue is full or the server
    /// has ended.
    pub(crate) fn push(&self, calls: impl IntoIterator<Item = Call>) {
        let mut queue = lock(&self.queue);
        let mut calls = calls.into_iter();
        if queue.closed {
            drop(queue);
            for call in calls {
                answer(call.reply, Err(CallError::Unreachable));
            }
            return;
        }

        // Queue as many calls as fit. One notification is enough until the server takes calls.
        while queue.calls.len() < MAX_CALLS && queue.bytes < MAX_BYTES {
            let Some(call) = calls.next() else { break };
            queue.bytes += call.request.size();
            queue.calls.push_back(call);
        }
        let must_notify = !queue.calls.is_empty() && !queue.notified;
        if must_notify {
            queue.notified = true;
        }
        drop(queue);

        // The remaining calls did not fit.
        for call in calls {
            call.refuse(Refusal::Busy);
        }
        if must_notify {
            self.server.do_send(CallsQueued);
        }
    }

    /// Moves up to `limit` calls to `into`, which must be empty. Returns `true` if calls remain, so
    /// the server must call this again.
    pub(crate) fn take(&self, limit: usize, into: &mut Vec<Call>) -> bool {
        let mut queue = lock(&self.queue);
        let count = limit.min(queue.calls.len());
        into.extend(queue.calls.drain(..count));
        let taken_bytes: usize = into.iter().map(|call| call.request.size()).sum();
        queue.bytes -= taken_bytes;

        // If calls remain, the return value serves as the server's notification.
        let has_more = !queue.calls.is_empty();
        queue.notified = has_more;
        has_more
    }
}
