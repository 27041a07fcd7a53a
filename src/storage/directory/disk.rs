//! The types here implement [`Disk`] on the files of a directory. A running server uses
//! [`FileDisk`], which writes on a thread of its own. Offline commands use [`InlineDisk`], which
//! writes on the caller's thread, or [`ReadOnlyDisk`].
//!
//! The log submits its changes in *batches*. A disk writes and fsyncs one batch at a time, and then
//! reports the batch's outcome. All three types use a `Reader` to read, and the two that write use
//! a `Writer`.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use jangada_raft::Time;

use super::metrics::DiskMetrics;
use super::reader::{HasReader, Reader};
use super::vfs::LogFolder;
use super::writer::{LARGE_BATCH_BYTES, Writer};
use super::{DataPath, DirectoryLock, Simulator, Wake};
use crate::disk::{Change, Disk, DiskError, Outcome, bytes_written};

/// A disk that hands each batch to a worker thread. The channels to and from the worker have a
/// capacity of one, because there is never more than one batch in flight.
///
/// Dropping this waits for the batch in flight, so that nothing writes to the directory after the
/// server has closed it.
pub(crate) struct FileDisk {
    reader: Reader,
    /// This is `None` only while the disk is being dropped.
    runner: Option<Runner>,
    /// The outcomes of the batches, from the worker.
    outcomes: Receiver<Outcome>,
    sizes: Arc<Sizes>,
    folder: DataPath,
    /// Whether large payloads are likely to be read soon, and should stay in the page cache.
    expects_reads: bool,
}

/// A batch on its way to the [`Worker`].
struct Job {
    changes: Vec<Change>,
    /// Whether the batch's large payloads should stay in the page cache.
    expects_reads: bool,
}

/// What runs the [`Worker`] of a disk.
enum Runner {
    /// A real thread, which receives the batches through a channel.
    Thread(SyncSender<Job>, JoinHandle<()>),
    /// A simulation, which runs each batch at a virtual time of its choice.
    Simulator(Arc<dyn Simulator>, Arc<Mutex<Worker>>),
}

/// The half of a [`FileDisk`] that makes the blocking writes and fsyncs.
struct Worker {
    writer: Writer<LogFolder>,
    /// Sends the outcome of each batch to the `FileDisk`.
    outcome_sender: SyncSender<Outcome>,
    sizes: Arc<Sizes>,
    metrics: DiskMetrics,
    /// The callback that tells the server that an outcome is ready, once the server has set it.
    wake: Arc<OnceLock<Wake>>,
    /// The lock on the data directory. The worker owns it, so that the directory stays locked for
    /// as long as the worker can write to it.
    _lock: DirectoryLock,
}

/// The sizes that the worker publishes after each batch, for the [`FileDisk`] to read.
#[derive(Default)]
struct Sizes {
    /// How many bytes are left of the reserve, the space that is set aside for a full disk.
    reserve: AtomicU64,
    /// The total size of the preallocated files that are ready to become segments.
    spare: AtomicU64,
}

impl Worker {
    /// Applies a batch, and reports its outcome. In a simulation, `simulated` is the virtual time
    /// that the batch took.
    fn apply(&mut self, Job { changes, expects_reads }: Job, simulated: Option<Duration>) {
        let bytes = bytes_written(&changes);
        let outcome = self.metrics.time(bytes, simulated, || self.writer.apply(changes));
        let is_small_and_done = matches!(outcome, Outcome::Done) && bytes <= LARGE_BATCH_BYTES;
        self.publish_sizes();

        // Report the outcome. This fails only if the `FileDisk` is gone.
        if self.outcome_sender.send(outcome).is_err() {
            return;
        }
        if let Some(wake) = self.wake.get() {
            wake();
        }

        // Do the housekeeping last, so that it does not delay the outcome. First drop the batch's
        // large ("streamed") payloads from the page cache, unless they will be read soon.
        if !expects_reads {
            self.writer.drop_streamed_pages();
        }
        // Prepare the next segment only after small batches, so that this does not slow down a
        // large upload.
        if is_small_and_done {
            self.writer.preallocate();
            self.publish_sizes();
        }
    }

    fn publish_sizes(&self) {
        self.sizes.reserve.store(self.writer.reserve(), Ordering::Relaxed);
        self.sizes.spare.store(self.writer.spare_bytes(), Ordering::Relaxed);
    }

    /// Moves the worker to a new thread, which applies jobs until their sender is dropped.
    fn spawn(mut self) -> io::Result<Runner> {
        let (job_sender, jobs) = sync_channel(1);
        let work = move || {
            for job in jobs {
                self.apply(job, None);
            }
        };
        let thread = thread::Builder::new().name("jangada-disk".to_owned()).spawn(work)?;
        Ok(Runner::Thread(job_sender, thread))
    }
}

impl FileDisk {
    /// Opens a log's directory, and starts the worker. The worker calls `wake`, if it is set,
    /// whenever a batch has ended.
    pub(super) fn open(
        folder: &DataPath,
        lock: DirectoryLock,
        metrics: DiskMetrics,
        wake: Arc<OnceLock<Wake>>,
    ) -> Result<Self, DiskError> {
        let reader = Reader::new(folder);
        reader.clean_up()?;
        let writer = Writer::open(folder)?;

        let sizes = Arc::new(Sizes::default());
        let (outcome_sender, outcomes) = sync_channel(1);
        let worker =
            Worker { writer, outcome_sender, sizes: sizes.clone(), metrics, wake, _lock: lock };
        worker.publish_sizes();

        let failed = |error| DiskError::io("start a thread for", &folder.path, &error);
        let runner = match folder.simulator.clone() {
            None => worker.spawn().map_err(failed)?,
            Some(simulator) => Runner::Simulator(simulator, Arc::new(Mutex::new(worker))),
        };
        Ok(Self {
            reader,
            runner: Some(runner),
            outcomes,
            sizes,
            folder: folder.clone(),
            expects_reads: true,
        })
    }
}

impl Drop for FileDisk {
    fn drop(&mut self) {
        match self.runner.take() {
            Some(Runner::Thread(job_sender, thread)) => {
                // Closing the channel makes the thread exit after the batch in flight.
                drop(job_sender);
                // If the thread has panicked, the panic was reported already.
                let _ = thread.join();
            }
            Some(Runner::Simulator(simulator, _)) => simulator.finish(),
            None => {}
        }
    }
}

impl HasReader for FileDisk {
    fn reader(&self) -> &Reader {
        &self.reader
    }
}

impl Disk for FileDisk {
    fn reserve(&self) -> Option<u64> {
        Some(self.sizes.reserve.load(Ordering::Relaxed))
    }

    fn space(&self) -> Option<(u64, u64)> {
        let (free, size) = self.folder.space()?;
        // Preallocated files count as free space, because new segments will use them.
        let preallocated = self.sizes.spare.load(Ordering::Relaxed);
        Some((free.saturating_add(preallocated), size))
    }

    fn expect_reads(&mut self, is_likely: bool) {
        self.expects_reads = is_likely;
    }

    fn submit(&mut self, changes: Vec<Change>, _: Time) {
        let job = Job { changes, expects_reads: self.expects_reads };
        match &self.runner {
            // Sending fails if the thread has ended. Ignore that here, because `poll` reports it.
            Some(Runner::Thread(job_sender, _)) => _ = job_sender.send(job),
            Some(Runner::Simulator(simulator, worker)) => {
                let worker = worker.clone();
                simulator.start(Box::new(move |took| {
                    let mut worker = worker.lock().expect("invariant: no batch follows a panic");
                    worker.apply(job, Some(took));
                }));
            }
            None => {}
        }
    }

    fn poll(&mut self, _: Time) -> Option<Outcome> {
        match self.outcomes.try_recv() {
            Ok(outcome) => Some(outcome),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(Outcome::Failed(DiskError::ThreadEnded)),
        }
    }

    fn wait(&mut self) -> Outcome {
        if let Some(Runner::Simulator(simulator, _)) = &self.runner {
            simulator.finish();
        }
        self.outcomes.recv().unwrap_or(Outcome::Failed(DiskError::ThreadEnded))
    }
}

/// A disk that is only read, perhaps while a server uses it. It refuses every batch.
pub(super) struct ReadOnlyDisk(pub(super) Reader);

impl HasReader for ReadOnlyDisk {
    fn reader(&self) -> &Reader {
        &self.0
    }
}

impl Disk for ReadOnlyDisk {
    fn submit(&mut self, _: Vec<Change>, _: Time) {}

    fn poll(&mut self, _: Time) -> Option<Outcome> {
        Some(self.wait())
    }

    fn wait(&mut self) -> Outcome {
        let error = io::ErrorKind::ReadOnlyFilesystem.into();
        Outcome::Failed(DiskError::io("write to", Path::new("the log"), &error))
    }
}

/// A disk that applies batches in the calling thread, for creating and checking logs.
pub(super) struct InlineDisk {
    reader: Reader,
    writer: Writer<LogFolder>,
    /// The outcome of the last batch, until `poll` or `wait` takes it.
    outcome: Option<Outcome>,
}

impl InlineDisk {
    pub(super) fn open(folder: &DataPath) -> Result<Self, DiskError> {
        let writer = Writer::open(folder)?;
        Ok(Self { reader: Reader::new(folder), writer, outcome: None })
    }
}

impl HasReader for InlineDisk {
    fn reader(&self) -> &Reader {
        &self.reader
    }
}

impl Disk for InlineDisk {
    fn submit(&mut self, changes: Vec<Change>, _: Time) {
        self.outcome = Some(self.writer.apply(changes));
    }

    fn poll(&mut self, _: Time) -> Option<Outcome> {
        self.outcome.take()
    }

    fn wait(&mut self) -> Outcome {
        self.outcome.take().expect("invariant: somebody waits for the batch under way")
    }
}
