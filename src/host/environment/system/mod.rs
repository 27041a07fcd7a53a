//! A real server gets its environment from the operating system, through these modules.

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
        // The job is dropped if the runtime is shutting down.
        Box::pin(async { _ = tokio::task::spawn_blocking(job).await })
    }

    fn repeat(
        &self,
        name: &str,
        interval: Duration,
        mut job: Box<dyn FnMut(bool) + Send>,
    ) -> io::Result<Trigger> {
        let (trigger, triggers) = sync_channel(1);
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            job(false);
            loop {
                match triggers.recv_timeout(interval) {
                    Err(RecvTimeoutError::Disconnected) => return,
                    received => job(received.is_ok()),
                }
            }
        })?;
        // If the channel is full, the job is about to run anyway.
        Ok(Box::new(move || _ = trigger.try_send(())))
    }
}
