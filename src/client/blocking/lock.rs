//! The guard of a lock for programs that are not async. A background thread renews the lock, and
//! dropping the guard releases it.

use std::time::Duration;

use jangada_engine::Loss;
use jangada_engine::internal::Background;
use jangada_files::LockToken;
use tokio::time::{timeout, timeout_at};

use crate::Error;

/// A lock that this program has taken. It is renewed in the background, whatever its holder does.
///
/// Dropping it waits for its release, so that it passes on even if the program ends next; but no
/// longer than the lock would last anyway, or than the client's timeout.
///
/// A program can be paused at any moment, also right after [`is_held`](Self::is_held). Only changes
/// through [`if_lock`](super::Client::if_lock) are certain not to be made after the lock has passed
/// to another.
#[derive(Debug)]
#[must_use = "the lock is released when this is dropped"]
pub struct Lock {
    /// `None` only while it is being given up.
    inner: Option<crate::Lock>,
    background: Background,
}

const HELD: &str = "invariant: only what consumes the guard takes its lock";

impl Lock {
    pub(super) fn new(inner: crate::Lock, background: Background) -> Self {
        Self { inner: Some(inner), background }
    }

    fn inner(&self) -> &crate::Lock {
        self.inner.as_ref().expect(HELD)
    }

    /// The name of the lock, and of its file.
    pub fn name(&self) -> &str {
        self.inner().name()
    }

    /// The fencing token, for [`if_lock`](super::Client::if_lock).
    pub fn token(&self) -> LockToken {
        self.inner().token()
    }

    /// Whether the lock is still held, as far as this program knows.
    pub fn is_held(&self) -> bool {
        // The background runtime reads the clock, because that of the caller's runtime may be
        // paused.
        self.background.block_on(async { self.inner().is_held() })
    }

    /// Waits at most this long for the loss of the lock, which is final. [`Duration::MAX`] is for
    /// ever.
    pub fn lost_within(&self, wait: Duration) -> Option<Loss> {
        self.background.block_on(async { timeout(wait, self.inner().lost()).await.ok() })
    }

    /// Releases the lock, as dropping it does, and tells whether that has worked.
    ///
    /// # Errors
    /// See [`Error`]: `lock_lost` if it is gone already. In any case it is no longer renewed.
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
            // If this fails, the lock expires.
            let release = async { drop(timeout_at(lock.deadline(), lock.release()).await) };
            self.background.block_on(release);
        }
    }
}
