//! Gives the operations of a folder a time limit. A network file system whose server is gone never
//! answers, and nothing can interrupt such a call.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada_client::Error;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::{Bucket, Pending};

/// The most operations that are under way, with those that hang.
const MAX_THREADS: usize = 32;
/// A folder is given the time to move the bytes of an operation at this rate, in bytes a second.
const SLOWEST_RATE: u64 = 256 << 10;
/// A read may ask for more than its object has. No pack needs more than this at once.
const LARGEST_READ: u64 = 16 << 20;
/// A listing looks at each file, of which there may be a million.
const LISTING_SECONDS: u64 = 600;

/// Runs each operation on a thread of its own, for which no runtime waits when it ends.
pub(super) struct Folder {
    files: Arc<dyn Bucket>,
    /// Its name in messages.
    what: String,
    silence: Duration,
    threads: Arc<Semaphore>,
}

impl Folder {
    pub(super) fn new(files: Arc<dyn Bucket>, what: String, silence: Duration) -> Self {
        Self { files, what, silence, threads: Arc::new(Semaphore::new(MAX_THREADS)) }
    }

    /// Runs an operation that may take so many `seconds` more than the silence.
    fn run<T: Send + 'static>(
        &self,
        name: &str,
        seconds: u64,
        operation: impl for<'a> FnOnce(&'a dyn Bucket, &'a str) -> Pending<'a, T> + Send + 'static,
    ) -> Pending<'_, T> {
        let (files, name) = (self.files.clone(), name.to_owned());
        let limit = self.silence.saturating_add(Duration::from_secs(seconds));
        let failed = |why| Error::Unavailable(format!("{} cannot be used: {why}", self.what));
        let outcome = async move {
            let permit = self.threads.clone().acquire_owned().await;
            let (sender, outcome) = oneshot::channel();
            let runtime = tokio::runtime::Builder::new_current_thread;
            let work = move || {
                let done = runtime().build().map(|it| it.block_on(operation(&*files, &name)));
                drop((sender.send(done), permit));
            };
            std::thread::Builder::new().spawn(work)?;
            outcome.await.map_err(std::io::Error::other)?
        };
        Box::pin(async move {
            let silent = format!("it has been silent for {limit:?}; is its file system mounted?");
            let outcome = timeout(limit, outcome).await.map_err(|_| failed(silent))?;
            outcome.map_err(|error| failed(error.to_string()))?
        })
    }
}

impl Bucket for Folder {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> Pending<'a, ()> {
        self.run(name, bytes.len() as u64 / SLOWEST_RATE, |files, name| files.put(name, bytes))
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Pending<'a, Option<Bytes>> {
        let bytes = range.end.saturating_sub(range.start).min(LARGEST_READ);
        self.run(name, bytes / SLOWEST_RATE, |files, name| files.get(name, range))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Pending<'a, Vec<String>> {
        self.run(folder, LISTING_SECONDS, |files, folder| files.list(folder))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        self.run(name, 0, |files, name| files.delete(name))
    }
}
