//! Runs the queries of an on-disk state machine. The state machine belongs to a *worker* thread,
//! which runs one job at a time. Queries wait in the actor's queue, and batches of them take turns
//! with batches of entries as the worker's jobs. A query that the state machine classifies as
//! *long* only begins on the worker, and is then *detached* to a thread of its own.
//!
//! A client that has waited for a while sends a *probe*, which asks whether its query is running or
//! still queued.
//!
//! A query can run once the state includes the entry at `query.index`. `self.at` is the last entry
//! that the state machine has applied.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::AsyncContext;
use bytes::Bytes;
use jangada_net::{CallError, Response};
use jangada_raft::{Index, Refusal};

use super::{Context, JOB_SIZE, OnDisk};
use crate::messages::Query;
use crate::messages::call::{Reply, answer};
use crate::messages::query_probe::{Probe, Progress};
use crate::seam::controls::MachineControls;
use crate::seam::disk::{DetachedQuery, Job, MachineHome, Report};
use crate::state_machine::MAX_ANSWER;

/// The maximum number of long queries that run at once. Further ones wait.
const MAX_LONG_QUERIES: usize = 4;
/// The worker counts as blocked once its job has taken this long. Waiting queries are then better
/// served by another server.
const BLOCKED_AFTER: Duration = Duration::from_millis(250);
const BUSY: Result<Response, CallError> = Err(CallError::Refused(Refusal::Busy));

/// The queries that have left the actor's queue.
pub(super) struct Queries {
    /// Decides which queries are long.
    controls: Option<Arc<dyn MachineControls>>,
    /// The unanswered queries of the worker's current job, each with the index that it needs and
    /// its reply channel. A query that was refused after a probe has no reply channel.
    in_job: VecDeque<(Bytes, Index, Option<Reply>)>,
    /// The long queries that are running, each with the index of the state that it reads.
    long: BTreeMap<u64, Query>,
    /// The key in `long` for the next long query.
    next_number: u64,
}

impl Queries {
    pub(super) fn new(controls: Option<Arc<dyn MachineControls>>) -> Self {
        Self { controls, in_job: VecDeque::new(), long: BTreeMap::new(), next_number: 0 }
    }

    fn is_long(&self, query: &Query) -> bool {
        self.controls.as_ref().is_some_and(|it| it.is_long(&query.query))
    }

    /// Returns whether a query can start as soon as the worker is idle: the entry that it needs has
    /// been applied and, if it is long, the limit on long queries has not been reached.
    fn is_ready(&self, query: &Query, applied: Index) -> bool {
        query.index <= applied && (self.long.len() < MAX_LONG_QUERIES || !self.is_long(query))
    }

    /// Sends `output` as the response to the oldest query of the current job. `index` is the last
    /// entry of the state that the query has read.
    pub(super) fn answer_next(&mut self, output: Bytes, index: Index) {
        if let Some((.., Some(reply))) = self.in_job.pop_front() {
            respond(reply, output, index);
        }
    }

    pub(super) fn answer_long(&mut self, number: u64, output: Bytes) {
        if let Some(Query { reply, index, .. }) = self.long.remove(&number) {
            respond(reply, output, index);
        }
    }
}

fn respond(reply: Reply, output: Bytes, index: Index) {
    if output.len() > MAX_ANSWER {
        answer(reply, Err(CallError::Refused(Refusal::TooLarge)));
    } else {
        answer(reply, Ok(Response { index, answer: output }));
    }
}

impl OnDisk {
    /// Queues a query for the worker, or responds immediately if it is a probe.
    pub(crate) fn take_query(&mut self, query: Query, ctx: &mut Context) {
        if let Some(probe) = Probe::parse(&query.query) {
            let progress = self.progress_of(&probe).encode();
            return answer(query.reply, Ok(Response { index: self.at, answer: progress }));
        }
        // Look for a job only if this query can run, because the search scans all waiting queries,
        // of which there may be thousands.
        let can_be_answered = query.index <= self.at;
        if self.base.enqueue_query(query) && can_be_answered {
            self.work(ctx);
        }
    }

    /// Returns the progress of the query that a probe asks about. If that query cannot start soon,
    /// it is refused, so that it does not run both here and at the server that its client asks
    /// next.
    fn progress_of(&mut self, probe: &Probe<'_>) -> Progress {
        let Self { queries, base, at: applied, .. } = self;
        let on_worker = queries.in_job.front().map(|(query, ..)| query);
        let on_own_threads = queries.long.values().map(|long| &long.query);
        let mut running = on_worker.into_iter().chain(on_own_threads);
        if running.any(|query| probe.is_for(query)) {
            return Progress::Running;
        }

        // Refuse the query if it is stuck in the actor's queue: either a slow job blocks the
        // worker, or the query could not start even on an idle worker.
        let is_blocked = !self.is_idle && self.job_began.elapsed() >= BLOCKED_AFTER;
        let is_stuck = |queued: &mut Query| {
            probe.is_for(&queued.query) && (is_blocked || !queries.is_ready(queued, *applied))
        };
        for query in base.waiting.extract_if(.., is_stuck) {
            answer(query.reply, BUSY);
        }

        // Refuse the query if it is part of the current job, behind the query that blocks the
        // worker.
        let mut is_queued = base.waiting.iter().any(|queued| probe.is_for(&queued.query));
        for (.., reply) in queries.in_job.iter_mut().filter(|(query, ..)| probe.is_for(query)) {
            if is_blocked && let Some(reply) = reply.take() {
                answer(reply, BUSY);
            }
            is_queued |= reply.is_some();
        }
        if is_queued { Progress::Queued } else { Progress::Absent }
    }

    /// Returns a job with either one long query or up to `JOB_SIZE` ordinary queries. Returns
    /// `None` if no query is ready.
    pub(super) fn query_job(&mut self) -> Option<Job> {
        let Self { queries, base, at: applied, .. } = self;

        // Until the state of a custom state machine is verified, its `Gate` is closed and admits at
        // most stale reads. The gate may have stopped admitting even those since the server
        // accepted the waiting queries, so check again.
        if base.shared.closed_gate().is_some_and(|gate| !gate.admits_stale_reads()) {
            for query in base.waiting.drain(..) {
                answer(query.reply, BUSY);
            }
        }

        // The first query that is ready determines the kind of job.
        let first_ready = base.waiting.iter().find(|query| queries.is_ready(query, *applied))?;
        let is_long = queries.is_long(first_ready);
        let max_queries = if is_long { 1 } else { JOB_SIZE as usize };
        let fits_job =
            |query: &mut Query| query.index <= *applied && queries.is_long(query) == is_long;
        let taken = base.waiting.extract_if(.., fits_job).take(max_queries);
        queries.in_job = taken.map(|it| (it.query, it.index, Some(it.reply))).collect();

        let mut payloads = queries.in_job.iter().map(|(query, ..)| query.clone());
        if is_long {
            payloads.next().map(Job::Detach)
        } else {
            Some(Job::Query(payloads.collect()))
        }
    }

    /// Puts the queries that the last job has not reached back at the front of the queue.
    pub(super) fn requeue_unanswered(&mut self) {
        let unanswered = self.queries.in_job.drain(..);
        // A query without a reply channel was refused after a probe, and is dropped.
        let still_wanted = unanswered
            .filter_map(|(query, index, reply)| Some(Query { query, index, reply: reply? }));
        self.base.waiting.splice(..0, still_wanted);
    }

    /// Runs the current job's long query on a new thread. Where there are no threads, as in a
    /// sandbox, the query runs immediately.
    pub(super) fn run_detached(&mut self, work: DetachedQuery, ctx: &Context) {
        let Some((query, _, Some(reply))) = self.queries.in_job.pop_front() else { return };
        let Some(spawn) = self.base.shared.machine_home().and_then(MachineHome::spawner) else {
            return respond(reply, work(), self.at);
        };
        let number = self.queries.next_number;
        let actor = ctx.address().recipient();
        self.queries.next_number += 1;
        let run = move || actor.do_send(Report::AnsweredLong(number, work()));
        match spawn("jangada-query", Box::new(run)) {
            Ok(()) => _ = self.queries.long.insert(number, Query { query, index: self.at, reply }),
            Err(_) => answer(reply, BUSY),
        }
    }
}
