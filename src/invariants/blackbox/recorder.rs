//! [`BlackBox`] wraps each step of a server's Raft core, and records its input. It runs on the
//! core's thread and only encodes into memory, so it never waits for the disk.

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
/// It encodes into memory; a thread writes. If the thread or the disk does not keep up, records are
/// left out and counted. When there is room again, the recording restarts with the whole state of
/// the core.
pub struct BlackBox {
    writer: WriterHandle,
    /// After how many bytes a file is full, not counting its checkpoint.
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
    /// The number of the next record.
    number: u64,
    /// How many bytes the current file has after its checkpoint.
    bytes: u64,
    /// The time of the previous step.
    before: Time,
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
    /// The hashes of the payloads that came with the latest input, and the random numbers that it
    /// drew. The buffers are reused.
    given: Vec<u32>,
    draws: Vec<u64>,
    /// Records that have not been handed to the writer yet.
    block: Block,
    flushed_at: Time,
    /// The last log index at which a hash of the state machine was due to be recorded.
    state: Index,
}

/// Records are handed to the writer in batches, after this much time or this many bytes, because
/// waking its thread is the main cost. If the process is killed, the records that were not handed
/// over are lost.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
const FLUSH_BYTES: usize = 256 << 10;
/// Records between two [`StateSummary`]s.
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
            number: 0,
            bytes: 0,
            before: Time::default(),
            hashes: Hashes::default(),
            writes: 0,
            durable: 0,
            unsynced: Default::default(),
            stepping: false,
            lost: 0,
            broken: true,
            given: Vec::new(),
            draws: Vec::new(),
            block: Block::default(),
            flushed_at: Time::default(),
            state: Index(0),
        }
    }

    /// Returns its metrics.
    pub fn metrics(&self) -> RecordingMetrics {
        self.writer.metrics()
    }

    fn write(&mut self, now: Time, node: &Node, encode: impl FnOnce(&mut Vec<u8>)) {
        let before = self.block.len();
        encode(self.block.records());
        self.wrote_record(before, now, node);
    }

    /// Completes the record that was just encoded, or discards it during a gap. `before` is the
    /// length of the block without that record.
    fn wrote_record(&mut self, before: usize, now: Time, node: &Node) {
        if self.broken {
            self.block.cut(before);
            return self.lose(1);
        }
        self.count(before);
        if self.number.is_multiple_of(SUMMARY_INTERVAL) {
            let before = self.block.len();
            encode::record(self.block.records(), &Record::StateSummary(StateSummary::of(node)));
            self.count(before);
        }
        self.flush(now);
    }

    /// Counts the record that begins at the offset `before` in the block.
    fn count(&mut self, before: usize) {
        self.bytes += (self.block.len() - before) as u64;
        self.block.count += 1;
        self.number += 1;
    }

    /// Hands the records to the writer if there are enough of them, or after a while.
    fn flush(&mut self, now: Time) {
        let enough = self.block.len() >= FLUSH_BYTES;
        if !enough && now.since(self.flushed_at) < FLUSH_INTERVAL {
            return;
        }
        self.flushed_at = now;
        if !self.writer.take(&mut self.block, now) {
            // The file ends here, because later records are useless without these.
            self.broken = true;
            let records = self.block.clear();
            self.lose(records);
        }
    }

    fn lose(&mut self, records: u64) {
        self.lost += records;
        self.writer.lost(records);
    }

    /// Begins another file with the current state.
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
        self.number = 1;
        self.bytes = 0;
        self.broken = false;
        self.lost = 0;
        self.before = now;
        self.next_file += 1;
        self.part += 1;
    }
}

/// The methods of [`BlackBox`] that are for the other crates, and not for programs.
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
        self.state = node.applied();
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
        let due =
            if self.broken { self.writer.has_room(now) } else { self.bytes >= self.file_bytes };
        if due {
            self.checkpoint(now, node);
        }

        let before = self.block.len();
        let delta = delta(now, self.before);
        encode::step_begins(self.block.records(), delta, &input, payloads, &mut self.given);

        // Run the core, and capture the random numbers that it draws.
        self.draws.clear();
        let earlier_effects = effects.len();
        let mut drawing = || {
            let drawn = rng.next_u64();
            self.draws.push(drawn);
            drawn
        };
        // If the core panics, `drop` sees this flag and completes the record of the input.
        self.stepping = true;
        node.step(now, input, &mut drawing, effects);
        self.stepping = false;

        // Complete the record with a digest of the effects, which the replay must reproduce.
        let new_effects = &effects[earlier_effects..];
        follow(&mut self.hashes, new_effects, &self.given, node);
        encode::step_ends(self.block.records(), &self.draws, Some(digest(new_effects)));
        if !self.broken {
            self.before = now;
        }
        self.wrote_record(before, now, node);
    }

    /// Records that the core was told the applied index. `hash` returns the state machine's hash at
    /// a recent index, if it is known.
    fn applied(&mut self, now: Time, node: &Node, hash: impl FnOnce(Index) -> Option<u64>) {
        let applied = node.applied();
        self.write(now, node, |out| encode::applied(out, applied));

        // All servers record the state's hash at the same indexes, so that a replay can compare
        // them.
        let hashed_index = Index(applied.0 - applied.0 % STATE_HASH_INTERVAL);
        if hashed_index > self.state {
            self.state = hashed_index;
            if let Some(hash) = hash(hashed_index) {
                let record = Record::State(hashed_index, hash);
                self.write(now, node, |out| encode::record(out, &record));
            }
        }
    }

    /// Records the number that the storage gave to a write of the core.
    fn wrote(&mut self, write: u64) {
        self.writes += 1;
        self.unsynced.push_back(write);
    }

    /// Records that every write up to the one with this number is durable.
    fn synced(&mut self, now: Time, node: &Node, write: u64) {
        let done = self.unsynced.partition_point(|it| *it <= write);
        if done > 0 {
            self.unsynced.drain(..done);
            self.durable += done as u64;
            let durable = self.durable;
            self.write(now, node, |out| encode::durable(out, durable));
        }
    }
}

/// Updates the hashes of a log after a step with these effects. `given` has the hashes of the
/// payloads that came with its input.
pub(super) fn follow(hashes: &mut Hashes, effects: &[Effect], given: &[u32], node: &Node) {
    for effect in effects {
        match effect {
            Effect::Append { first, entries } => {
                let new = given.get(entries.clone()).unwrap_or_default();
                hashes.replace(*first, new);
            }
            Effect::AppendNoOp { position } => {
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
            // Without the records before it, the last input is useless, and it is incomplete.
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

#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "recordings of several servers are laid side by side by it; it decides nothing"
)]
fn unix_time() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}
