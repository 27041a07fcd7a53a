//! A server reaches the outside world only through an [`Environment`]: its network, its files, the
//! wall clock, random numbers and further threads. `system` implements these with the operating
//! system, and a test or a simulation can replace any of them.
//!
//! Three things bypass the environment:
//!
//! - Timers and tasks come from the tokio runtime in which the server is started, whose clock may
//!   be virtual.
//! - Certificates are read by `jangada-net`.
//! - A `DiskMachine`, which is a custom state machine with its state on disk, needs a real
//!   directory, because the application's own code opens that directory.

pub(crate) mod network;
mod system;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jangada_archive::internal::{Bucket, Credentials, Location, RetryTimeouts};
use jangada_engine::internal::{Spawner, TemporaryFile};
use jangada_invariants::blackbox::BlackBox;
use jangada_net::BoxFuture;
use jangada_storage::internal::DataPath;
use network::Network;
use uuid::Uuid;

/// Everything that a server gets from outside. Clones share the same network, files and so on.
#[derive(Clone)]
pub struct Environment {
    /// Carries the connections to other servers and to HTTP clients.
    pub network: Arc<dyn Network>,
    /// Holds the data directory, and the files that the settings name.
    pub files: Arc<dyn FileSystem>,
    /// Returns the time of the wall clock, counted from the Unix epoch.
    pub clock: Arc<dyn Fn() -> Duration + Send + Sync>,
    /// Returns a new random uuid. A server also derives the seed for its random choices from such a
    /// uuid.
    pub random: Arc<dyn Fn() -> Uuid + Send + Sync>,
    /// Runs work that may block.
    pub threads: Arc<dyn Threads>,
    /// Opens the object store that holds an archive.
    pub buckets: Arc<OpenBucket>,
    /// How long a request to that object store is retried.
    pub archive_timeouts: RetryTimeouts,
    /// The typical size of the blobs into which the archive splits large files. A simulation has
    /// small files, and so needs small blobs.
    pub blob_bytes: usize,
}

/// A function that opens the bucket of an object store, given its location and credentials.
type OpenBucket =
    dyn Fn(&Location, &Credentials) -> Result<Arc<dyn Bucket>, jangada_client::Error> + Send + Sync;

impl Environment {
    /// Returns the time of the wall clock, counted from the Unix epoch.
    pub fn now(&self) -> Duration {
        (self.clock)()
    }

    /// Draws a random uuid.
    pub fn new_uuid(&self) -> Uuid {
        (self.random)()
    }
}

/// The files of a server. Every method may block.
pub trait FileSystem: Send + Sync {
    /// Reads a text file of at most `limit` bytes, or says why that failed.
    fn read_text(&self, path: &Path, limit: u64) -> Result<String, String>;

    /// Returns the metadata of `path`, following symbolic links, or `None` if nothing is there.
    fn status(&self, path: &Path) -> Option<FileStatus>;

    /// Returns how many files and sockets the process may have open; `None` if there is no limit.
    fn open_file_limit(&self) -> Option<u64>;

    /// Returns the handle through which the storage accesses a data directory, or a file in it.
    fn locate(&self, path: &Path) -> DataPath;

    /// Translates `folder` into a path on the real disk, for code that bypasses this trait and
    /// uses `std::fs`, such as the database of a state machine.
    fn native_path(&self, folder: &Path) -> PathBuf {
        folder.to_owned()
    }

    /// Creates a temporary file on the same disk as the path `beside`, which need not exist.
    fn temporary_file(&self, beside: &Path) -> io::Result<Box<dyn TemporaryFile>>;

    /// Returns the hash of the program that is running, if its file can be read.
    fn executable_hash(&self) -> Option<blake3::Hash>;

    /// Opens the *black box* in `folder`: a recording of the Raft core's inputs, from which an
    /// incident can be replayed. The recording may grow to `limit` bytes.
    fn open_black_box(
        &self,
        folder: &Path,
        cluster: Uuid,
        seed: u64,
        limit: u64,
    ) -> io::Result<BlackBox>;

    /// Appends lines to a file and flushes them to disk. A new file is accessible only to its
    /// owner.
    fn append(&self, _path: &Path, _lines: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Checks that the process may write to a path. For a directory, this includes its direct
    /// entries. For a path that does not exist, checks that it can be created.
    fn check_writable(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    /// Returns whether `path` is standard input, a pipe or a device, which can be read only once.
    fn is_stream(&self, path: &Path) -> bool {
        jangada_text::is_standard(path)
            || self.status(&jangada_text::expand_home(path)).is_some_and(|status| !status.is_file)
    }
}

/// The metadata of a file or a folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileStatus {
    /// Whether it is a regular file.
    pub is_file: bool,
    /// The Unix permission bits.
    pub mode: u32,
    /// A number that changes whenever the file is written, replaced or made readable.
    pub version: u64,
}

/// Runs work that may block, so that no heartbeat waits for a disk or a name server.
pub trait Threads: Send + Sync {
    /// Returns how many threads can run at the same time.
    fn processors(&self) -> usize;

    /// Returns the function that starts a thread for a server or its state machine. `None` means
    /// that both run on the thread that starts them.
    fn spawner(&self) -> Option<Spawner> {
        None
    }

    /// Runs a job once. The future completes when the job has ended.
    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

    /// Runs a job now, and then repeatedly, with a pause of `interval` between the runs.
    ///
    /// Returns a function, the *trigger*. Calling the trigger ends the current pause early, and the
    /// job's argument is then true. Dropping the trigger stops the repetition.
    fn repeat(
        &self,
        name: &str,
        interval: Duration,
        job: Box<dyn FnMut(bool) + Send>,
    ) -> io::Result<Trigger>;
}

/// Makes a [repeated](Threads::repeat) job run now.
pub type Trigger = Box<dyn Fn()>;
