//! Garbage collection counts the references to chunks, drops those that have none, and frees their
//! space.
//!
//! Each of the following has a reference to every chunk that it names:
//!
//! - A snapshot that the storage retains.
//! - A stored *list*, which is a chunk that holds the IDs of other chunks.
//! - The set of *incoming* chunks, which belong to a snapshot that is being received.
//! - The set of *pinned* chunks, which are still being read.
//!
//! A chunk is stored with `put` before the snapshot that names it is saved. So each `put` also
//! *holds* a reference until a later snapshot is durable. The *generation* of a `put` is the number
//! of snapshots that were saved before it.
//!
//! References are added at once. But a *released* reference is only queued, and the queue is worked
//! off in small steps, because deleting one file may release millions.
//!
//! Chunks are stored in pack files, and in old segments of the log, which are treated like packs
//! here. The bytes of such a file are *live* if they belong to a referenced chunk, and *dead*
//! otherwise. The *open* pack is the one that is being written, and all others are *closed*. The
//! *worst* pack is the one with the most dead bytes.
//!
//! A pack is removed when none of its chunks is needed. When the closed packs together contain more
//! dead than live bytes, the live chunks of the worst one are rewritten elsewhere, a batch at a
//! time. When the copies are durable, the old pack is removed, and the rule is applied again.
//!
//! On a disk with little space, a file is rewritten as soon as more than a quarter of it is dead,
//! if the disk has space for the copies of its live chunks. So at least three quarters of each file
//! stay live: 3 GiB of chunks take at most 4 GiB, besides the unused ends of packs.

use std::collections::BTreeSet;

use jangada_raft::ChunkId;

use super::{BATCH_BYTES, Packs};
use crate::FileId;
use crate::disk::DiskFiles;
use crate::lists::listed;

/// How many references are removed in one step, which takes a millisecond or two.
pub(in crate::segments) const RELEASE_STEP: usize = 4096;

/// On a disk with little space, the open pack may waste `1 / OPEN_WASTE_PART` of a whole pack.
const OPEN_WASTE_PART: u64 = 16;

impl Packs {
    /// Records how many bytes of new files fit on the disk if space is short, or `None` if it is
    /// not.
    pub(in crate::segments) fn set_little_space(&mut self, bytes: Option<u64>) {
        self.little_space = bytes;
        self.has_garbage |= bytes.is_some();
    }

    /// Returns how many bytes become free when the log no longer needs this segment, whose size is
    /// `bytes`. The result is 0 if the segment holds so many live chunks that it is not worth
    /// rewriting.
    pub(in crate::segments) fn gain_from(&self, segment: u64, bytes: u64) -> u64 {
        let live = self.files.get(FileId::Log(segment)).map_or(0, |pack| pack.live);
        let dead = bytes.saturating_sub(live);
        if dead > live || self.is_rewritten_early(dead, live) { dead } else { 0 }
    }

    /// Returns whether a file is worth rewriting because the disk has little space: more than a
    /// quarter of the file is dead, and its live chunks fit on the disk.
    fn is_rewritten_early(&self, dead: u64, live: u64) -> bool {
        let Some(available) = self.little_space else { return false };
        // Exactly a quarter is dead if there are three live bytes for each dead one.
        let is_over_a_quarter_dead = 3 * dead > live;
        is_over_a_quarter_dead && live <= available
    }

    /// Adds a reference to each of these chunks, stored or not.
    pub(in crate::segments) fn retain(&mut self, ids: impl IntoIterator<Item = ChunkId>) {
        for id in ids {
            self.chunks.entry(id).references += 1;
        }
    }

    /// Queues one reference to each of these chunks for [removal](Self::release_some).
    pub(in crate::segments) fn release(&mut self, ids: impl IntoIterator<Item = ChunkId>) {
        let ids: Vec<_> = ids.into_iter().collect();
        if !ids.is_empty() {
            self.released.push(ids);
        }
    }

    /// Adds a reference to a chunk that was just put, so that it is kept although no snapshot names
    /// it yet. `release_older` releases the reference, along with all others of this `generation`.
    pub(super) fn hold(&mut self, id: ChunkId, generation: u64) {
        self.retain([id]);
        match self.held.back_mut() {
            Some((last_generation, ids))
                if *last_generation == generation && ids.len() < RELEASE_STEP =>
            {
                ids.push(id);
            }
            _ => self.held.push_back((generation, vec![id])),
        }
    }

    /// Releases the references that `hold` added for the generations below `generation`.
    pub(in crate::segments) fn release_older(&mut self, generation: u64) {
        let older = self.held.partition_point(|(held, _)| *held < generation);
        self.released.extend(self.held.drain(..older).map(|(_, ids)| ids));
    }

    /// Returns whether released references are waiting for `release_some` to remove them.
    pub(in crate::segments) fn is_releasing(&self) -> bool {
        !self.released.is_empty()
    }

    /// Removes up to [`RELEASE_STEP`] of the released references, and drops the chunks that have
    /// none left.
    ///
    /// If such a chunk is not on the disk yet, its write is cancelled. On a full disk, that write
    /// could otherwise block the chunks of the next snapshot, which are queued behind it.
    pub(in crate::segments) fn release_some(&mut self) {
        for _ in 0..RELEASE_STEP {
            let Some(ids) = self.released.last_mut() else { break };
            let id = ids.pop().expect("invariant: no empty vector is kept");
            if ids.is_empty() {
                self.released.pop();
            }

            // If that was the last reference, drop the chunk. A list releases the chunks in it.
            let Some(chunk) = self.chunks.release(&id) else { continue };
            if let Some(place) = chunk.place {
                self.release_place(place);
            }
            if let Some(list) = self.lists.remove(&id) {
                self.release(listed(&list));
            }
            self.stop_writing(&id);
        }
        // Remove the cancelled writes from the queue, so that `durable` can advance past them.
        self.queue.retain(|(id, _)| self.waiting.contains_key(id));
        self.update_durable();
    }

    /// Forgets the files without live chunks, and returns them for removal. Also starts to rewrite
    /// the worst pack, if the packs together have more dead than live bytes.
    ///
    /// `rewrite_budget` is `Some` if the disk needs space now, and says how many bytes may be
    /// rewritten. Any single file with more dead than live bytes is then rewritten, if its live
    /// chunks fit into that budget plus the rest of the open pack.
    pub(in crate::segments) fn collect_garbage(
        &mut self,
        disk: &impl DiskFiles,
        rewrite_budget: Option<u64>,
    ) -> Vec<FileId> {
        let needs_space = rewrite_budget.is_some();
        if !self.has_garbage && !needs_space {
            return Vec::new();
        }
        // If space is needed, look again next time, because chunks that do not fit now may fit
        // later.
        self.has_garbage = needs_space;

        // Remove the files without live chunks, except for the packs that chunks are being written
        // to. Do not wait for those writes to finish, because they may need the space that the
        // removals free.
        let being_written: BTreeSet<_> =
            self.in_flight.iter().map(|(_, place)| place.pack).collect();
        let removable: Vec<_> =
            self.files.empty().filter(|file| !being_written.contains(file)).collect();
        for file in &removable {
            self.files.remove(*file);
        }
        if self.open.is_some_and(|open| removable.contains(&open)) {
            self.open = None;
        }

        if self.waiting.is_empty() && !self.is_releasing() {
            self.rewrite_worst(disk, rewrite_budget);
        } else {
            // Chunks are still being written or released. Leave the rewriting to a later call.
            self.has_garbage = true;
        }
        removable
    }

    /// Queues one batch of live chunks from the worst pack that is worth rewriting.
    ///
    /// If none of those chunks can be read, tries the next worst pack. The unreadable pack would
    /// otherwise be chosen every time, and block all others until its chunks are repaired.
    fn rewrite_worst(&mut self, disk: &impl DiskFiles, rewrite_budget: Option<u64>) {
        // The open pack is never rewritten, so close it if it wastes too much of a small disk.
        if let Some(open) = self.open.and_then(|open| self.files.get(open))
            && let waste = open.bytes.saturating_sub(open.live)
            && waste > self.pack_bytes / OPEN_WASTE_PART
            && self.is_rewritten_early(waste, open.live)
        {
            self.close_open_pack();
        }

        let mut except: BTreeSet<_> = self.open.into_iter().collect();
        while let Some(worst) = self.worst_pack(&except, rewrite_budget) {
            let has_queued_chunks = self.rewrite(disk, worst);
            if has_queued_chunks {
                break;
            }
            except.insert(worst);
        }
    }

    /// Returns the pack with the most dead bytes that is worth rewriting, and is not in `except`.
    /// `rewrite_budget` is `Some` if the disk needs space now, and limits the bytes to be copied.
    fn worst_pack(&self, except: &BTreeSet<FileId>, rewrite_budget: Option<u64>) -> Option<FileId> {
        let candidates = || self.files.worst_first().filter(|(file, _)| !except.contains(file));
        let mut packs = candidates();
        let worst = if let Some(budget) = rewrite_budget {
            // Space is needed: take a pack that is mostly dead, and whose live chunks fit into the
            // budget and the rest of the open pack.
            let open = self.open.and_then(|open| self.files.get(open));
            let available = budget + open.map_or(0, |pack| pack.bytes - pack.used);
            let mut packs = packs.take_while(|(_, pack)| pack.dead() > 0);
            packs.find(|(_, pack)| pack.dead() > pack.live && pack.live <= available)
        } else {
            // Otherwise, take the worst pack only if all candidates together are mostly dead.
            let mut dead = self.files.dead;
            let mut live = self.files.live;
            for pack in except.iter().filter_map(|file| self.files.get(*file)) {
                dead -= pack.dead();
                live -= pack.live;
            }
            if dead > live { packs.next() } else { None }
        };
        if let Some((file, _)) = worst {
            return Some(file);
        }

        // No pack qualifies by the rules above. Give up, unless the disk has little space. On such
        // a disk, it is enough that more than a quarter of a pack is dead.
        self.little_space?;
        let mut packs = candidates().take_while(|(_, pack)| pack.dead() > 0);
        let early = packs.find(|(_, pack)| self.is_rewritten_early(pack.dead(), pack.live));
        early.map(|(file, _)| file)
    }

    /// Queues the next live chunks of a pack to be written elsewhere. Takes at most one batch of
    /// them, because reading them blocks the server. A later call takes the next batch, once this
    /// one is durable. Returns whether any of the chunks could be read.
    fn rewrite(&mut self, disk: &impl DiskFiles, pack: FileId) -> bool {
        let Some(file) = self.files.get(pack) else { return false };

        // Choose the batch. Skip the chunks that have been dropped, or moved to another pack.
        let mut batch_bytes = 0;
        let mut batch = Vec::new();
        for id in &file.chunks {
            let Some(place) = self.chunks.place(id) else { continue };
            if place.pack != pack {
                continue;
            }
            if batch_bytes > 0 && batch_bytes + place.record_bytes() > BATCH_BYTES {
                break;
            }
            batch_bytes += place.record_bytes();
            batch.push(*id);
        }

        let mut has_read_any = false;
        for id in batch {
            match self.read(disk, &id) {
                Some(bytes) => {
                    has_read_any = true;
                    self.enqueue(id, bytes);
                }
                None => _ = self.lost_chunks.insert(id),
            }
        }
        has_read_any
    }
}
