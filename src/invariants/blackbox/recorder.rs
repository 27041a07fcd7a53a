//! [`BlackBox`] wraps each step of a server's Raft core, and records its input. It runs on the
//! core's thread and only encodes into memory, so it never waits for the disk.
//!
//! The records are collected in a *block*, which is handed to the writer thread from time to time.
//! That thread appends it to a *ring* of files, of which the oldest is deleted to make room. Each
//! file begins with a *checkpoint*, the whole state of the core. If the writer cannot take a
//! block, the recording has a *gap*: records are discarded until the writer has room again, and
//! then a new file begins.

use std::io;
use std::path::Path;
use std::time::Duration;

use easy_ext::ext;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Effect, Entries, Entry, Index, Input, Node, RandomSource, Time};
use uuid::Uuid;

use super::digest::digest;
use super::file::{Block, Header};
use super::folder::RingFolder;
use super::hashes::Hashes;
use super::record::{
    Checkpoint, PayloadDigest, Payloads, Record, StateSummary, configuration_hash, delta,
};
use super::writer::{Ring, Start, WriterHandle};
use super::{RecordingMetrics, encode};

/// Records the inputs of a server's core, into files of its own.
///
/// It encodes the records into memory, and another thread writes them. If the thread or the disk
/// does not keep up, records are left out and counted. When there is room again, the recording
/// restarts with the whole state of the core.
pub struct BlackBox {
    writer: WriterHandle,
    /// After how many bytes a file is full, not counting its checkpoint. This is an eighth of the
    /// limit for the whole recording.
    file_bytes: u64,
    cluster: Uuid,
    /// Identifies this run of the server.
    life: u64,
    /// Returns the Unix time in nanoseconds, given the time by the server's clock.
    pub(super) wall: fn(Time) -> u64,
    /// The number of the next file.
    next_file: u64,
    /// The position of the next file within this run, from 0.
    part: u64,
    /// The number of the next record within the current file.
    next_record: u64,
    /// How many bytes the current file has after its checkpoint.
    bytes_since_checkpoint: u64,
    /// The time of the previous step.
    previous_step_at: Time,
    /// The hash of the payload of each entry in the core's log.
    hashes: Hashes,
    /// How many writes the core has asked for since it started, and how many of them are durable.
    writes: u64,
    durable: u64,
    /// The numbers that the storage gave to the writes that are not durable yet.
    unsynced: std::collections::VecDeque<u64>,
    /// Whether the core is being stepped, so that the last record is incomplete.
    stepping: bool,
    /// How many records were left out since the last one that was kept.
    lost: u64,
    /// Whether the recording has a gap, so that nothing is recorded until the next checkpoint.
    pub(super) broken: bool,
    /// The hashes of the payloads that came with the latest input. The buffer is reused.
    input_hashes: Vec<u32>,
    /// The random numbers that the core drew in the latest step. The buffer is reused.
    draws: Vec<u64>,
    /// Records that have not been handed to the writer yet.
    block: Block,
    flushed_at: Time,
    /// The last log index at which a hash of the state machine was due to be recorded.
    last_state_hash_index: Index,
}

/// Records are handed to the writer in batches, after this much time or this many bytes, because
/// waking its thread is the main cost. If the process is killed, the records that were not handed
/// over are lost.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
const FLUSH_BYTES: usize = 256 << 10;
/// The number of records between two [`StateSummary`]s.
const SUMMARY_INTERVAL: u64 = 512;
/// The hash of the state is recorded after entries whose index is a multiple of this.
const STATE_HASH_INTERVAL: u64 = 256;

impl BlackBox {
    /// Opens a ring of files in `folder`, which is created if it does not exist. `life` must be a
    /// different number each time the server starts. All files together have at most `bytes`, which
    /// must be at least [`MIN_BYTES`](super::MIN_BYTES).
    ///
    /// # Errors
    /// If the folder cannot be created or read.
    pub fn open(folder: &Path, cluster: Uuid, life: u64, bytes: u64) -> io::Result<Self> {
        let ring = Ring::open(Box::new(folder.to_owned()), folder, bytes)?;
        let next_file = ring.next_number();
        // `inline` creates a writer on this thread, and `spawn` moves it to a thread of its own.
        let writer = WriterHandle::inline(ring).spawn()?;
        Ok(Self::new(writer, next_file, cluster, life, bytes))
    }

    fn new(writer: WriterHandle, next_file: u64, cluster: Uuid, life: u64, bytes: u64) -> Self {
        Self {
            writer,
            file_bytes: bytes / 8,
            cluster,
            life,
            wall: |_| unix_time(),
            next_file,
            part: 0,
            next_record: 0,
            bytes_since_checkpoint: 0,
            previous_step_at: Time::default(),
            hashes: Hashes::default(),
            writes: 0,
            durable: 0,
            unsynced: Default::default(),
            stepping: false,
            lost: 0,
            // Nothing can be recorded before the first checkpoint, as during a gap.
            broken: true,
            input_hashes: Vec::new(),
            draws: Vec::new(),
            block: Block::default(),
            flushed_at: Time::default(),
            last_state_hash_index: Index(0),
        }
    }

    /// Returns the metrics of the recording.
    pub fn metrics(&self) -> RecordingMetrics {
        self.writer.metrics()
    }

    /// Adds one record, which `encode` appends to the given buffer.
    fn write(&mut self, now: Time, node: &Node, encode: impl FnOnce(&mut Vec<u8>)) {
        let record_start = self.block.len();
        encode(self.block.records());
        self.finish_record(record_start, now, node);
    }

    /// Completes the record that was just encoded at the offset `record_start` in the block, or
    /// discards it during a gap. Then adds a summary of the core's state, and flushes the block, if
    /// either is due.
    fn finish_record(&mut self, record_start: usize, now: Time, node: &Node) {
        if self.broken {
            self.block.cut(record_start);
            return self.count_lost(1);
        }

        self.count_record(record_start);
        if self.next_record.is_multiple_of(SUMMARY_INTERVAL) {
            let summary_start = self.block.len();
            encode::record(self.block.records(), &Record::StateSummary(StateSummary::of(node)));
            self.count_record(summary_start);
        }
        self.flush(now);
    }

    /// Counts the record that begins at the offset `record_start` in the block.
    fn count_record(&mut self, record_start: usize) {
        self.bytes_since_checkpoint += (self.block.len() - record_start) as u64;
        self.block.count += 1;
        self.next_record += 1;
    }

    /// Hands the records to the writer if there are enough of them, or after a while.
    fn flush(&mut self, now: Time) {
        let is_full = self.block.len() >= FLUSH_BYTES;
        if !is_full && now.since(self.flushed_at) < FLUSH_INTERVAL {
            return;
        }

        self.flushed_at = now;
        let is_queued = self.writer.take(&mut self.block, now);
        if !is_queued {
            // The writer's queue is full, or the disk has failed, so these records are lost. The
            // file ends here, because a replay cannot use later records without them.
            self.broken = true;
            let records = self.block.clear();
            self.count_lost(records);
        }
    }

    /// Counts discarded records, for the header of the next file and for the metrics.
    fn count_lost(&mut self, records: u64) {
        self.lost += records;
        self.writer.lost(records);
    }

    /// Begins a new file with a checkpoint of the core's current state. This also ends a gap.
    fn checkpoint(&mut self, now: Time, node: &Node) {
        let header = Header {
            cluster: self.cluster,
            server: node.id(),
            number: self.next_file,
            life: self.life,
            part: self.part,
            wall: (self.wall)(now),
            local: now,
            lost: self.lost,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            links_watched: node.are_links_watched(),
        };
        let checkpoint = Box::new(Checkpoint {
            node: node.clone(),
            hashes: self.hashes.clone(),
            writes: self.writes,
            durable: self.durable,
        });
        self.writer.begin(&mut self.block, Start { header, checkpoint });

        // The checkpoint is record 0 of the new file.
        self.next_record = 1;
        self.bytes_since_checkpoint = 0;
        self.broken = false;
        self.lost = 0;
        self.previous_step_at = now;
        self.next_file += 1;
        self.part += 1;
    }
}

/// The methods of [`BlackBox`] for the other crates of the workspace. Not part of the public API.
#[ext(BlackBoxExt)]
pub impl BlackBox {
    /// Opens a ring in a simulated folder at `path`. It uses neither a thread nor the wall clock.
    fn simulated(
        folder: Box<dyn RingFolder>,
        path: &Path,
        cluster: Uuid,
        life: u64,
        bytes: u64,
    ) -> io::Result<BlackBox> {
        let ring = Ring::open(folder, path, bytes)?;
        let next_file = ring.next_number();
        let writer = WriterHandle::inline(ring);
        let mut black_box = Self::new(writer, next_file, cluster, life, bytes);
        black_box.wall = Time::as_nanos;
        Ok(black_box)
    }

    /// Starts the recording with this core, whose log has these entries.
    fn begin(&mut self, now: Time, node: &Node, log: impl Iterator<Item = Entries>) {
        let hash = |entry: &Entry| PayloadDigest::of(&entry.payload).hash();
        let hashes = log.flat_map(|batch| batch.iter().map(hash).collect::<Vec<_>>());
        self.hashes = Hashes::new(node.log_base().index, hashes);
        self.last_state_hash_index = node.applied();
        self.checkpoint(now, node);
    }

    /// Steps the core and records its input.
    // Never inlined, so that a profile shows what recording costs.
    #[inline(never)]
    fn step(
        &mut self,
        node: &mut Node,
        now: Time,
        input: Input<'_>,
        payloads: &Payloads<'_>,
        rng: &mut dyn RandomSource,
        effects: &mut Vec<Effect>,
    ) {
        // Begin a new file if the current one is full, or if the recording can resume after a gap.
        // This is a safe point, because all effects of earlier steps have been carried out.
        let needs_new_file = if self.broken {
            self.writer.has_room(now)
        } else {
            self.bytes_since_checkpoint >= self.file_bytes
        };
        if needs_new_file {
            self.checkpoint(now, node);
        }

        // Encode the input before the core consumes it.
        let record_start = self.block.len();
        let delta = delta(now, self.previous_step_at);
        encode::step_begins(self.block.records(), delta, &input, payloads, &mut self.input_hashes);

        // Run the core, and capture the random numbers that it draws.
        self.draws.clear();
        let earlier_effects = effects.len();
        let mut recording_rng = || {
            let drawn = rng.next_u64();
            self.draws.push(drawn);
            drawn
        };
        // If the core panics, `drop` sees this flag and completes the record of the input.
        self.stepping = true;
        node.step(now, input, &mut recording_rng, effects);
        self.stepping = false;

        // Complete the record with a digest of the effects, which the replay must reproduce.
        let new_effects = &effects[earlier_effects..];
        follow(&mut self.hashes, new_effects, &self.input_hashes, node);
        encode::step_ends(self.block.records(), &self.draws, Some(digest(new_effects)));
        if !self.broken {
            self.previous_step_at = now;
        }
        self.finish_record(record_start, now, node);
    }

    /// Records the applied index that the core has just been given. `hash` returns the state
    /// machine's hash at a recent index, if it is known.
    fn applied(&mut self, now: Time, node: &Node, hash: impl FnOnce(Index) -> Option<u64>) {
        let applied = node.applied();
        self.write(now, node, |out| encode::applied(out, applied));

        // All servers must record the state's hash at the same indexes, so that a replay can
        // compare the hashes. So round the applied index down to a multiple of the interval.
        let hashed_index = Index(applied.0 - applied.0 % STATE_HASH_INTERVAL);
        if hashed_index > self.last_state_hash_index {
            self.last_state_hash_index = hashed_index;
            if let Some(hash) = hash(hashed_index) {
                let record = Record::State(hashed_index, hash);
                self.write(now, node, |out| encode::record(out, &record));
            }
        }
    }

    /// Notes that a write that the core asked for was passed to the storage, which numbered it
    /// `write`.
    fn wrote(&mut self, write: u64) {
        self.writes += 1;
        self.unsynced.push_back(write);
    }

    /// Records that every write up to the storage's number `write` is durable.
    ///
    /// A replay has no storage, and so cannot reproduce the storage's numbers. It can only count
    /// the writes that the core asks for. So the record says how many of those writes are durable.
    fn synced(&mut self, now: Time, node: &Node, write: u64) {
        let newly_durable = self.unsynced.partition_point(|number| *number <= write);
        if newly_durable > 0 {
            self.unsynced.drain(..newly_durable);
            self.durable += newly_durable as u64;
            let durable = self.durable;
            self.write(now, node, |out| encode::durable(out, durable));
        }
    }
}

/// Keeps `hashes` in line with the log of `node`, after a step with these effects. `input_hashes`
/// has the hashes of the payloads that came with the step's input.
pub(super) fn follow(hashes: &mut Hashes, effects: &[Effect], input_hashes: &[u32], node: &Node) {
    for effect in effects {
        match effect {
            Effect::Append { first, entries } => {
                // `entries` is a range within the input's entries or commands.
                let appended = input_hashes.get(entries.clone()).unwrap_or_default();
                hashes.replace(*first, appended);
            }
            Effect::AppendNoOp { position } => {
                // A no-op has no payload, and its hash is 0.
                hashes.replace(position.index, &[0]);
            }
            Effect::AppendConfiguration { position, configuration } => {
                let hash = configuration_hash(configuration);
                hashes.replace(position.index, &[hash]);
            }
            _ => {}
        }
    }
    hashes.follow(node);
}

impl Drop for BlackBox {
    /// Ends the recording. If the core has panicked, the last record is its last input.
    fn drop(&mut self) {
        if self.broken {
            // During a gap, the block holds at most the half-encoded record of a step that
            // panicked. Discard it, because a replay could not use it without the lost records
            // before it.
            self.block.clear();
        } else {
            let out = self.block.records();
            if self.stepping {
                encode::step_ends(out, &self.draws, None);
            } else {
                encode::record(out, &Record::End);
            }
            self.block.count += 1;
        }
        self.writer.end(std::mem::take(&mut self.block));
    }
}

/// Returns the current Unix time in nanoseconds. It serves only to align the recordings of several
/// servers.
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "recordings of several servers are laid side by side by it; it decides nothing"
)]
fn unix_time() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}
