//! [`Portable`] adds exports and imports to a state machine, whether that is in memory or on disk.
//! It wraps the state machine on its thread, handles the entries and queries about backups itself,
//! and passes all others on.
//!
//! A backup consists of a state and a *description*: JSON with the name, the version and the serde
//! schemas of its state machine. An import of a backup arrives as log entries, its *steps*:
//!
//! 1. `Begin` has the description. It creates the *staging*, which is the import in progress.
//! 2. Each `Part` has some of the state. From the parts, the staging builds the *candidate*, a
//!    second state machine.
//! 3. `Seal` marks the end of the data.
//! 4. `Finish` puts the candidate's state in place, and removes the staging.
//!
//! A step may arrive again after the staging is gone, so a server must remember which imports have
//! finished. It uses the client sessions for that. Each import opens a session, and has that
//! session's ID. A successful `Finish` is recorded as the session's only request. So an import has
//! finished if its session is *used*, which means that it has had a request.
//!
//! To *commit* a machine is to save its applied state, and is unrelated to a Raft commit. A
//! machine's *setting* is what it keeps between entries besides the user's state, such as its
//! active version and its time.
//!
//! Despite their names, `OpenMachine::export` and `OpenMachine::import` at the end of this file
//! write and restore Raft snapshots. A snapshot begins with the staging, if there is one.

use std::cell::{Cell, Ref, RefCell};
use std::iter::{self, Peekable};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

use bytes::Bytes;
use jangada_engine::internal::{Checkpoint, DetachedQuery, ExportedChunks, OpenMachine, Rebuild};
use jangada_raft::Index;
use uuid::Uuid;

use super::description::Description;
use super::import::Imported;
use super::spool::Spool;
use super::staging::{Progress, Staging, clean_up};
use crate::instance::Instance;
use crate::machine::any::AnyMachine;
use crate::machine::context::Setting;
use crate::machine::factory::{MachineFactory, TemporaryFiles};
use crate::wire::backup::{Question, Step, answer, is_of_import};
use crate::wire::{self, Outcome};

/// The panic message if `Portable::machine` is `None`. Only a failed replacement of the state
/// leaves it so, and the `Portable` is not used after that.
const IS_THERE: &str = "invariant: a machine is dropped after any error";
/// The refusal of a step whose import is not the one in progress.
const SUPERSEDED: &str = "the import was abandoned, or another one has taken its place";

/// A state machine whose state can be replaced by the state of a second instance.
pub(crate) trait Replaceable: OpenMachine + Sized + 'static {
    type Machine: AnyMachine;
    const IS_ON_DISK: bool = Self::Machine::IS_ON_DISK;

    /// Opens the state machine of this cluster. A machine on disk keeps its files in `directory`.
    fn open(
        directory: &Path,
        cluster: Uuid,
        factory: MachineFactory<Self::Machine>,
    ) -> Result<Self, String>;

    /// Returns the user's state together with its bookkeeping, such as the sessions.
    fn instance(&mut self) -> &mut Instance<Self::Machine>;

    /// Returns the machine with an empty state, as [`OpenMachine::clear`] does.
    fn emptied(self) -> Result<Self, String>;

    /// Sets whether commits are *provisional* from here on. A machine with a provisional commit
    /// discards its state when it is opened again, as after a restart.
    fn set_provisional(&mut self, _is_provisional: bool) -> Result<(), String> {
        Ok(())
    }

    /// Returns this machine with the state of `other`, and everything else unchanged. `other` must
    /// have no uncommitted changes.
    fn with_state_of(self, other: Self) -> Result<Self, String>;
}

/// Where a server keeps its machine.
pub(super) struct Home {
    pub(super) directory: PathBuf,
    pub(super) cluster: Uuid,
    pub(super) temporary_files: TemporaryFiles,
}

impl Home {
    /// Returns the directory of an import's candidate.
    pub(super) fn of_candidate(&self) -> PathBuf {
        self.directory.join("import")
    }
}

/// A state machine that can export and import backups. The fields that use the wrapped machine or
/// its directory are declared before `machine`, so that they are dropped first.
pub(crate) struct Portable<R> {
    /// The remaining chunks of the backup that is being exported.
    backup: RefCell<Option<Peekable<ExportedChunks>>>,
    /// The import in progress.
    staging: Option<Staging<R>>,
    /// The wrapped machine. It is in a cell because an export, which is a query, must commit it. It
    /// is absent only while its state is exchanged.
    machine: RefCell<Option<R>>,
    home: Home,
    /// The index of the last applied entry, or `None` if the machine has committed that entry.
    uncommitted: Cell<Option<Index>>,
    /// The Raft snapshots that are still being read from the files of a machine on disk.
    snapshots: RefCell<Vec<Weak<RefCell<ExportedChunks>>>>,
    /// How many of the next bytes of the Raft snapshot that is being restored belong to the
    /// staging. It is `None` if no snapshot is being restored.
    restoring: Option<u64>,
}

impl<R: Replaceable> Portable<R> {
    pub(crate) fn open(
        directory: &Path,
        cluster: Uuid,
        factory: MachineFactory<R::Machine>,
    ) -> Result<Box<dyn OpenMachine>, String> {
        let temporary_files = factory.temporary_files.clone();
        let machine = R::open(directory, cluster, factory)?;
        let home = Home { directory: directory.to_owned(), cluster, temporary_files };
        clean_up::<R>(&home);
        Ok(Self::wrap(machine, home))
    }

    fn wrap(machine: R, home: Home) -> Box<Self> {
        // A new machine on disk may need a first commit before it can export.
        let is_new = machine.checkpoint().index == Index(0);
        Box::new(Self {
            backup: RefCell::new(None),
            staging: None,
            machine: RefCell::new(Some(machine)),
            home,
            uncommitted: Cell::new(is_new.then_some(Index(0))),
            snapshots: RefCell::default(),
            restoring: None,
        })
    }

    #[inline]
    fn machine(&self) -> Ref<'_, R> {
        Ref::map(self.machine.borrow(), |machine| machine.as_ref().expect(IS_THERE))
    }

    #[inline]
    fn machine_mut(&mut self) -> &mut R {
        self.machine.get_mut().as_mut().expect(IS_THERE)
    }

    fn with_machine<T>(&self, work: impl FnOnce(&mut R) -> T) -> T {
        work(self.machine.borrow_mut().as_mut().expect(IS_THERE))
    }

    /// Runs an operation that processes the whole state, and so may take long. The machine does not
    /// count as stalled meanwhile, which would make a leader transfer its leadership.
    fn without_stall_check<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let controls = self.machine_mut().instance().factory.controls.clone();
        controls.pause_for(|| work(self))
    }

    /// Commits the machine, but only provisionally during an import.
    ///
    /// The staging does not survive a restart. After an ordinary commit, a machine on disk would
    /// resume behind the import's first entries, and never see them again. After a provisional
    /// commit, it is built again from the snapshot and the log, which contain the import.
    fn save(&self, checkpoint: Checkpoint) -> Result<(), String> {
        self.uncommitted.set(None);
        self.with_machine(|machine| {
            machine.set_provisional(self.staging.is_some())?;
            machine.commit(checkpoint)
        })
    }

    /// Refuses an import into a machine that has applied a command or imported a backup before,
    /// unless `replace` is set.
    fn check_unused(&self, replace: bool) -> Result<(), String> {
        if replace || self.with_machine(|machine| machine.instance().sessions.are_unused()) {
            return Ok(());
        }
        Err(format!(
            "`{}` has been given commands or a backup before. To replace its state, use `jangada \
             restore --replace` or `Node::import_replacing`",
            R::Machine::NAME
        ))
    }

    /// Applies an entry of an import, and returns its outcome.
    #[cold]
    fn apply_import_entry(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        let (id, step) = match Step::parse(entry) {
            Some((id, Step::Finish)) => return self.finish(index, id),
            Some(step) => step,
            // The step is unknown, so the entry is from a later release. Pass it to the wrapped
            // machine, which stops at any entry that it does not understand.
            None => return self.machine_mut().apply(index, entry),
        };
        self.skip_entry(index)?;
        // `answer` encodes the step's result for the sender of the import.
        Ok(answer(&self.stage(index, id, step)))
    }

    /// Advances the wrapped machine past an entry without changing its state.
    fn skip_entry(&mut self, index: Index) -> Result<(), String> {
        self.machine_mut().apply(index, &Bytes::new()).map(drop)
    }

    /// Applies any step but `Finish`. An error is not a failure of this server: it is the reason
    /// for refusing the step, and is the same on all servers.
    fn stage(&mut self, index: Index, id: u64, step: Step) -> Result<(), String> {
        let Some(staging) = self.staging.as_mut().filter(|staging| staging.progress.id == id)
        else {
            // This import is not in progress, so its only valid step is `Begin`.
            let Step::Begin { description, replace } = step else { return Err(SUPERSEDED.into()) };
            return self.begin(index, id, description, replace);
        };

        let progress = &mut staging.progress;
        progress.last_entry = index.0;
        match step {
            Step::Part { offset, .. } if offset > progress.length => {
                return Err("a part of the import is missing".to_owned());
            }
            // The part is the next one, because it begins where the data so far ends.
            Step::Part { offset, bytes }
                if offset == progress.length && !progress.is_sealed && !bytes.is_empty() =>
            {
                progress.length += bytes.len() as u64;
                staging.feed(&bytes);
            }
            Step::Seal if !progress.is_sealed => {
                self.without_stall_check(Self::seal);
            }
            Step::Abandon => self.staging = None,
            // The step repeats an earlier one, or is an empty part that serves as a keep-alive.
            Step::Begin { .. } | Step::Part { .. } | Step::Seal | Step::Finish => {}
        }
        Ok(())
    }

    /// Returns the machine's active *edition*: the set of rules by which it applies entries.
    fn edition(&mut self) -> u32 {
        self.machine_mut().instance().setting().edition
    }

    /// Tells the staging that all parts have arrived, so that it completes its candidate.
    fn seal(&mut self) {
        let edition = self.edition();
        if let Some(staging) = &mut self.staging {
            staging.seal(edition);
        }
    }

    /// Applies an ordinary entry during an import, and abandons the import if the entry changes the
    /// machine's edition.
    ///
    /// All servers must build the same candidate. A candidate is migrated to the cluster's version
    /// under the edition that is active when it is sealed. A server that rebuilt its candidate from
    /// a later snapshot would use the new edition, whereas the others have used the old one.
    fn apply_beside_import(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        let edition = self.edition();
        let outcome = self.machine_mut().apply(index, entry)?;
        if self.edition() != edition {
            self.staging = None;
        }
        Ok(outcome)
    }

    /// Starts staging an import, in place of any earlier one. An error is the reason for refusing
    /// it.
    fn begin(
        &mut self,
        index: Index,
        id: u64,
        description: Bytes,
        replace: bool,
    ) -> Result<(), String> {
        // A delayed `Begin` must neither restart a finished import nor displace a newer one. An ID
        // is the log index at which the session was opened, so a newer import has a higher ID.
        let is_finished = self.machine_mut().instance().sessions.is_used(id) == Some(true);
        let has_newer_import =
            self.staging.as_ref().is_some_and(|staging| staging.progress.id > id);
        if is_finished || has_newer_import {
            return Err(SUPERSEDED.to_owned());
        }
        Description::check_size(&description)?;
        self.check_unused(replace)?;

        let instance = self.machine_mut().instance();
        let Setting { version, time, .. } = instance.setting();
        let factory = instance.factory.clone();
        let progress = Progress {
            id,
            description,
            replace,
            version,
            time,
            length: 0,
            is_sealed: false,
            last_entry: index.0,
        };

        // Drop the earlier import first, because both candidates would use the same directory.
        self.staging = None;
        self.staging = Some(Staging::new(progress, &self.home, &factory));
        Ok(())
    }

    /// Applies `Finish`: replaces the state, unless that is refused or has been done already.
    fn finish(&mut self, index: Index, id: u64) -> Result<Bytes, String> {
        let instance = self.machine_mut().instance();
        let active_version = instance.setting().version;
        // `None` means that the import's session has expired.
        let is_finished = instance.sessions.is_used(id);
        let sealed_staging =
            self.staging.take_if(|staging| staging.progress.id == id && staging.progress.is_sealed);

        // The decision is the staging to put in place, `None` if there is nothing to do, or a
        // refusal.
        let decision = match sealed_staging {
            // The candidate was migrated to the version that was active at `Begin`.
            Some(staging) if staging.progress.version != active_version => {
                Err("the version in force was raised during the import: repeat it".to_owned())
            }
            // Check again, because the machine may have applied a command since `Begin`.
            Some(staging) => self.check_unused(staging.progress.replace).map(|()| Some(staging)),
            // The import has not finished, but has no sealed staging either.
            None if is_finished == Some(false) => Err(SUPERSEDED.to_owned()),
            // The entry repeats an earlier `Finish`, or the session has expired.
            None => Ok(None),
        };
        let is_replaced = matches!(decision, Ok(Some(_)));
        match decision {
            Ok(Some(staging)) => self.without_stall_check(|this| this.replace(index, staging))?,
            Ok(None) => {}
            Err(refusal) => {
                self.skip_entry(index)?;
                return Ok(answer::<()>(&Err(refusal)));
            }
        }

        // Record that the import has finished: apply the entry as request number 1 of the import's
        // session, with no commands. The session remembers this entry's index, so a repeated
        // `Finish` gets the same answer. The request also makes `check_unused` fail from now on.
        let outcome = self.machine_mut().apply(index, &wire::request(id, 1, iter::empty()))?;
        let version = self.machine_mut().instance().setting().version;
        Ok(match Outcome::parse(&outcome) {
            Some(Outcome::Done { index, .. }) => answer(&Ok(Imported { index: index.0, version })),
            // The session has expired, but this very entry has replaced the state.
            _ if is_replaced => answer(&Ok(Imported { index: index.0, version })),
            // The session has expired, so it is unknown whether the import has taken effect.
            _ => outcome,
        })
    }

    /// Replaces the machine's state with that of the candidate.
    fn replace(&mut self, index: Index, mut staging: Staging<R>) -> Result<(), String> {
        // This fails if this server could not build its candidate.
        let imported = staging.setting().map_err(|why| {
            format!(
                "this node cannot finish the import of entry {index}, which every member could \
                 read: {why}. Fix the cause and restart the node, or start it with an empty data \
                 directory"
            )
        })?;
        if R::IS_ON_DISK {
            // Open exports and snapshots read from files that are about to be removed. So end the
            // export, and copy the rest of each snapshot to a temporary file.
            self.backup.take();
            for snapshot in self.snapshots.take().iter().filter_map(Weak::upgrade) {
                let rest = Spool::buffer(&self.home, &mut snapshot.borrow_mut())?;
                *snapshot.borrow_mut() = rest;
            }
        }

        // Switch to the new state. Neither the time nor the offset that `Context::index` adds to
        // log indexes may go backwards.
        let machine = staging.finish(self.machine.take().expect(IS_THERE))?;
        let instance = self.machine.get_mut().insert(machine).instance();
        let Setting { time, offset, .. } = instance.setting();
        let setting = Setting {
            time: imported.time.max(time),
            offset: imported.offset.max(offset),
            ..imported
        };
        // `resume` sets both the setting and the sessions. Pass the current sessions, to keep them.
        instance.resume(setting, instance.sessions.save_all())?;

        // Clients that watch the machine follow it command by command, and no command leads from
        // the old state to the imported one. So clear the history of commands that they read, so
        // that no watch can continue past this entry.
        instance.history.begin_after(index);

        // In a simulation, have the invariants checked on the new state.
        instance.factory.observe(&instance.state);
        Ok(())
    }

    /// Answers a query about an export or an import.
    #[cold]
    fn answer_question(&self, question: Question) -> Result<Bytes, String> {
        Ok(match question {
            Question::Examine { description, replace } => {
                let description = Description::parse(&description);
                let checked =
                    description.and_then(|parsed| parsed.check::<R::Machine>(R::IS_ON_DISK));
                answer(&checked.and_then(|()| self.check_unused(replace)))
            }
            Question::IsReady(id) => answer(&match &self.staging {
                Some(staging) if staging.progress.id == id => staging.is_ready(),
                _ => Ok(false),
            }),
            Question::Progress => {
                let progress = self.staging.as_ref().map(|staging| &staging.progress);
                answer(&Ok(progress.map(|progress| (progress.id, progress.last_entry))))
            }
            Question::BeginExport => {
                // Drop any earlier export, and commit first, so that the new one has all applied
                // entries.
                self.backup.take();
                if let Some(index) = self.uncommitted.get() {
                    self.save(Checkpoint { index, fingerprint: None })?;
                }
                answer(&self.with_machine(|machine| self.begin_export(machine)))
            }
            Question::NextChunk => answer(&match &mut *self.backup.borrow_mut() {
                Some(chunks) => chunks.next().transpose(),
                None => {
                    Err("the node's state was replaced during the backup: retry the backup"
                        .to_owned())
                }
            }),
            Question::Describe(description) => answer(&self.describe(&description)),
            // The question is whether this server makes `Context::index` jump ahead at an import.
            // Release 0.1.1 does not, and does not understand the question, so any answer means
            // yes.
            Question::Renumbers => answer(&Ok(())),
            Question::EndExport => {
                self.backup.take();
                answer(&Ok(()))
            }
        })
    }

    /// Begins an export of the state without its sessions, and returns the description.
    fn begin_export(&self, machine: &mut R) -> Result<Bytes, String> {
        // Take the sessions out for the moment, so that the export does not include them.
        let sessions = std::mem::take(&mut machine.instance().sessions);
        let chunks = machine.export();
        machine.instance().sessions = sessions;
        self.backup.replace(Some(chunks?.peekable()));

        let instance = machine.instance();
        let setting = instance.setting();
        let examples = &instance.factory.controls.examples;
        let mut description = Description::of::<R::Machine>(R::IS_ON_DISK, setting, examples);
        description.unused = instance.sessions.are_unused();
        Ok(description.to_json().into())
    }

    /// Answers [`Question::Describe`]: returns the description with its schemas derived again.
    ///
    /// Parts of a schema can be derived only from example values, which are collected while a clone
    /// of the state is encoded for the export. Until that encoding is done, the export yields empty
    /// chunks, and this function returns `None`.
    fn describe(&self, description: &[u8]) -> Result<Option<Bytes>, String> {
        let is_empty = |chunk: &Result<Bytes, String>| chunk.as_ref().is_ok_and(Bytes::is_empty);
        let empty_chunk =
            self.backup.borrow_mut().as_mut().and_then(|chunks| chunks.next_if(is_empty));
        if empty_chunk.is_some() {
            return Ok(None);
        }

        let controls = self.with_machine(|machine| machine.instance().factory.controls.clone());
        let description = Description::parse(description)?;
        Ok(Some(description.retraced::<R::Machine>(&controls.examples).to_json().into()))
    }
}

impl<R: Replaceable> OpenMachine for Portable<R> {
    fn checkpoint(&self) -> Checkpoint {
        self.machine().checkpoint()
    }

    fn apply(&mut self, index: Index, entry: &Bytes) -> Result<Bytes, String> {
        self.uncommitted.set(Some(index));
        if is_of_import(entry) {
            self.apply_import_entry(index, entry)
        } else if self.staging.is_some() {
            self.apply_beside_import(index, entry)
        } else {
            self.machine_mut().apply(index, entry)
        }
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        self.machine().last_executed()
    }

    fn state_hash(&self) -> u64 {
        self.machine().state_hash()
    }

    fn whole_hash(&self) -> Option<u64> {
        self.machine().whole_hash()
    }

    fn compare_rebuild(&mut self, applied: Index) -> Result<Rebuild, String> {
        self.machine_mut().compare_rebuild(applied)
    }

    fn begin_scan(&mut self, index: Index) -> Result<(), String> {
        // A *scan* hashes all records of the committed state. Commit through `save` first, so that
        // the commit is provisional during an import.
        self.save(Checkpoint { index, fingerprint: None })?;
        self.machine_mut().begin_scan(index)
    }

    fn continue_scan(&self) -> Option<Result<Option<u64>, String>> {
        self.machine().continue_scan()
    }

    fn mark_diverged(&mut self) {
        self.machine_mut().mark_diverged();
    }

    fn detach_query(&self, query: &Bytes) -> Result<DetachedQuery, String> {
        // A *detached* query is a long one, which another thread completes. The machine's worker
        // thread commits the machine before each such query, but not if the machine has applied
        // nothing yet. Make that first commit here.
        if self.uncommitted.get() == Some(Index(0)) {
            self.save(Checkpoint { index: Index(0), fingerprint: None })?;
        }
        self.machine().detach_query(query)
    }

    fn query(&self, query: &Bytes) -> Result<Bytes, String> {
        match Question::parse(query) {
            Some(question) => self.answer_question(question),
            None => self.machine().query(query),
        }
    }

    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String> {
        // The restore of a Raft snapshot ends with a commit. If the snapshot contained an import
        // that was already sealed, no `Seal` entry will follow, so seal the rebuilt candidate here.
        let was_restoring = self.restoring.take().is_some();
        let is_sealed = self.staging.as_ref().is_some_and(|staging| staging.progress.is_sealed);
        if was_restoring && is_sealed {
            self.seal();
        }
        self.save(checkpoint)
    }

    fn export(&self) -> Result<ExportedChunks, String> {
        let mut chunks = self.machine().export()?;
        if R::IS_ON_DISK {
            // Keep a handle to the snapshot, so that `replace` can save its unread chunks before
            // the files are removed.
            let shared = Rc::new(RefCell::new(chunks));
            let mut snapshots = self.snapshots.borrow_mut();
            snapshots.retain(|snapshot| snapshot.strong_count() > 0);
            snapshots.push(Rc::downgrade(&shared));
            chunks = Box::new(iter::from_fn(move || shared.borrow_mut().next()));
        }
        Ok(match &self.staging {
            Some(staging) => Box::new(staging.chunks().chain(chunks)),
            None => chunks,
        })
    }

    fn compared_export(&self) -> Result<ExportedChunks, String> {
        let staged = self.staging.as_ref().map(Staging::chunks).into_iter().flatten();
        Ok(Box::new(staged.chain(self.machine().compared_export()?)))
    }

    fn clear(self: Box<Self>) -> Result<Box<dyn OpenMachine>, String> {
        let Self { backup, staging, machine, home, .. } = *self;
        drop((backup, staging));
        Ok(Self::wrap(machine.into_inner().expect(IS_THERE).emptied()?, home))
    }

    fn import(&mut self, chunk: &Bytes) -> Result<(), String> {
        match (self.restoring, &mut self.staging) {
            // The first chunk tells whether the snapshot begins with a staging.
            (None, _) => {
                let factory = self.machine_mut().instance().factory.clone();
                match Staging::resume(chunk, &self.home, &factory)? {
                    Some((staging, staged_bytes)) => {
                        self.staging = Some(staging);
                        self.restoring = Some(staged_bytes);
                        Ok(())
                    }
                    None => {
                        self.staging = None;
                        self.restoring = Some(0);
                        self.machine_mut().import(chunk)
                    }
                }
            }
            // The chunk belongs to the staging.
            (Some(remaining @ 1..), Some(staging)) => {
                staging.feed(chunk);
                self.restoring = Some(remaining.saturating_sub(chunk.len() as u64));
                Ok(())
            }
            // The chunk belongs to the machine's own state.
            _ => self.machine_mut().import(chunk),
        }
    }
}
