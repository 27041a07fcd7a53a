//! Handles *calls*: the requests of clients, each with its reply channel. The server proposes
//! writes to the Raft node, and asks the node to confirm that reads are up to date. The state
//! machine actor sends the responses to both.
//!
//! The server takes up to thousands of calls from its queue at once, and combines them into one
//! proposal, one disk write, and one message to each follower.

use actix::prelude::{AsyncContext, Context, Handler};
use bytes::Bytes;
use jangada_invariants::internal::Fact;
use jangada_net::{CallError, Consistency, Request, Response};
use jangada_raft::internal::prelude::*;
use jangada_raft::{Entries, Entry, Index, Input, Payload, Refusal, RoleKind, Ticket};

use super::{InputData, Server};
use crate::messages::call::{Call, Reply, answer};
use crate::messages::{CallsQueued, Query};
use crate::observe::record::RecorderExt;

/// The maximum number of calls that the server takes from its queue at once, so that Raft messages
/// are not delayed.
const MAX_CALLS_PER_TURN: usize = 4096;
/// The maximum number of writes waiting to be committed or applied. Further writes are refused.
const MAX_PENDING: usize = 1 << 17;
/// The largest command accepted. With its overhead it must fit into one frame between servers, or
/// no entry after it could be committed.
pub(super) const MAX_COMMAND: usize = 4 << 20;
/// The leader refuses writes while more than this many bytes wait for its own fsync. The backlog
/// can grow because the followers can form a majority without the leader's disk.
const MAX_UNSYNCED: u64 = 64 << 20;

/// Commands that are proposed together, at most [`MAX_CALLS_PER_TURN`]. The three vectors are
/// parallel: each has one element per command.
#[derive(Default)]
pub(super) struct Proposals {
    commands: Vec<Bytes>,
    sizes: Vec<u32>,
    replies: Vec<Reply>,
}

/// The reasons for refusing writes that are evaluated once for a whole batch of calls.
#[derive(Clone, Copy)]
struct WriteLoad {
    /// Whether the disk lags too far behind, or the state machine is not ready for writes.
    is_busy: bool,
    /// Whether the disk is so full that only writes that free space are accepted.
    accepts_only_cleanup: bool,
}

impl Server {
    /// Takes calls from the queue. Writes become one proposal; reads are passed on one by one, and
    /// the node confirms them together.
    fn take_calls(&mut self, ctx: &mut Context<Self>) {
        let mut calls = std::mem::take(&mut self.scratch.calls);
        let has_more_calls = self.call_queue.take(MAX_CALLS_PER_TURN, &mut calls);
        if has_more_calls {
            // Schedule the next batch from a separate task. If the actor notified itself, it would
            // handle the message before other tasks could run.
            let server = ctx.address();
            actix_rt::spawn(async move { server.do_send(CallsQueued) });
        }

        // The admission hooks of the state machine may hold some calls back for a later batch.
        if let Some(delay) = self.admission.begin_batch(&mut calls, &self.node, &*self.network) {
            ctx.notify_later(CallsQueued, delay);
        }

        // On a full disk, a write may have to wait until the state machine confirms that it removes
        // data (see below). Such confirmed writes go to the front of the batch.
        let confirmed_removals = self.disk_space.prepend_removals(&mut calls);

        let mut proposals = std::mem::take(&mut self.scratch.proposals);
        let Proposals { commands, sizes, replies } = &mut proposals;

        let load = self.write_load();
        let mut batch_date = None;
        // These peers are too old to report which state machine they run. While there are any, each
        // command is checked, to keep those of another state machine out of the log.
        let nameless_peers = self.network.nameless_peers();

        // Start each read, and either refuse each write or add it to the proposal.
        for (position, Call { request, reply }) in calls.drain(..).enumerate() {
            let command = match request {
                Request::Write(command) => command,
                Request::Read(query, consistency) => {
                    self.read(query, consistency, reply, ctx);
                    continue;
                }
            };

            let is_confirmed_removal = position < confirmed_removals;
            if let Some(refusal) = self.refusal_of(&command, sizes, load) {
                self.refuse(reply, refusal);
            } else if load.accepts_only_cleanup
                && !is_confirmed_removal
                && self.must_remove(&command)
            {
                // The disks are full, and half of the space that they reserve for deletions is
                // used. So first ask the state machine whether the write frees anything. If it
                // does, the write returns in a later batch, as a confirmed removal.
                self.propose_if_it_removes(command, reply, ctx);
            } else if let Some(peers) = &nameless_peers
                && self.is_foreign_command(&command, peers)
            {
                // The command is for another state machine (see `nameless_peers.rs`).
                answer(reply, Err(CallError::Unreachable));
            } else {
                // The clock is read at most once per batch, and only if a command needs the date.
                let mut read_date =
                    || *batch_date.get_or_insert_with(|| self.local.date(self.clock.now()));
                let command = self.admission.rewrite(command, &mut read_date);
                sizes.push(u32::try_from(command.len()).unwrap_or(u32::MAX));
                commands.push(command);
                replies.push(reply);
            }
        }
        self.scratch.calls = calls;

        if !commands.is_empty() {
            self.propose_batch(&mut proposals, load, ctx);
        }
        self.scratch.proposals = proposals;
    }

    /// Proposes all accepted writes of a batch in one step of the Raft node.
    fn propose_batch(
        &mut self,
        proposals: &mut Proposals,
        load: WriteLoad,
        ctx: &mut Context<Self>,
    ) {
        let Proposals { commands, sizes, replies } = proposals;
        if load.accepts_only_cleanup {
            // Let these commands use the disk space that is reserved for deletions. Read the
            // end of the log only now, because the leader may have appended an entry of its own
            // while the reads were handled.
            let last = self.node.last_log().index;
            self.disk_space.allow_reserve_until(Index(last.0 + commands.len() as u64));
        }
        self.step(Input::Propose { sizes }, InputData::Proposals { commands, replies }, ctx);
        // The buffers still hold any commands that the node refused.
        commands.clear();
        sizes.clear();
    }

    /// Evaluates the reasons for refusing writes that apply to a whole batch.
    fn write_load(&self) -> WriteLoad {
        let accepts_only_cleanup = self.accepts_only_cleanup();
        let last = self.node.last_log().index;
        let is_disk_lagging = self.node.bytes_between(self.durable.last, last) > MAX_UNSYNCED;
        // A closed gate (the state is not verified yet) refuses writes only on the leader. Other
        // servers redirect the client.
        let is_gate_closed =
            self.shared.closed_gate().is_some() && self.node.role() == RoleKind::Leader;
        WriteLoad { is_busy: is_disk_lagging || is_gate_closed, accepts_only_cleanup }
    }

    /// Returns the reason to refuse a write, or `None` if it may join the current proposal. `sizes`
    /// holds the sizes of the commands that are already in that proposal.
    fn refusal_of(&self, command: &Bytes, sizes: &[u32], load: WriteLoad) -> Option<Refusal> {
        if command.len() > MAX_COMMAND {
            return Some(Refusal::TooLarge);
        }
        if load.is_busy || self.unanswered_writes() + sizes.len() >= MAX_PENDING {
            return Some(Refusal::Busy);
        }

        // A command that frees space is accepted even on a full disk.
        if load.accepts_only_cleanup && !self.makes_room(command) {
            return Some(Refusal::DiskFull);
        }
        // A large command is refused even before the disks are full, if it would not fit on a
        // majority of them.
        if self.lacks_space_for(command.len(), sizes) && !self.makes_room(command) {
            self.network.count_lack_of_space();
            return Some(Refusal::DiskFull);
        }
        None
    }

    /// Starts a read. Unless the read may be stale, the Raft node first determines which entry the
    /// state must include.
    fn read(
        &mut self,
        query: Bytes,
        consistency: Consistency,
        reply: Reply,
        ctx: &mut Context<Self>,
    ) {
        // A closed gate means that the state is not verified yet. The gate answers the queries that
        // are meant for it, and may let stale reads through. All other reads are refused.
        if let Some(gate) = self.shared.closed_gate() {
            if let Some(output) = gate.answer(&query) {
                return answer(reply, Ok(Response { index: Index(0), answer: output }));
            }
            if consistency != Consistency::Stale || !gate.admits_stale_reads() {
                return self.refuse(reply, Refusal::Busy);
            }
        }

        // A stale read need not wait for any entry, which `Index(0)` expresses.
        if consistency == Consistency::Stale {
            return self.machine.do_send(Query { query, index: Index(0), reply });
        }

        // Store the read under a new ticket. The node names that ticket when it confirms or refuses
        // the read.
        let lease = consistency == Consistency::Lease;
        let ticket = self.next_ticket;
        self.next_ticket = Ticket(ticket.0 + 1);
        if !lease {
            self.recorder.report(&Fact::ReadBegan { server: self.id, ticket });
        }
        self.reads.insert(ticket, (query, reply));
        self.step(Input::Read { ticket, lease }, InputData::Nothing, ctx);
        self.report_usage("reads", self.reads.len(), self.node.limits().pending_reads);
    }

    /// Wraps commands in log entries of the current term.
    pub(super) fn entries_of(&self, commands: impl Iterator<Item = Bytes>) -> Entries {
        let term = self.node.term();
        let entry = |command| Entry { term, payload: Payload::Command(command) };
        commands.map(entry).collect()
    }

    /// Holds the reply channels for the entries from `first` on, until those entries are applied.
    pub(super) fn await_commit(&mut self, first: Index, replies: impl Iterator<Item = Reply>) {
        self.pending.extend((first.0..).map(Index).zip(replies));
        self.report_usage("unanswered writes", self.unanswered_writes(), MAX_PENDING);

        let uncommitted = self.node.last_log().index - self.node.commit_index();
        let limit = self.node.limits().uncommitted_entries as usize;
        self.report_usage("uncommitted entries", uncommitted as usize, limit);
    }

    /// Returns the number of writes whose clients are still waiting for a response.
    fn unanswered_writes(&self) -> usize {
        // During a restore, `self.applying` is the end of the snapshot, and its distance from the
        // applied index does not stand for any writes.
        let is_restoring = self.snapshots.is_restoring();
        let being_applied = if is_restoring { 0 } else { self.applying - self.shared.applied() };
        self.pending.len() + being_applied as usize
    }

    /// Passes a read to the state machine, which responds once it has applied `index`.
    pub(super) fn serve_read(&mut self, ticket: Ticket, index: Index) {
        self.recorder.report(&Fact::ReadEnded { server: self.id, ticket, index: Some(index) });
        let Some((query, reply)) = self.reads.remove(&ticket) else { return };
        self.awaited_index = self.awaited_index.max(index);
        self.apply_committed();
        self.machine.do_send(Query { query, index, reply });
    }

    pub(super) fn refuse(&self, reply: Reply, refusal: Refusal) {
        if let Some(metrics) = self.recorder.metrics() {
            metrics.record_refusal(refusal);
        }
        answer(reply, Err(CallError::Refused(refusal)));
    }
}

impl Handler<CallsQueued> for Server {
    type Result = ();

    fn handle(&mut self, _: CallsQueued, ctx: &mut Context<Self>) {
        if !self.shared.has_ended() && !self.shared.is_paused() {
            self.take_calls(ctx);
        }
    }
}
