//! Applies committed entries in their order, and answers the clients that wait for them.

use std::time::Duration;

use actix::prelude::{AsyncContext, Context, Handler};
use bytes::Bytes;
use jangada_files::{Command, LoggedRequest, reports_ages, request_of, timed};
use jangada_invariants::{EntryDigest, Fact, LockFact};
use jangada_museum::{Bug, is_on};
use jangada_net::Response;
use jangada_raft::{Entry, Index, Payload, RoleKind};

use super::{StateMachineActor, TIME_SLICE, YIELD_DELAY};
use crate::call::answer;
use crate::event::EventKind;
use crate::messages::{Applied, Apply};
use crate::state_machine::lock_events::lock_events;

/// The monitor is given the digest of the state each time this many entries were applied.
pub(super) const DIGEST_EVERY: u64 = 128;
/// Commands are quick if they take no longer than this on average. Looking at the clock would be a
/// good part of their time.
const QUICK_COMMAND: Duration = Duration::from_micros(10);
/// How many quick commands are applied between two looks at the clock, unless one reads the disk.
const QUICK_COMMANDS_PER_LOOK: usize = 32;

impl Handler<Apply> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, batch: Apply, ctx: &mut Context<Self>) {
        self.queue.push_back(batch);
        self.apply_queued(ctx);
    }
}

impl StateMachineActor {
    /// Returns how long the next batch takes; `None` while nothing may be applied.
    fn current_apply_delay(&self) -> Option<Duration> {
        let blocked =
            self.restoring.is_some() || self.shared.is_paused() || self.shared.has_ended();
        self.apply_delay.filter(|_| !blocked)
    }

    /// Applies the batches in the queue, each after the configured delay.
    pub(super) fn apply_queued(&mut self, ctx: &mut Context<Self>) {
        if self.is_on_disk() {
            return self.work(ctx);
        }
        while !self.busy
            && !self.queue.is_empty()
            && let Some(apply_delay) = self.current_apply_delay()
        {
            if apply_delay.is_zero() {
                self.apply_next(ctx);
                continue;
            }
            self.busy = true;
            ctx.run_later(apply_delay, |this, ctx| {
                this.busy = false;
                if this.current_apply_delay().is_some() {
                    this.apply_next(ctx);
                }
                this.apply_queued(ctx);
            });
        }
    }

    fn apply_next(&mut self, ctx: &mut Context<Self>) {
        if let Some(batch) = self.queue.pop_front() {
            self.apply(batch, ctx);
        }
    }

    /// Prepares a command, for one time slice at most. Returns whether it can be applied now.
    fn prepare(&mut self, index: Index, command: &Bytes) -> bool {
        if !self.machine.prepare(index, command) {
            return true;
        }
        let began = self.work_time();
        while self.machine.prepare(index, command) {
            if self.work_time() - began >= TIME_SLICE {
                return false;
            }
        }
        true
    }

    /// Applies a batch, as far as its commands are prepared, for one time slice: they may read from
    /// a slow disk. The rest goes back to the front of the queue.
    fn apply(&mut self, batch: Apply, ctx: &mut Context<Self>) {
        let began = self.work_time();
        let leads = matches!(self.shared.role(), Some((RoleKind::Leader, _)));
        let record_event = leads && self.recorder.records_commands();
        let monitored = self.recorder.has_monitor();
        let mut replies = batch.replies.into_iter().peekable();
        let (count, slowed_down) = (batch.entries.len(), self.is_slowed_down());
        let (mut done, mut next_look) = (0, 1);
        for (index, entry) in (batch.first.0..).map(Index).zip(batch.entries.iter()) {
            if let Payload::Command(command) = &entry.payload
                && !self.prepare(index, command)
            {
                break;
            }
            let reply = replies.next_if(|(awaited, _)| *awaited == index);
            let needs_answer = reply.is_some() || monitored || record_event;
            let output = self.apply_entry(index, &entry.payload, record_event, needs_answer);
            if self.report_lost_chunk() {
                return;
            }
            if monitored {
                self.report_applied(index, entry, &output);
            }
            self.shared.set_applied(index);
            self.note_locks(entry);
            if let Some(hash) = self.machine.state_hash() {
                self.shared.record_state_hash(index, hash);
            }
            if let Some((_, reply)) = reply {
                self.recorder.report(&Fact::Answered { server: self.id, index });
                answer(reply, Ok(Response { index, answer: output }));
            }
            done += 1;
            if slowed_down || done < count && (done == next_look || self.has_read.take()) {
                let took = self.work_time() - began;
                if took >= TIME_SLICE {
                    break;
                }
                let quick = took <= QUICK_COMMAND * done as u32;
                next_look = done + if quick { QUICK_COMMANDS_PER_LOOK } else { 1 };
            }
        }
        let took = self.work_time() - began;
        if let Some(metrics) = self.recorder.metrics() {
            metrics.record_applied(done, took);
        }
        self.report_size();
        self.tend_locks(ctx);
        self.tend_alarm(ctx);
        self.tend_polls();
        self.answer_waiting(ctx);
        if done < count {
            let first = Index(batch.first.0 + done as u64);
            let entries = batch.entries.slice(done, count);
            let (replies, report) = (replies.collect(), batch.report);
            self.queue.push_front(Apply { first, entries, replies, report });
        } else if batch.report {
            self.server.applied.do_send(Applied);
        }
        // The next batch often comes before connections and timers get their turn. Very short ones
        // do not count: dozens of them delay nothing, and a pause would delay the clients.
        if took >= YIELD_DELAY {
            self.apply_time += took;
        }
        if self.apply_time >= TIME_SLICE {
            (self.apply_time, self.busy) = (Duration::ZERO, true);
            ctx.run_later(YIELD_DELAY, |this, ctx| {
                this.busy = false;
                this.apply_queued(ctx);
            });
        }
    }

    /// Applies an entry, and records an event for a command if `record_event`. Returns the answer,
    /// or nothing unless `needs_answer`.
    fn apply_entry(
        &mut self,
        index: Index,
        payload: &Payload,
        record_event: bool,
        needs_answer: bool,
    ) -> Bytes {
        let Payload::Command(command) = payload else {
            self.machine.skip(index);
            return Bytes::new();
        };
        if self.shared.recorded_level().is_some_and(|level| level.is_exceeded_by(command)) {
            self.machine.skip(index);
            return Bytes::new();
        }
        if is_on(Bug::AppliesByLocalRoom) && command.len() as u64 > 4096 / self.id.0 {
            return Bytes::new();
        }
        if is_on(Bug::TimeTakenAtApply)
            && let Some(LoggedRequest { request, key: None, time: Some(_), data }) =
                request_of(command)
            && matches!(request.command, Command::Create { .. })
        {
            let now = self.server.local.date(self.server.clock.now());
            return self.machine.apply(index, &timed(request.encode(&data), now));
        }
        if !needs_answer {
            self.machine.apply_without_reply(index, command);
            return Bytes::new();
        }
        // Described first: once it is applied, every command looks like a duplicate.
        // Reports of the ages of locks would drown all other events.
        let is_routine = self.machine.file_store().is_some() && reports_ages(command);
        let description = (record_event && !is_routine).then(|| self.machine.describe(command));
        let answer = self.machine.apply(index, command);
        // A failed read is not a refusal: the command will be applied again.
        if let Some(command) = description.filter(|_| self.lost.get().is_none()) {
            self.record_command(index, command, &answer);
        }
        answer
    }

    /// Records the event of a command that has this description.
    pub(super) fn record_command(&self, index: Index, mut command: String, answer: &Bytes) {
        if self.machine.is_refusal(answer) {
            command.push_str(", refused");
        }
        self.recorder.record(EventKind::Applied { server: self.id, index, command });
    }

    pub(super) fn report_size(&self) {
        let (files, bytes) = self.machine.size();
        let store = self.machine.file_store();
        self.shared.record_state_size(bytes, store.map(jangada_files::FileStore::freed_bytes));
        if let Some(store) = store {
            self.shared.set_applied_level(store.level());
        }
        if let Some(metrics) = self.recorder.metrics() {
            metrics.record_size(files, bytes);
            if let Some(store) = store {
                metrics.record_capacity(store.usage().capacity);
            }
        }
    }

    fn report_applied(&self, index: Index, entry: &Entry, answer: &Bytes) {
        if let (Payload::Command(command), Some(files)) =
            (&entry.payload, self.machine.file_store())
        {
            let events = &lock_events(files, index, command, answer);
            self.recorder.report_lock(&LockFact::Applied { index, events });
            self.recorder.report_command(index, command, answer, files);
        }
        let server = self.id;
        let request = match entry.payload {
            Payload::NoOp | Payload::Configuration(_) => None,
            Payload::Command(_) => self.machine.last_executed(),
        };
        let entry = EntryDigest::of(entry);
        self.recorder.report(&Fact::Applied { server, index, entry, answer, request });
        if let Some(digest) = self.digest(index) {
            self.recorder.report(&Fact::Digest { server, index, digest });
        }
    }

    /// Returns what the monitor compares between the servers that are at `index`: now and then the
    /// digest, which takes long, and otherwise the hash, which also covers sessions and uploads.
    pub(super) fn digest(&self, index: Index) -> Option<[u8; 32]> {
        if index.0.is_multiple_of(DIGEST_EVERY) {
            return Some(self.machine.digest());
        }
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&self.machine.state_hash()?.to_le_bytes());
        Some(digest)
    }
}
