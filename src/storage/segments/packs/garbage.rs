//! Garbage collection counts the references to chunks, drops those that have none, and frees their
//! space.
//!
//! A chunk is referenced by each retained snapshot, each stored list, and each set of incoming or
//! pinned chunks that names it. Each `put` also *holds* a reference until a later snapshot is
//! durable. The *generation* of a `put` is the number of snapshots that were saved before it.
//! References are added at once, but removed a few at a time, because deleting one file may release
//! millions.
//!
//! The bytes of a file are *live* if they belong to a referenced chunk, and *dead* otherwise. The
//! *open* pack is the one that is being written, and the *worst* pack has the most dead bytes.
//!
//! A pack is removed when none of its chunks is needed. When the closed packs together contain more
//! dead than live bytes, the live chunks of the worst one are rewritten elsewhere, a batch at a
//! time. When the copies are durable, the old pack is removed, and the next one follows.
//!
//! On a disk with little space, a file is rewritten as soon as more than a quarter of it is dead,
//! if its chunks fit. The files then take at most 4/3 of what is live, besides the unused ends of
//! packs.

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

    /// Returns how many bytes become free when the log no longer needs a segment of this size.
    pub(in crate::segments) fn gain_from(&self, segment: u64, bytes: u64) -> u64 {
        let live = self.files.get(FileId::Log(segment)).map_or(0, |pack| pack.live);
        let dead = bytes.saturating_sub(live);
        if dead > live || self.is_rewritten_early(dead, live) { dead } else { 0 }
    }

    /// Returns whether a file is worth rewriting because the disk has little space: more than a
    /// quarter of the file is dead, and its live chunks fit on the disk.
    fn is_rewritten_early(&self, dead: u64, live: u64) -> bool {
        self.little_space.is_some_and(|space| 3 * dead > live && live <= space)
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

    /// Keeps a chunk that was put, until those of its generation are released.
    pub(super) fn hold(&mut self, id: ChunkId, generation: u64) {
        self.retain([id]);
        match self.held.back_mut() {
            Some((last, ids)) if *last == generation && ids.len() < RELEASE_STEP => ids.push(id),
            _ => self.held.push_back((generation, vec![id])),
        }
    }

    /// Releases the chunks that were put in a lower generation than this.
    pub(in crate::segments) fn release_older(&mut self, generation: u64) {
        let older = self.held.partition_point(|(held, _)| *held < generation);
        self.released.extend(self.held.drain(..older).map(|(_, ids)| ids));
    }

    pub(in crate::segments) fn is_releasing(&self) -> bool {
        !self.released.is_empty()
    }

    /// Removes up to [`RELEASE_STEP`] of the released references, and drops the chunks that have
    /// none left. That includes chunks that are not on the disk yet: there may be no space for
    /// them, and then they would keep the next snapshot from being written.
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
        self.queue.retain(|(id, _)| self.waiting.contains_key(id));
        self.update_durable();
    }

    /// Forgets the files without live chunks, and returns them for removal. Also starts to rewrite
    /// the worst pack, if the packs together have more dead than live bytes.
    ///
    /// `free_space` is `Some` if the disk needs space now, and says how many bytes may be
    /// rewritten. Any single file with more dead than live bytes is then rewritten, if its live
    /// chunks fit.
    pub(in crate::segments) fn collect_garbage(
        &mut self,
        disk: &impl DiskFiles,
        free_space: Option<u64>,
    ) -> Vec<FileId> {
        if !self.has_garbage && free_space.is_none() {
            return Vec::new();
        }
        // If space is needed, look again next time, because chunks that do not fit now may fit
        // later.
        self.has_garbage = free_space.is_some();

        // Do not wait for chunks in flight, which may need the very space that these files free.
        // Only keep the packs that they are written to.
        let awaited: BTreeSet<_> = self.in_flight.iter().map(|(_, place)| place.pack).collect();
        let dead: Vec<_> = self.files.empty().filter(|file| !awaited.contains(file)).collect();
        for file in &dead {
            self.files.remove(*file);
        }

        if self.open.is_some_and(|open| dead.contains(&open)) {
            self.open = None;
        }
        if self.waiting.is_empty() && !self.is_releasing() {
            self.rewrite_worst(disk, free_space);
        } else {
            // Try again later.
            self.has_garbage = true;
        }
        dead
    }

    /// Rewrites chunks of the worst pack that is worth it. Passes over a pack whose next chunks are
    /// all unreadable, because that pack would otherwise block all others until its chunks are
    /// repaired.
    fn rewrite_worst(&mut self, disk: &impl DiskFiles, free_space: Option<u64>) {
        // The open pack is never rewritten, so close it if it wastes too much of a small disk.
        if let Some(open) = self.open.and_then(|open| self.files.get(open))
            && let waste = open.bytes.saturating_sub(open.live)
            && waste > self.pack_bytes / OPEN_WASTE_PART
            && self.is_rewritten_early(waste, open.live)
        {
            self.close_open_pack();
        }

        let mut except: BTreeSet<_> = self.open.into_iter().collect();
        while let Some(worst) = self.worst_pack(&except, free_space)
            && !self.rewrite(disk, worst)
        {
            except.insert(worst);
        }
    }

    /// Returns the pack with the most dead bytes that is worth rewriting, and is not in `except`.
    fn worst_pack(&self, except: &BTreeSet<FileId>, free_space: Option<u64>) -> Option<FileId> {
        let candidates = || self.files.worst_first().filter(|(file, _)| !except.contains(file));
        let mut packs = candidates();
        let worst = if let Some(free_space) = free_space {
            // Space is needed: take a pack that is mostly dead, and whose live chunks fit into the
            // free space and the rest of the open pack.
            let open = self.open.and_then(|open| self.files.get(open));
            let free_space = free_space + open.map_or(0, |pack| pack.bytes - pack.used);
            let mut packs = packs.take_while(|(_, pack)| pack.dead() > 0);
            packs.find(|(_, pack)| pack.dead() > pack.live && pack.live <= free_space)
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

        // Only a disk with little space has a lower threshold.
        self.little_space?;
        let mut packs = candidates().take_while(|(_, pack)| pack.dead() > 0);
        let early = packs.find(|(_, pack)| self.is_rewritten_early(pack.dead(), pack.live));
        early.map(|(file, _)| file)
    }

    /// Queues the next live chunks of a pack to be written elsewhere. Takes at most one batch of
    /// them, because reading them blocks the server. The others follow when these are durable.
    /// Returns whether any of the chunks could be read.
    fn rewrite(&mut self, disk: &impl DiskFiles, pack: FileId) -> bool {
        let chunks = &self.chunks;
        let mut size = 0;
        let mut next = Vec::new();
        let place = |id: &ChunkId| chunks.place(id).filter(|place| place.pack == pack);
        for id in self.files.get(pack).into_iter().flat_map(|pack| &pack.chunks) {
            let Some(place) = place(id) else { continue };
            if size > 0 && size + place.record_bytes() > BATCH_BYTES {
                break;
            }
            size += place.record_bytes();
            next.push(*id);
        }

        let mut found = false;
        for id in next {
            match self.read(disk, &id) {
                Some(bytes) => {
                    found = true;
                    self.enqueue(id, bytes);
                }
                None => _ = self.lost_chunks.insert(id),
            }
        }
        found
    }
}
