//! Each state machine on disk has a directory. Beside the state machine's own files, it holds
//! markers that tell after a crash whether those files are a complete state.
//!
//! | in it | what |
//! |---|---|
//! | `lock` | locked while the state machine is open |
//! | `state/` | the state machine's own files |
//! | `complete` | an empty file; without it, `state/` is being created, imported or removed |
//! | `import/` | a directory like this one, for a backup that is being imported |
//! | `previous/` | the old state, while a new binary builds `state/` again from the log |
//! | `obsolete/` | the old state, while it is removed |
//! | `diverged` | an empty file; with it, `state/` differs from that of the other servers |
//! | `kept/`, `kept-latest/` | the first and the latest state that was replaced without being equal |

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const LOCK: &str = "lock";
const STATE: &str = "state";
const COMPLETE: &str = "complete";
const PREVIOUS: &str = "previous";
const OBSOLETE: &str = "obsolete";
const DIVERGED: &str = "diverged";
const KEPT: [&str; 2] = ["kept", "kept-latest"];

/// A larger state is not rebuilt for a new binary, because each upgrade would take too long.
const MAX_REBUILT_BYTES: u64 = 256 << 20;

/// The directory of a state machine, exclusively locked.
pub(super) struct Directory {
    path: PathBuf,
    is_complete: bool,
    /// Whether commits leave the state marked as incomplete, so that the next start discards it.
    is_provisional: bool,
    is_diverged: bool,
    /// `Some` while an old state is set aside in `previous/`. The value tells whether that state
    /// can be compared with its replacement.
    previous: Option<bool>,
    lock: Arc<File>,
}

impl Directory {
    /// Creates the directory if needed, locks it, and recovers from an interrupted run.
    ///
    /// Taking the lock waits for a state machine that was still blocked when its node stopped.
    /// Otherwise that state machine could commit after the new one has read its checkpoint.
    pub(super) fn lock(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        let lock = File::create(path.join(LOCK))?;
        lock.lock()?;
        let is_complete = path.join(COMPLETE).try_exists()? && path.join(STATE).try_exists()?;
        let mut directory = Self {
            path: path.to_owned(),
            is_complete,
            is_provisional: false,
            is_diverged: false,
            previous: None,
            lock: Arc::new(lock),
        };

        // Finish an interrupted removal, move a diverged state away, and undo an interrupted
        // rebuild.
        removed(fs::remove_dir_all(path.join(OBSOLETE)))?;
        if path.join(DIVERGED).try_exists()? {
            directory.keep_state()?;
            fs::remove_file(path.join(DIVERGED))?;
        }
        if path.join(PREVIOUS).try_exists()? {
            directory.replace_state(&path.join(PREVIOUS))?;
            directory.mark_complete()?;
        }
        Ok(directory)
    }

    /// Returns a value that keeps the directory locked for as long as it exists.
    pub(super) fn share_lock(&self) -> Arc<File> {
        self.lock.clone()
    }

    /// Whether there is a state, and it is small enough to be built again.
    pub(super) fn can_rebuild(&self) -> io::Result<bool> {
        // A symlink may point to another disk, and the rebuilt state would not end up on that disk.
        Ok(self.is_complete
            && !self.state().is_symlink()
            && bytes_in(&self.state())? <= MAX_REBUILT_BYTES)
    }

    /// Moves the state to `previous/`. Unless [`drop_previous`](Self::drop_previous) is called, the
    /// next start moves it back.
    pub(super) fn set_aside(&mut self, is_comparable: bool) -> io::Result<()> {
        fs::rename(self.state(), self.path.join(PREVIOUS))?;
        self.previous = Some(is_comparable);
        self.mark_incomplete()
    }

    /// Removes the state that was set aside, or keeps it if it could not be compared. It is renamed
    /// before the removal, so that the next start cannot restore a partly removed state.
    pub(super) fn drop_previous(&mut self) -> io::Result<()> {
        match self.previous.take() {
            Some(true) => {
                fs::rename(self.path.join(PREVIOUS), self.path.join(OBSOLETE))?;
                File::open(&self.path)?.sync_all()?;
                fs::remove_dir_all(self.path.join(OBSOLETE))
            }
            Some(false) => self.keep(&self.path.join(PREVIOUS)),
            None => Ok(()),
        }
    }

    /// Moves the state to where an operator can inspect it.
    pub(super) fn keep_state(&mut self) -> io::Result<()> {
        if self.state().try_exists()? {
            self.keep(&self.state())?;
        }
        self.mark_incomplete()
    }

    /// Moves `state` to `kept/`, or to `kept-latest/` if `kept/` exists. The first kept state is
    /// never overwritten, because the later ones may have been rebuilt from a corrupted snapshot.
    fn keep(&self, state: &Path) -> io::Result<()> {
        let [first, latest] = KEPT.map(|name| self.path.join(name));
        let kept = if first.try_exists()? { latest } else { first };
        removed(fs::remove_dir_all(&kept))?;
        fs::rename(state, &kept)?;
        // No finding: the log has everything, and the old database is kept.
        log::warn!(
            "the state machine's database is replaced by one that is rebuilt from the log. The \
             old one is kept in {}; remove it when you no longer need it",
            kept.display()
        );
        File::open(&self.path)?.sync_all()
    }

    /// Makes the next start [keep](Self::keep_state) the state, and build another.
    pub(super) fn mark_diverged(&mut self) -> io::Result<()> {
        self.is_diverged = true;
        File::create(self.path.join(DIVERGED))?;
        self.mark_incomplete()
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

    /// Records that the state machine has committed a whole state. The marker needs no fsync: if a
    /// crash loses it, the state is merely rebuilt.
    pub(super) fn mark_complete(&mut self) -> io::Result<()> {
        if !self.is_provisional && !self.is_diverged && !self.is_complete {
            self.is_complete = true;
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

    /// Sets whether the next start must discard the state, even if it has been committed.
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

    /// Replaces `state/` with the directory `other`. The state is incomplete until the next commit.
    pub(super) fn replace_state(&mut self, other: &Path) -> io::Result<()> {
        self.clear()?;
        fs::rename(other, self.state())?;
        File::open(&self.path)?.sync_all()
    }
}

/// Returns the size of a file, or the total size of all files below a directory.
fn bytes_in(path: &Path) -> io::Result<u64> {
    match fs::symlink_metadata(path)? {
        it if it.is_dir() => fs::read_dir(path)?.map(|entry| bytes_in(&entry?.path())).sum(),
        it => Ok(it.len()),
    }
}

/// Treats the removal of a missing file as a success. Returns whether there was something to
/// remove.
fn removed(outcome: io::Result<()>) -> io::Result<bool> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_state_is_set_aside_and_it_comes_back() {
        for (bytes, stays) in [(MAX_REBUILT_BYTES, false), (MAX_REBUILT_BYTES + 1, true)] {
            let folder = tempfile::tempdir().unwrap();
            let mut directory = Directory::lock(folder.path()).unwrap();
            let file = directory.state().join("tables/rows");
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            File::create(&file).unwrap().set_len(bytes).unwrap();
            directory.mark_complete().unwrap();
            if directory.can_rebuild().unwrap() {
                directory.set_aside(true).unwrap();
            }
            assert_eq!((directory.is_complete(), file.exists()), (stays, stays));
            drop(directory);
            assert!(Directory::lock(folder.path()).unwrap().is_complete() && file.exists());
        }
    }
}
