//! A [`NodeReplayer`] replays the black box recording of one server. It gives the recorded inputs
//! to a Raft core, and checks that the core has the recorded effects. It reports these effects as
//! *facts* to the [`ClusterView`], whose *monitor* checks Raft's safety invariants.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use jangada_raft::internal::prelude::*;
use jangada_raft::{
    Configuration, Effect, Index, Input, Message, Node, Position, RoleChangeReason, RoleKind,
    ServerId, SnapshotMeta, Term, Time,
};

use super::cluster_view::ClusterView;
use super::digest::digest;
use super::file::Header;
use super::hashes::Hashes;
use super::record::{
    Checkpoint, PayloadDigest, Record, RecordedInput, StateSummary, Step, configuration_hash,
    entry_digest, offset_by,
};
use super::recorder::follow;
use crate::fact::{EntryDigest, Fact};
use crate::violation::panic_message;

/// A server's Raft core, with a model of the server around it: its disk writes, its held-back
/// messages and its state machine's progress.
pub(super) struct NodeReplayer {
    pub(super) node: Node,
    /// The hash of the payload of each entry in the core's log.
    pub(super) hashes: Hashes,
    /// How many writes the core has asked for, and how many of them are durable.
    writes: u64,
    durable: u64,
    /// The number of a write that must be durable before any more messages are sent. Such a write
    /// stores a vote, or the fact that the server has recovered from the loss of its disk.
    blocking_write: Option<u64>,
    /// The messages that wait for that write.
    outbox: Vec<(ServerId, Message)>,
    /// The last applied index that was reported to the monitor.
    pub(super) applied: Index,
    /// The index of an installed snapshot that is not in the state machine yet.
    restoring: Option<Index>,
    /// The time of the latest step, by the server's clock.
    pub(super) now: Time,
    /// The start of the current file, in nanoseconds of Unix time and by the server's clock. It
    /// serves to convert between the two.
    file_start: (u64, Time),
}

/// A difference between the replayed core and the recorded one.
pub(super) struct Divergence(pub(super) String);

impl NodeReplayer {
    /// Starts a replay from the checkpoint at the beginning of a file.
    pub(super) fn new(header: &Header, checkpoint: Checkpoint) -> Self {
        let Checkpoint { node, hashes, writes, durable } = checkpoint;
        let applied = node.applied();
        Self {
            node,
            hashes,
            writes,
            durable,
            blocking_write: None,
            outbox: Vec::new(),
            applied,
            restoring: None,
            now: header.local,
            file_start: (header.wall, header.local),
        }
    }

    /// Returns the checkpoint of a file that would begin here.
    #[cfg(test)]
    pub(super) fn checkpoint(&self) -> Checkpoint {
        let Self { node, hashes, writes, durable, .. } = self;
        Checkpoint {
            node: node.clone(),
            hashes: hashes.clone(),
            writes: *writes,
            durable: *durable,
        }
    }

    /// Adds to the trace which members and which leader the server knows. The trace would otherwise
    /// lack them, because the server may have learnt of them long before its recording begins.
    pub(super) fn trace_state(&self, cluster: &mut ClusterView<'_>) {
        let role = self.node.role();
        let term = self.node.term();
        // No snapshot is taken here: `snapshot_at` only supplies the configuration that is in force
        // at the commit index.
        if let Some(known) = self.node.snapshot_at(self.node.commit_index()) {
            let at = known.configured_at;
            let configuration = Arc::new(known.configuration);
            self.trace(&Effect::Configured { at, configuration }, cluster);
        }
        if let leader @ Some(_) = self.node.leader() {
            // The real reason for the role was not recorded, so give the usual one.
            let why = match role {
                RoleKind::Leader => RoleChangeReason::VotesWon,
                _ => RoleChangeReason::HeardLeader,
            };
            self.trace(&Effect::Became { role, term, leader, why }, cluster);
        }
    }

    /// Returns what must survive a restart: the term, the vote, the position of the last log entry,
    /// and the hashes of all entries.
    pub(super) fn persistent_state(&self) -> (Term, Option<ServerId>, Position, &Hashes) {
        let Self { node, hashes, .. } = self;
        (node.term(), node.voted_for(), node.last_log(), hashes)
    }

    /// Returns the number of the last write that the core has asked for, unless that write is
    /// durable.
    pub(super) fn under_way(&self) -> Option<u64> {
        (self.writes > self.durable).then_some(self.writes)
    }

    /// Returns the time of the latest step, in nanoseconds of Unix time.
    pub(super) fn wall(&self) -> u64 {
        self.wall_of(self.now)
    }

    /// Returns the time of `record`, which must be the next one, in nanoseconds of Unix time.
    pub(super) fn wall_at(&self, record: &Record) -> u64 {
        match record {
            Record::Step(step) => self.wall_of(offset_by(self.now, step.delta)),
            _ => self.wall(),
        }
    }

    /// Converts a time by the server's clock into nanoseconds of Unix time.
    fn wall_of(&self, local: Time) -> u64 {
        let (wall_start, local_start) = self.file_start;
        let elapsed = local.as_nanos() as i64 - local_start.as_nanos() as i64;
        wall_start.saturating_add_signed(elapsed)
    }

    /// Moves on to the next file, and checks that its checkpoint equals the replayed state. Call
    /// this only if no records are missing before that file.
    pub(super) fn check_checkpoint(
        &mut self,
        header: &Header,
        checkpoint: &Checkpoint,
    ) -> Result<(), Divergence> {
        self.now = header.local;
        self.file_start = (header.wall, header.local);

        // Compare the summaries and the entries first, because they give the more precise message.
        let replayed = StateSummary::of(&self.node);
        let recorded = StateSummary::of(&checkpoint.node);
        compare_summaries(&replayed, &recorded)?;
        if let Some(index) = self.hashes.difference(&checkpoint.hashes) {
            return Err(Divergence(format!("entry {index} differs from the recorded one")));
        }

        let has_same_counts =
            self.writes == checkpoint.writes && self.durable == checkpoint.durable;
        if !has_same_counts || self.node != checkpoint.node || self.hashes != checkpoint.hashes {
            let text = "term, vote, log and indexes are as recorded, but timers, the progress of \
                        peers or pending operations are not";
            return Err(Divergence(text.to_owned()));
        }
        Ok(())
    }

    /// Replays a record, and tells `cluster` what the server does.
    pub(super) fn play(
        &mut self,
        record: &Record,
        cluster: &mut ClusterView<'_>,
    ) -> Result<(), Divergence> {
        match record {
            Record::Checkpoint(_) | Record::End => Ok(()),
            Record::Durable(writes) => self.synced(*writes, cluster),
            Record::Applied(index) => {
                self.step_applied(*index, cluster);
                Ok(())
            }
            Record::State(index, hash) => {
                // The monitor takes a digest of 32 bytes, so pad the recorded hash with zeros.
                let mut digest = [0; 32];
                digest[..8].copy_from_slice(&hash.to_le_bytes());
                cluster.tell(&Fact::Digest { server: self.node.id(), index: *index, digest });
                Ok(())
            }
            Record::Step(step) => self.step(step, cluster),
            Record::StateSummary(summary) => {
                compare_summaries(&StateSummary::of(&self.node), summary)
            }
        }
    }

    /// Records that this many writes are durable, and sends the messages that have waited for them.
    fn synced(&mut self, writes: u64, cluster: &mut ClusterView<'_>) -> Result<(), Divergence> {
        if writes > self.writes {
            let asked = self.writes;
            let text = format!("{writes} writes are durable, but it requested only {asked}");
            return Err(Divergence(text));
        }
        self.durable = writes;
        cluster.tell(&Fact::Durable { server: self.node.id(), write: writes });

        if self.blocking_write.is_some_and(|blocking| blocking <= writes) {
            self.blocking_write = None;
            for (to, message) in std::mem::take(&mut self.outbox) {
                cluster.tell(&Fact::Sent { server: self.node.id(), to, message });
            }
        }
        Ok(())
    }

    /// Tells the core the applied index, and reports each newly applied entry or restored snapshot.
    fn step_applied(&mut self, index: Index, cluster: &mut ClusterView<'_>) {
        let server = self.node.id();
        // This input draws no random numbers and has no effects, so both arguments are dummies.
        self.node.step(self.now, Input::Applied(index), &mut || 0, &mut Vec::new());

        // If the applied index has reached an installed snapshot, the state machine has loaded it.
        if let Some(restored) = self.restoring
            && restored <= index
        {
            self.restoring = None;
            cluster.tell(&Fact::Restored { server, index: restored, digest: None });
            self.applied = restored;
        }

        while self.applied < index {
            let next = self.applied.next();
            match self.entry_digest_at(next) {
                Some(entry) => {
                    // The recording has neither the client's request nor the response.
                    cluster.tell(&Fact::Applied {
                        server,
                        index: next,
                        entry,
                        answer: &[],
                        request: None,
                    });
                    self.applied = next;
                }
                // The entry is no longer in the log, so it cannot be reported. Report a jump to
                // `index` instead, as if the state had been restored from a snapshot.
                None => {
                    cluster.tell(&Fact::Restored { server, index, digest: None });
                    self.applied = index;
                }
            }
        }
    }

    fn entry_digest_at(&self, index: Index) -> Option<EntryDigest> {
        let hash = self.hashes.at(index)?;
        Some(entry_digest(self.node.term_at(index)?, hash))
    }

    /// Returns the term and the payload hash of each entry in the log.
    pub(super) fn entry_digests(&self) -> Vec<EntryDigest> {
        self.node
            .log_terms()
            .zip(self.hashes.iter())
            .map(|(term, hash)| entry_digest(term, hash))
            .collect()
    }

    /// Gives a recorded input to the core, and checks that it has the recorded effects.
    fn step(&mut self, step: &Step, cluster: &mut ClusterView<'_>) -> Result<(), Divergence> {
        self.now = offset_by(self.now, step.delta);
        let server = self.node.id();
        if let RecordedInput::Message { from, message, .. } = &step.input {
            cluster.received(server, *from, message);
        }

        // Run the core with the recorded random numbers.
        let mut draws = step.draws.iter().copied();
        let mut ran_out_of_draws = false;
        let mut rng = || {
            draws.next().unwrap_or_else(|| {
                ran_out_of_draws = true;
                0
            })
        };
        let node = &mut self.node;
        let now = self.now;
        let mut effects = Vec::new();
        let stepped = catch_unwind(AssertUnwindSafe(|| {
            step.input.with(|input| node.step(now, input, &mut rng, &mut effects));
        }));

        // The core must draw as many numbers and have the same effects as in the recording. A step
        // that was recorded without a digest has panicked.
        match (stepped, step.digest) {
            (Err(panic), recorded) => {
                let comparison = if recorded.is_none() {
                    "as in the recording"
                } else {
                    "unlike in the recording"
                };
                let text = panic_message(&*panic).unwrap_or("without a message");
                return Err(Divergence(format!("the core panics, {comparison}: {text}")));
            }
            (Ok(()), None) => {
                return Err(Divergence(
                    "the core panicked in the recording, but not in the replay".to_owned(),
                ));
            }
            (Ok(()), Some(recorded)) => {
                let has_same_draws = !ran_out_of_draws && draws.next().is_none();
                if !has_same_draws || digest(&effects) != recorded.0 {
                    let given = step.input.with(|input| describe_input(&input));
                    let texts = effects.iter().map(|effect| format!("{effect:?}"));
                    let effect_list = texts.collect::<Vec<_>>().join(", ");
                    return Err(Divergence(format!(
                        "given {given}, its effects differ from the recorded ones: [{effect_list}]"
                    )));
                }
            }
        }

        for effect in &effects {
            self.perform(effect, &step.input, cluster);
        }
        // Update the payload hashes to match the core's log, as the recorder did.
        follow(&mut self.hashes, &effects, &step.input.hashes(), &self.node);
        Ok(())
    }

    /// Reports an effect of the core to the monitor, as the server would have carried it out.
    /// `input` is the input that caused the effect.
    fn perform(&mut self, effect: &Effect, input: &RecordedInput, cluster: &mut ClusterView<'_>) {
        let server = self.node.id();
        self.trace(effect, cluster);

        match effect {
            Effect::SaveVote { term, voted_for } => {
                let write = self.count_write();
                cluster.tell(&Fact::WroteVote {
                    server,
                    write,
                    term: *term,
                    voted_for: *voted_for,
                });
                self.blocking_write = Some(write);
            }
            Effect::SaveRecovered => self.save_recovered(cluster),
            Effect::Append { first, entries } => {
                let (entry_digests, configurations) = self.appended(input, *first, entries.clone());
                self.append(*first, &entry_digests, &configurations, cluster);
            }
            Effect::AppendNoOp { position } => {
                // A no-op has no payload, and its hash is 0.
                self.append(position.index, &[entry_digest(position.term, 0)], &[], cluster);
            }
            Effect::AppendConfiguration { position, configuration } => {
                let entry = entry_digest(position.term, configuration_hash(configuration));
                let configurations = [(position.index, configuration.clone())];
                self.append(position.index, &[entry], &configurations, cluster);
            }
            Effect::Install(meta) => self.install(meta, cluster),
            // Like the server, hold messages back until the vote or the recovery is durable.
            Effect::Send { to, message } if self.blocking_write.is_some() => {
                self.outbox.push((*to, *message));
                cluster.tell(&Fact::Held { server, to: *to, message: *message });
            }
            Effect::Send { to, message } => {
                cluster.tell(&Fact::Sent { server, to: *to, message: *message });
            }
            Effect::Commit(index) => cluster.tell(&Fact::Committed { server, index: *index }),
            Effect::Became { role, term, .. } => {
                cluster.tell(&Fact::Became { server, role: *role, term: *term });
            }
            _ => {}
        }
    }

    /// Adds an effect to the trace, in the wording that traces use for a server's events.
    fn trace(&self, effect: &Effect, cluster: &mut ClusterView<'_>) {
        let server = self.node.id();
        match effect {
            Effect::Commit(index) => cluster.line(format_args!("{server} commit_index {index}")),
            Effect::Became { role, term, leader, why } => match leader {
                Some(leader) if *leader != server => {
                    cluster.line(format_args!("{server} follows {leader} (term {term}): {why}"));
                }
                _ => cluster.line(format_args!("{server} is {role} (term {term}): {why}")),
            },
            Effect::Configured { at, configuration } => cluster
                .line(format_args!("{server} knows the members as of entry {at}: {configuration}")),
            Effect::HandingOver { to, why } => {
                cluster.line(format_args!("{server} hands over to {to}: {why}"));
            }
            Effect::HandoverAborted { to } => {
                cluster.line(format_args!("{server} leads on: {to} did not take over"));
            }
            _ => {}
        }
    }

    /// Reports the write with which a server that started with an empty disk ends its recovery.
    fn save_recovered(&mut self, cluster: &mut ClusterView<'_>) {
        let server = self.node.id();
        let write = self.count_write();
        cluster.tell(&Fact::WroteRecovered { server, write });
        if self.node.has_bootstrapped() {
            cluster.line(format_args!("{server} founds a new cluster"));
        } else {
            cluster.line(format_args!("{server} recovered from a quorum"));
        }
        self.blocking_write = Some(write);
    }

    /// Reports that the server writes a snapshot from the leader to its disk.
    fn install(&mut self, meta: &SnapshotMeta, cluster: &mut ClusterView<'_>) {
        let server = self.node.id();
        let write = self.count_write();
        let last_included = meta.last_included;
        let configuration = (meta.configured_at, &meta.configuration);
        let fact = Fact::WroteSnapshot { server, write, last_included, configuration };
        cluster.tell(&fact);
        cluster.line(format_args!("{server} installed a snapshot up to {last_included}"));
        self.restoring = Some(last_included.index);
    }

    /// Looks up the entries that an `Effect::Append` writes to the log, starting at the index
    /// `first`. They are the `range` of the entries or commands in `input`.
    ///
    /// Returns the digests of these entries, and the configurations among them with their indexes.
    fn appended(
        &self,
        input: &RecordedInput,
        first: Index,
        range: Range<usize>,
    ) -> (Vec<EntryDigest>, Vec<(Index, Arc<Configuration>)>) {
        match input {
            RecordedInput::Message { entries, .. } => {
                let new = entries.get(range).unwrap_or_default();
                let entry_digests =
                    new.iter().map(|entry| entry_digest(entry.term, entry.payload.hash()));
                let indexed = (first.0..).map(Index).zip(new);
                let configurations = indexed.filter_map(|(at, entry)| match &entry.payload {
                    PayloadDigest::Configuration(configuration) => {
                        Some((at, configuration.clone()))
                    }
                    _ => None,
                });
                (entry_digests.collect(), configurations.collect())
            }
            RecordedInput::Propose(commands) => {
                let term = self.node.term();
                let new = commands.get(range).unwrap_or_default();
                (new.iter().map(|command| entry_digest(term, command.hash)).collect(), Vec::new())
            }
            _ => (Vec::new(), Vec::new()),
        }
    }

    /// Counts a write to the disk, and returns its number.
    fn count_write(&mut self) -> u64 {
        self.writes += 1;
        self.writes
    }

    /// Reports that the server writes `entries` to its log, starting at the index `first`.
    /// `configurations` lists the configurations among those entries.
    fn append(
        &mut self,
        first: Index,
        entries: &[EntryDigest],
        configurations: &[(Index, Arc<Configuration>)],
        cluster: &mut ClusterView<'_>,
    ) {
        let server = self.node.id();
        let write = self.count_write();
        cluster.tell(&Fact::WroteEntries { server, write, first, entries });
        for (at, configuration) in configurations {
            cluster.tell(&Fact::AppendedConfiguration { server, at: *at, configuration });
        }
    }
}

/// Fails with a list of the differences if the two summaries are not equal.
fn compare_summaries(replayed: &StateSummary, recorded: &StateSummary) -> Result<(), Divergence> {
    let differences = replayed.differences(recorded);
    if differences.is_empty() { Ok(()) } else { Err(Divergence(differences.join("; "))) }
}

/// Describes an input for the message about a divergence.
fn describe_input(input: &Input<'_>) -> String {
    match input {
        Input::Message { from, message, .. } => format!("{message} from {from}"),
        Input::Propose { sizes } => format!("{} proposals", sizes.len()),
        other => format!("{other:?}"),
    }
}
