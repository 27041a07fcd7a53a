//! Implements the `Environment` of a real server with the operating system. This file has the
//! clock, the random numbers and the threads, and the submodules have the files and the network.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "this is where a server gets the real clock and real threads"
)]

mod files;
mod network;

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{io, thread};

use jangada_archive::internal::{BLOB_BYTES, RetryTimeouts, SILENCE, open_bucket};
use jangada_engine::internal::{Spawner, spawn_thread};
use jangada_net::BoxFuture;
use uuid::Uuid;

use super::{Environment, Threads, Trigger};

/// How long a request to the object store is retried. This is short, so that a server soon reports
/// a failing object store, and then retries the whole restore point.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// Implements the traits `Network`, `FileSystem` and `Threads` with real system calls.
pub(super) struct OperatingSystem;

impl Environment {
    /// Returns the environment of the machine on which this program runs.
    pub fn system() -> Self {
        Self {
            network: Arc::new(OperatingSystem),
            files: Arc::new(OperatingSystem),
            clock: Arc::new(|| SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()),
            random: Arc::new(Uuid::new_v4),
            threads: Arc::new(OperatingSystem),
            // `SILENCE` is the timeout for an object store that neither accepts nor sends a byte.
            buckets: Arc::new(|location, credentials| open_bucket(location, credentials, SILENCE)),
            archive_timeouts: RetryTimeouts::of(ARCHIVE_TIMEOUT),
            blob_bytes: BLOB_BYTES,
        }
    }
}

impl Threads for OperatingSystem {
    fn processors(&self) -> usize {
        thread::available_parallelism().map_or(1, usize::from)
    }

    fn spawner(&self) -> Option<Spawner> {
        Some(spawn_thread)
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        // Ignore the result. If the runtime is shutting down, it drops the job without running it.
        Box::pin(async { _ = tokio::task::spawn_blocking(job).await })
    }

    fn repeat(
        &self,
        name: &str,
        interval: Duration,
        mut job: Box<dyn FnMut(bool) + Send>,
    ) -> io::Result<Trigger> {
        let (sender, receiver) = sync_channel(1);
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            job(false);
            loop {
                let is_triggered = match receiver.recv_timeout(interval) {
                    Ok(()) => true,
                    Err(RecvTimeoutError::Timeout) => false,
                    // The trigger has been dropped.
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                job(is_triggered);
            }
        })?;

        // If the channel is full, the job is about to run anyway.
        Ok(Box::new(move || _ = sender.try_send(())))
    }
}
