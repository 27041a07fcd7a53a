//! The directory of a machine on disk.
//!
//! | in it | what |
//! |---|---|
//! | `lock` | locked while the machine is open |
//! | `state/` | the machine's own files |
//! | `complete` | an empty file; without it, `state/` is being created, imported or removed |
//! | `import/` | the same for the state of a backup, while that is imported |

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const LOCK: &str = "lock";
const STATE: &str = "state";
const COMPLETE: &str = "complete";

/// A directory that nobody else uses.
pub(super) struct Directory {
    path: PathBuf,
    is_complete: bool,
    /// Whether no commit makes it complete.
    is_provisional: bool,
    _lock: File,
}

impl Directory {
    /// Creates the directory unless it exists, and locks it. This waits for a machine that still
    /// blocked when its node stopped: that one could commit after this one has read its checkpoint.
    pub(super) fn lock(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        let lock = File::create(path.join(LOCK))?;
        lock.lock()?;
        let is_complete = path.join(COMPLETE).try_exists()? && path.join(STATE).try_exists()?;
        Ok(Self { path: path.to_owned(), is_complete, is_provisional: false, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the machine's own files.
    pub(super) fn state(&self) -> PathBuf {
        self.path.join(STATE)
    }

    /// Whether the machine has committed a whole state.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Records that it has. If a crash undoes this, the state is only built again.
    pub(super) fn mark_complete(&mut self) -> io::Result<()> {
        if !self.is_provisional && !std::mem::replace(&mut self.is_complete, true) {
            File::create(self.path.join(COMPLETE))?;
        }
        Ok(())
    }

    fn mark_incomplete(&mut self) -> io::Result<()> {
        self.is_complete = false;
        if removed(fs::remove_file(self.path.join(COMPLETE)))? {
            File::open(&self.path)?.sync_all()?;
        }
        Ok(())
    }

    /// Says whether the state is to be discarded at the next start, whatever is committed.
    pub(super) fn set_provisional(&mut self, is_provisional: bool) -> io::Result<()> {
        self.is_provisional = is_provisional;
        if is_provisional { self.mark_incomplete() } else { Ok(()) }
    }

    /// Leaves an empty directory for the machine's files.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        self.mark_incomplete()?;
        removed(fs::remove_dir_all(self.state()))?;
        fs::create_dir(self.state())
    }

    /// Moves another folder into the place of the machine's files. The next commit completes it.
    pub(super) fn replace_state(&mut self, other: &Path) -> io::Result<()> {
        self.clear()?;
        fs::rename(other, self.state())?;
        File::open(&self.path)?.sync_all()
    }
}

/// Returns whether there was something to remove.
fn removed(outcome: io::Result<()>) -> io::Result<bool> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        outcome => outcome.map(|()| true),
    }
}
