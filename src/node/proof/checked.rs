//! Wraps a node's machine on its thread: compares its hashes with the journal and with the evidence of
//! other nodes, opens the gate, and from then on writes the journal.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::marker::PhantomData;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use jangada_actors::{Checkpoint, ExportedChunks, Gate, MachineOpener, OpenMachine};
use jangada_machine::{AnyMachine, Controls, Recipe, Shapes, describe_entry};
use jangada_net::lock;
use jangada_raft::{Index, ServerId};
use tokio::time::Instant;
use uuid::Uuid;

use super::inquiry::Evidence;
use super::journal::{Journal, Mark};
use super::program::{Program, Types, fingerprint};
use super::testimony::{Question, Testimony};
use super::{Proof, skip_file};

/// Hashing the whole state takes at most one of this many parts of the time, over this period.
const HASH_SHARE: (u32, Duration) = (50, Duration::from_secs(1));

/// How to change a rule.
pub(crate) const NEW_RULE: &str = "To change a rule, raise the machine's `VERSION`, and follow the new rule \
                                   only where `Context::version` says so";

pub(super) struct Opener<M> {
    inner: Arc<dyn MachineOpener>,
    controls: Arc<Controls>,
    proof: Arc<Proof>,
    machine: PhantomData<fn() -> M>,
}

struct Checked<M> {
    inner: Box<dyn OpenMachine>,
    records: Records<M>,
}

/// All that outlasts a state which is replaced.
struct Records<M> {
    controls: Arc<Controls>,
    proof: Arc<Proof>,
    journal: Option<Journal>,
    /// What the directory says, and the types that the cluster is known to have, which may be newer.
    program: Option<Program>,
    types: Option<Types>,
    /// The marks that the state has not reached yet, and the nodes that they are from, unless that is
    /// this one.
    expected: BTreeMap<u64, Vec<(Mark, Option<ServerId>)>>,
    /// The last command that was applied, or the entry at which the state was opened or restored.
    at: u64,
    /// That command, while the gate is closed.
    last_entry: Option<Bytes>,
    /// The last entry after which the whole state was as expected.
    same_until: u64,
    is_importing: bool,
    next_whole_hash: Instant,
    machine: PhantomData<fn() -> M>,
}

impl<M: AnyMachine> Opener<M> {
    pub(super) fn new(recipe: Recipe<M>, proof: Arc<Proof>) -> Self {
        let controls = recipe.controls.clone();
        Self { inner: M::opener(recipe), controls, proof, machine: PhantomData }
    }

    /// Reads the directory, and refuses a program whose types do not fit.
    fn load(&self) -> Result<Records<M>, String> {
        let Self { controls, proof, .. } = self;
        let (folder, skip_file) = (proof.folder(), proof.data.join(skip_file::FILE));
        skip_file::read(&skip_file)?.into_iter().for_each(|skip| _ = controls.skips.add(skip));
        controls.skips.set_file(skip_file);
        if Shapes::of::<M>(M::VERSION) != Shapes::of::<M>(u32::MAX) {
            return Err(format!(
                "a `Since` or a `Before` in the state of `{}` names a version above the machine's \
                 `VERSION`, which is {}: raise that, or the field is never stored",
                M::NAME,
                M::VERSION
            ));
        }
        let program = Program::read(&folder)?;
        let types = program.as_ref().map(|it| it.types.clone());
        if let Some(types) = &types {
            let checked = types.check::<M>(&format!("in {}", proof.data.display()));
            checked.map_err(|why| format!("{why}. Nothing was changed"))?;
            controls.succeed(types.version, &types.shapes);
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        let (journal, marks) = match created.and_then(|()| Journal::open(&folder)) {
            Ok((journal, marks)) => (Some(journal), marks),
            // A node must start on a full disk.
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Default::default(),
            Err(error) => return Err(format!("cannot use {}: {error}", folder.display())),
        };
        let last_whole = marks.values().rfind(|mark| mark.whole.is_some());
        let own = Testimony {
            version: M::VERSION,
            in_force: types.as_ref().map_or(1, |it| it.in_force),
            is_proven: false,
            fingerprint: fingerprint::<M>(),
            marks: last_whole.into_iter().chain(marks.values().last()).copied().collect(),
            types: types.clone(),
            skips: controls.skips.all(),
        };
        let is_same = |it: &Program| it.fingerprint.is_some() && it.fingerprint == own.fingerprint;
        let is_same_program = program.as_ref().is_some_and(is_same);
        let earlier = program.iter().flat_map(|it| [&it.fingerprint, &it.predecessor]);
        let predecessor =
            earlier.flatten().find(|it| Some(*it) != own.fingerprint.as_ref()).cloned();
        proof.rollout.fingerprints.get_or_init(|| (own.fingerprint.clone(), predecessor));
        lock(&proof.inquiry).begin(own, is_same_program);
        Ok(Records {
            controls: controls.clone(),
            proof: proof.clone(),
            journal,
            program,
            types,
            expected: marks.into_iter().map(|(index, mark)| (index, vec![(mark, None)])).collect(),
            at: 0,
            last_entry: None,
            same_until: 0,
            is_importing: false,
            next_whole_hash: Instant::now(),
            machine: PhantomData,
        })
    }
}

impl<M: AnyMachine> MachineOpener for Opener<M> {
    fn open(&self, directory: &Path, cluster: Uuid) -> Result<Box<dyn OpenMachine>, String> {
        let records = self.load();
        self.proof.loaded.send_replace(Some(records.as_ref().map(drop).map_err(String::clone)));
        let mut checked =
            Checked { records: records?, inner: self.inner.open(directory, cluster)? };
        checked.restored(checked.inner.checkpoint().index)?;
        Ok(Box::new(checked))
    }

    fn temporary_directory(&self) -> Result<Box<dyn AsRef<Path>>, String> {
        self.inner.temporary_directory()
    }

    fn gate(&self) -> Option<Arc<dyn Gate>> {
        Some(self.proof.clone())
    }
}

impl<M: AnyMachine> Checked<M> {
    fn is_open(&self) -> bool {
        self.records.proof.is_open()
    }

    fn restored(&mut self, index: Index) -> Result<(), String> {
        let records = &mut self.records;
        (records.at, records.same_until, records.last_entry) = (index.0, index.0, None);
        self.advance(index.0)
    }

    /// Returns the mark of the state. It has the hash of the whole if that `is_needed`, or there is time.
    fn mark(&mut self, is_needed: bool) -> Mark {
        let (began, next) = (Instant::now(), &mut self.records.next_whole_hash);
        let whole = (is_needed || began >= *next).then(|| {
            let (whole, (parts, period)) = (self.inner.whole_hash(), HASH_SHARE);
            *next = began.checked_sub(period).unwrap_or(began).max(*next) + began.elapsed() * parts;
            whole
        });
        self.records.proof.is_incomplete.store(whole.is_none(), SeqCst);
        Mark { index: self.records.at, running: self.inner.state_hash(), whole: whole.flatten() }
    }

    /// Does what follows when the state is that after this entry.
    fn advance(&mut self, applied: u64) -> Result<(), String> {
        if self.is_open() {
            self.record(false);
            return Ok(());
        }
        let has_enough = self.records.take_evidence()?;
        self.compare(applied)?;
        if let Some((last, _)) = self.records.expected.last_key_value() {
            return self.records.check_reachable(*last);
        }
        if has_enough && lock(&self.records.proof.inquiry).has_replayed(applied) {
            self.record(false);
            self.records.proof.is_open.store(true, SeqCst);
        }
        Ok(())
    }

    /// Compares the state with the marks that it has reached. Those before its last command were passed
    /// by a snapshot, or have come too late.
    fn compare(&mut self, applied: u64) -> Result<(), String> {
        while let Some(next) = self.records.expected.first_entry().filter(|it| *it.key() <= applied)
        {
            for (expected, from) in next.remove() {
                if expected.index < self.records.at {
                    continue;
                }
                let mut later = self.records.expected.values().flatten();
                let is_last = expected.whole.is_some() && !later.any(|(it, _)| it.whole.is_some());
                let own = self.mark(is_last);
                if own.contradicts(&expected) {
                    return Err(self.records.explain_difference(from));
                }
                if own.whole.and(expected.whole).is_some() {
                    self.records.same_until = self.records.at;
                }
            }
        }
        Ok(())
    }

    /// Brings the directory up to date with a proven state.
    fn record(&mut self, needs_whole: bool) {
        let mark = self.mark(needs_whole);
        let records = &mut self.records;
        if let Some(journal) = records.journal.as_ref().filter(|_| mark.index > 0) {
            records.proof.is_unsynced.store(true, SeqCst);
            if let Err(error) = journal.write(mark) {
                records.journal = None;
                log::warn!(
                    "cannot write to {}: {error}; until a restart, only the other nodes can prove what \
                     this one applies",
                    records.proof.folder().display()
                );
            }
        }
        records.proof.rollout.applied(mark);
        let in_force = records.controls.version();
        if !records.proof.is_open()
            || records.types.as_ref().is_none_or(|it| it.in_force != in_force)
        {
            records.write_program(in_force);
        }
    }

    fn testify(&self, question: Question) -> Testimony {
        let Records { controls, proof, journal, program, types, at, .. } = &self.records;
        let now = |whole| Mark { index: *at, running: self.inner.state_hash(), whole };
        let mark = match question {
            Question::Version => None,
            Question::State(id) => {
                proof.rollout.expect_a_new_program(id);
                Some(now(self.inner.whole_hash()))
            }
            Question::Hash(index) => {
                let noted = journal.as_ref().and_then(|journal| journal.read(index));
                noted.or_else(|| (index == *at).then(|| now(None)))
            }
        };
        Testimony {
            version: M::VERSION,
            in_force: controls.version(),
            is_proven: true,
            fingerprint: program.as_ref().and_then(|it| it.fingerprint.clone()),
            marks: mark.into_iter().collect(),
            types: types.as_ref().filter(|_| matches!(question, Question::State(_))).cloned(),
            skips: controls.skips.all(),
        }
    }
}

impl<M: AnyMachine> Records<M> {
    /// Takes what other nodes have said. Returns whether that is all.
    fn take_evidence(&mut self) -> Result<bool, String> {
        let (evidence, has_enough) = lock(&self.proof.inquiry).take();
        for (from, evidence) in evidence {
            let marks = match evidence {
                Evidence::Hash(mark) => vec![mark],
                Evidence::Testimony(testimony) => self.take_testimony(from, *testimony)?,
            };
            for mark in marks {
                self.expected.entry(mark.index).or_default().push((mark, Some(from)));
            }
        }
        if has_enough {
            lock(&self.proof.inquiry).release();
        }
        Ok(has_enough)
    }

    fn take_testimony(
        &mut self,
        from: ServerId,
        testimony: Testimony,
    ) -> Result<Vec<Mark>, String> {
        let Testimony { marks, types, mut skips, .. } = testimony;
        if let Some(types) = types {
            types.check::<M>(&format!("that {from} has"))?;
            // The earliest program at the latest version in force has the fewest commands.
            let rank = |it: &Types| (it.in_force, std::cmp::Reverse(it.version));
            if self.types.as_ref().is_none_or(|own| rank(&types) > rank(own)) {
                self.controls.succeed(types.version, &types.shapes);
                self.types = Some(types);
            }
        }
        skips.retain(|skip| self.controls.skips.add(*skip));
        if !skips.is_empty() {
            let file = self.proof.data.join(skip_file::FILE);
            let added = skip_file::add(&file, &skips);
            added.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        }
        Ok(marks)
    }

    /// Fails if the state can never get to this entry.
    fn check_reachable(&self, last: u64) -> Result<(), String> {
        match lock(&self.proof.inquiry).end_of_log {
            Some(end) if end.0 < last => Err(format!(
                "entry {last} was acknowledged, but the log ends at entry {end}: it was replaced by an \
                 older copy, or the cluster was founded again. If that is intended, remove {} on every node",
                self.proof.folder().display()
            )),
            _ => Ok(()),
        }
    }

    fn write_program(&mut self, in_force: u32) {
        let earlier = self.types.take().filter(|it| it.are_earlier::<M>(in_force));
        let types = earlier.unwrap_or_else(|| Types::of::<M>(in_force));
        let predecessor = self.proof.rollout.fingerprints.get().and_then(|it| it.1.clone());
        let program =
            Program { fingerprint: fingerprint::<M>(), predecessor, types: types.clone() };
        if self.program.as_ref() != Some(&program)
            && let Err(error) = program.write(&self.proof.folder())
        {
            log::warn!("cannot write to {}: {error}", self.proof.folder().display());
        }
        (self.program, self.types) = (Some(program), Some(types));
    }

    fn explain_difference(&self, from: Option<ServerId>) -> String {
        let Self { at, same_until, .. } = self;
        let command = self.last_entry.as_ref().map(|it| format!(" ({})", describe_entry::<M>(it)));
        let (command, name) = (command.unwrap_or_default(), M::NAME);
        let witness = from.map_or("this node had".to_owned(), |id| format!("{id} had"));
        let since = match same_until + 1 {
            first if first < *at => format!(" The first entry that can have caused it is {first}."),
            _ => String::new(),
        };
        let right =
            from.map_or("the previous program".to_owned(), |id| format!("the program of {id}"));
        let skipped = match self.controls.skips.all().is_empty() {
            true => "",
            false => ", or the file `skip` leaves out a command that was acknowledged",
        };
        let otherwise = match from {
            None => format!(
                "To accept the changed past instead, stop all nodes, and remove {} on each",
                self.proof.folder().display()
            ),
            Some(_) => {
                "If this node has diverged before, start it with an empty directory".to_owned()
            }
        };
        format!(
            "this program would change the past of `{name}`: after entry {at}{command}, its state or its \
             replies are not those that {witness} acknowledged.{since} Nothing was changed or answered: \
             start {right} again. {NEW_RULE}. If the program is the same, its arguments \
             differ, or `apply` is not deterministic{skipped}. {otherwise}"
        )
    }
}

impl<M: AnyMachine> OpenMachine for Checked<M> {
    fn checkpoint(&self) -> Checkpoint {
        self.inner.checkpoint()
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        if !self.is_open() {
            self.advance(index.previous().0)?;
            lock(&self.records.proof.inquiry).is_state_as_stored = false;
            self.records.last_entry = Some(entry.clone());
        }
        let Records { controls, proof, expected, .. } = &self.records;
        controls.skips.set_applied_before(!expected.is_empty() || proof.rollout.has_elder());
        let outcome = self.inner.apply(index, entry)?;
        self.records.at = index.0;
        self.advance(index.0).map(|()| outcome)
    }

    fn tend(&mut self, applied: Index) -> Result<(), String> {
        if let Some((index, elder)) = self.records.proof.rollout.refuted.get() {
            return Err(format!(
                "after entry {index}, its state or its replies differ from those of {elder}, which runs \
                 the previous program: this one has changed a rule without a version. Start the previous program again. {NEW_RULE}"
            ));
        }
        match self.is_open() {
            _ if self.records.is_importing => Ok(()),
            true if !self.records.proof.is_incomplete.load(SeqCst) => Ok(()),
            _ => self.advance(applied.0),
        }
    }

    fn may_commit(&self) -> bool {
        self.is_open()
    }

    fn close(&mut self) {
        if self.is_open() && !self.records.is_importing {
            self.record(true);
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
            Some(question) => Ok(self.testify(question).encode()),
            None => self.inner.query(query),
        }
    }

    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String> {
        self.inner.commit(checkpoint)?;
        match std::mem::take(&mut self.records.is_importing) {
            true => self.restored(checkpoint.index),
            false => Ok(()),
        }
    }

    fn export(&self) -> Result<ExportedChunks, String> {
        self.inner.export()
    }

    fn clear(self: Box<Self>) -> Result<Box<dyn OpenMachine>, String> {
        let records = Records { is_importing: true, ..self.records };
        Ok(Box::new(Self { inner: self.inner.clear()?, records }))
    }

    fn import(&mut self, chunk: &Bytes) -> Result<(), String> {
        self.inner.import(chunk)
    }
}
