//! Before a node serves clients, it verifies that replaying its log reproduces the acknowledged
//! results. [`Records`] holds the data for that check on the state machine's thread. It is loaded
//! from the data directory, and extended with the *evidence* that other nodes report. It contains:
//!
//! - The *marks*, which are the hashes of the state after an entry. The replay must reproduce them.
//!   A node keeps its own marks in a file, the *journal*.
//! - The description of the last *program* that served here. A program is a binary together with
//!   its type of state machine, and is identified by a hash, its *fingerprint*.
//! - The *shapes* of the types with which the cluster's data was written. A shape describes how a
//!   type is serialized, and is discovered by *tracing* the type's `Deserialize`. Some types can be
//!   traced only with a real value, called an *example*.
//!
//! The state machine has numbered versions, and the cluster's *active* version (`in_force`) may be
//! older than this binary's. A SQLite database also has an *edition*, which is the set of rules by
//! which it applies entries. The [parent module](super) describes the whole check.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use jangada_machine::AnyMachine;
use jangada_machine::internal::{Collector, Controls, Shapes, describe_entry};
use jangada_net::internal::lock;
use jangada_raft::{Index, ServerId};
use jangada_storage::internal::DataPath;

use super::difference::{Difference, HashSource};
use super::inquiry::Evidence;
use super::journal::{Journal, Mark};
use super::program::{Program, Types, fingerprint};
use super::state_report::{Editions, StateReport};
use super::whole_hash::Marker;
use super::{Proof, skip_file};

/// The data of the replay check that belongs to the state machine's thread. It is kept apart from
/// the state machine, so that it survives when a snapshot replaces the state.
pub(super) struct Records<M> {
    /// The settings and counters that the state machine shares with its server.
    pub(super) controls: Arc<Controls>,
    /// The part of the replay check that is shared with the server's thread.
    pub(super) proof: Arc<Proof>,
    /// The file of this node's marks. It is `None` if the disk was full at the start, or a write
    /// has failed.
    pub(super) journal: Option<Journal>,
    /// The program that last served here, according to the data directory.
    pub(super) program: Option<Program>,
    /// The types with which the cluster's data was written. They may come from another node, and
    /// so be newer than the types in `program`.
    pub(super) types: Option<Types>,
    /// The hashes of this binary's migrations. They are cached because every report to another node
    /// contains them.
    pub(super) migrations: Vec<u64>,
    /// Collects examples from the applied commands, if the command type cannot be traced without
    /// them.
    pub(super) commands: Collector,
    /// The marks that the replay has yet to reproduce, by log index, each with its origin.
    pub(super) expected: BTreeMap<u64, Vec<(Mark, HashSource)>>,
    /// The index of the last applied command, or the index at which the state was opened or
    /// restored.
    pub(super) at: u64,
    /// The last entry that was applied, for the error message about a mismatch. It is updated only
    /// while the replay is being verified.
    pub(super) last_entry: Option<Bytes>,
    /// The last entry after which the hash of the whole state matched its mark. The cause of a
    /// later mismatch must lie after this entry.
    pub(super) same_until: u64,
    /// Whether a snapshot is being imported, so that the state is incomplete.
    pub(super) is_importing: bool,
    /// Whether the state is wrong, so that it must be neither committed nor recorded.
    pub(super) is_diverged: bool,
    /// Whether `Context::index` must still jump ahead after a salvage. A salvage creates a new
    /// cluster from one data directory, and may lose entries. The application must not see the
    /// indexes of those entries a second time.
    pub(super) is_salvaged: bool,
    /// Computes the marks of the current state.
    pub(super) marker: Marker,
    pub(super) machine: PhantomData<fn() -> M>,
}

impl<M: AnyMachine> Records<M> {
    /// Reads the data directory, and refuses a program whose types cannot read the data.
    pub(super) fn load(controls: &Arc<Controls>, proof: &Arc<Proof>) -> Result<Self, String> {
        let folder = proof.folder();

        // Read the commands that the operator has told the node to skip.
        let skip_path = proof.data.join(skip_file::FILE);
        controls.skips.add(&skip_file::read(&*proof.environment.files, &skip_path)?);
        controls.skips.set_file(skip_path);

        check_own_types::<M>()?;

        // Compare the program with the one that last served here, before anything is written.
        let program = Program::read(&folder)?;
        let fingerprint = fingerprint::<M>(&proof.environment);
        let is_same_program = fingerprint.is_some()
            && program.as_ref().is_some_and(|it| it.fingerprint == fingerprint);
        let types = program.as_ref().map(|it| it.types.clone());
        let source = format!("in {}", proof.data.display());
        if let Some(types) = &types {
            types.check::<M>(&source).map_err(|why| format!("{why}. Nothing was changed"))?;
        }
        // Commands that were skipped once stay skipped, even if the operator's file is gone.
        if let Some(program) = &program {
            controls.skips.add(&program.skips);
        }

        let (journal, marks) = open_journal(&folder, controls)?;

        // Until the replay is verified, other nodes get this report about the data directory. It
        // has the last mark with a hash of the whole state, and the very last mark.
        let last_whole = marks.values().rfind(|mark| mark.whole.is_some());
        let migrations = M::migration_hashes();
        let own_report = StateReport {
            version: M::VERSION,
            in_force: types.as_ref().map_or(1, |it| it.in_force),
            is_proven: false,
            fingerprint: fingerprint.clone(),
            predecessor: None,
            migrations: migrations.clone(),
            editions: Editions { supported: M::EDITION, active: None },
            marks: last_whole.into_iter().chain(marks.values().last()).copied().collect(),
            types: types.clone(),
            skips: controls.skips.all(),
            scan: None,
        };

        // Tell the server's thread which program this is. `rollout` tracks the programs of the
        // other voters, and `inquiry` collects their evidence.
        Self::announce_program(controls, proof, program.as_ref(), fingerprint);
        if !is_same_program {
            proof.rollout.begin();
        }
        lock(&proof.inquiry).begin(own_report, is_same_program);

        let mut records = Self {
            controls: controls.clone(),
            proof: proof.clone(),
            journal,
            program,
            types: None,
            migrations,
            commands: controls.examples.in_commands::<M>(),
            expected: BTreeMap::new(),
            at: 0,
            last_entry: None,
            same_until: 0,
            is_importing: false,
            is_diverged: false,
            is_salvaged: controls.is_renumbering(),
            marker: Marker::new(),
            machine: PhantomData,
        };

        // The replay must reproduce every mark in the journal.
        let version = types.as_ref().map_or(1, |types| types.version);
        records.expect(marks.into_values(), HashSource { node: None, version, is_same_program });
        if let Some(types) = types {
            records.adopt(types, is_same_program);
        }
        Ok(records)
    }

    /// Tells `proof.rollout` what it needs to classify the programs of the other voters:
    ///
    /// - this program's `fingerprint`;
    /// - the fingerprint of its predecessor, which is the program that it has replaced;
    /// - the newest edition that the first program to serve here supported.
    ///
    /// `program` is the one that last served here, if any.
    fn announce_program(
        controls: &Controls,
        proof: &Proof,
        program: Option<&Program>,
        fingerprint: Option<String>,
    ) {
        let predecessor = program.and_then(|it| it.predecessor_of(fingerprint.as_ref()));
        proof.rollout.fingerprints.get_or_init(|| (fingerprint, predecessor));

        let first_edition = match program {
            Some(program) => program.first_edition.unwrap_or(1),
            None => M::EDITION,
        };
        proof.rollout.first_edition.get_or_init(|| first_edition);
        // Until the other voters have responded, assume that they still run the first program that
        // served here, and support only its edition.
        controls.set_editions_of_voters([first_edition].into_iter());
    }

    /// Takes the new evidence from other nodes. Returns whether the evidence is complete.
    pub(super) fn take_evidence(&mut self) -> Result<bool, String> {
        let (evidence, has_enough) = lock(&self.proof.inquiry).take();
        for (from, evidence) in evidence {
            match evidence {
                Evidence::Hash(mark) => {
                    // Only a node of release 0.1.0 sends a bare hash. It counts as version 1.
                    let source =
                        HashSource { node: Some(from), version: 1, is_same_program: false };
                    self.expect([mark], source);
                }
                Evidence::StateReport(report) => self.take_report(from, *report)?,
            }
        }

        // With all evidence at hand, the commands beyond the end of the journal may be applied.
        if has_enough {
            lock(&self.proof.inquiry).release();
        }
        Ok(has_enough)
    }

    /// Checks the types in another node's report, and adopts its skipped commands and its marks.
    fn take_report(&mut self, from: ServerId, report: StateReport) -> Result<(), String> {
        let is_same_program =
            report.is_proven && report.fingerprint == fingerprint::<M>(&self.proof.environment);
        let version = report.types.as_ref().map_or(1, |types| types.version);
        if let Some(types) = report.types {
            types.check::<M>(&format!("that {from} has"))?;
            self.adopt(types, is_same_program);
        }
        self.controls.skips.add(&report.skips);
        self.expect(report.marks, HashSource { node: Some(from), version, is_same_program });
        Ok(())
    }

    /// Adds marks that the replay must reproduce.
    fn expect(&mut self, marks: impl IntoIterator<Item = Mark>, hash_source: HashSource) {
        for mark in marks {
            self.expected.entry(mark.index).or_default().push((mark, hash_source));
        }
    }

    /// Merges in the `types` from the data directory or from another node. The caller has checked
    /// that this program can read them. `is_same_program` says whether this program wrote them.
    fn adopt(&mut self, types: Types, is_same_program: bool) {
        let types = if is_same_program { types } else { types.for_a_successor() };

        // Take over the examples, and renew the collector, so that it accounts for them.
        for example in &types.shapes.examples {
            _ = self.controls.examples.add(example);
        }
        self.commands = self.controls.examples.in_commands::<M>();

        // Keep the types with the highest active version.
        //
        // The types also name a *fallback*: the program to which the cluster may be rolled back.
        // `controls.succeed` makes a leader refuse the commands that the fallback could not read.
        // If the active versions are equal, prefer the types with the earliest fallback, because
        // that program knows the fewest commands.
        let rank = |types: &Types| (types.in_force, Reverse(types.fallback.version));
        if self.types.as_ref().is_none_or(|known| rank(&types) > rank(known)) {
            self.controls.succeed(types.fallback.version, &types.fallback.command);
            self.types = Some(types);
        }
    }

    /// Fails if the log ends before the entry `last`, so that the replay can never reach it.
    pub(super) fn check_reachable(&self, last: u64) -> Result<(), String> {
        match lock(&self.proof.inquiry).end_of_log {
            Some(end) if end.0 < last => Err(format!(
                "entry {last} was acknowledged, but the log ends at entry {end}: it was replaced \
                 by an older copy, or the cluster was bootstrapped again. If that is intended, \
                 remove {} on every node",
                self.proof.folder().path().display()
            )),
            _ => Ok(()),
        }
    }

    /// Returns whether the active version, the examples or the skipped commands have changed
    /// since the types were recorded.
    pub(super) fn are_types_outdated(&self) -> bool {
        let current = (self.controls.version(), self.controls.examples.count());
        let recorded = self.types.as_ref().map(|it| (it.in_force, it.shapes.examples.len()));
        if recorded != Some(current) {
            return true;
        }
        self.program.as_ref().is_some_and(|it| it.skips.len() != self.controls.skips.count())
    }

    /// Writes the description of this program to the data directory, if it has changed.
    pub(super) fn write_program(&mut self) {
        let Self { controls, proof, .. } = self;
        let mut types = Types::of::<M>(
            controls.version(),
            controls.examples.all(),
            self.types.as_ref().map(|it| it.fallback.clone()),
        );

        // Without `CHECKS_TYPES`, this program cannot trace its types. Keep the known shapes, so
        // that a later program can still be checked against them, and update only the examples.
        let known_types = self.types.take();
        if let Some(known) = known_types
            && !M::CHECKS_TYPES
            && known.in_force == types.in_force
        {
            let examples = std::mem::replace(&mut types.shapes, known.shapes).examples;
            types.shapes.examples = examples;
        }

        let (fingerprint, predecessor) =
            proof.rollout.fingerprints.get().cloned().unwrap_or_default();
        // The file omits edition 1, which is the default.
        let first_edition = proof.rollout.first_edition.get().copied().filter(|it| *it > 1);
        // `proven_up_to` is the last entry that the program had verified when it first served, so
        // it does not change afterwards.
        let proven_up_to = match &self.program {
            Some(recorded) if recorded.fingerprint == fingerprint => recorded.proven_up_to,
            _ => self.at,
        };
        let program = Program {
            fingerprint,
            predecessor,
            proven_up_to,
            skips: controls.skips.all(),
            types: types.clone(),
            first_edition,
        };

        if self.program.as_ref() != Some(&program)
            && let Err(error) = program.write(&proof.folder())
        {
            // No finding: the next start only verifies more.
            log::warn!("cannot write to {}: {error}", proof.folder().path().display());
        }
        self.program = Some(program);
        self.types = Some(types);
    }

    /// Describes a mismatch between the current state and a mark from `hash_source`.
    pub(super) fn difference_from(&self, hash_source: HashSource) -> Difference {
        Difference {
            machine: M::NAME,
            hash_source,
            index: self.at,
            commands: self.last_entry.as_ref().map(|entry| describe_entry::<M>(entry)),
            first: self.same_until + 1,
            has_skips: !self.controls.skips.all().is_empty(),
            folder: self.proof.folder().path().to_owned(),
        }
    }
}

/// Runs the checks of the program's types that need no stored data.
fn check_own_types<M: AnyMachine>() -> Result<(), String> {
    if !M::CHECKS_TYPES {
        // No finding: the program has chosen to run without this check.
        log::warn!(
            "incompatible changes to the types of `{}` will not be detected: set its \
                 `CHECKS_TYPES` to true (the default is false in a binary built with `panic = \
                 \"abort\"`)",
            M::NAME
        );
    }

    // `Since` and `Before` add or remove a field at a given version. If the shapes still change
    // after `M::VERSION`, some field names a version that this binary does not have.
    if Shapes::of::<M>(M::VERSION) != Shapes::of::<M>(u32::MAX) {
        return Err(format!(
            "a `Since` or a `Before` in the state of `{}` names a version above the state \
                 machine's `VERSION`, which is {}: increase `VERSION`, or correct the version of \
                 the field",
            M::NAME,
            M::VERSION
        ));
    }
    Ok(())
}

/// Opens the journal, and returns it with its marks, except those of entries that a salvage has
/// lost. If the disk is full, this returns no journal instead of failing, because the node must
/// still start.
fn open_journal(
    folder: &DataPath,
    controls: &Controls,
) -> Result<(Option<Journal>, BTreeMap<u64, Mark>), String> {
    let prepared = folder.ensure_dir().and_then(|()| Journal::finish_salvage(folder));
    if let Ok(Some(last_salvaged)) = prepared {
        controls.renumber_after(Index(last_salvaged));
    }

    match prepared.and_then(|_| Journal::open(folder)) {
        Ok((journal, marks)) => Ok((Some(journal), marks)),
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => Ok(Default::default()),
        Err(error) => Err(format!("cannot use {}: {error}", folder.path().display())),
    }
}
