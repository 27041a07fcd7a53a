//! Drives a machine that keeps its state on disk. Entries and queries wait in the queues of the
//! actor, with their limits, and the worker has one job at a time.
//!
//! When it is opened, the machine may be ahead of what its server knows to be committed, and even
//! of its log. What it has applied was committed, so it answers queries at once. The server hands
//! over the log from its snapshot on, as always, and `last_applied` passes the entries that the
//! machine has without applying them.

mod snapshots;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{AsyncContext, Context, Handler};
use bytes::Bytes;
use jangada_invariants::{EntryDigest, Fact};
use jangada_net::{CallError, Response};
use jangada_raft::{Entry, Index, Payload, Refusal, RoleKind};
use tokio::time::Instant;
use uuid::Uuid;

use super::StateMachineActor;
use super::apply::DIGEST_EVERY;
use super::queries::MAX_ANSWER;
use crate::call::{Reply, answer};
use crate::messages::{Applied, Apply, Inspection, SnapshotReply, Tend};
use crate::state_machine::disk::{
    Checkpoint, Job, MachineOpener, Report, Runner, Worker, fingerprint,
};

/// Most entries or queries of one job. Jobs end at multiples of it, where a sandbox commits, so
/// that its monitor can compare the states.
const JOB_SIZE: u64 = DIGEST_EVERY;
/// The machine commits this long after it has applied an entry, or after commands of this many
/// bytes. That much is applied again after a crash.
const COMMIT_AFTER: (Duration, u64) = (Duration::from_secs(1), 16 << 20);

/// Most replies that wait to be confirmed. The oldest is dropped, and its client asks again.
const MAX_UNCONFIRMED: usize = 4096;

/// What the actor knows about a machine on disk.
#[derive(Default)]
pub(super) struct Disk {
    /// `None` for a machine in memory.
    opener: Option<(Arc<dyn MachineOpener>, Uuid)>,
    runner: Option<Runner>,
    /// Whether the worker waits for a job.
    is_idle: bool,
    /// The last entry that the machine has applied.
    at: Index,
    /// The checkpoint that it was opened with.
    opened: Checkpoint,
    /// The entries that the worker is applying, and those who wait for them.
    applying: VecDeque<(Entry, Option<Reply>)>,
    /// Replies that wait until other servers have confirmed them, by ascending index.
    unconfirmed: VecDeque<(Reply, Response)>,
    /// When that job began, its size, and whether the server waits for it.
    batch: Option<(Instant, usize, bool)>,
    /// Those whose queries the worker is answering.
    asking: VecDeque<Reply>,
    /// Whether a machine that was slowed down has waited for its next batch.
    has_waited: bool,
    /// The bytes of the commands since the last commit.
    uncommitted_bytes: u64,
    has_commit_timer: bool,
    is_commit_due: bool,
    is_tending_due: bool,
    /// Entries, queries and the chunks of a snapshot take turns.
    turn: usize,
    snapshots: snapshots::Snapshots,
}

impl Disk {
    pub(super) fn new(opener: Option<Arc<dyn MachineOpener>>, cluster: Uuid) -> Self {
        Self { opener: opener.map(|opener| (opener, cluster)), ..Self::default() }
    }
}

impl Handler<Report> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, report: Report, ctx: &mut Context<Self>) {
        if !self.shared.has_ended() {
            self.on_report(report, ctx);
            self.work(ctx);
        }
    }
}

impl Handler<Tend> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, _: Tend, ctx: &mut Context<Self>) {
        self.send_confirmed();
        self.disk.is_tending_due = true;
        self.work(ctx);
    }
}

impl StateMachineActor {
    /// Whether the machine keeps its state on disk. The page has none, and so none of this code.
    pub(super) fn is_on_disk(&self) -> bool {
        cfg!(not(target_family = "wasm")) && self.disk.opener.is_some()
    }

    pub(super) fn open_machine(&mut self, ctx: &mut Context<Self>) {
        let Some((opener, cluster)) = self.disk.opener.clone() else { return };
        let opened = match self.shared.machine_home() {
            Some(home) => home.open(opener, cluster, ctx.address().recipient()),
            None => Err("it has no directory: call `Replica::keep_machine_in`".to_owned()),
        };
        match opened {
            Ok((runner, reports)) => {
                self.disk.runner = Some(runner);
                reports.into_iter().for_each(|report| self.on_report(report, ctx));
            }
            Err(reason) => self.fail_machine(reason),
        }
    }

    /// Drops a state that differs from that of the majority, so that a restart builds it again.
    pub(super) fn close_machine(&self) {
        if let Some(runner @ Runner::Thread(_)) = &self.disk.runner
            && self.shared.has_diverged()
        {
            runner.run(Job::Clear);
        }
    }

    /// Ends the server. No further job is begun.
    fn fail_machine(&mut self, reason: String) {
        self.disk.is_idle = false;
        self.server.snapshots.do_send(SnapshotReply::Failed(reason));
    }

    /// Gives the worker its next job, if it is idle and there is one.
    pub(super) fn work(&mut self, ctx: &mut Context<Self>) {
        while self.disk.is_idle
            && !self.shared.is_paused()
            && !self.shared.has_ended()
            && let Some(job) = self.next_job(ctx)
            && let Some(runner) = self.disk.runner.as_ref().filter(|_| self.disk.is_idle)
        {
            self.disk.is_idle = false;
            runner.run(job).into_iter().for_each(|report| self.on_report(report, ctx));
        }
    }

    /// Works if a query that waits for this entry can be answered. Thousands may be waiting for
    /// later ones, and each would look at all of them.
    pub(super) fn work_on_query(&mut self, index: Index, ctx: &mut Context<Self>) {
        if index <= self.disk.at {
            self.work(ctx);
        }
    }

    fn next_job(&mut self, ctx: &mut Context<Self>) -> Option<Job> {
        let job = self.restore_job();
        if self.disk.snapshots.is_restoring() {
            // The gate that holds a snapshot back moves only when the machine is tended.
            let disk = &mut self.disk;
            let tends = disk.snapshots.is_held() && std::mem::take(&mut disk.is_tending_due);
            return if tends { Some(Job::Tend) } else { job };
        }
        self.pass_applied();
        if std::mem::take(&mut self.disk.is_commit_due) {
            return Some(Job::Commit);
        }
        if std::mem::take(&mut self.disk.is_tending_due) {
            return Some(Job::Tend);
        }
        (0..3).find_map(|_| {
            self.disk.turn = (self.disk.turn + 1) % 3;
            match self.disk.turn {
                0 => self.apply_job(ctx),
                1 => self.query_job(),
                _ => self.export_job(),
            }
        })
    }

    /// Takes the entries up to `last` out of the first batch in the queue, if it has any.
    fn take_entries(&mut self, last: Index) -> Option<Apply> {
        let rest = self.queue.front_mut().filter(|batch| batch.first <= last)?;
        let (first, all) = (rest.first, rest.entries.len());
        let count = (last.next() - first) as usize;
        if count >= all {
            return self.queue.pop_front();
        }
        let entries = rest.entries.slice(0, count);
        (rest.first, rest.entries) = (last.next(), rest.entries.slice(count, all));
        let awaited = rest.replies.partition_point(|(index, _)| *index <= last);
        Some(Apply {
            first,
            entries,
            replies: rest.replies.drain(..awaited).collect(),
            report: false,
        })
    }

    /// Passes the entries that the machine has applied already, and checks that they are the same.
    fn pass_applied(&mut self) {
        while let Some(Apply { first, entries, report, .. }) = self.take_entries(self.disk.at) {
            let Some(last) = entries.last() else { continue };
            let (index, opened) = (Index(first.0 + entries.len() as u64 - 1), self.disk.opened);
            let differs = index == opened.index
                && opened.fingerprint.is_some_and(|it| it != fingerprint(last));
            // A leader has every committed entry before it appends one.
            let is_new =
                index <= opened.index && self.shared.role() == Some((RoleKind::Leader, last.term));
            if differs || is_new {
                return self.fail_machine(format!(
                    "it has applied another log than that of this server, up to entry {}. Remove \
                     the machine's own directory, `machine/` in that of a node, and the state is \
                     built again from the log",
                    opened.index
                ));
            }
            self.reach(index);
            if report {
                self.server.applied.do_send(Applied);
            }
        }
    }

    /// Moves `last_applied` to an entry that the machine has already.
    fn reach(&mut self, index: Index) {
        self.shared.set_applied(index);
        if index == self.disk.at && self.recorder.has_monitor() {
            let (server, digest) = (self.id, self.disk_digest());
            self.recorder.report(&Fact::Restored { server, index, digest });
        }
    }

    fn apply_job(&mut self, ctx: &mut Context<Self>) -> Option<Job> {
        let delay = self.apply_delay.filter(|_| !self.busy && !self.queue.is_empty())?;
        if !delay.is_zero() && !std::mem::take(&mut self.disk.has_waited) {
            self.busy = true;
            ctx.run_later(delay, |this, ctx| {
                (this.busy, this.disk.has_waited) = (false, true);
                this.work(ctx);
            });
            return None;
        }
        let last = Index(self.disk.at.next().0.next_multiple_of(JOB_SIZE));
        let last = self.first_held_back().map_or(last, |held| last.min(held.previous()));
        let Apply { first, entries, replies, report } = self.take_entries(last)?;
        let mut replies = replies.into_iter().peekable();
        for (index, entry) in (first.0..).map(Index).zip(entries.iter()) {
            let reply = replies.next_if(|(awaited, _)| *awaited == index);
            self.disk.applying.push_back((entry.clone(), reply.map(|(_, reply)| reply)));
        }
        self.disk.batch = Some((Instant::now(), entries.len(), report));
        Some(Job::Apply(entries))
    }

    /// Returns the first command of the next batch that the gate does not let the machine apply yet.
    fn first_held_back(&self) -> Option<Index> {
        let (limit, batch) = (self.shared.closed_gate()?.applies_up_to(), self.queue.front()?);
        let mut entries = (batch.first.0..).map(Index).zip(batch.entries.iter());
        let held =
            entries.find(|(at, it)| *at > limit && matches!(it.payload, Payload::Command(_)));
        held.map(|(index, _)| index)
    }

    fn query_job(&mut self) -> Option<Job> {
        // The gate may have changed its mind since the server let them in.
        if self.shared.closed_gate().is_some_and(|gate| !gate.admits_stale_reads()) {
            let busy = CallError::Refused(Refusal::Busy);
            self.waiting.drain(..).for_each(|query| answer(query.reply, Err(busy)));
        }
        let (at, mut queries) = (self.disk.at, Vec::new());
        let ready = self.waiting.extract_if(.., |query| query.index <= at);
        for query in ready.take(JOB_SIZE as usize) {
            queries.push(query.query);
            self.disk.asking.push_back(query.reply);
        }
        (!queries.is_empty()).then_some(Job::Query(queries))
    }

    fn on_report(&mut self, report: Report, ctx: &mut Context<Self>) {
        match report {
            Report::Opened(checkpoint, hash) => {
                self.shared.record_state_hash(checkpoint.index, hash);
                (self.disk.opened, self.disk.at) = (checkpoint, checkpoint.index);
                if checkpoint.index > Index(0) {
                    log::info!("{}: its state machine has applied up to {}", self.id, self.disk.at);
                }
            }
            Report::Applied { answer, request, hash } => self.on_applied(answer, request, hash),
            Report::Answered(output) => {
                let Some(reply) = self.disk.asking.pop_front() else { return };
                match output.len() > MAX_ANSWER {
                    true => answer(reply, Err(CallError::Refused(Refusal::TooLarge))),
                    false => answer(reply, Ok(Response { index: self.disk.at, answer: output })),
                }
            }
            Report::Committed => {
                self.disk.uncommitted_bytes = 0;
                if let Some(digest) = self.disk_digest() {
                    let (server, index) = (self.id, self.disk.at);
                    self.recorder.report(&Fact::Digest { server, index, digest });
                }
            }
            Report::Exporting => self.begin_export(),
            Report::Chunk(chunk) => {
                // A node notes what it has learned about its types before the snapshot is complete.
                self.disk.is_tending_due |= self.shared.has_gate();
                self.send_chunk(chunk);
            }
            Report::Imported(index, hash) => {
                self.shared.record_state_hash(index, hash);
                self.on_imported(index);
            }
            Report::Idle => {
                self.disk.is_idle = true;
                self.finish_batch(ctx);
                self.tend_alarm(ctx);
                self.tend_polls();
            }
            Report::Failed(reason) => self.fail_machine(reason),
            Report::Panicked(message) => panic!("{message}"),
        }
    }

    fn on_applied(&mut self, output: Bytes, request: Option<(u64, u64)>, hash: u64) {
        let Some((entry, reply)) = self.disk.applying.pop_front() else { return };
        let (server, index) = (self.id, self.disk.at.next());
        self.disk.at = index;
        self.disk.uncommitted_bytes += entry.bytes();
        // The server may have gone back to a snapshot since this job began.
        if !self.disk.snapshots.is_restoring() {
            self.shared.set_applied(index);
        }
        self.shared.record_state_hash(index, hash);
        if let Payload::Command(command) = &entry.payload
            && matches!(self.shared.role(), Some((RoleKind::Leader, _)))
            && self.recorder.records_commands()
        {
            self.record_command(index, self.machine.describe(command), &output);
        }
        if self.recorder.has_monitor() {
            let (entry, answer) = (EntryDigest::of(&entry), &output);
            self.recorder.report(&Fact::Applied { server, index, entry, answer, request });
        }
        if let Some(reply) = reply {
            if self.disk.unconfirmed.len() == MAX_UNCONFIRMED {
                self.disk.unconfirmed.pop_front();
            }
            self.disk.unconfirmed.push_back((reply, Response { index, answer: output }));
            self.send_confirmed();
        }
    }

    /// Sends the replies that the gate does not hold back.
    fn send_confirmed(&mut self) {
        let confirmed = self.shared.confirmed();
        let count = self.disk.unconfirmed.partition_point(|(_, it)| it.index <= confirmed);
        for (reply, response) in self.disk.unconfirmed.drain(..count) {
            self.recorder.report(&Fact::Answered { server: self.id, index: response.index });
            answer(reply, Ok(response));
        }
    }

    /// Asks for more entries after a job that has applied some, and plans their commit.
    fn finish_batch(&mut self, ctx: &mut Context<Self>) {
        let Some((began, count, report)) = self.disk.batch.take() else { return };
        if let Some(metrics) = self.recorder.metrics() {
            metrics.record_applied(count, began.elapsed());
        }
        if report {
            self.server.applied.do_send(Applied);
        }
        let disk = &mut self.disk;
        let is_inline = matches!(disk.runner, Some(Runner::Inline(_)));
        disk.is_commit_due |= disk.uncommitted_bytes >= COMMIT_AFTER.1
            || is_inline && disk.at.0.is_multiple_of(JOB_SIZE);
        if !std::mem::replace(&mut disk.has_commit_timer, true) {
            ctx.run_later(COMMIT_AFTER.0, |this, ctx| {
                (this.disk.has_commit_timer, this.disk.is_commit_due) = (false, true);
                this.work(ctx);
            });
        }
    }

    /// Returns the digest of the whole state for a monitor, if all of it is committed.
    fn disk_digest(&self) -> Option<[u8; 32]> {
        let runner = self.disk.runner.as_ref().filter(|_| self.recorder.has_monitor())?;
        runner.look(Worker::export_digest)?
    }

    pub(super) fn inspect_disk(&self) -> Inspection {
        let seen = self.disk.runner.as_ref().and_then(|it| it.look(Worker::inspect));
        seen.unwrap_or(Inspection { applied: Index(0), digest: [0; 32] })
    }

    pub(super) fn peek_disk(&self, query: &Bytes) -> (Index, Bytes) {
        let seen = self.disk.runner.as_ref().and_then(|it| it.look(|worker| worker.peek(query)));
        seen.unwrap_or_default()
    }
}
