//! [`Checked`] wraps a node's state machine, and verifies that replaying the log after a start
//! reproduces the results that clients have seen. It runs on the state machine's thread.
//!
//! A *mark* holds the hashes of the state after one entry. It always has a cheap hash. It also has
//! a *whole hash*, which covers the entire state, if a time budget allows that slow computation.
//! The *journal* is the file in which a node records a mark after each command.
//!
//! The *gate* keeps clients out until the replay is verified, so `Checked` has two phases:
//!
//! 1. While the gate is closed, it compares the replayed state with the *expected* marks. These
//!    come from the journal and, if the binary is new, from other nodes. A mismatch stops the node.
//! 2. Once all marks have matched, it opens the gate. From then on it writes the journal, and runs
//!    the scans of the *audit*, which compares the data of the nodes' `DiskMachine`s.
//!
//! The state of the check has two parts:
//!
//! - `Records` belongs to this thread. It holds the journal, the expected marks and the `Program`,
//!   which is the data directory's description of the binary that last served and of its types.
//! - `Proof` is shared with the server's thread. Its `inquiry` collects the marks of other nodes,
//!   called *evidence*. Its `rollout` tracks which binaries the other voters run.
//!
//! The [parent module](super) describes the whole check.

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

        // Tell `Node::start` whether this binary can use the data directory.
        let load_result = records.as_ref().map(drop).map_err(String::clone);
        self.proof.loaded.send_replace(Some(load_result));
        let records = records?;

        // A new binary rebuilds a `DiskMachine` from the snapshot and the log, so that the result
        // can be compared with the database that the previous binary has left. If the journal is
        // empty, no marks are expected, and there is no rebuild.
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

    /// Warns if the previous binary has acknowledged commands without committing them to its
    /// database. The stored database then cannot be used to verify those commands.
    fn warn_of_uncommitted(&mut self) -> Result<(), String> {
        // Find the last entry that the stored database contains. During a rebuild, that is the
        // entry at which the two databases will be compared. Passing index 0, as if nothing had
        // been replayed, makes `compare_rebuild` name that entry. Without a rebuild, the open
        // database is the stored one.
        let committed = match self.inner.compare_rebuild(Index(0))? {
            Rebuild::Awaits(index) => index,
            _ => self.inner.checkpoint().index,
        };
        if let Some(last) = self.records.expected.keys().last()
            && *last > committed.0
        {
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
        // The step is `Some(Ok(None))` while records remain, `Some(Ok(Some(hash)))` at the end,
        // `Some(Err(_))` after a failure, and `None` if there is no scan.
        let step = self.inner.continue_scan();
        let audit = &self.records.proof.audit;
        *lock(&audit.scan_error) = step.clone().and_then(Result::err);
        let own_scan = &mut *lock(&audit.own);
        own_scan.is_running = step == Some(Ok(None));
        own_scan.hash = step.and_then(Result::ok).flatten();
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
        // If the mark lacks the whole hash, a background task requests `check_state` until that
        // hash has been added.
        proof.is_incomplete.store(!marker.covers(*at), SeqCst);
        mark
    }

    /// Handles the state after the entry `applied`. If the gate is open, this records the state's
    /// mark. Otherwise it compares the state with the expected marks, and opens the gate once
    /// nothing remains to be verified.
    fn advance(&mut self, applied: u64) -> Result<(), String> {
        if self.is_open() {
            self.record(/* needs_whole */ false);
            return Ok(());
        }

        // Compare the state with the expected hashes, and a rebuilt database with the stored one.
        let has_enough_evidence = self.records.take_evidence()?;
        self.compare(applied)?;
        let rebuild_compared_at = match self.inner.compare_rebuild(Index(applied))? {
            Rebuild::Differs(index) => {
                return Err(other_records(M::NAME, index, self.records.proof.folder().path()));
            }
            Rebuild::Awaits(index) => Some(index.0),
            Rebuild::Done => None,
        };

        // The gate stays closed until the replay has reached every entry with something to compare.
        // Fail if the log is known to end before the last such entry.
        let last_expected_mark = self.records.expected.keys().last().copied();
        if let Some(last) = last_expected_mark.max(rebuild_compared_at) {
            return self.records.check_reachable(last);
        }

        // Everything has matched. Open the gate, unless other nodes must still report their marks,
        // or a new binary has not yet replayed the log that it found at its start.
        if has_enough_evidence && lock(&self.records.proof.inquiry).has_replayed(applied) {
            self.record(/* needs_whole */ false);
            self.records.proof.is_open.store(true, SeqCst);
        }
        Ok(())
    }

    /// Removes the expected marks up to the entry `applied`, and fails if one contradicts the
    /// current state.
    fn compare(&mut self, applied: u64) -> Result<(), String> {
        while let Some(marks) =
            self.records.expected.first_entry().filter(|entry| *entry.key() <= applied)
        {
            for (expected, hash_source) in marks.remove() {
                // A mark from before the last applied command describes an earlier state, and
                // cannot be compared. A snapshot has skipped that state, or the mark came too late.
                if expected.index < self.records.at {
                    continue;
                }

                // Hashing the whole state is slow, so a time budget normally limits it. Ignore the
                // budget for the last mark with such a hash, so that at least this one is compared.
                let mut later_marks = self.records.expected.values().flatten();
                let is_last_whole_hash =
                    expected.whole.is_some() && !later_marks.any(|(mark, _)| mark.whole.is_some());
                let actual = self.mark(is_last_whole_hash);
                if actual.contradicts(&expected) {
                    return Err(self.records.difference_from(hash_source).to_string());
                }
                if actual.whole.is_some() && expected.whole.is_some() {
                    self.records.same_until = self.records.at;
                }
            }
        }
        Ok(())
    }

    /// Writes the mark of a verified state to the journal, and updates the file that describes this
    /// binary and its types. `needs_whole` forces a hash of the whole state.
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

        // Publish the mark. During a rolling upgrade, a leader holds its reply back until other
        // nodes report the same mark.
        records.proof.rollout.applied(mark);

        // Describe this binary just before the gate opens, and again whenever its types change.
        if !records.proof.is_open() || records.are_types_outdated() {
            records.write_program();
        }

        // A salvage, which creates a new cluster from one data directory, may lose entries. The
        // application may already have seen their numbers in `Context::index`, so that index must
        // jump past them ("renumbering"). Once it has, remove the file that asks for the jump.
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
                // Only a node that has started a new binary asks this, so binaries may now differ.
                proof.rollout.expect_a_new_program(id);
                marker.state_report(&*self.inner, *at)
            }
            Question::Hash(index) => {
                // Prefer the journal's mark. Without one, only the current state's mark is known.
                let recorded = journal.as_ref().and_then(|journal| journal.read(index));
                let current = || (index == *at).then(|| marker.at_hand(&*self.inner, *at));
                recorded.or_else(current).into_iter().collect()
            }
        };

        let includes_types = matches!(question, Question::State(_));
        StateReport {
            version: M::VERSION,
            in_force: controls.effective_version(),
            // While the gate is closed, the gate answers such questions itself.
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
fn run_export_step<T>(
    proof: &Proof,
    step: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    let result = match catch_unwind(AssertUnwindSafe(step)) {
        Ok(result) => result,
        Err(panic) => Err(format!("the export has panicked: {}", panic_text(&*panic))),
    };
    result.map_err(|reason| proof.note_failed_snapshot(&reason))
}

impl<M: AnyMachine> OpenMachine for Checked<M> {
    fn checkpoint(&self) -> Checkpoint {
        self.inner.checkpoint()
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        // During the replay, verify the state before this entry changes it. The changed state is
        // no longer the one that was stored, so it cannot answer stale queries until it is
        // verified.
        if !self.is_open() {
            self.advance(index.previous().0)?;
            lock(&self.records.proof.inquiry).is_state_as_stored = false;
            self.records.last_entry = Some(entry.clone());
        }

        let Records { controls, commands, expected, .. } = &mut self.records;
        // If marks are still expected, this entry was applied successfully before. The message of a
        // panic then advises going back to that binary instead of skipping the command.
        controls.skips.set_applied_before(!expected.is_empty());
        // Collect example values that are needed to describe the type of the commands.
        commands.look_at_entry(entry);

        // Apply the entry. `applying` lets the warning about a stall name the entry.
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

        self.advance(index.0)?;
        Ok(outcome)
    }

    fn check_state(&mut self, applied: Index) -> Result<(), String> {
        // Stop the node if its state differs from that of an elder, which is a node that still runs
        // the previous binary, or if the audit has found its data to be wrong.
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

        // Continue to verify the replay, or bring the journal and the binary's description up to
        // date. Neither is possible in the middle of importing a snapshot.
        let has_whole_hash = !self.records.proof.is_incomplete.load(SeqCst);
        let is_up_to_date = self.is_open() && has_whole_hash && !self.records.are_types_outdated();
        if self.records.is_importing || is_up_to_date {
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

    /// Records a last mark with a whole hash, so that the next start can verify the entire state.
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

        // A commit completes the import of a snapshot, so the check continues from its index.
        if self.records.is_importing {
            self.records.is_importing = false;
            self.reset_to(checkpoint.index)?;
        }
        Ok(())
    }

    fn export(&self) -> Result<ExportedChunks, String> {
        let proof = self.records.proof.clone();
        let mut chunks = run_export_step(&proof, || self.inner.export())?;
        let next = move || {
            let chunk = run_export_step(&proof, || chunks.next().transpose()).transpose();
            if chunk.is_none() {
                // The export has reached its end.
                proof.is_export_failing.store(false, SeqCst);
            }
            chunk
        };
        Ok(Box::new(std::iter::from_fn(next)))
    }

    fn compared_export(&self) -> Result<ExportedChunks, String> {
        self.inner.compared_export()
    }

    /// Empties the state for the import of a snapshot, which ends with the next `commit`.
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
