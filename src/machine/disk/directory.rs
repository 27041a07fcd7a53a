//! Each state machine on disk has a directory. Beside the state machine's own files, it holds
//! markers that tell after a crash whether those files are a complete state. An incomplete state is
//! discarded at the next start, and built again from the snapshot and the log.
//!
//! A node that starts with a new binary also *rebuilds* a small state that is complete. It sets the
//! old state aside, replays the log into an empty `state/`, and compares the two. That verifies
//! that the new code gives the same results.
//!
//! | name | contents |
//! |---|---|
//! | `lock` | locked while the state machine is open |
//! | `state/` | the state machine's own files |
//! | `complete` | an empty file; without it, `state/` is being created, imported or removed |
//! | `import/` | a directory like this one, for a backup that is being imported |
//! | `previous/` | the old state, while a new binary builds `state/` again from the log |
//! | `obsolete/` | the old state, while it is removed |
//! | `diverged` | an empty file; with it, `state/` differs from that of the other servers |
//! | `kept/`, `kept-latest/` | the first and the latest replaced state that was kept for inspection |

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

/// The maximum size of a state that is rebuilt for a new binary. With a larger state, each upgrade
/// would take too long.
const MAX_REBUILT_BYTES: u64 = 256 << 20;

/// The directory of a state machine, exclusively locked.
pub(super) struct Directory {
    path: PathBuf,
    /// Whether `state/` is marked as a complete state.
    is_complete: bool,
    /// Whether commits leave the state marked as incomplete, so that the next start discards it.
    /// This is set while a backup is being imported. A partial import does not survive a restart,
    /// so the server must then recover it from the snapshot and the log.
    is_provisional: bool,
    /// Whether the state was found to differ from the states of the other servers.
    is_diverged: bool,
    /// `Some` while an old state is set aside in `previous/`.
    previous: Option<PreviousState>,
    lock: Arc<File>,
}

/// An old state that is set aside during a rebuild.
struct PreviousState {
    /// Whether its records could be read, so that the rebuilt state can be compared with it.
    is_comparable: bool,
}

impl Directory {
    /// Creates the directory if needed, locks it, and recovers from an interrupted run.
    ///
    /// If a node has stopped while its state machine was blocked in a call, that old state machine
    /// still holds the lock, and this function waits for it. Otherwise the old state machine could
    /// commit after the new one has read its checkpoint.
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

        // Finish an interrupted removal.
        ignore_missing(fs::remove_dir_all(path.join(OBSOLETE)))?;

        // Move a diverged state out of the way, so that a new one is built.
        if path.join(DIVERGED).try_exists()? {
            directory.keep_state()?;
            fs::remove_file(path.join(DIVERGED))?;
        }

        // Undo an interrupted rebuild, by moving the old state back.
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

    /// Returns whether there is a complete state that is small enough to be rebuilt.
    pub(super) fn can_rebuild(&self) -> io::Result<bool> {
        // Do not rebuild if `state/` is a symlink. The link may point to another disk, whereas the
        // rebuilt state would be created in this directory.
        Ok(self.is_complete
            && !self.state().is_symlink()
            && bytes_in(&self.state())? <= MAX_REBUILT_BYTES)
    }

    /// Moves the state to `previous/`. Unless [`drop_previous`](Self::drop_previous) is called, the
    /// next start moves it back. `is_comparable` says whether the rebuilt state can be compared
    /// with this state.
    pub(super) fn set_aside(&mut self, is_comparable: bool) -> io::Result<()> {
        fs::rename(self.state(), self.path.join(PREVIOUS))?;
        self.previous = Some(PreviousState { is_comparable });
        self.mark_incomplete()
    }

    /// Ends a rebuild, by removing the old state in `previous/`. If the old state could not be
    /// compared with the rebuilt state, it is kept for an operator to inspect instead.
    pub(super) fn drop_previous(&mut self) -> io::Result<()> {
        let Some(previous) = self.previous.take() else { return Ok(()) };
        if !previous.is_comparable {
            return self.keep(&self.path.join(PREVIOUS));
        }

        // Rename the old state before removing it. Otherwise a crash could leave a partly removed
        // `previous/`, which the next start would move back.
        fs::rename(self.path.join(PREVIOUS), self.path.join(OBSOLETE))?;
        File::open(&self.path)?.sync_all()?;
        fs::remove_dir_all(self.path.join(OBSOLETE))
    }

    /// Moves `state/` to `kept/` or `kept-latest/`, where an operator can inspect it.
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
        ignore_missing(fs::remove_dir_all(&kept))?;
        fs::rename(state, &kept)?;
        // No finding: the log has everything, and the old database is kept.
        log::warn!(
            "the state machine's database is replaced by one that is rebuilt from the log. The \
             old one is kept in {}; remove it when you no longer need it",
            kept.display()
        );
        File::open(&self.path)?.sync_all()
    }

    /// Records that the state differs from the states of the other servers. The next start then
    /// [moves it away](Self::keep_state), and builds a new one.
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

    /// Returns whether the machine has committed a whole state.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Records that the state machine has committed a whole state, unless the state is provisional
    /// or has diverged. The marker needs no fsync: if a crash loses it, the state is merely
    /// rebuilt.
    pub(super) fn mark_complete(&mut self) -> io::Result<()> {
        if !self.is_provisional && !self.is_diverged && !self.is_complete {
            self.is_complete = true;
            File::create(self.path.join(COMPLETE))?;
        }
        Ok(())
    }

    /// Durably removes the marker `complete`, so that the next start discards the state.
    fn mark_incomplete(&mut self) -> io::Result<()> {
        self.is_complete = false;
        let had_marker = ignore_missing(fs::remove_file(self.path.join(COMPLETE)))?;
        if had_marker {
            File::open(&self.path)?.sync_all()?;
        }
        Ok(())
    }

    /// Sets whether the next start must discard the state, even if it has been committed.
    pub(super) fn set_provisional(&mut self, is_provisional: bool) -> io::Result<()> {
        self.is_provisional = is_provisional;
        if is_provisional { self.mark_incomplete() } else { Ok(()) }
    }

    /// Replaces `state/` with an empty directory.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        self.mark_incomplete()?;
        ignore_missing(fs::remove_dir_all(self.state()))?;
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
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_dir() {
        fs::read_dir(path)?.map(|entry| bytes_in(&entry?.path())).sum()
    } else {
        Ok(metadata.len())
    }
}

/// Treats the removal of a missing file as a success. Returns whether there was something to
/// remove.
fn ignore_missing(removal: io::Result<()>) -> io::Result<bool> {
    match removal {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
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
