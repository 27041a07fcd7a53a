//! The types here implement [`Disk`] on the files of a directory. A running server uses
//! [`FileDisk`], which writes on a thread of its own. Offline commands use [`InlineDisk`], which
//! writes on the caller's thread, or [`ReadOnlyDisk`].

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

/// A disk that hands each batch to a thread of its own. Both channels hold one batch, because there
/// is never more than one in flight.
///
/// Dropping this waits for the batch in flight, so that nothing writes to the directory after its
/// owner has released it.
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
    done: SyncSender<Outcome>,
    sizes: Arc<Sizes>,
    metrics: DiskMetrics,
    wake: Arc<OnceLock<Wake>>,
    /// The directory remains locked for as long as something can write to it.
    _lock: DirectoryLock,
}

/// The sizes that the worker publishes after each batch, for the [`FileDisk`] to read.
#[derive(Default)]
struct Sizes {
    /// How many bytes are left of the reserve, the space that is set aside for a full disk.
    reserve: AtomicU64,
    /// The size of the files that are ready to become segments.
    spare: AtomicU64,
}

impl Worker {
    /// Applies a batch, and reports its outcome. In a simulation, `simulated` is the virtual time
    /// that the batch took.
    fn apply(&mut self, Job { changes, expects_reads }: Job, simulated: Option<Duration>) {
        let bytes = bytes_written(&changes);
        let outcome = self.metrics.time(bytes, simulated, || self.writer.apply(changes));
        let is_small = matches!(outcome, Outcome::Done) && bytes <= LARGE_BATCH_BYTES;
        self.publish_sizes();
        if self.done.send(outcome).is_err() {
            return;
        }
        if let Some(wake) = self.wake.get() {
            wake();
        }

        // Do the housekeeping last, so that it does not delay the outcome.
        if !expects_reads {
            self.writer.drop_streamed_pages();
        }
        if is_small {
            self.writer.preallocate();
            self.publish_sizes();
        }
    }

    fn publish_sizes(&self) {
        self.sizes.reserve.store(self.writer.reserve(), Ordering::Relaxed);
        self.sizes.spare.store(self.writer.spare_bytes(), Ordering::Relaxed);
    }

    fn spawn(mut self) -> io::Result<Runner> {
        let (orders, batches) = sync_channel(1);
        let work = move || {
            for job in batches {
                self.apply(job, None);
            }
        };
        let thread = thread::Builder::new().name("jangada-disk".to_owned()).spawn(work)?;
        Ok(Runner::Thread(orders, thread))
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
        let (done, outcomes) = sync_channel(1);
        let worker = Worker { writer, done, sizes: sizes.clone(), metrics, wake, _lock: lock };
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
            Some(Runner::Thread(orders, thread)) => {
                drop(orders);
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
        Some((free.saturating_add(self.sizes.spare.load(Ordering::Relaxed)), size))
    }

    fn expect_reads(&mut self, is_likely: bool) {
        self.expects_reads = is_likely;
    }

    fn submit(&mut self, changes: Vec<Change>, _: Time) {
        let job = Job { changes, expects_reads: self.expects_reads };
        match &self.runner {
            // If the thread has ended, `poll` returns an error.
            Some(Runner::Thread(orders, _)) => _ = orders.send(job),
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
