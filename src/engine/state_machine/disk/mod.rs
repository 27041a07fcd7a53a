//! Drives a state machine that keeps its state on disk. Entries and queries wait in the actor's
//! bounded queues. The state machine may block, so it belongs to a *worker*, which has its own
//! thread except in a sandbox. The driver sends the worker one `Job` at a time, and the worker
//! responds with `Report`s, of which the last is `Report::Idle`.
//!
//! The *driver*, `OnDisk`, tracks two applied indexes:
//!
//! - `self.at` is the last entry that the state machine has applied. The state survives a restart,
//!   so this index may then be ahead of the server's commit index, and even of its log. All those
//!   entries were committed, so the state machine can serve queries immediately.
//! - `shared.applied()` is the index that the server sees, Raft's `last_applied`. After a restart,
//!   the server sends all entries since its snapshot again. Those up to `self.at` only advance this
//!   index, and are not applied a second time.
//!
//! Two terms have a special meaning here. The state machine *commits* when it makes its own state
//! durable, which is unrelated to Raft's commit. The *gate* (`Gate`) of a custom state machine
//! holds back entries and responses until the state has been verified against other servers.

mod queries;
mod snapshots;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{AsyncContext, Handler};
use bytes::Bytes;
use jangada_invariants::internal::{EntryDigest, Fact};
use jangada_net::Response;
use jangada_raft::{Entry, Index, Payload, RoleKind};
use tokio::time::Instant;

use super::{Base, Context, DIGEST_EVERY, Driver, StateMachineActor};
use crate::messages::call::{Reply, answer};
use crate::messages::{Applied, Apply, CheckState, Inspection, SnapshotReply};
use crate::observe::record::RecorderExt;
use crate::seam::disk::{Checkpoint, Job, MachineOpener, Report, Runner, Worker, fingerprint};

/// The maximum number of entries or queries in one job. A job of entries never crosses an index
/// that is a multiple of this. A sandbox commits the state at those indexes, so that its invariant
/// monitor can compare the servers.
const JOB_SIZE: u64 = DIGEST_EVERY;
/// The state machine commits to disk this long after applying an entry. This bounds the work that
/// is repeated after a crash.
const COMMIT_AFTER_TIME: Duration = Duration::from_secs(1);
/// The state machine also commits after this many bytes of commands.
const COMMIT_AFTER_BYTES: u64 = 16 << 20;

/// The maximum number of responses that the gate can hold back. Beyond it, the oldest is dropped,
/// and its client retries.
const MAX_UNCONFIRMED: usize = 4096;

/// The driver of an on-disk state machine.
pub(super) struct OnDisk {
    pub(super) base: Base,
    opener: Arc<dyn MachineOpener>,
    /// The WebAssembly build has no on-disk state machines. This field lets the compiler omit their
    /// code.
    #[cfg(target_family = "wasm")]
    _never: std::convert::Infallible,
    /// Runs the worker. It is `None` until the state machine has been opened.
    runner: Option<Runner>,
    /// Whether the worker is waiting for a job.
    is_idle: bool,
    /// When the worker began its latest job.
    job_began: Instant,
    has_failed: bool,
    /// The last entry that the state machine has applied.
    at: Index,
    /// The last entry that the state machine had applied when it was opened, and a fingerprint of
    /// that entry.
    opened: Checkpoint,
    /// The entries that the worker is applying, with their clients' reply channels.
    applying: VecDeque<(Entry, Option<Reply>)>,
    /// Responses that the gate holds back until other servers have confirmed that they reached the
    /// same state, by ascending index.
    unconfirmed: VecDeque<(Reply, Response)>,
    /// The current job, if it applies entries.
    batch: Option<RunningBatch>,
    queries: queries::Queries,
    /// Whether the artificial delay that a sandbox can add before each batch has elapsed.
    has_waited: bool,
    /// The bytes of the commands since the last commit.
    uncommitted_bytes: u64,
    has_commit_timer: bool,
    is_commit_due: bool,
    /// Whether a `Job::CheckState` is due, in which the state machine verifies its state for the
    /// gate.
    is_check_due: bool,
    /// The round-robin position among entries, queries and snapshot chunks.
    turn: usize,
    snapshots: snapshots::Snapshots,
}

/// A batch of entries that the worker is applying.
struct RunningBatch {
    began: Instant,
    /// The number of entries.
    count: usize,
    /// Whether the server expects an `Applied` message after this batch.
    report: bool,
}

/// Handles a report from the worker thread.
impl Handler<Report> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, report: Report, ctx: &mut Context) {
        if let Driver::OnDisk(disk) = &mut self.driver
            && !disk.base.shared.has_ended()
        {
            disk.on_report(report, ctx);
            disk.work(ctx);
        }
    }
}

/// Lets the state machine verify its state, and resumes the work that the gate no longer holds
/// back.
impl Handler<CheckState> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, _: CheckState, ctx: &mut Context) {
        if let Driver::OnDisk(disk) = &mut self.driver {
            disk.send_confirmed();
            disk.is_check_due = true;
            disk.work(ctx);
        }
    }
}

impl OnDisk {
    #[cfg(not(target_family = "wasm"))]
    pub(super) fn new(base: Base, opener: Arc<dyn MachineOpener>) -> Self {
        Self {
            queries: queries::Queries::new(base.machine.controls()),
            base,
            opener,
            runner: None,
            is_idle: false,
            job_began: Instant::now(),
            has_failed: false,
            at: Index(0),
            opened: Checkpoint::default(),
            applying: VecDeque::new(),
            unconfirmed: VecDeque::new(),
            batch: None,
            has_waited: false,
            uncommitted_bytes: 0,
            has_commit_timer: false,
            is_commit_due: false,
            is_check_due: false,
            turn: 0,
            snapshots: snapshots::Snapshots::default(),
        }
    }

    /// Runs `work` on this driver after `delay`.
    fn run_later(
        ctx: &mut Context,
        delay: Duration,
        work: impl FnOnce(&mut Self, &mut Context) + 'static,
    ) {
        ctx.run_later(delay, |actor, ctx| {
            if let Driver::OnDisk(disk) = &mut actor.driver {
                work(disk, ctx);
            }
        });
    }

    /// Opens the state machine in its directory, and starts its worker.
    pub(super) fn open(&mut self, ctx: &mut Context) {
        let opener = Arc::clone(&self.opener);
        let cluster = self.base.server.cluster;
        let opened = match self.base.shared.machine_home() {
            Some(home) => home.open(opener, cluster, ctx.address().recipient()),
            None => {
                Err("no directory is configured for it: call `Replica::keep_machine_in`".to_owned())
            }
        };
        match opened {
            Ok((runner, reports)) => {
                self.runner = Some(runner);
                for report in reports {
                    self.on_report(report, ctx);
                }
            }
            Err(reason) => self.fail_machine(reason),
        }
    }

    /// If the state has diverged from the majority's, marks it so that a restart rebuilds it. Does
    /// nothing in a sandbox, where the worker has no thread.
    pub(super) fn mark_if_diverged(&self) {
        if let Some(runner @ Runner::Thread(_)) = &self.runner
            && self.base.shared.has_diverged()
        {
            runner.run(Job::MarkDiverged);
        }
    }

    /// Reports a fatal state machine error, which stops the server. No further job starts.
    fn fail_machine(&mut self, reason: String) {
        self.is_idle = false;
        self.has_failed = true;
        self.base.server.snapshots.do_send(SnapshotReply::Failed(reason));
    }

    /// Gives the worker its next job, if it is idle and there is one.
    pub(super) fn work(&mut self, ctx: &mut Context) {
        while self.is_idle
            && !self.base.shared.is_paused()
            && !self.base.shared.has_ended()
            && let Some(job) = self.next_job(ctx)
            // `next_job` may have found a fatal error, which clears `is_idle`.
            && self.is_idle
            && let Some(runner) = &self.runner
        {
            self.is_idle = false;
            self.job_began = Instant::now();
            // In a sandbox, the worker runs the job inline, and `run` returns its reports. A worker
            // thread sends its reports as messages instead.
            for report in runner.run(job) {
                self.on_report(report, ctx);
            }
        }
    }

    /// Chooses the worker's next job. A restore comes first, then a due commit or state check.
    /// Entries, queries and snapshot chunks take turns after that.
    fn next_job(&mut self, ctx: &mut Context) -> Option<Job> {
        // Call `restore_job` first, because it may find the restore unnecessary and end it.
        let restore_job = self.restore_job();
        if self.snapshots.is_restoring() {
            // If the gate is blocking the restore, only a state check can unblock it.
            if self.snapshots.is_held() && self.is_check_due {
                self.is_check_due = false;
                return Some(Job::CheckState);
            }
            return restore_job;
        }

        self.skip_applied();
        if std::mem::take(&mut self.is_commit_due) {
            return Some(Job::Commit);
        }
        if std::mem::take(&mut self.is_check_due) {
            return Some(Job::CheckState);
        }

        // Try each of the three kinds of job once, starting after the kind that had the last turn.
        (0..3).find_map(|_| {
            self.turn = (self.turn + 1) % 3;
            match self.turn {
                0 => self.apply_job(ctx),
                1 => self.query_job(),
                _ => self.export_job(),
            }
        })
    }

    /// Takes the entries up to `last` out of the first batch in the queue, if it has any.
    fn take_entries(&mut self, last: Index) -> Option<Apply> {
        let batch = self.base.queue.front_mut().filter(|batch| batch.first <= last)?;
        let first = batch.first;
        let batch_len = batch.entries.len();
        let count = (last.next() - first) as usize;
        if count >= batch_len {
            return self.base.queue.pop_front();
        }

        // Split the batch, and leave the entries after `last` in the queue.
        let entries = batch.entries.slice(0, count);
        batch.first = last.next();
        batch.entries = batch.entries.slice(count, batch_len);
        let reply_count = batch.replies.partition_point(|(index, _)| *index <= last);
        Some(Apply {
            first,
            entries,
            replies: batch.replies.drain(..reply_count).collect(),
            report: false,
        })
    }

    /// Skips the entries that the state machine has already applied, and checks that they match the
    /// log.
    fn skip_applied(&mut self) {
        while let Some(Apply { first, entries, report, .. }) = self.take_entries(self.at) {
            let Some(last) = entries.last() else { continue };
            let index = Index(first.0 + entries.len() as u64 - 1);
            let opened = self.opened;

            // Skipping is correct only if the state was built from this server's log. Two signs
            // reveal that it was not. First, `opened` has a fingerprint of the last entry that was
            // applied before the restart, and the log has a different entry at that index.
            let fingerprint_differs = index == opened.index
                && opened.fingerprint.is_some_and(|it| it != fingerprint(last));
            // Second, this server leads, and has appended an entry in its current term at an index
            // that the state had reached before the restart. A leader appends only after all
            // committed entries, so this log never had a committed entry at that index.
            let was_appended_after_restart = index <= opened.index
                && self.base.shared.role() == Some((RoleKind::Leader, last.term));
            if fingerprint_differs || was_appended_after_restart {
                return self.fail_machine(format!(
                    "it has applied another log than this server's, up to entry {}. Remove \
                     the state machine's directory (`machine/` in a node's data directory) and \
                     restart, to rebuild the state from the log",
                    opened.index
                ));
            }
            self.reach(index);
            if report {
                self.base.server.applied.do_send(Applied);
            }
        }
    }

    /// Advances `last_applied` to an entry that the state machine has already applied. Once that
    /// index has caught up with the state machine, the state is reported to the invariant monitor.
    fn reach(&mut self, index: Index) {
        self.base.shared.set_applied(index);
        if index == self.at && self.base.recorder.has_monitor() {
            let server = self.base.server.id;
            let digest = self.digest();
            self.base.recorder.report(&Fact::Restored { server, index, digest });
        }
    }

    /// Returns a job that applies the next queued entries, or `None` if none may be applied now.
    fn apply_job(&mut self, ctx: &mut Context) -> Option<Job> {
        if self.base.busy || self.base.queue.is_empty() {
            return None;
        }

        // A sandbox can stall the state machine, or inject a delay before each batch.
        let delay = self.base.apply_delay?;
        if !delay.is_zero() && !std::mem::take(&mut self.has_waited) {
            self.base.busy = true;
            Self::run_later(ctx, delay, |this, ctx| {
                this.base.busy = false;
                this.has_waited = true;
                this.work(ctx);
            });
            return None;
        }

        // End the job at the next multiple of `JOB_SIZE`, or before a command that the gate holds
        // back.
        let mut last = Index(self.at.next().0.next_multiple_of(JOB_SIZE));
        if let Some(held_back) = self.first_held_back() {
            last = last.min(held_back.previous());
        }
        let Apply { first, entries, replies, report } = self.take_entries(last)?;

        // Pair each entry with its client's reply channel, if any, for `on_applied`.
        let mut replies = replies.into_iter().peekable();
        for (index, entry) in (first.0..).map(Index).zip(entries.iter()) {
            let reply = replies.next_if(|(awaited, _)| *awaited == index);
            self.applying.push_back((entry.clone(), reply.map(|(_, reply)| reply)));
        }
        self.batch = Some(RunningBatch { began: Instant::now(), count: entries.len(), report });
        Some(Job::Apply(entries))
    }

    /// Returns the first command of the next batch that the gate does not let the state machine
    /// apply yet.
    fn first_held_back(&self) -> Option<Index> {
        let limit = self.base.shared.closed_gate()?.applies_up_to();
        let batch = self.base.queue.front()?;
        let mut entries = (batch.first.0..).map(Index).zip(batch.entries.iter());
        let held = entries
            .find(|(index, entry)| *index > limit && matches!(entry.payload, Payload::Command(_)));
        held.map(|(index, _)| index)
    }

    /// Handles the worker's report on the progress of its current job.
    fn on_report(&mut self, report: Report, ctx: &mut Context) {
        match report {
            Report::Opened(checkpoint, hash) => {
                self.base.shared.record_state_hash(checkpoint.index, hash);
                self.opened = checkpoint;
                self.at = checkpoint.index;
                if checkpoint.index > Index(0) {
                    log::info!(
                        "{}: opened the state machine, which has applied up to entry {}",
                        self.base.server.id,
                        self.at
                    );
                }
            }
            Report::Applied { answer, request, hash } => self.on_applied(answer, request, hash),
            Report::Answered(output) => self.queries.answer_next(output, self.at),
            Report::Detached(query) => self.run_detached(query, ctx),
            Report::AnsweredLong(number, output) => self.queries.answer_long(number, output),
            Report::Committed => {
                self.uncommitted_bytes = 0;
                if let Some(digest) = self.digest() {
                    let server = self.base.server.id;
                    let index = self.at;
                    self.base.recorder.report(&Fact::Digest { server, index, digest });
                }
            }
            Report::Exporting => self.begin_export(),
            // After a failed snapshot, the server of a custom state machine (which has a gate)
            // keeps its log and continues to serve. On a server without a gate, the failure is
            // fatal (see below), so that tests notice it.
            Report::ExportFailed(_) if self.base.shared.has_gate() => {
                self.base.server.snapshots.do_send(SnapshotReply::Refused);
            }
            Report::Chunk(chunk) => {
                // `jangada-node` records information about the types of a custom state machine
                // during a state check. Schedule one, so that this happens before the snapshot
                // ends.
                self.is_check_due |= self.base.shared.has_gate();
                self.send_chunk(chunk);
            }
            Report::NoChunkYet => self.ask_again_later(ctx),
            Report::Imported(index, hash) => {
                self.base.shared.record_state_hash(index, hash);
                self.on_imported(index);
            }
            Report::Idle => {
                self.is_idle = !self.has_failed;
                self.requeue_unanswered();
                self.finish_batch(ctx);
                self.base.schedule_alarm(ctx);
                self.base.release_polls();
            }
            Report::Failed(reason) | Report::ExportFailed(reason) => self.fail_machine(reason),
            Report::Panicked(message) => panic!("{message}"),
        }
    }

    /// Handles the result of the oldest entry in `applying`. `output` is the response for the
    /// client, and `hash` is the state hash after the entry. `request` has the session and serial
    /// number of the client request that the entry executed, if any.
    fn on_applied(&mut self, output: Bytes, request: Option<(u64, u64)>, hash: u64) {
        let Some((entry, reply)) = self.applying.pop_front() else { return };
        let server = self.base.server.id;
        let index = self.at.next();
        self.at = index;
        self.uncommitted_bytes += entry.bytes();

        // The server may have started restoring a snapshot since this job began.
        if !self.snapshots.is_restoring() {
            self.base.shared.set_applied(index);
        }
        self.base.shared.record_state_hash(index, hash);

        if let Payload::Command(command) = &entry.payload
            && matches!(self.base.shared.role(), Some((RoleKind::Leader, _)))
            && self.base.recorder.records_commands()
        {
            self.base.record_command(index, self.base.machine.describe(command), &output);
        }
        if self.base.recorder.has_monitor() {
            let entry = EntryDigest::of(&entry);
            let answer = &output;
            self.base.recorder.report(&Fact::Applied { server, index, entry, answer, request });
        }

        // Queue the response, because the gate may hold it back until other servers have confirmed
        // that they reached the same state.
        if let Some(reply) = reply {
            if self.unconfirmed.len() == MAX_UNCONFIRMED {
                self.unconfirmed.pop_front();
            }
            self.unconfirmed.push_back((reply, Response { index, answer: output }));
            self.send_confirmed();
        }
    }

    /// Sends the replies that the gate does not hold back.
    fn send_confirmed(&mut self) {
        let confirmed = self.base.shared.confirmed();
        let count = self.unconfirmed.partition_point(|(_, it)| it.index <= confirmed);
        for (reply, response) in self.unconfirmed.drain(..count) {
            self.base
                .recorder
                .report(&Fact::Answered { server: self.base.server.id, index: response.index });
            answer(reply, Ok(response));
        }
    }

    /// After an apply job, tells the server if it has asked for an `Applied` message, and schedules
    /// a commit to disk. Does nothing after any other job.
    fn finish_batch(&mut self, ctx: &mut Context) {
        let Some(RunningBatch { began, count, report }) = self.batch.take() else { return };
        if let Some(metrics) = self.base.recorder.metrics() {
            metrics.record_applied(count, began.elapsed());
        }
        if report {
            self.base.server.applied.do_send(Applied);
        }

        // In a sandbox, where the worker runs inline, also commit at each multiple of `JOB_SIZE`.
        // The invariant monitor compares the servers' digests there, and only a committed state has
        // a digest.
        let is_inline = matches!(self.runner, Some(Runner::Inline(_)));
        let is_monitor_checkpoint = is_inline && self.at.0.is_multiple_of(JOB_SIZE);
        self.is_commit_due |= self.uncommitted_bytes >= COMMIT_AFTER_BYTES || is_monitor_checkpoint;
        if !self.has_commit_timer {
            self.has_commit_timer = true;
            Self::run_later(ctx, COMMIT_AFTER_TIME, |this, ctx| {
                this.has_commit_timer = false;
                this.is_commit_due = true;
                this.work(ctx);
            });
        }
    }

    /// Returns the digest of the whole state, if there is an invariant monitor and the state has no
    /// uncommitted changes.
    fn digest(&self) -> Option<[u8; 32]> {
        if !self.base.recorder.has_monitor() {
            return None;
        }
        self.runner.as_ref()?.look(Worker::export_digest)?
    }

    /// Returns the applied index and the digest of the state. Both are zero unless the worker runs
    /// inline, as it does in a sandbox.
    pub(super) fn inspect(&self) -> Inspection {
        let inspection = self.runner.as_ref().and_then(|runner| runner.look(Worker::inspect));
        inspection.unwrap_or(Inspection { applied: Index(0), digest: [0; 32] })
    }

    /// Runs a query immediately, and returns the applied index and the response. The result is
    /// empty unless the worker runs inline, as it does in a sandbox.
    pub(super) fn peek(&self, query: &Bytes) -> (Index, Bytes) {
        let result =
            self.runner.as_ref().and_then(|runner| runner.look(|worker| worker.peek(query)));
        result.unwrap_or_default()
    }
}
