//! Answers queries, each as soon as the state includes the entry that it waits for.

use std::time::Duration;

use actix::prelude::{AsyncContext, Context, Handler, MessageResult};
use jangada_museum::{Bug, is_on};
use jangada_net::CallError;
use jangada_raft::Refusal;

use super::{StateMachineActor, TIME_SLICE, YIELD_DELAY};
use crate::call::answer;
use crate::messages::{Peek, Query, WouldRemove};

/// The largest answer to a query. It must fit into a frame to another process: a client would
/// repeat a query whose answer is lost, at one server after the other.
pub(super) const MAX_ANSWER: usize = 6 << 20;
/// Most queries that wait.
const MAX_WAITING: usize = 1 << 16;

impl Handler<Query> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, mut query: Query, ctx: &mut Context<Self>) {
        if let Some(after) = self.polls.parse(&query.query) {
            return self.take_poll(query, after, ctx);
        }
        query.index = query.index.max(self.lost_at);
        let mut applied = query.index <= self.shared.applied();
        if is_on(Bug::ReadsUnappliedState) {
            applied = true;
        }
        let blocked = self.restoring.is_some() || self.queries_paused || self.shared.is_paused();
        if applied && !blocked && !self.is_on_disk() {
            self.answer_query(query, ctx);
            self.report_lost_chunk();
        } else if self.waiting.len() < MAX_WAITING {
            let index = query.index;
            self.waiting.push(query);
            let what = "queries that wait for the state";
            self.recorder.report_usage(self.id, what, self.waiting.len(), MAX_WAITING);
            if self.is_on_disk() {
                self.work_on_query(index, ctx);
            }
        } else {
            answer(query.reply, Err(CallError::Refused(Refusal::Busy)));
        }
    }
}

impl Handler<Peek> for StateMachineActor {
    type Result = MessageResult<Peek>;

    fn handle(&mut self, Peek(query): Peek, _: &mut Context<Self>) -> Self::Result {
        if self.is_on_disk() {
            return MessageResult(self.peek_disk(&query));
        }
        MessageResult((self.shared.applied(), self.machine.query(&query)))
    }
}

impl Handler<WouldRemove> for StateMachineActor {
    type Result = bool;

    fn handle(&mut self, WouldRemove(command): WouldRemove, _: &mut Context<Self>) -> bool {
        self.machine.file_store().is_some_and(|files| files.would_remove(&command))
    }
}

impl StateMachineActor {
    pub(super) fn answer_waiting(&mut self, ctx: &mut Context<Self>) {
        let applied = self.shared.applied();
        if self.restoring.is_some() || self.queries_paused {
            return;
        }
        let ready: Vec<_> = self.waiting.extract_if(.., |query| query.index <= applied).collect();
        for query in ready {
            self.answer_query(query, ctx);
        }
        self.report_lost_chunk();
    }

    /// Answers a query. If it needs a lost chunk, it waits until the state has been restored, as do
    /// those behind it. They also wait while queries pause.
    fn answer_query(&mut self, query: Query, ctx: &mut Context<Self>) {
        if self.lost.get().is_none() && !self.queries_paused {
            let began = self.work_time();
            let output = self.machine.query(&query.query);
            let took = self.work_time() - began;
            self.query_time += took;
            if self.query_time >= TIME_SLICE {
                self.pause_queries(ctx);
            }
            if self.lost.get().is_none() {
                return match output.len() > MAX_ANSWER {
                    true => answer(query.reply, Err(CallError::Refused(Refusal::TooLarge))),
                    false => self.answer_or_hold(query, output, ctx),
                };
            }
        }
        self.waiting.push(Query { index: self.shared.applied(), ..query });
    }

    /// Lets other work run before the next query is answered: a client may send thousands at once,
    /// and each may read a MiB from the disk.
    fn pause_queries(&mut self, ctx: &mut Context<Self>) {
        (self.query_time, self.queries_paused) = (Duration::ZERO, true);
        ctx.run_later(YIELD_DELAY, |this, ctx| {
            this.queries_paused = false;
            if !this.shared.is_paused() {
                this.answer_waiting(ctx);
            }
        });
    }
}
