//! A thread of the black box writes its records to a ring of files. When the ring reaches its size
//! limit, the oldest file is removed. When the disk is slow or fails, records are dropped and
//! counted.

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

/// The beginning of a file.
pub(super) struct Start {
    pub(super) header: Header,
    pub(super) checkpoint: Box<Checkpoint>,
}

enum Item {
    Start(Start),
    Records(Block),
    /// The end of the recording. The sender is dropped when everything is written.
    End {
        _written: Sender<()>,
    },
}

/// The recorder's side of the queue to the writer. It does not wait for the writer until the
/// recording ends.
pub(super) struct WriterHandle {
    queue: Queue,
    /// A block that was written and can be reused.
    spare: Receiver<Block>,
    shared: Arc<Shared>,
    /// When to try a disk again that has failed.
    retry: Option<Time>,
}

enum Queue {
    Thread(Sender<Item>),
    /// A simulation has no threads, so each item is written at once. No program has this variant,
    /// and it must not cost their black boxes the trait `UnwindSafe`.
    Inline(AssertUnwindSafe<Box<Writer>>),
}

struct Shared {
    /// The size of the records that are not written yet, in bytes.
    unwritten: AtomicUsize,
    /// Whether writing has failed, so that nothing is written until the next file begins.
    failed: AtomicBool,
    metrics: RecordingMetrics,
}

struct Writer {
    ring: Ring,
    spare: SyncSender<Block>,
    shared: Arc<Shared>,
}

/// The files of a recording, oldest first, and their sizes.
pub(super) struct Ring {
    folder: Box<dyn RingFolder>,
    /// The path of the folder, for messages.
    path: PathBuf,
    limit: u64,
    files: VecDeque<(u64, u64)>,
    current: Option<Current>,
    /// Whether it was logged that the recording pauses, but not yet that it continues.
    pauses: bool,
    /// How many records were left out since it last continued.
    lost: u64,
}

struct Current {
    file: Box<dyn RingFile>,
    seal: Seal,
    /// The number of the next block.
    block: u64,
}

/// The most bytes of records that wait for the writer, with those that it is writing.
const QUEUE_BYTES: usize = 8 << 20;
/// How long to wait before a disk that has failed is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// How long the end of a recording waits for the disk. Tests must not depend on how busy the
/// machine is.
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
        let (written, spare) = sync_channel(1);
        let writer = Writer { ring, spare: written, shared: shared.clone() };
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

    pub(super) fn lost(&self, records: u64) {
        self.shared.metrics.lost_records.inc_by(records);
    }

    /// Accepts these records. Returns `false` if they must be left out.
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

    /// Accepts the rest of one file and the beginning of the next.
    pub(super) fn begin(&mut self, records: &mut Block, start: Start) {
        self.shared.failed.store(false, Ordering::Relaxed);
        self.retry = None;
        self.put(records);
        self.send(Item::Start(start));
    }

    /// Whether the recording can continue after records were left out.
    pub(super) fn has_room(&self, now: Time) -> bool {
        self.retry.is_none_or(|retry| now >= retry) && self.unwritten() == 0
    }

    /// Accepts the last records, and waits a moment until they are written.
    pub(super) fn end(&mut self, mut records: Block) {
        self.put(&mut records);
        let (end, written) = channel();
        self.send(Item::End { _written: end });
        // Nothing is ever sent: the wait ends when the sender is dropped, or the time is over.
        let _ = written.recv_timeout(FINAL_WRITE_TIMEOUT);
    }

    fn unwritten(&self) -> usize {
        self.shared.unwritten.load(Ordering::Relaxed)
    }

    fn put(&mut self, records: &mut Block) {
        if !records.is_empty() {
            self.shared.unwritten.fetch_add(records.len(), Ordering::Relaxed);
            let empty = self.spare.try_recv().unwrap_or_default();
            self.send(Item::Records(std::mem::replace(records, empty)));
        }
    }

    fn send(&mut self, item: Item) {
        match &mut self.queue {
            // If the thread has panicked, records count as unwritten until no more are accepted.
            Queue::Thread(queue) => _ = queue.send(item),
            Queue::Inline(writer) => writer.handle(item),
        }
    }
}

impl Writer {
    fn handle(&mut self, item: Item) {
        let kept = match item {
            Item::Start(start) => self.ring.begin_file(start),
            Item::Records(block) => self.write(block),
            Item::End { .. } => return,
        };
        if let Err(error) = kept {
            self.shared.failed.store(true, Ordering::Relaxed);
            self.ring.pause(&error);
        }
        self.shared.metrics.bytes.set(self.ring.bytes());
    }

    /// Writes these records, or counts them as lost.
    fn write(&mut self, mut block: Block) -> io::Result<()> {
        let kept = self.ring.write(&mut block);
        self.shared.unwritten.fetch_sub(block.len(), Ordering::Relaxed);
        let records = block.clear();
        if !matches!(kept, Ok(true)) {
            self.shared.metrics.lost_records.inc_by(records);
            self.ring.lost += records;
        }
        // Offer the block for reuse. The recorder needs only one spare block at a time.
        let _ = self.spare.try_send(block);
        kept.map(drop)
    }
}

impl Ring {
    /// Opens the ring in this folder, with the files that it has.
    pub(super) fn open(folder: Box<dyn RingFolder>, path: &Path, limit: u64) -> io::Result<Self> {
        let files = folder.open()?.into();
        let path = path.to_owned();
        Ok(Self { folder, path, limit, files, current: None, pauses: false, lost: 0 })
    }

    fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn next_number(&self) -> u64 {
        self.files.back().map_or(1, |(number, _)| number.saturating_add(1))
    }

    /// Continues with another file, whose header has the number of records that were left out
    /// before it.
    fn begin_file(&mut self, mut start: Start) -> io::Result<()> {
        self.lost += start.header.lost;
        start.header.lost = self.lost;
        self.start(start)?;
        if self.lost > 0 {
            let folder = self.path.display();
            let lost = self.lost;
            // No finding: the black box has no data that a recovery needs.
            log::warn!(
                "the black box recording in {folder} continues; {lost} records were left out"
            );
        }
        self.pauses = false;
        self.lost = 0;
        Ok(())
    }

    /// Stops writing until the next file begins.
    fn pause(&mut self, error: &io::Error) {
        self.current = None;
        if !std::mem::replace(&mut self.pauses, true) {
            // No finding: the black box has no data that a recovery needs.
            log::warn!("the black box recording in {} is paused: {error}", self.path.display());
        }
    }

    fn start(&mut self, start: Start) -> io::Result<()> {
        let Start { header, checkpoint } = start;
        let number = header.number;
        let (mut bytes, seal) = header.encode();
        let mut block = Block::default();
        encode::record(block.records(), &Record::Checkpoint(checkpoint));
        bytes.extend(seal.seal(0, &mut block));
        // The previous file is complete.
        self.current = None;
        self.make_room(bytes.len() as u64, 0)?;
        let file = self.folder.create(number)?;
        self.current = Some(Current { file, seal, block: 1 });
        self.files.push_back((number, 0));
        self.append(&bytes).inspect_err(|_| self.remove_unfinished(number))
    }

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
        self.make_room(bytes.len() as u64, 1)?;
        self.append(bytes)?;
        Ok(true)
    }

    /// Removes the oldest files until this many more bytes are within the limit, but none of the
    /// latest `kept`.
    fn make_room(&mut self, bytes: u64, kept: usize) -> io::Result<()> {
        while self.bytes() + bytes > self.limit {
            if self.files.len() <= kept {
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

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(current) = &mut self.current else { return Ok(()) };
        let Some((_, size)) = self.files.back_mut() else { return Ok(()) };
        let written = current.file.append(bytes);
        // A partial block would be taken for corruption, so it is removed.
        if written.is_ok() || current.file.truncate(*size).is_err() {
            *size += bytes.len() as u64;
        }
        written
    }
}
