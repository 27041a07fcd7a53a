//! Runs queries on an in-memory state machine. Each query comes with the index that the state must
//! have reached for the read to be consistent, and waits until that entry is applied.
//!
//! Queries share a thread with the server, so they pause briefly after each time slice. A query may
//! also read snapshot chunks from the disk. If a read fails, the query waits while the server tries
//! to repair the chunk.

use std::time::Duration;

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_net::{CallError, Response};
use jangada_raft::{Index, Refusal};

use super::{Context, InMemory, TIME_SLICE, YIELD_DELAY};
use crate::messages::call::answer;
use crate::messages::{Inspection, Query, SnapshotReply};
use crate::state_machine::MAX_ANSWER;

impl InMemory {
    /// Runs a query now if the state is recent enough, and otherwise queues it.
    pub(crate) fn take_query(&mut self, mut query: Query, ctx: &mut Context) {
        // After a chunk is lost, the state may be restored from an older snapshot. Make the query
        // wait until the state has caught up again, so that reads never go back in time.
        query.index = query.index.max(self.lost_at);
        let mut applied = query.index <= self.base.shared.applied();
        // This deliberate bug from `jangada-museum` skips the wait, and so causes stale reads.
        if is_on(Bug::ReadsUnappliedState) {
            applied = true;
        }
        let blocked =
            self.restoring.is_some() || self.queries_paused || self.base.shared.is_paused();
        if applied && !blocked {
            self.answer_query(query, ctx);
        } else {
            self.base.enqueue_query(query);
        }
    }

    /// Runs a query immediately, bypassing the queue. Returns the applied index and the response.
    pub(crate) fn peek(&self, query: &Bytes) -> (Index, Bytes) {
        let output = self.base.machine.query(query);
        // A peek only observes, so it starts no repair. Clear any failed read, which would
        // otherwise be blamed on the next entry.
        self.lost.take();
        (self.base.shared.applied(), output)
    }

    pub(crate) fn inspect(&self) -> Inspection {
        Inspection { applied: self.base.shared.applied(), digest: self.base.machine.digest() }
    }

    /// Returns whether a command would remove anything from the file store's current state. Always
    /// false for a custom state machine.
    pub(crate) fn would_remove(&self, command: &Bytes) -> bool {
        self.upkeep.as_ref().is_some_and(|upkeep| upkeep.would_remove(&*self.base.machine, command))
    }

    /// Runs the waiting queries whose entry has been applied.
    pub(super) fn answer_waiting(&mut self, ctx: &mut Context) {
        let applied = self.base.shared.applied();
        if self.restoring.is_some() || self.queries_paused {
            return;
        }
        let ready: Vec<_> =
            self.base.waiting.extract_if(.., |query| query.index <= applied).collect();
        for query in ready {
            self.answer_query(query, ctx);
        }
    }

    /// Runs a query and responds, unless the query needs a chunk that must be repaired first.
    /// During a restore or a pause between time slices, the query returns to the queue instead.
    fn answer_query(&mut self, query: Query, ctx: &mut Context) {
        if self.restoring.is_some() || self.queries_paused {
            return self.base.waiting.push(Query { index: self.base.shared.applied(), ..query });
        }

        let began = self.work_time();
        let output = self.base.machine.query(&query.query);
        let took = self.work_time() - began;
        self.query_time += took;
        if self.query_time >= TIME_SLICE {
            self.pause_queries(ctx);
        }

        if self.report_failed_read(SnapshotReply::Unreadable) {
            self.await_repair(query);
        } else if output.len() > MAX_ANSWER {
            answer(query.reply, Err(CallError::Refused(Refusal::TooLarge)));
        } else {
            self.answer_or_hold(query, output, ctx);
        }
    }

    /// Sends a query's response, unless `Upkeep`, the file store's background work, takes over the
    /// query to respond later. It does so, for example, for a client that waits for a lock.
    fn answer_or_hold(&mut self, query: Query, output: Bytes, ctx: &mut Context) {
        let reply = match &mut self.upkeep {
            Some(upkeep) => upkeep.hold_query(&*self.base.machine, query, &output),
            None => Some(query.reply),
        };
        let Some(reply) = reply else {
            // `Upkeep` holds the query, and may have to run earlier to respond in time.
            return self.run_upkeep(ctx);
        };
        answer(reply, Ok(Response { index: self.base.shared.applied(), answer: output }));
    }

    /// Lets other work run before the next query is answered: a client may send thousands at once,
    /// and each may read a MiB from the disk.
    fn pause_queries(&mut self, ctx: &mut Context) {
        self.query_time = Duration::ZERO;
        self.queries_paused = true;
        Self::run_later(ctx, YIELD_DELAY, |this, ctx| {
            this.queries_paused = false;
            if !this.base.shared.is_paused() {
                this.answer_waiting(ctx);
            }
        });
    }
}
