//! A process holds a file lock on its data directory for as long as it uses it, so that no two
//! servers write to the same log.
//!
//! That process is the directory's *owner*, and its lock is exclusive. Processes that only read the
//! directory take a shared lock: a salvage while it copies the data, and an inspection for a
//! moment, to find out whether there is an owner.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use rustix::fs::OFlags;

use crate::directory::{DataDirError, DataPath};

/// The name of the file that the owner locks. The operating system releases the lock when the
/// process ends, for whatever reason; the file remains.
pub(in crate::directory) const LOCK: &str = "lock";

/// The lock on a data directory, which is held until this is dropped.
pub(super) struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Unlock explicitly instead of only closing the file. If another thread is spawning a child
        // process, the child briefly has a copy of the file descriptor, and that copy would keep
        // the lock held. If unlocking fails, closing still releases the lock.
        let _ = self.0.unlock();
    }
}

/// How many times to retry the exclusive lock while another process has only a shared lock, as
/// during an inspection.
const RETRIES: u32 = 20;

impl Lock {
    /// Acquires the exclusive lock, and writes the ID of this process to the lock file.
    #[expect(clippy::disallowed_methods, reason = "no actor uses the directory yet")]
    pub(super) fn acquire(directory: &Path) -> Result<Self, DataDirError> {
        Self::acquire_with(directory, || std::thread::sleep(Duration::from_millis(5)))
    }

    /// Acquires the exclusive lock. An inspection that is [looking for an owner](Self::holder)
    /// holds a shared lock for a moment. In that case, this function calls `wait` and retries.
    fn acquire_with(directory: &Path, mut wait: impl FnMut()) -> Result<Self, DataDirError> {
        let path = directory.join(LOCK);
        let failed =
            |error| DataDirError::within(&DataPath::real(directory), "lock", &path, &error);

        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        // Do not follow a symbolic link: others may be allowed to write to the directory, and the
        // link's target would be overwritten.
        options.custom_flags(OFlags::NOFOLLOW.bits() as i32);
        let mut file = options.open(&path).map_err(failed)?;

        let mut locked = file.try_lock();
        for _ in 0..RETRIES {
            if locked.is_ok() {
                break;
            }
            // If even a shared lock is refused, the directory has an owner, and waiting is useless.
            if file.try_lock_shared().is_err() {
                break;
            }

            // Only shared locks are in the way. Release the one that was just taken as a test, and
            // try again.
            file.unlock().map_err(failed)?;
            wait();
            locked = file.try_lock();
        }
        match locked {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let path = directory.to_owned();
                return Err(DataDirError::InUse { path, process: owner(&mut file) });
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }

        // Record the process ID. Overwrite the old text first, and truncate afterwards. Truncating
        // first would free the file's block, and on a full disk the write might not get a new one.
        let id = format!("{}\n", std::process::id());
        let written = file.write_all_at(id.as_bytes(), 0);
        written.and_then(|()| file.set_len(id.len() as u64)).map_err(failed)?;
        Ok(Self(file))
    }

    /// Acquires a shared lock, which also works on a read-only or full disk. A server cannot start
    /// meanwhile. Returns `None` if there is no lock file, because no server is running then.
    pub(super) fn acquire_to_read(directory: &Path) -> Result<Option<Self>, DataDirError> {
        let path = directory.join(LOCK);
        let failed =
            |error| DataDirError::within(&DataPath::real(directory), "lock", &path, &error);
        let mut file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed)?,
        };

        match file.try_lock_shared() {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => {
                Err(DataDirError::InUse { path: directory.to_owned(), process: owner(&mut file) })
            }
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Checks whether a process has the exclusive lock on a directory. Returns `None` if no process
    /// has it, `Some(Some(pid))` if one does, and `Some(None)` if that process's ID cannot be read.
    pub(super) fn holder(directory: &Path) -> Option<Option<u32>> {
        let mut file = File::open(directory.join(LOCK)).ok()?;
        match file.try_lock_shared() {
            Err(TryLockError::WouldBlock) => Some(owner(&mut file)),
            _ => None,
        }
    }
}

/// Reads the owner's process ID from the lock file.
fn owner(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inspection_does_not_keep_a_server_from_starting() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(LOCK);
        std::fs::write(&path, "of an earlier process\n").unwrap();
        drop(Lock::acquire(folder.path()).unwrap());
        let id = std::fs::read_to_string(&path).unwrap();
        assert_eq!(id, format!("{}\n", std::process::id()));
        let inspected = File::open(path).unwrap();
        inspected.try_lock_shared().unwrap();
        let lock = Lock::acquire_with(folder.path(), || inspected.unlock().unwrap()).unwrap();
        let refused = Lock::acquire_with(folder.path(), || panic!("an owner is not waited for"));
        assert!(matches!(refused, Err(DataDirError::InUse { .. })));
        drop(lock);
    }
}
