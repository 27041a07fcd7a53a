//! A thread of the black box writes its records to a ring of files. When the ring reaches its size
//! limit, the oldest file is removed. When the disk is slow or fails, records are dropped and
//! counted.
//!
//! The recorder runs on the server's thread, and queues blocks of records through a
//! [`WriterHandle`]. The [`Writer`] takes them from the queue and appends them to the [`Ring`].
//! Each file begins with a checkpoint of the Raft core's state. After a write error, the recording
//! therefore pauses until the recorder begins a new file.

use std::collections::VecDeque;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::Duration;

use jangada_raft::Time;

use super::file::{Block, Header, Seal};
use super::folder::{RingFile, RingFolder};
use super::record::{Checkpoint, Record};
use super::{RecordingMetrics, encode};

/// The data with which each file begins: a header, and the complete state of the Raft core.
pub(super) struct Start {
    pub(super) header: Header,
    pub(super) checkpoint: Box<Checkpoint>,
}

/// A message from the recorder to the writer.
enum Item {
    /// Begins a new file.
    Start(Start),
    /// Appends records to the current file.
    Records(Block),
    /// Ends the recording. The writer drops this item, and with it `_written`, after it has handled
    /// all earlier items. That wakes up the recorder, which waits on the other end of the channel.
    End { _written: Sender<()> },
}

/// The recorder's side of the queue to the writer. It does not wait for the writer until the
/// recording ends.
pub(super) struct WriterHandle {
    queue: Queue,
    /// Receives an emptied block back from the writer, so that its memory can be reused.
    spare: Receiver<Block>,
    shared: Arc<Shared>,
    /// After a write error, the time at which the disk may be tried again.
    retry: Option<Time>,
}

/// The way in which items reach the writer.
enum Queue {
    /// The writer runs on a thread of its own, and receives the items through a channel.
    Thread(Sender<Item>),
    /// The writer handles each item at once, on the recorder's thread. Every handle starts like
    /// this, but only simulations, which have no threads, never switch to `Thread`.
    ///
    /// `Writer` is not `UnwindSafe`. Without the wrapper, the public `BlackBox`, which contains
    /// this queue, would not be `UnwindSafe` either.
    Inline(AssertUnwindSafe<Box<Writer>>),
}

/// The state that the recorder and the writer share.
struct Shared {
    /// The size of the records that are not written yet, in bytes.
    unwritten: AtomicUsize,
    /// Whether writing has failed, so that nothing is written until the next file begins.
    failed: AtomicBool,
    metrics: RecordingMetrics,
}

/// The receiving side of the queue, which does the disk I/O.
struct Writer {
    ring: Ring,
    /// Returns emptied blocks to the recorder for reuse.
    spare: SyncSender<Block>,
    shared: Arc<Shared>,
}

/// The files of a recording.
pub(super) struct Ring {
    folder: Box<dyn RingFolder>,
    /// The path of the folder, for messages.
    path: PathBuf,
    /// The maximum total size of the files, in bytes.
    limit: u64,
    /// The number and the size of each file, oldest first.
    files: VecDeque<(u64, u64)>,
    /// `None` before the first file begins, and after a write error.
    current: Option<Current>,
    /// Whether a write error has paused the recording. Only the first error of a pause is logged.
    is_paused: bool,
    /// The number of records that were dropped since the latest file began.
    lost: u64,
}

/// The file that is being written.
struct Current {
    file: Box<dyn RingFile>,
    /// Computes the checksums of this file's blocks.
    seal: Seal,
    /// The number of the next block.
    block: u64,
}

/// The maximum size of the queued records, including those that are being written.
const QUEUE_BYTES: usize = 8 << 20;
/// How long to wait before a disk that has failed is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// How long the end of a recording waits for the disk. Tests wait much longer, so that they do not
/// lose the last records on a busy machine.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 1 });

impl WriterHandle {
    /// Creates a writer that works on the caller's thread.
    pub(super) fn inline(ring: Ring) -> Self {
        let metrics = RecordingMetrics::default();
        metrics.bytes.set(ring.bytes());
        let shared = Arc::new(Shared {
            unwritten: AtomicUsize::new(0),
            failed: AtomicBool::new(false),
            metrics,
        });
        let (spare_sender, spare) = sync_channel(1);
        let writer = Writer { ring, spare: spare_sender, shared: shared.clone() };
        let queue = Queue::Inline(AssertUnwindSafe(Box::new(writer)));
        Self { queue, spare, shared, retry: None }
    }

    /// Moves the writer to a thread, because a real disk must not block the server.
    pub(super) fn spawn(self) -> io::Result<Self> {
        let Queue::Inline(mut writer) = self.queue else { return Ok(self) };
        let (queue, items) = channel();
        let thread = std::thread::Builder::new().name("blackbox".to_owned());
        thread.spawn(move || {
            for item in items {
                writer.handle(item);
            }
        })?;
        Ok(Self { queue: Queue::Thread(queue), ..self })
    }

    pub(super) fn metrics(&self) -> RecordingMetrics {
        self.shared.metrics.clone()
    }

    /// Adds dropped records to the metrics.
    pub(super) fn lost(&self, records: u64) {
        self.shared.metrics.lost_records.inc_by(records);
    }

    /// Queues these records, and leaves an empty block in their place. Returns `false` if the
    /// caller must drop them, because the disk has failed or the queue is full.
    pub(super) fn take(&mut self, records: &mut Block, now: Time) -> bool {
        if self.shared.failed.load(Ordering::Relaxed) {
            self.retry = Some(now + RETRY);
            return false;
        }
        let fits = self.unwritten() + records.len() <= QUEUE_BYTES;
        if fits {
            self.put(records);
        }
        fits
    }

    /// Queues the last records of the current file, and the beginning of the next file.
    pub(super) fn begin(&mut self, records: &mut Block, start: Start) {
        self.shared.failed.store(false, Ordering::Relaxed);
        self.retry = None;
        self.put(records);
        self.send(Item::Start(start));
    }

    /// Returns whether the recording can resume after records were dropped. The queue must be
    /// empty, and the delay after a write error must have passed.
    pub(super) fn has_room(&self, now: Time) -> bool {
        self.retry.is_none_or(|retry| now >= retry) && self.unwritten() == 0
    }

    /// Queues the last records, and waits up to `FINAL_WRITE_TIMEOUT` until they are written.
    pub(super) fn end(&mut self, mut records: Block) {
        self.put(&mut records);
        let (sender, receiver) = channel();
        self.send(Item::End { _written: sender });
        // Nothing is ever sent: the wait ends when the sender is dropped, or at the timeout.
        let _ = receiver.recv_timeout(FINAL_WRITE_TIMEOUT);
    }

    fn unwritten(&self) -> usize {
        self.shared.unwritten.load(Ordering::Relaxed)
    }

    /// Queues the records even if the queue is full, and leaves an empty block in their place.
    fn put(&mut self, records: &mut Block) {
        if !records.is_empty() {
            self.shared.unwritten.fetch_add(records.len(), Ordering::Relaxed);
            let empty = self.spare.try_recv().unwrap_or_default();
            self.send(Item::Records(std::mem::replace(records, empty)));
        }
    }

    fn send(&mut self, item: Item) {
        match &mut self.queue {
            // Sending fails only if the writer's thread has panicked. The records then stay counted
            // in `unwritten`, so the queue eventually looks full and `take` refuses further ones.
            Queue::Thread(queue) => _ = queue.send(item),
            Queue::Inline(writer) => writer.handle(item),
        }
    }
}

impl Writer {
    fn handle(&mut self, item: Item) {
        let result = match item {
            Item::Start(start) => self.ring.begin_file(start),
            Item::Records(block) => self.write(block),
            Item::End { .. } => return,
        };
        if let Err(error) = result {
            self.shared.failed.store(true, Ordering::Relaxed);
            self.ring.pause(&error);
        }
        self.shared.metrics.bytes.set(self.ring.bytes());
    }

    /// Writes these records, or counts them as lost.
    fn write(&mut self, mut block: Block) -> io::Result<()> {
        let written = self.ring.write(&mut block);
        self.shared.unwritten.fetch_sub(block.len(), Ordering::Relaxed);
        let record_count = block.clear();
        // The records are lost if the write failed, or if there was no file to write to.
        if !matches!(written, Ok(true)) {
            self.shared.metrics.lost_records.inc_by(record_count);
            self.ring.lost += record_count;
        }

        // Offer the block for reuse. The recorder needs only one spare block at a time.
        let _ = self.spare.try_send(block);
        written.map(drop)
    }
}

impl Ring {
    /// Opens the ring in this folder. Files that already exist there become its oldest files.
    pub(super) fn open(folder: Box<dyn RingFolder>, path: &Path, limit: u64) -> io::Result<Self> {
        let files = folder.open()?.into();
        let path = path.to_owned();
        Ok(Self { folder, path, limit, files, current: None, is_paused: false, lost: 0 })
    }

    fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Returns the number for the next file. Files are numbered from 1.
    pub(super) fn next_number(&self) -> u64 {
        self.files.back().map_or(1, |(number, _)| number.saturating_add(1))
    }

    /// Begins a new file, which also ends a pause after a write error.
    fn begin_file(&mut self, mut start: Start) -> io::Result<()> {
        // The header says how many records are missing before this file. The recorder has filled in
        // the number that it dropped, so add the number that the writer dropped.
        self.lost += start.header.lost;
        start.header.lost = self.lost;
        self.create_file(start)?;

        if self.lost > 0 {
            let folder = self.path.display();
            let lost = self.lost;
            // No finding: the black box has no data that a recovery needs.
            log::warn!(
                "the black box recording in {folder} continues; {lost} records were left out"
            );
        }
        self.is_paused = false;
        self.lost = 0;
        Ok(())
    }

    /// Stops writing until the next file begins.
    fn pause(&mut self, error: &io::Error) {
        self.current = None;
        if !self.is_paused {
            self.is_paused = true;
            // No finding: the black box has no data that a recovery needs.
            log::warn!("the black box recording in {} is paused: {error}", self.path.display());
        }
    }

    /// Creates the next file, and writes its header and its checkpoint.
    fn create_file(&mut self, start: Start) -> io::Result<()> {
        let Start { header, checkpoint } = start;
        let number = header.number;

        // Encode the header, followed by the checkpoint as block 0.
        let (mut bytes, seal) = header.encode();
        let mut block = Block::default();
        encode::record(block.records(), &Record::Checkpoint(checkpoint));
        bytes.extend(seal.seal(0, &mut block));

        // Close the previous file. It is complete, so `make_room` may remove even that file.
        self.current = None;
        self.make_room(bytes.len() as u64, 0)?;
        let file = self.folder.create(number)?;
        self.current = Some(Current { file, seal, block: 1 });
        self.files.push_back((number, 0));
        self.append(&bytes).inspect_err(|_| self.remove_unfinished(number))
    }

    /// Removes the newest file after its header and checkpoint could not be written.
    fn remove_unfinished(&mut self, number: u64) {
        self.current = None;
        self.files.pop_back();
        // If the file cannot be removed, it will be rejected when it is read.
        let _ = self.folder.remove(number);
    }

    /// Appends a block to the current file. Returns `false` if there is no file to write to.
    fn write(&mut self, block: &mut Block) -> io::Result<bool> {
        let Some(current) = &mut self.current else { return Ok(false) };
        let bytes = current.seal.seal(current.block, block);
        current.block += 1;
        // Keep at least one file, because the newest file is the one that is being written.
        self.make_room(bytes.len() as u64, 1)?;
        self.append(bytes)?;
        Ok(true)
    }

    /// Removes the oldest files until `bytes` more bytes fit within the limit. Fails rather than
    /// remove one of the newest `min_files` files.
    fn make_room(&mut self, bytes: u64, min_files: usize) -> io::Result<()> {
        while self.bytes() + bytes > self.limit {
            if self.files.len() <= min_files {
                let why =
                    format!("another {bytes} B would exceed the size limit of {} B", self.limit);
                return Err(io::Error::other(why));
            }
            let Some((number, _)) = self.files.front().copied() else { return Ok(()) };
            match self.folder.remove(number) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            self.files.pop_front();
        }
        Ok(())
    }

    /// Appends bytes to the current file, and updates its size in `files`.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(current) = &mut self.current else { return Ok(()) };
        let Some((_, size)) = self.files.back_mut() else { return Ok(()) };
        let written = current.file.append(bytes);
        // A reader would mistake a partial block for corruption, so a failed write is truncated
        // away. If the truncation fails too, the bytes may remain and count towards the limit.
        let is_rolled_back = written.is_err() && current.file.truncate(*size).is_ok();
        if !is_rolled_back {
            *size += bytes.len() as u64;
        }
        written
    }
}
