//! Applies committed entries to an in-memory state machine in log order, and responds to the
//! waiting clients.
//!
//! The state machine shares a thread with its server, which must keep sending heartbeats. So
//! entries are applied for at most one *time slice*, and then the actor pauses briefly.
//!
//! A command may read part of the state from a snapshot chunk on disk. If that read fails, the
//! chunk reader stores the chunk's ID in `self.lost`, and no further entry is applied until the
//! server has tried to repair the chunk. `self.upkeep` holds the hooks of the file store, and is
//! `None` for a custom state machine.

use std::time::Duration;

use bytes::Bytes;
use jangada_invariants::internal::{EntryDigest, Fact};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_net::Response;
use jangada_raft::{Entry, Index, Payload, RoleKind};

use super::lost_chunks::Suspension;
use super::{Context, InMemory, TIME_SLICE, YIELD_DELAY};
use crate::messages::call::answer;
use crate::messages::{Applied, Apply};
use crate::observe::record::RecorderExt;
use crate::seam::Treatment;
use crate::state_machine::DIGEST_EVERY;

/// Commands are quick if they take no longer than this on average. Reading the clock after each one
/// would add significant overhead.
const QUICK_COMMAND: Duration = Duration::from_micros(10);
/// How many quick commands are applied between two clock readings, unless one reads the disk.
const QUICK_COMMANDS_PER_CHECK: usize = 32;

impl InMemory {
    /// Returns the injected delay before the next batch, or `None` while nothing may be applied.
    fn current_apply_delay(&self) -> Option<Duration> {
        let blocked = self.restoring.is_some()
            || self.base.shared.is_paused()
            || self.base.shared.has_ended();
        if blocked { None } else { self.base.apply_delay }
    }

    /// Applies the batches in the queue, each after the configured delay.
    pub(crate) fn apply_queued(&mut self, ctx: &mut Context) {
        while !self.base.busy
            && !self.base.queue.is_empty()
            && let Some(apply_delay) = self.current_apply_delay()
        {
            if apply_delay.is_zero() {
                self.apply_next(ctx);
                continue;
            }
            self.base.busy = true;
            Self::run_later(ctx, apply_delay, |this, ctx| {
                this.base.busy = false;
                if this.current_apply_delay().is_some() {
                    this.apply_next(ctx);
                }
                this.apply_queued(ctx);
            });
        }
    }

    fn apply_next(&mut self, ctx: &mut Context) {
        if let Some(batch) = self.base.queue.pop_front() {
            self.apply(batch, ctx);
        }
    }

    /// Lets the state machine do the preparatory work for a command, for at most one time slice.
    /// Returns whether the command can be applied now.
    fn prepare(&mut self, index: Index, command: &Bytes) -> bool {
        // The state machine's `prepare` returns true while it has more to do.
        if !self.base.machine.prepare(index, command) {
            return true;
        }
        let began = self.work_time();
        while self.base.machine.prepare(index, command) {
            if self.lost.get().is_some() || self.work_time() - began >= TIME_SLICE {
                return false;
            }
        }
        true
    }

    /// Applies a batch until a command is not prepared yet or the time slice ends, since commands
    /// may read from a slow disk. The remaining entries return to the front of the queue.
    fn apply(&mut self, batch: Apply, ctx: &mut Context) {
        let began = self.work_time();
        let leads = matches!(self.base.shared.role(), Some((RoleKind::Leader, _)));
        let record_event = leads && self.base.recorder.records_commands();
        let monitored = self.base.recorder.has_monitor();
        let mut replies = batch.replies.into_iter().peekable();
        let count = batch.entries.len();
        let slowed_down = self.is_slowed_down();

        let mut done = 0;
        let mut next_check = 1;
        for (index, entry) in (batch.first.0..).map(Index).zip(batch.entries.iter()) {
            // If the command's preparatory work is unfinished, leave the command for the next time
            // slice. If that work failed to read a chunk, suspend the state machine until the
            // repair.
            if let Payload::Command(command) = &entry.payload
                && !self.prepare(index, command)
            {
                if let Some(chunk) = self.lost.take() {
                    return self.suspend(chunk, Suspension::Idle);
                }
                break;
            }

            let reply = replies.next_if(|(awaited, _)| *awaited == index);
            // Build the response only if a client, the invariant monitor or the event needs it.
            let needs_answer = reply.is_some() || monitored || record_event;
            let output = self.apply_entry(index, &entry.payload, record_event, needs_answer);
            if let Some(chunk) = self.lost.take() {
                let entry = entry.clone();
                return self.suspend(chunk, Suspension::After { index, entry, answer: output });
            }

            self.complete_entry(index, entry, &output);
            if let Some((_, reply)) = reply {
                self.base.recorder.report(&Fact::Answered { server: self.base.server.id, index });
                answer(reply, Ok(Response { index, answer: output }));
            }

            // Check the time slice. Reading the clock is costly compared to a quick command, so it
            // is done less often while commands are quick. A command that has read from the disk
            // may have been slow, so it always causes a check. So does every command while a
            // sandbox slows the state machine down.
            done += 1;
            let has_more = done < count;
            let is_check_due =
                slowed_down || (has_more && (done == next_check || self.has_read.take()));
            if is_check_due {
                let took = self.work_time() - began;
                if took >= TIME_SLICE {
                    break;
                }
                let quick = took <= QUICK_COMMAND * done as u32;
                next_check = done + if quick { QUICK_COMMANDS_PER_CHECK } else { 1 };
            }
        }

        let took = self.work_time() - began;
        if let Some(metrics) = self.base.recorder.metrics() {
            metrics.record_applied(done, took);
        }

        // Update everything that depends on the state, and serve the clients that waited for it.
        self.report_size();
        self.run_upkeep(ctx);
        self.base.schedule_alarm(ctx);
        self.base.release_polls();
        self.answer_waiting(ctx);

        // Requeue the rest of the batch, or ask the server for more if it is waiting.
        if done < count {
            self.base.queue.push_front(Apply {
                first: Index(batch.first.0 + done as u64),
                entries: batch.entries.slice(done, count),
                replies: replies.collect(),
                report: batch.report,
            });
        } else if batch.report {
            self.base.server.applied.do_send(Applied);
        }

        self.yield_if_slice_used(took, ctx);
    }

    /// Adds the duration of a batch to the current time slice, and pauses if the slice is used up.
    fn yield_if_slice_used(&mut self, took: Duration, ctx: &mut Context) {
        // Add up the time across batches, because the next batch often arrives before the runtime
        // has polled connections and timers. Do not count batches that are shorter than the pause
        // itself: even dozens of them block the thread only briefly, whereas a pause would delay
        // clients.
        if took >= YIELD_DELAY {
            self.apply_time += took;
        }
        if self.apply_time >= TIME_SLICE {
            self.apply_time = Duration::ZERO;
            self.base.busy = true;
            Self::run_later(ctx, YIELD_DELAY, |this, ctx| {
                this.base.busy = false;
                this.apply_queued(ctx);
            });
        }
    }

    /// Marks an entry as applied after the state machine has executed it, and records the state
    /// hash.
    #[inline]
    pub(super) fn complete_entry(&mut self, index: Index, entry: &Entry, answer: &Bytes) {
        if let Some(upkeep) = &mut self.upkeep {
            upkeep.note_applied(&*self.base.machine, index, entry, answer);
        }
        if self.base.recorder.has_monitor() {
            self.report_applied(index, entry, answer);
        }
        self.base.shared.set_applied(index);
        if let Some(hash) = self.base.machine.state_hash() {
            self.base.shared.record_state_hash(index, hash);
        }
    }

    /// Applies an entry, and records an event for a command if `record_event`. Returns the
    /// response, which may be empty if `needs_answer` is false.
    fn apply_entry(
        &mut self,
        index: Index,
        payload: &Payload,
        mut record_event: bool,
        needs_answer: bool,
    ) -> Bytes {
        let Payload::Command(command) = payload else {
            self.base.machine.skip(index);
            return Bytes::new();
        };

        // The file store treats some commands specially. It records no event for very frequent
        // ones, and skips any that would raise the feature level without an operator's consent.
        // Only a deliberate bug from `jangada-museum` replaces a command.
        if let Some(upkeep) = &self.upkeep {
            match upkeep.treatment_of(command) {
                Treatment::Apply => {}
                Treatment::ApplyQuietly => record_event = false,
                Treatment::ApplyInstead(other) => return self.base.machine.apply(index, &other),
                Treatment::Skip => {
                    self.base.machine.skip(index);
                    return Bytes::new();
                }
            }
        }

        // This deliberate bug makes the states diverge: each server ignores commands above a
        // different size, as if it had no space for them.
        if is_on(Bug::AppliesByLocalRoom) && command.len() as u64 > 4096 / self.base.server.id.0 {
            return Bytes::new();
        }
        if !needs_answer {
            self.base.machine.apply_without_reply(index, command);
            return Bytes::new();
        }

        // Describe the command before applying it. Afterwards, the client's session would list the
        // command as executed, and it would be described as a duplicate.
        let description = record_event.then(|| self.base.machine.describe(command));
        let answer = self.base.machine.apply(index, command);
        // Record no event if the command failed to read a chunk. Its response would look like a
        // refusal, although the command will be applied again after the repair.
        if let Some(description) = description
            && self.lost.get().is_none()
        {
            self.base.record_command(index, description, &answer);
        }
        answer
    }

    /// Publishes the size of the state to the server and to the metrics.
    pub(super) fn report_size(&self) {
        let (items, bytes) = self.base.machine.size();
        // The file store also counts the bytes that it has freed, because the size alone would not
        // reveal that a file was overwritten.
        let freed =
            self.upkeep.as_ref().and_then(|upkeep| upkeep.publish_state(&*self.base.machine));
        self.base.shared.record_state_size(bytes, freed);
        if let Some(metrics) = self.base.recorder.metrics() {
            metrics.record_size(items, bytes);
        }
    }

    /// Reports an applied entry and the resulting state to the sandbox's invariant monitor.
    fn report_applied(&self, index: Index, entry: &Entry, answer: &Bytes) {
        let server = self.base.server.id;
        let request = match entry.payload {
            Payload::NoOp | Payload::Configuration(_) => None,
            Payload::Command(_) => self.base.machine.last_executed(),
        };
        let entry = EntryDigest::of(entry);
        self.base.recorder.report(&Fact::Applied { server, index, entry, answer, request });
        if let Some(digest) = self.digest(index) {
            self.base.recorder.report(&Fact::Digest { server, index, digest });
        }
    }

    /// Returns the value that the invariant monitor compares between servers at `index`. Every
    /// `DIGEST_EVERY` entries, this is the expensive full digest. Otherwise it is the state hash,
    /// which may also cover client sessions.
    pub(super) fn digest(&self, index: Index) -> Option<[u8; 32]> {
        if index.0.is_multiple_of(DIGEST_EVERY) {
            return Some(self.base.machine.digest());
        }
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&self.base.machine.state_hash()?.to_le_bytes());
        Some(digest)
    }
}
