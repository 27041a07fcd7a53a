//! Stages the import of a backup into a running cluster.
//!
//! The backup arrives in parts, through the log. Each server appends the parts to a temporary file
//! (the spool), and builds a second state machine from them (the candidate). After the last part,
//! the import is *sealed*: the candidate is completed, and can then replace the current state.
//! `Portable`, in `portable.rs`, calls this module for each of these steps.
//!
//! To *commit* the candidate is to make it save its state, which is unrelated to a Raft commit.
//!
//! A snapshot lets a server drop the log entries that carried the parts. So a snapshot that is
//! taken during an import begins with the import's progress and the contents of the spool:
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
    /// The ID of the import, which is the ID of the client session that sends it.
    pub(super) id: u64,
    /// The backup's `Description`, as JSON.
    pub(super) description: Bytes,
    /// Whether the import may replace a state that has already been given commands or a backup.
    pub(super) replace: bool,
    /// The state machine's active version when the import began. A backup of an earlier version is
    /// migrated to this version.
    pub(super) version: u32,
    /// The log's time when the import began, in milliseconds since the Unix epoch, or 0 if the log
    /// has no times. The migration runs at this time.
    pub(super) time: u64,
    /// The number of snapshot bytes received so far.
    pub(super) length: u64,
    /// Whether the last part has been received.
    pub(super) is_sealed: bool,
    /// The log index of the import's latest entry.
    pub(super) last_entry: u64,
}

/// An import in progress on one server. `R` is the type of the open state machine.
pub(super) struct Staging<R> {
    pub(super) progress: Progress,
    /// This server's spool and candidate, or the reason why it failed to build them. Such a failure
    /// does not stop the server: the sender of the import learns of it through `is_ready`, and then
    /// abandons the import.
    work: Result<Work<R>, String>,
}

/// The local, unreplicated part of an import's state.
struct Work<R> {
    spool: Spool,
    candidate: R,
    /// Declared last, so that the candidate is closed before its files are removed.
    folder: Folder,
}

/// A guard that removes the candidate's directory when it is dropped. It holds `None` for a
/// candidate in memory, which has no directory.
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
    // Dropping the guard removes the directory.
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
            // Fail early if this binary's state machine cannot read the backup.
            Description::parse(&progress.description)?.check::<R::Machine>(R::IS_ON_DISK)?;

            clean_up::<R>(home);
            let folder = Folder(R::IS_ON_DISK.then(|| home.of_candidate()));

            // Give the candidate a factory of its own. The live state machine's factory is linked
            // to the server, and perhaps to a simulation that observes the state. Through those
            // links, the candidate's version, alarm and state would pass for the live ones.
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
        self.attempt(|work| {
            work.spool.append(bytes)?;
            work.candidate.import(bytes)
        });
    }

    /// Completes the candidate after the last part. This commits the candidate, raises it to the
    /// cluster's active `edition`, and migrates it to the version in `Progress`.
    ///
    /// The edition is like a second version number, for the state machines that come with jangada,
    /// such as SQLite. It selects the rules by which they apply entries.
    pub(super) fn seal(&mut self, edition: u32) {
        let Progress { id, version, time, length, .. } = self.progress;
        self.progress.is_sealed = true;
        let description = Description::parse(&self.progress.description);
        self.attempt(|Work { candidate, .. }| {
            if length == 0 {
                return Err("it has no state".to_owned());
            }
            // The checkpoint is empty, because the candidate has no position in the log yet.
            candidate.commit(Checkpoint::default())?;

            // Bring the candidate up to date with up to three entries, of the kinds that a running
            // cluster would use. These entries are in no log, so they borrow `id` as their index.
            // That is the index of the entry that opened the import's session, and is the same on
            // all servers.
            //
            // The first entry makes `Context::index`, the entry number that the application sees,
            // jump past all numbers of the backup's cluster. The other two raise the edition and
            // the version.
            if let Some(index) = description?.continues_at {
                candidate.apply(Index(id), &wire::renumbered(index, &[]))?;
            }
            if candidate.instance().setting().edition < edition {
                candidate.apply(Index(id), &wire::raise_edition(edition))?;
            }
            if candidate.instance().setting().version < version {
                let mut raise_entry = wire::raise(version);
                if time > 0 {
                    raise_entry = wire::timed(time, &raise_entry);
                }
                let outcome = candidate.apply(Index(id), &raise_entry)?;
                if let Some(reason) = wire::refusal_of(&outcome) {
                    return Err(reason.to_owned());
                }
                candidate.commit(Checkpoint::default())?;
            }

            // Hash the candidate once, only to find out whether the application's code panics on
            // it. A panic here merely fails the import. Once the candidate is the live state, the
            // same panic would stop every server.
            candidate.whole_hash();
            Ok(())
        });
    }

    /// Returns whether the candidate is complete.
    ///
    /// # Errors
    /// Returns the reason if this server has failed to build the candidate.
    pub(super) fn is_ready(&self) -> Result<bool, String> {
        match &self.work {
            Ok(_) => Ok(self.progress.is_sealed),
            Err(reason) => Err(reason.clone()),
        }
    }

    /// Returns the version, the time and the alarm of the candidate.
    pub(super) fn setting(&mut self) -> Result<Setting, String> {
        match &mut self.work {
            Ok(work) => Ok(work.candidate.instance().setting()),
            Err(reason) => Err(reason.clone()),
        }
    }

    /// Returns `machine`, with its state replaced by that of the candidate.
    pub(super) fn finish(self, machine: R) -> Result<R, String> {
        // Keep the guard of the candidate's directory alive until the files have been moved out.
        let Work { candidate, folder: _kept_until_moved, .. } = self.work?;
        machine.with_state_of(candidate)
    }

    /// Returns the chunks that represent this import at the beginning of a snapshot.
    pub(super) fn chunks(&self) -> ExportedChunks {
        let spool = self.work.as_ref().ok().map(|work| work.spool.clone());
        // A server that has failed to stage the import has no spool, and writes only the head.
        let has_bytes = spool.is_some();

        let mut head = [MAGIC, &[FORMAT]].concat();
        let appended = value::append(&(&self.progress, has_bytes), &mut head);
        let head_chunk = iter::once(appended.map(|()| head.into()));
        Box::new(head_chunk.chain(spool.into_iter().flat_map(Spool::into_chunks)))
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
