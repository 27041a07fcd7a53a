//! The types here implement [`Disk`] on the files of a directory. A running server uses
//! [`FileDisk`], which writes on a thread of its own. Offline commands use [`InlineDisk`], which
//! writes on the caller's thread, or [`ReadOnlyDisk`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use jangada_raft::Time;

use super::Wake;
use super::lock::Lock;
use super::metrics::DiskMetrics;
use super::reader::{HasReader, Reader};
use super::vfs::OsVfs;
use super::writer::{LARGE_BATCH_BYTES, Writer};
use crate::disk::{Change, Disk, DiskError, Outcome, bytes_written};

/// A disk that hands each batch to a thread of its own. Both channels hold one batch, because there
/// is never more than one in flight.
///
/// Dropping this waits for the batch in flight, so that nothing writes to the directory after its
/// owner has released it.
pub(crate) struct FileDisk {
    reader: Reader,
    orders: Option<SyncSender<Vec<Change>>>,
    outcomes: Receiver<Outcome>,
    thread: Option<JoinHandle<()>>,
    /// How many bytes are left of the reserve.
    reserve: Arc<AtomicU64>,
    /// The size of the files that are ready to become segments.
    spare: Arc<AtomicU64>,
    path: PathBuf,
}

impl FileDisk {
    /// Opens a directory. The thread calls `wake`, if it is set, whenever a batch has ended.
    pub(super) fn open(
        path: &Path,
        segment_bytes: u64,
        lock: Lock,
        metrics: DiskMetrics,
        wake: Arc<OnceLock<Wake>>,
    ) -> Result<Self, DiskError> {
        let reader = Reader::new(path);
        reader.clean_up()?;
        let mut writer = Writer::open(path, segment_bytes)?;
        let (orders, batches) = sync_channel::<Vec<Change>>(1);
        let (done, outcomes) = sync_channel(1);
        let reserve = Arc::new(AtomicU64::new(writer.reserve()));
        let spare = Arc::new(AtomicU64::new(writer.spare_bytes()));
        let sizes = (reserve.clone(), spare.clone());
        let publish = move |writer: &Writer<OsVfs>| {
            sizes.0.store(writer.reserve(), Ordering::Relaxed);
            sizes.1.store(writer.spare_bytes(), Ordering::Relaxed);
        };
        let work = move || {
            // The directory remains locked until this thread has ended.
            let _lock = lock;
            for changes in batches {
                let bytes = bytes_written(&changes);
                let outcome = metrics.time(bytes, || writer.apply(changes));
                let is_small = matches!(outcome, Outcome::Done) && bytes <= LARGE_BATCH_BYTES;
                publish(&writer);
                if done.send(outcome).is_err() {
                    return;
                }
                if let Some(wake) = wake.get() {
                    wake();
                }
                if is_small {
                    writer.preallocate();
                    publish(&writer);
                }
            }
        };
        let thread = thread::Builder::new().name("jangada-disk".to_owned()).spawn(work);
        let thread = thread.map_err(|error| DiskError::io("start a thread for", path, &error))?;
        Ok(Self {
            reader,
            orders: Some(orders),
            outcomes,
            thread: Some(thread),
            reserve,
            spare,
            path: path.to_owned(),
        })
    }
}

impl Drop for FileDisk {
    fn drop(&mut self) {
        self.orders = None;
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, the panic was reported already.
            let _ = thread.join();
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
        Some(self.reserve.load(Ordering::Relaxed))
    }

    fn space(&self) -> Option<(u64, u64)> {
        // Some file systems report no size at all.
        let disk = rustix::fs::statvfs(&self.path).ok().filter(|disk| disk.f_blocks > 0)?;
        let [free, size] =
            [disk.f_bavail, disk.f_blocks].map(|it| it.saturating_mul(disk.f_frsize));
        Some((free.saturating_add(self.spare.load(Ordering::Relaxed)), size))
    }

    fn submit(&mut self, changes: Vec<Change>, _: Time) {
        if let Some(orders) = &self.orders {
            // If the thread has ended, `poll` returns an error.
            let _ = orders.send(changes);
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
    writer: Writer<OsVfs>,
    outcome: Option<Outcome>,
}

impl InlineDisk {
    pub(super) fn open(path: &Path, segment_bytes: u64) -> Result<Self, DiskError> {
        let writer = Writer::open(path, segment_bytes)?;
        Ok(Self { reader: Reader::new(path), writer, outcome: None })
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
