//! The guard of a lock for programs that are not async. A background thread renews the lock, and
//! dropping the guard releases it.

use std::time::Duration;

use jangada_engine::Loss;
use jangada_engine::internal::Background;
use jangada_files::LockToken;
use tokio::time::{timeout, timeout_at};

use crate::Error;

/// A lock that this program holds. A background thread renews it, even while the holder is busy.
///
/// Dropping the guard waits until the lock is released, so that another client can acquire it even
/// if this program exits immediately. The wait ends at the latest when the lock would expire, or at
/// the client's timeout.
///
/// A program can be paused at any moment, even right after [`is_held`](Self::is_held) returns. Only
/// changes made through [`if_lock`](super::Client::if_lock) are guaranteed to fail once another
/// client has acquired the lock.
#[derive(Debug)]
#[must_use = "the lock is released when this is dropped"]
pub struct Lock {
    /// `None` only while the lock is being released or abandoned.
    inner: Option<crate::Lock>,
    /// The runtime on the background thread, which runs the futures of the async lock.
    background: Background,
}

/// The panic message for a missing `inner`, which only `release`, `abandon` and `drop` take.
const HELD: &str = "invariant: only what consumes the guard takes its lock";

impl Lock {
    pub(super) fn new(inner: crate::Lock, background: Background) -> Self {
        Self { inner: Some(inner), background }
    }

    fn inner(&self) -> &crate::Lock {
        self.inner.as_ref().expect(HELD)
    }

    /// Returns the name of the lock, which is also the name of the file that represents it.
    pub fn name(&self) -> &str {
        self.inner().name()
    }

    /// Returns the fencing token, for [`if_lock`](super::Client::if_lock).
    pub fn token(&self) -> LockToken {
        self.inner().token()
    }

    /// Returns whether the lock is still held, as far as this program knows.
    pub fn is_held(&self) -> bool {
        // The check compares the lock's deadline with tokio's clock. Run it on the background
        // runtime, because the caller may be inside a runtime whose clock is paused.
        self.background.block_on(async { self.inner().is_held() })
    }

    /// Waits up to `wait` for the lock to be lost, and returns the reason if it is. A loss is
    /// permanent. [`Duration::MAX`] waits indefinitely.
    pub fn lost_within(&self, wait: Duration) -> Option<Loss> {
        self.background.block_on(async { timeout(wait, self.inner().lost()).await.ok() })
    }

    /// Releases the lock, like dropping the guard, but reports whether the release succeeded.
    ///
    /// # Errors
    /// See [`Error`]: `lock_lost` if the lock was already lost. Renewal stops in any case.
    pub fn release(mut self) -> Result<(), Error> {
        self.background.block_on(self.inner.take().expect(HELD).release())
    }

    /// Stops renewing the lock, and leaves it to expire.
    pub fn abandon(mut self) {
        self.inner.take().expect(HELD).abandon();
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some(lock) = self.inner.take() {
            // Ignore a failure or a timeout: the lock is no longer renewed, so it expires anyway.
            let release = async { drop(timeout_at(lock.deadline(), lock.release()).await) };
            self.background.block_on(release);
        }
    }
}
