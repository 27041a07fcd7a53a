//! While an import is in progress, each server stages it: it keeps the parts in a temporary file,
//! and builds a second state machine from them, the candidate. A snapshot that is taken meanwhile
//! begins with the staged import:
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
    /// The version in force and the time when the import began. An earlier backup is migrated to
    /// these.
    pub(super) version: u32,
    pub(super) time: u64,
    /// The bytes of the snapshot so far, and whether those are all.
    pub(super) length: u64,
    pub(super) is_sealed: bool,
    pub(super) last_entry: u64,
}

pub(super) struct Staging<R> {
    pub(super) progress: Progress,
    /// What this server has made of the bytes, or why it has failed to. That stops no server: the
    /// import is abandoned when its sender asks.
    work: Result<Work<R>, String>,
}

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
        // What is left is removed before the next import, or at the next start.
        if let Some(path) = &self.0 {
            drop(fs::remove_dir_all(path));
        }
    }
}

/// Removes the candidate that a crash has left.
pub(super) fn clean_up<R: Replaceable>(home: &Home) {
    drop(Folder(R::IS_ON_DISK.then(|| home.of_candidate())));
}

/// Runs code of the user's machine, and turns a panic into an error.
fn catching_panics<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let done = catch_unwind(AssertUnwindSafe(work));
    done.unwrap_or_else(|panic| {
        Err(format!("the state machine has panicked: {}", panic_text(&*panic)))
    })
}

impl<R: Replaceable> Staging<R> {
    pub(super) fn new(
        progress: Progress,
        home: &Home,
        factory: &MachineFactory<R::Machine>,
    ) -> Self {
        let work = catching_panics(|| {
            Description::parse(&progress.description)?.check::<R::Machine>(R::IS_ON_DISK)?;
            clean_up::<R>(home);
            let folder = Folder(R::IS_ON_DISK.then(|| home.of_candidate()));
            // Nobody is to see the candidate, so it shares neither controls nor observer.
            let factory = MachineFactory::new(factory.arguments.clone());
            let candidate = R::open(&home.of_candidate(), home.cluster, factory)?;
            Ok(Work { spool: Spool::new(home)?, candidate, folder })
        });
        Self { progress, work }
    }

    fn attempt(&mut self, step: impl FnOnce(&mut Work<R>) -> Result<(), String>) {
        if let Ok(work) = &mut self.work
            && let Err(reason) = catching_panics(|| step(work))
        {
            self.work = Err(reason);
        }
    }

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
            if let Some(index) = description?.continues_at {
                candidate.apply(Index(id), &wire::renumbered(index, &[]))?;
            }
            if candidate.instance().setting().edition < edition {
                candidate.apply(Index(id), &wire::raise_edition(edition))?;
            }
            if candidate.instance().setting().version < version {
                let raise = wire::raise(version);
                let raise = if time > 0 { wire::timed(time, &raise) } else { raise };
                wire::refusal_of(&candidate.apply(Index(id), &raise)?).map_or(Ok(()), Err)?;
                candidate.commit(Checkpoint::default())?;
            }
            // A state that cannot be hashed would stop every server later.
            candidate.whole_hash();
            Ok(())
        });
    }

    /// Returns whether the candidate is complete.
    ///
    /// # Errors
    /// Why this server cannot have one.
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

    /// Returns the machine with the state of the candidate.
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

    /// Reads the first chunk of a snapshot. If that has an import, returns it, and the number of
    /// its bytes that follow.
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
        let length = progress.length;
        let lost = || {
            Err("this node restored a snapshot from a server that could not read the backup"
                .to_owned())
        };
        Ok(Some(if has_bytes {
            (Self::new(progress, home, factory), length)
        } else {
            (Self { progress, work: lost() }, 0)
        }))
    }
}
