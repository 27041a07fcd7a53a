//! Stages the import of a backup into a running cluster.
//!
//! The backup arrives in parts, through the log. Each server appends the parts to a temporary file
//! (the spool), and builds a second state machine from them (the candidate). After the last part,
//! the import is *sealed*: the candidate is completed, and can then replace the current state.
//!
//! A snapshot that is taken during an import begins with the staged import:
//!
//! ```text
//! snapshot = "jangada import\n", 1, progress, has_bytes     one chunk, by postcard
//!            bytes?                                          what was imported so far
//!            the snapshot of the machine
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::{fs, iter};

use bytes::Bytes;
use jangada_engine::internal::{Checkpoint, ExportedChunks, panic_text};
use jangada_raft::Index;
use serde::{Deserialize, Serialize};

use super::description::Description;
use super::portable::{Home, Replaceable};
use super::spool::Spool;
use crate::machine::context::Setting;
use crate::machine::factory::MachineFactory;
use crate::{value, wire};

const MAGIC: &[u8] = b"jangada import\n";
const FORMAT: u8 = 1;

/// The replicated part of an import's state, which is the same on all servers.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) id: u64,
    pub(super) description: Bytes,
    pub(super) replace: bool,
    /// The active version and the log's time when the import began. A backup of an earlier version
    /// is migrated to this version, at this time.
    pub(super) version: u32,
    pub(super) time: u64,
    /// The number of snapshot bytes received so far.
    pub(super) length: u64,
    /// Whether the last part has been received.
    pub(super) is_sealed: bool,
    pub(super) last_entry: u64,
}

/// An import in progress on one server. `R` is the type of the open state machine.
pub(super) struct Staging<R> {
    pub(super) progress: Progress,
    /// This server's spool and candidate, or the reason why it failed to build them. Such a failure
    /// does not stop the server. The import is abandoned when its sender asks for the status.
    work: Result<Work<R>, String>,
}

/// The local, unreplicated part of an import's state.
struct Work<R> {
    spool: Spool,
    candidate: R,
    /// Declared last, so that the candidate is closed before its files are removed.
    folder: Folder,
}

/// The directory of a candidate on disk, which is removed with this value.
struct Folder(Option<PathBuf>);

impl Drop for Folder {
    fn drop(&mut self) {
        // If the removal fails, it is repeated before the next import, or at the next start.
        if let Some(path) = &self.0 {
            drop(fs::remove_dir_all(path));
        }
    }
}

/// Removes the directory of a candidate that a crash has left behind.
pub(super) fn clean_up<R: Replaceable>(home: &Home) {
    drop(Folder(R::IS_ON_DISK.then(|| home.of_candidate())));
}

/// Runs code of the application's state machine, and turns a panic into an error.
fn catching_panics<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let done = catch_unwind(AssertUnwindSafe(work));
    done.unwrap_or_else(|panic| {
        Err(format!("the state machine has panicked: {}", panic_text(&*panic)))
    })
}

impl<R: Replaceable> Staging<R> {
    /// Begins to stage an import, with an empty spool and an empty candidate.
    pub(super) fn new(
        progress: Progress,
        home: &Home,
        factory: &MachineFactory<R::Machine>,
    ) -> Self {
        let work = catching_panics(|| {
            Description::parse(&progress.description)?.check::<R::Machine>(R::IS_ON_DISK)?;
            clean_up::<R>(home);
            let folder = Folder(R::IS_ON_DISK.then(|| home.of_candidate()));
            // The candidate must stay invisible, so it gets its own controls and no observer.
            let factory = MachineFactory::new(factory.arguments.clone());
            let candidate = R::open(&home.of_candidate(), home.cluster, factory)?;
            Ok(Work { spool: Spool::new(home)?, candidate, folder })
        });
        Self { progress, work }
    }

    /// Runs a step of the import, unless an earlier step has failed. If this step fails, the spool
    /// and the candidate are dropped, and only the reason is kept.
    fn attempt(&mut self, step: impl FnOnce(&mut Work<R>) -> Result<(), String>) {
        if let Ok(work) = &mut self.work
            && let Err(reason) = catching_panics(|| step(work))
        {
            self.work = Err(reason);
        }
    }

    /// Appends the next part of the backup to the spool, and imports it into the candidate.
    pub(super) fn feed(&mut self, bytes: &Bytes) {
        self.attempt(|work| work.spool.append(bytes).and_then(|()| work.candidate.import(bytes)));
    }

    /// Completes the candidate, raises it to the active edition, and migrates it.
    pub(super) fn seal(&mut self, edition: u32) {
        let Progress { id, version, time, length, .. } = self.progress;
        self.progress.is_sealed = true;
        let description = Description::parse(&self.progress.description);
        self.attempt(|Work { candidate, .. }| {
            if length == 0 {
                return Err("it has no state".to_owned());
            }
            candidate.commit(Checkpoint::default())?;

            // Bring the candidate's index, edition and version up to date, by applying the same
            // entries that would do so in a running cluster.
            if let Some(index) = description?.continues_at {
                candidate.apply(Index(id), &wire::renumbered(index, &[]))?;
            }
            if candidate.instance().setting().edition < edition {
                candidate.apply(Index(id), &wire::raise_edition(edition))?;
            }
            if candidate.instance().setting().version < version {
                let raise = wire::raise(version);
                let raise = if time > 0 { wire::timed(time, &raise) } else { raise };
                let outcome = candidate.apply(Index(id), &raise)?;
                if let Some(reason) = wire::refusal_of(&outcome) {
                    return Err(reason.to_owned());
                }
                candidate.commit(Checkpoint::default())?;
            }

            // Hash the state now, while a panic only fails the import. Later it would stop every
            // server.
            candidate.whole_hash();
            Ok(())
        });
    }

    /// Returns whether the candidate is complete.
    ///
    /// # Errors
    /// Returns the reason if this server has failed to build the candidate.
    pub(super) fn is_ready(&self) -> Result<bool, String> {
        self.work.as_ref().map(|_| self.progress.is_sealed).map_err(String::clone)
    }

    /// Returns the version, the time and the alarm of the candidate.
    pub(super) fn setting(&mut self) -> Result<Setting, String> {
        self.work
            .as_mut()
            .map(|work| work.candidate.instance().setting())
            .map_err(|why| why.clone())
    }

    /// Returns `machine`, with its state replaced by that of the candidate.
    pub(super) fn finish(self, machine: R) -> Result<R, String> {
        let Work { candidate, folder: _kept_until_moved, .. } = self.work?;
        machine.with_state_of(candidate)
    }

    /// Returns the chunks that represent this import at the beginning of a snapshot.
    pub(super) fn chunks(&self) -> ExportedChunks {
        let spool = self.work.as_ref().ok().map(|work| work.spool.clone());
        let mut head = [MAGIC, &[FORMAT]].concat();
        let appended = value::append(&(&self.progress, spool.is_some()), &mut head);
        let head = iter::once(appended.map(|()| head.into()));
        Box::new(head.chain(spool.into_iter().flat_map(Spool::into_chunks)))
    }

    /// Resumes an import from the first chunk of a snapshot. Returns the import, and how many of
    /// the snapshot's following bytes belong to it. Returns `None` if the snapshot contains no
    /// import.
    pub(super) fn resume(
        chunk: &[u8],
        home: &Home,
        factory: &MachineFactory<R::Machine>,
    ) -> Result<Option<(Self, u64)>, String> {
        let (progress, has_bytes): (Progress, bool) = match chunk.strip_prefix(MAGIC) {
            None => return Ok(None),
            Some([FORMAT, rest @ ..]) => value::decode(rest)
                .map_err(|why| format!("the import in the snapshot is malformed: {why}"))?,
            Some(_) => {
                return Err("the snapshot has an import of a later format: upgrade jangada".into());
            }
        };
        if has_bytes {
            let length = progress.length;
            return Ok(Some((Self::new(progress, home, factory), length)));
        }
        let reason = "this node restored a snapshot from a server that could not read the backup";
        Ok(Some((Self { progress, work: Err(reason.to_owned()) }, 0)))
    }
}
