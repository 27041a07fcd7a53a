//! Performs the effects that the Raft node returns for an input: saving a vote, appending entries,
//! sending a message, and so on. The node does no I/O itself, so this is where its decisions reach
//! the disk and the network.
//!
//! Most effects are also reported to up to three observers, none of which affects the server:
//!
//! - `recorder.report` passes a `Fact` to the invariant monitor of a sandbox;
//! - `recorder.record` records an event that people can see;
//! - the black box records the node's inputs and writes, so that they can be replayed.

use std::sync::Arc;

use jangada_invariants::internal::prelude::*;
use jangada_invariants::internal::{EntryDigest, Fact};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_net::{Attachment, CallError};
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    Configuration, Effect, Entries, Entry, Index, Payload, Position, Refusal, RoleKind, ServerId,
    Term, Time,
};
use jangada_storage::WriteId;
use smallvec::SmallVec;

use super::{InputData, Server};
use crate::TraceKind;
use crate::messages::call::answer;
use crate::messages::order::OrderError;
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;

impl Server {
    /// Performs one effect. `data` is the payload of the input that caused it.
    pub(super) fn perform(&mut self, effect: Effect, now: Time, data: &mut InputData<'_>) {
        match effect {
            Effect::SaveVote { term, voted_for } => self.save_vote(term, voted_for),
            Effect::SaveRecovered => self.save_recovered(),
            Effect::Append { first, entries: range } => {
                // The node never sees payloads, so it names the entries by their range in `data`.
                let appended = match data {
                    InputData::Message(Attachment::Entries(received)) => {
                        received.slice(range.start, range.end)
                    }
                    InputData::Proposals { commands, .. } => self.entries_of(commands.drain(range)),
                    InputData::Nothing | InputData::Message(_) => return,
                };
                self.append(first, appended);
            }
            Effect::AppendNoOp { position } => self.append_own(position, Payload::NoOp),
            Effect::AppendConfiguration { position, configuration } => {
                self.append_own(position, Payload::Configuration(configuration));
            }
            Effect::Send { to, message } => self.send(to, message),
            Effect::Install(meta) => self.install(&meta),
            Effect::Compact(to) => self.storage.compact(to),
            Effect::SnapshotOffered { last_included } => {
                self.snapshots.offered(last_included, self.repairs.corrupted_chunks());
            }
            Effect::SnapshotPartArrived { part, .. } => {
                if let InputData::Message(Attachment::SnapshotData(bytes)) = data {
                    self.receive_snapshot_part(part, bytes, now);
                }
            }
            Effect::ChangeAccepted(_) => self.admin_calls.answer(Ok(())),
            Effect::ChangeRefused(refusal) => {
                self.admin_calls.answer(Err(OrderError::Change(refusal)));
            }
            Effect::Configured { at, configuration } => {
                let server = self.id;
                self.network.update_configuration(at, configuration.clone());
                self.recorder.record(EventKind::Configured { server, at, configuration });
            }
            Effect::HandingOver { to, why } => {
                self.admin_calls.answer(Ok(()));
                self.recorder.record(EventKind::HandingOver { server: self.id, to, why });
            }
            Effect::HandoverRefused(refusal) => self.admin_calls.refuse_handover(refusal),
            Effect::HandoverAborted { to } => {
                self.admin_calls.finish_step_down();
                self.recorder.record(EventKind::HandoverAborted { server: self.id, to });
            }
            Effect::Commit(index) => self.commit(index),
            Effect::Accepted { first, count } => {
                if let InputData::Proposals { replies, .. } = data {
                    self.await_commit(first, replies.drain(..count));
                }
            }
            Effect::Refused(refusal) => {
                if let InputData::Proposals { replies, .. } = data {
                    for reply in replies.drain(..) {
                        self.refuse(reply, refusal);
                    }
                }
            }
            Effect::ReadReady { ticket, index } => self.serve_read(ticket, index),
            Effect::ReadRefused { ticket, reason } => {
                self.recorder.report(&Fact::ReadEnded { server: self.id, ticket, index: None });
                if let Some((_, reply)) = self.reads.remove(&ticket) {
                    self.refuse(reply, reason);
                }
            }
            Effect::Became { role, term, leader, why } => {
                self.change_role(role, term);
                let server = self.id;
                self.recorder.record(EventKind::Became { server, role, term, leader, why });
            }
            Effect::RolledBack { peer, first, last } => {
                let server = self.id;
                self.recorder.record(EventKind::RolledBack { server, peer, first, last });
            }
        }
    }

    /// Writes the term and the vote. The caller of `perform` requests the fsync.
    fn save_vote(&mut self, term: Term, voted_for: Option<ServerId>) {
        let vote = self.storage.save_vote(term, voted_for);
        let server = self.id;
        let write = vote.0;
        self.recorder.report(&Fact::WroteVote { server, write, term, voted_for });
        self.record_write(vote);
        self.vote = Some(vote);
    }

    /// Writes that the server may vote and acknowledge entries from now on, because it has finished
    /// recovering or has bootstrapped a new cluster.
    fn save_recovered(&mut self) {
        let write = self.storage.save_recovered();
        let server = self.id;
        self.recorder.report(&Fact::WroteRecovered { server, write: write.0 });
        self.record_write(write);
        self.recorder.record(if self.node.has_bootstrapped() {
            EventKind::Founded { server }
        } else {
            EventKind::Recovered { server }
        });

        // Treat this write like a vote: the server sends no Raft message until it is durable.
        self.vote = Some(write);
    }

    /// Appends an entry that the leader has created itself: a no-op or a configuration. Such an
    /// entry may use the reserved space of a full disk.
    fn append_own(&mut self, position: Position, payload: Payload) {
        self.disk_space.allow_reserve_until(position.index);
        let write =
            self.append(position.index, vec![Entry { term: position.term, payload }].into());
        if self.holds_first_entry && position.index == Index(1) {
            // Treat this write like a vote: the server sends no Raft message until it is durable.
            self.vote = Some(write);
        }
    }

    /// Writes `entries` to the log, starting at the index `first`.
    fn append(&mut self, first: Index, entries: Entries) -> WriteId {
        self.needs_sync = true;

        // Update what the server knows about its disk space. Routine entries, such as lock
        // renewals, delete nothing, so a full disk takes no snapshots for them.
        self.note_routine_tail(first, &entries);
        let appended_bytes = self.node.bytes_between(first.previous(), self.node.last_log().index);
        self.free_space.note_appended(appended_bytes);

        if !self.recorder.has_monitor() {
            let write = self.storage.append(first, entries);
            self.record_write(write);
            return write;
        }

        // A sandbox's invariant monitor must learn what was written. Collect that first, because
        // the storage takes ownership of the entries.
        let entry_digests: SmallVec<[EntryDigest; 4]> =
            entries.iter().map(EntryDigest::of).collect();
        let configurations: SmallVec<[_; 1]> = configurations(first, &entries).collect();
        let write = self.storage.append(first, entries);
        self.record_write(write);

        let server = self.id;
        self.recorder.report(&Fact::WroteEntries {
            server,
            write: write.0,
            first,
            entries: &entry_digests,
        });
        for (at, configuration) in configurations {
            let configuration = &configuration;
            self.recorder.report(&Fact::AppendedConfiguration { server, at, configuration });
        }
        write
    }

    fn commit(&mut self, index: Index) {
        self.recorder.report(&Fact::Committed { server: self.id, index });
        self.recorder.trace(|| TraceKind::Committed { server: self.id, index });
        if !self.may_defer_apply(index) {
            self.apply_committed();
        }
    }

    fn change_role(&mut self, role: RoleKind, term: Term) {
        self.shared.set_role(role, term);

        // Fail the pending writes with an unknown outcome: the next leader may or may not commit
        // them.
        let mut failed_count = self.pending.len();
        let mut outcome = CallError::Unknown;
        if is_on(Bug::LostLeaderSaysFailed) {
            outcome = CallError::Refused(Refusal::ElectionRunning);
        }
        if is_on(Bug::AnswersForAnotherCommand) {
            failed_count = 0;
        }
        for (_, reply) in self.pending.drain(..failed_count) {
            answer(reply, Err(outcome));
        }

        if role != RoleKind::Leader {
            self.admin_calls.finish_step_down();
        }
        self.recorder.report(&Fact::Became { server: self.id, role, term });
    }

    /// Records in the black box the ID of a disk write that the Raft node has requested.
    pub(super) fn record_write(&mut self, write: WriteId) {
        if let Some(black_box) = &mut self.black_box {
            black_box.wrote(write.0);
        }
    }
}

/// Returns the configurations among these entries, with their indexes.
fn configurations(
    first: Index,
    entries: &Entries,
) -> impl Iterator<Item = (Index, Arc<Configuration>)> {
    (first.0..).map(Index).zip(entries.iter()).filter_map(|(at, entry)| match &entry.payload {
        Payload::Configuration(configuration) => Some((at, configuration.clone())),
        Payload::NoOp | Payload::Command(_) => None,
    })
}
