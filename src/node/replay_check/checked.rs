//! [`Checked`] wraps a node's state machine on its thread. During the replay, it compares the state
//! machine's hashes with the journal and with the evidence of other nodes. If they agree, it lets
//! the node serve client calls, and from then on writes the journal.
//!
//! The *journal* is the file in which a node records a *mark*, the hashes of its state, after each
//! command. The *gate* keeps clients out until the replay is verified. The [parent module](super)
//! describes the whole check.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use bytes::Bytes;
use jangada_engine::internal::{
    Checkpoint, DetachedQuery, ExportedChunks, Gate, MachineOpener, OpenMachine, Rebuild,
    panic_text,
};
use jangada_machine::AnyMachine;
use jangada_machine::internal::{MachineFactory, wire};
use jangada_net::internal::lock;
use jangada_raft::Index;
use uuid::Uuid;

use super::Proof;
use super::difference::{NEW_RULE, other_records};
use super::journal::{Journal, Mark};
use super::program::{Program, fingerprint};
use super::records::Records;
use super::state_report::{Editions, Question, Scan, StateReport};
use super::whole_hash::Marker;

/// Opens a node's state machine, and wraps it in a [`Checked`].
pub(super) struct Opener<M: AnyMachine> {
    factory: MachineFactory<M>,
    proof: Arc<Proof>,
}

/// A state machine whose replay is verified, and whose later states are recorded in the journal.
struct Checked<M> {
    inner: Box<dyn OpenMachine>,
    records: Records<M>,
}

impl<M: AnyMachine> Opener<M> {
    pub(super) fn new(factory: MachineFactory<M>, proof: Arc<Proof>) -> Self {
        Self { factory, proof }
    }
}

impl<M: AnyMachine> MachineOpener for Opener<M> {
    fn open(&self, directory: &Path, cluster: Uuid) -> Result<Box<dyn OpenMachine>, String> {
        let records = Records::<M>::load(&self.factory.controls, &self.proof);
        self.proof.loaded.send_replace(Some(records.as_ref().map(drop).map_err(String::clone)));
        let records = records?;

        // A new binary asks for a rebuild, so that its records can be compared with the stored
        // ones.
        let mut factory = self.factory.clone();
        let is_other_binary =
            |program: &Program| program.fingerprint != fingerprint::<M>(&self.proof.environment);
        let is_new_binary =
            !records.expected.is_empty() && records.program.as_ref().is_some_and(is_other_binary);
        factory.rebuilds = is_new_binary;
        let mut checked = Checked { records, inner: M::opener(factory).open(directory, cluster)? };
        if is_new_binary && M::IS_ON_DISK {
            checked.warn_of_uncommitted()?;
        }
        checked.reset_to(checked.inner.checkpoint().index)?;
        Ok(Box::new(checked))
    }

    fn temporary_directory(&self) -> Result<Box<dyn AsRef<Path>>, String> {
        M::opener(self.factory.clone()).temporary_directory()
    }

    fn gate(&self) -> Option<Arc<dyn Gate>> {
        Some(self.proof.clone())
    }
}

impl<M: AnyMachine> Checked<M> {
    /// Returns whether the gate is open, which means that the replay has been verified.
    fn is_open(&self) -> bool {
        self.records.proof.is_open()
    }

    /// Warns if the previous binary has acknowledged commands that its database does not have.
    fn warn_of_uncommitted(&mut self) -> Result<(), String> {
        let committed = match self.inner.compare_rebuild(Index(0))? {
            Rebuild::Awaits(index) => index,
            _ => self.inner.checkpoint().index,
        };
        if let Some(last) = self.records.expected.keys().last().filter(|it| **it > committed.0) {
            // No finding: the other nodes still verify this one.
            log::warn!(
                "the previous binary was not stopped cleanly, so this one applies entries {} to \
                 {last} again. It can verify only their replies, until it compares its records \
                 with those of other nodes. Call `Node::stop` before an upgrade",
                committed.next()
            );
        }
        Ok(())
    }

    /// Continues the audit's scan by one step, and publishes its progress.
    fn scan(&self) {
        let step = self.inner.continue_scan();
        let audit = &self.records.proof.audit;
        *lock(&audit.scan_error) = step.clone().and_then(Result::err);
        let own = &mut *lock(&audit.own);
        own.is_running = step == Some(Ok(None));
        own.hash = step.and_then(Result::ok).flatten();
    }

    /// Resets the replay check after the state was opened or restored at `index`.
    fn reset_to(&mut self, index: Index) -> Result<(), String> {
        let records = &mut self.records;
        records.at = index.0;
        records.same_until = index.0;
        records.last_entry = None;
        records.marker = Marker::new();
        self.advance(index.0)
    }

    /// Returns the mark of the current state. The mark includes the hash of the whole state if
    /// `needs_whole` is set, or if the time budget allows it.
    fn mark(&mut self, needs_whole: bool) -> Mark {
        let Records { marker, proof, at, .. } = &mut self.records;
        let mark = marker.mark(&*self.inner, *at, needs_whole);
        proof.is_incomplete.store(!marker.covers(*at), SeqCst);
        mark
    }

    /// Handles the state after the entry `applied`. If the gate is open, this records the state's
    /// hash. Otherwise it compares the hash, and opens the gate once the proof is complete.
    fn advance(&mut self, applied: u64) -> Result<(), String> {
        if self.is_open() {
            self.record(/* needs_whole */ false);
            return Ok(());
        }

        // Compare the state with the expected hashes, and a rebuilt database with the stored one.
        let has_enough = self.records.take_evidence()?;
        self.compare(applied)?;
        let awaited = match self.inner.compare_rebuild(Index(applied))? {
            Rebuild::Differs(index) => {
                return Err(other_records(M::NAME, index, self.records.proof.folder().path()));
            }
            Rebuild::Awaits(index) => Some(index.0),
            Rebuild::Done => None,
        };

        // The gate stays closed until the replay has reached every entry with something to compare.
        if let Some(last) = self.records.expected.keys().last().copied().max(awaited) {
            return self.records.check_reachable(last);
        }
        if has_enough && lock(&self.records.proof.inquiry).has_replayed(applied) {
            self.record(/* needs_whole */ false);
            self.records.proof.is_open.store(true, SeqCst);
        }
        Ok(())
    }

    /// Compares the state with the expected marks up to the entry `applied`. Marks from before the
    /// last command are dropped: a snapshot has skipped them, or they arrived too late.
    fn compare(&mut self, applied: u64) -> Result<(), String> {
        while let Some(next) = self.records.expected.first_entry().filter(|it| *it.key() <= applied)
        {
            for (expected, hash_source) in next.remove() {
                if expected.index < self.records.at {
                    continue;
                }

                // Whatever it costs, hash the whole state for the last mark that has such a hash.
                let mut later = self.records.expected.values().flatten();
                let is_last = expected.whole.is_some() && !later.any(|(it, _)| it.whole.is_some());
                let own = self.mark(is_last);
                if own.contradicts(&expected) {
                    return Err(self.records.difference_from(hash_source).to_string());
                }
                if own.whole.is_some() && expected.whole.is_some() {
                    self.records.same_until = self.records.at;
                }
            }
        }
        Ok(())
    }

    /// Records a verified state in the journal, and updates the description of the program.
    fn record(&mut self, needs_whole: bool) {
        let mark = self.mark(needs_whole);
        let records = &mut self.records;
        if let Some(journal) = &records.journal
            && mark.index > 0
        {
            records.proof.is_unsynced.store(true, SeqCst);
            if let Err(error) = journal.write(mark) {
                records.journal = None;
                // No finding: the other nodes still verify this one.
                log::warn!(
                    "cannot write to {}: {error}; this node records no more state hashes until it \
                     restarts, so only the other nodes can verify the entries that it applies. \
                     Check the disk, then restart the node",
                    records.proof.folder().path().display()
                );
            }
        }

        records.proof.rollout.applied(mark);
        if !records.proof.is_open() || records.are_types_outdated() {
            records.write_program();
        }
        if records.is_salvaged && !records.controls.is_renumbering() {
            records.is_salvaged = false;
            Journal::forget_salvage(&records.proof.folder());
        }
    }

    /// Answers a question about this node. The question `Scan` also runs one step of the audit's
    /// scan.
    fn state_report(&self, question: Question) -> StateReport {
        let Records { controls, proof, journal, program, types, at, marker, .. } = &self.records;

        // Only questions about the state need marks.
        let marks = match question {
            Question::Version => Vec::new(),
            Question::Scan => {
                self.scan();
                Vec::new()
            }
            Question::State(id) => {
                proof.rollout.expect_a_new_program(id);
                marker.state_report(&*self.inner, *at)
            }
            Question::Hash(index) => {
                let recorded = journal.as_ref().and_then(|journal| journal.read(index));
                let current = || (index == *at).then(|| marker.at_hand(&*self.inner, *at));
                recorded.or_else(current).into_iter().collect()
            }
        };

        let includes_types = matches!(question, Question::State(_));
        StateReport {
            version: M::VERSION,
            in_force: controls.effective_version(),
            is_proven: true,
            fingerprint: program.as_ref().and_then(|it| it.fingerprint.clone()),
            predecessor: program.as_ref().and_then(|it| it.predecessor.clone()),
            migrations: self.records.migrations.clone(),
            editions: Editions { supported: M::EDITION, active: controls.active_edition() },
            marks,
            types: if includes_types { types.clone() } else { None },
            skips: controls.skips.all(),
            scan: Some(*lock(&proof.audit.own)),
        }
    }
}

/// Runs one step of an export, and reports an error or a panic as a failed snapshot.
fn exporting<T>(proof: &Proof, work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let done = catch_unwind(AssertUnwindSafe(work));
    let done =
        done.unwrap_or_else(|it| Err(format!("the export has panicked: {}", panic_text(&*it))));
    done.map_err(|reason| proof.note_failed_snapshot(&reason))
}

impl<M: AnyMachine> OpenMachine for Checked<M> {
    fn checkpoint(&self) -> Checkpoint {
        self.inner.checkpoint()
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        // During the replay, verify the state before this entry changes it.
        if !self.is_open() {
            self.advance(index.previous().0)?;
            lock(&self.records.proof.inquiry).is_state_as_stored = false;
            self.records.last_entry = Some(entry.clone());
        }

        let Records { controls, commands, expected, .. } = &mut self.records;
        controls.skips.set_applied_before(!expected.is_empty());
        commands.look_at_entry(entry);
        self.records.proof.applying.store(index.0, Relaxed);
        let outcome = self.inner.apply(index, entry)?;
        self.records.proof.applying.store(0, Relaxed);
        self.records.at = index.0;

        // An audit entry starts a scan, except during the replay.
        if M::IS_ON_DISK && *entry == wire::AUDIT && self.is_open() {
            self.inner.begin_scan(index)?;
            *lock(&self.records.proof.audit.own) =
                Scan { index: index.0, is_running: true, hash: None };
        }
        self.advance(index.0).map(|()| outcome)
    }

    fn check_state(&mut self, applied: Index) -> Result<(), String> {
        // Stop the node if the rollout or the audit has found its state to be wrong.
        if let Some((index, elder)) = self.records.proof.rollout.refuted.get() {
            self.inner.mark_diverged();
            return Err(format!(
                "after entry {index}, its state or its replies differ from those of {elder}, \
                 which runs the previous binary: this binary has changed a rule without a \
                 version. Roll back to the previous binary. {NEW_RULE}"
            ));
        }
        if let Some(failure) = self.records.proof.audit.failure.get() {
            self.inner.mark_diverged();
            return Err(failure.clone());
        }

        // Continue the proof, or bring the journal and the program's description up to date.
        let is_complete = !self.records.proof.is_incomplete.load(SeqCst);
        let is_checked = self.is_open() && is_complete && !self.records.are_types_outdated();
        if self.records.is_importing || is_checked {
            return Ok(());
        }
        self.advance(applied.0)
    }

    fn mark_diverged(&mut self) {
        self.records.is_diverged = true;
        self.inner.mark_diverged();
    }

    fn may_commit(&self) -> bool {
        self.is_open() && !self.records.is_diverged
    }

    fn close(&mut self) {
        if self.may_commit() && !self.records.is_importing {
            self.record(/* needs_whole */ true);
            let _ = Journal::sync(&self.records.proof.folder());
        }
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.inner.last_executed()
    }

    fn state_hash(&self) -> u64 {
        self.inner.state_hash()
    }

    fn query(&self, query: &Bytes) -> Result<Bytes, String> {
        match Question::parse(query) {
            Some(question) => Ok(self.state_report(question).encode()),
            None => self.inner.query(query),
        }
    }

    fn detach_query(&self, query: &Bytes) -> Result<DetachedQuery, String> {
        self.inner.detach_query(query)
    }

    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String> {
        self.inner.commit(checkpoint)?;
        if std::mem::take(&mut self.records.is_importing) {
            self.reset_to(checkpoint.index)
        } else {
            Ok(())
        }
    }

    fn export(&self) -> Result<ExportedChunks, String> {
        let proof = self.records.proof.clone();
        let mut chunks = exporting(&proof, || self.inner.export())?;
        let next = move || {
            let chunk = exporting(&proof, || chunks.next().transpose()).transpose();
            if chunk.is_none() {
                proof.is_export_failing.store(false, SeqCst);
            }
            chunk
        };
        Ok(Box::new(std::iter::from_fn(next)))
    }

    fn compared_export(&self) -> Result<ExportedChunks, String> {
        self.inner.compared_export()
    }

    fn clear(self: Box<Self>) -> Result<Box<dyn OpenMachine>, String> {
        let records = Records { is_importing: true, ..self.records };
        Ok(Box::new(Self { inner: self.inner.clear()?, records }))
    }

    fn import(&mut self, chunk: &Bytes) -> Result<(), String> {
        self.inner.import(chunk).map_err(|why| {
            if M::IS_ON_DISK {
                format!(
                    "{why}. No data is lost. If this binary is new, roll back to the previous one. \
                 Otherwise fix the cause, and restart the node"
                )
            } else {
                why
            }
        })
    }
}
