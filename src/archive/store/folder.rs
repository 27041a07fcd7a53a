//! Keeps an archive in a directory. Each operation has a time limit, because a network file system
//! whose server is gone never responds, and nothing can interrupt such a call.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::local::LocalFileSystem;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::failure::{Failure, Operation, invalid};
use super::objects::Objects;
use super::{Bucket, Listing, Pending};
use crate::Result;

/// The maximum number of operations in flight, including those that hang.
const MAX_THREADS: usize = 32;
/// The slowest expected transfer rate, in bytes per second. It determines the timeout of a read or
/// write.
const SLOWEST_RATE: u64 = 256 << 10;
/// The largest read size that counts towards a timeout. A range may exceed its object, and no read
/// of a pack needs more than this.
const LARGEST_READ: u64 = 16 << 20;
/// The additional timeout of a listing, which may have to stat a million files.
const LISTING_SECONDS: u64 = 600;

/// A bucket in a local directory. Each operation runs on its own detached thread, so that a hanging
/// call cannot block the shutdown of a runtime.
pub(super) struct Folder {
    files: Arc<Objects>,
    /// The directory's name in messages.
    description: String,
    /// The part of each operation's timeout that does not depend on the amount of data.
    base_timeout: Duration,
    /// Has one permit for each thread that may run.
    threads: Arc<Semaphore>,
}

impl Folder {
    pub(super) fn open(path: &Path, base_timeout: Duration) -> Result<Self> {
        let prefix = object_store::path::Path::from_absolute_path(path).map_err(invalid)?;
        Ok(Self {
            files: Arc::new(Objects::new(LocalFileSystem::new().with_fsync(true), prefix)),
            description: format!("the directory {}", path.display()),
            base_timeout,
            threads: Arc::new(Semaphore::new(MAX_THREADS)),
        })
    }

    /// Runs `operation` on the object or folder `name`, on a new thread. The timeout is
    /// `self.base_timeout` plus `extra_seconds`. `kind` is used to describe a failure.
    async fn run<T: Send + 'static>(
        &self,
        (kind, name): (Operation, &str),
        extra_seconds: u64,
        operation: impl AsyncFnOnce(&Objects, &str) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T> {
        let files = self.files.clone();
        let owned_name = name.to_owned();

        // The thread holds its permit until it ends, so operations that hang count towards the
        // limit.
        let run_on_thread = async move {
            let permit = self.threads.clone().acquire_owned().await;
            let (sender, receiver) = oneshot::channel();
            let work = move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
                let result =
                    runtime.map(|runtime| runtime.block_on(operation(&files, &owned_name)));
                // The receiver is gone if the operation has timed out.
                let _ = sender.send(result);
                drop(permit);
            };
            std::thread::Builder::new().spawn(work)?;
            receiver.await.map_err(std::io::Error::other)?
        };

        // A timeout abandons the thread, which cannot be interrupted.
        let limit = self.base_timeout.saturating_add(Duration::from_secs(extra_seconds));
        let outcome = match timeout(limit, run_on_thread).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(error)) => Err(Failure::Unreachable(error.to_string())),
            Err(_) => Err(Failure::Broken(format!(
                "the file system has not responded for {limit:?}; check that it is mounted"
            ))),
        };
        outcome.map_err(|failure| failure.explain(&self.description, kind, name))
    }
}

impl Bucket for Folder {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        let seconds = bytes.len() as u64 / SLOWEST_RATE;
        let put = async |files: &Objects, name: &str| files.put(name, bytes).await;
        Box::pin(self.run((Operation::Put, name), seconds, put))
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        let seconds = range.end.saturating_sub(range.start).min(LARGEST_READ) / SLOWEST_RATE;
        let get = async |files: &Objects, name: &str| files.get(name, range).await;
        Box::pin(self.run((Operation::Get, name), seconds, get))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Listing> {
        let list = async |files: &Objects, folder: &str| files.list(folder).await;
        Box::pin(self.run((Operation::List, folder), LISTING_SECONDS, list))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        let delete = async |files: &Objects, name: &str| files.delete(name).await;
        Box::pin(self.run((Operation::Delete, name), 0, delete))
    }
}
