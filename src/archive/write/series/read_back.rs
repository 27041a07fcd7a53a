//! The leader reads back what it has written, with the code that a restore uses. An object store
//! may accept objects that it cannot or will not return, and such an archive must not look healthy.
//!
//! A restore begins with the *catalogue*, the object that lists the restore points. Each point is a
//! tree of chunks, whose top chunk is its *root list*. The chunks are stored in objects called
//! *packs*. Reading all packs would be too expensive, so the leader reads *samples*, which are
//! small parts of packs. There are two kinds of read-back:
//!
//! - After each restore point, the leader checks that the catalogue exists, and reads the point's
//!   root list.
//! - Once an hour, on request, and after a failure, the read-back is *thorough*. The leader then
//!   also finds the latest catalogue as a restore does, and samples a few packs. These samples go
//!   round-robin through all packs that retained points need.
//!
//! If a pack of the last point is faulty, the leader uploads its data again in a new point. A
//! faulty pack that only earlier points need causes a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_client::Error;
use jangada_raft::ChunkId;
use tokio::time::{Instant, sleep};

use super::Series;
use crate::Result;
use crate::format::catalogue::PointRecord;
use crate::format::pack_id::PackId;
use crate::read::Selection;
use crate::store::is_store_error;
use crate::write::unavailable;

/// The size of a sample, in blobs. A blob is the unit in which large files are deduplicated, and
/// has 512 KiB on average, so a sample has 1 MiB.
const BLOBS_PER_SAMPLE: usize = 2;
/// A read-back starts no further sample once it has read this many blobs of average size.
const BLOBS_PER_READ_BACK: usize = 8;
/// The most packs that the round-robin samples of one read-back cover, including the newest pack.
const PACKS_PER_READ_BACK: usize = 8;
/// The most faulty packs of the last point that are remembered, and read again each time.
const MAX_FAULTS: usize = 4;
/// How long the leader waits for a new catalogue to appear in the object store's listings.
const LISTING_DELAY: Duration = Duration::from_secs(8);
/// The first pause between two such listings. Each further pause is twice as long, up to a limit.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// The state of read-backs, which a new leader does not inherit.
#[derive(Default)]
pub(crate) struct ReadBack {
    /// The number of the last point that was read back successfully; `None` at first, and after a
    /// failure.
    passed: Option<u64>,
    /// The pack at which the round-robin last stopped.
    cursor: Option<PackId>,
    /// The faulty packs, each with the sample that revealed the fault.
    faults: BTreeMap<PackId, Fault>,
    /// The first pack that was written to replace faulty packs. All packs from this ID on count as
    /// replacements, until a successful read-back resets the field. A faulty replacement is not
    /// replaced again at once, so that a broken store does not cause endless uploads.
    first_replacement: Option<PackId>,
}

/// A failed read of a sample.
struct Fault {
    /// The chunks of the sample, so that the next read-back can read them again.
    selection: Selection,
    /// The error message.
    why: String,
}

impl Series<'_> {
    /// Reads back the last point, which must be published. If one of its packs is corrupted, adds a
    /// new point that uploads the data of that pack again. If `is_thorough` is set, does the same
    /// for packs that the store refuses to return.
    ///
    /// # Errors
    /// If the object store fails, or a restore of the last point would fail.
    pub(crate) async fn read_back(&mut self, is_thorough: bool) -> Result {
        let Err(error) = self.read_last_point(is_thorough).await else { return Ok(()) };
        if !matches!(error, Error::Damaged(_)) {
            return Err(error);
        }
        let will_upload_again = self.give_up_faulty_packs(is_thorough);
        if !will_upload_again {
            return Err(error);
        }

        // No finding: the point is written again, and the archive fails if that one is unreadable.
        log::warn!("{error}");
        self.add_point().await?;
        self.publish().await?;
        self.read_last_point(true).await
    }

    /// Performs one read-back, and fails if a restore of the last point would fail.
    async fn read_last_point(&mut self, is_thorough: bool) -> Result {
        let Some(&point) = self.catalogue.points.last() else { return Ok(()) };
        // `passed` stays `None` unless this read-back succeeds.
        let passed = self.read_backs.passed.take();
        let is_new_point = passed != Some(point.number);
        let catalogue_name = self.version.name_in(&self.name);

        // Be thorough also on the first read-back, after a failure, and if a new catalogue is
        // missing.
        let is_thorough = is_thorough
            || passed.is_none()
            || (is_new_point && !self.archiver.archive.has(&catalogue_name).await?);

        // Choose the samples that must be read: the point's root list, and the samples that have
        // failed before. Otherwise a fault would be forgotten as soon as the round-robin moves on.
        let mut required = Vec::new();
        if is_thorough {
            self.find_as_a_restore_does(&point).await?;
            let kept = self.catalogue.kept_packs();
            self.read_backs.faults.retain(|pack, _| kept.contains(pack));
            required.extend(self.read_backs.faults.iter().map(|(pack, it)| (*pack, it.selection)));
        }
        if is_thorough || is_new_point {
            let root = ChunkId(point.root);
            if let Some(pack) = self.inventory.pack_of(&root) {
                required.push((pack, Selection::Chunk(root)));
            }
        }

        // Read the samples. A thorough read-back has rechecked all known faults, so its result
        // replaces them.
        let mut faults = BTreeMap::new();
        for (pack, selection) in required {
            self.read_sample(pack, selection, &point, &mut faults).await?;
        }
        if is_thorough {
            self.read_samples_in_turn(&point, &mut faults).await?;
            self.read_backs.faults.clear();
        }
        self.read_backs.faults.append(&mut faults);

        self.report_faults(&point)
    }

    /// Reads a sample of the newest pack, and then samples of the other packs that retained points
    /// need, round-robin. Adds the faulty packs to `faults`.
    async fn read_samples_in_turn(
        &mut self,
        point: &PointRecord,
        faults: &mut BTreeMap<PackId, Fault>,
    ) -> Result {
        let mut packs = self.catalogue.kept_packs();
        let Some(newest) = packs.pop() else { return Ok(()) };

        // Each sample begins at a random position in its pack.
        let (_, start) = (self.archiver.random)().as_u64_pair();
        let bytes = BLOBS_PER_SAMPLE * self.archiver.blob_bytes;
        let window = Selection::Window { start, bytes };
        let mut bytes_read = self.read_sample(newest, window, point, faults).await?;

        // Continue after the pack that was sampled last. A new leader begins at a random pack, or a
        // server that restarts often would only ever sample the first few packs.
        let next = match self.read_backs.cursor {
            Some(cursor) => packs.partition_point(|it| *it <= cursor),
            None => start.checked_rem(packs.len() as u64).unwrap_or(0) as usize,
        };
        packs.rotate_left(next);
        for pack in packs.into_iter().take(PACKS_PER_READ_BACK - 1) {
            bytes_read += self.read_sample(pack, window, point, faults).await?;
            self.read_backs.cursor = Some(pack);
            if bytes_read >= BLOBS_PER_READ_BACK * self.archiver.blob_bytes {
                break;
            }
        }
        Ok(())
    }

    /// Reads a sample of `pack`, and returns the number of bytes read. Adds the pack to `faults` if
    /// the sample is faulty. `point` is the last restore point.
    ///
    /// One kind of fault is ignored as harmless: only earlier points need the pack, and a restore
    /// would find the lost chunks in other packs.
    async fn read_sample(
        &self,
        pack: PackId,
        selection: Selection,
        point: &PointRecord,
        faults: &mut BTreeMap<PackId, Fault>,
    ) -> Result<usize> {
        // Skip the read once enough faults are known. The packs of the last point and those of
        // earlier points have separate limits. For earlier points, one fault is enough, because it
        // only serves to raise a warning.
        let is_in_last_point = self.is_used_by(point, pack);
        let known_faults =
            faults.keys().filter(|it| self.is_used_by(point, **it) == is_in_last_point).count();
        let limit = if is_in_last_point { MAX_FAULTS } else { 1 };
        if known_faults >= limit || faults.contains_key(&pack) {
            return Ok(0);
        }

        let archive = &self.archiver.archive;
        let sample = archive.sample(&self.name, pack, selection).await?;
        if let Some(why) = sample.fault.clone()
            && (is_in_last_point || !archive.makes_up_for(&self.name, &sample).await?)
        {
            faults.insert(pack, Fault { selection, why });
        }
        Ok(sample.bytes)
    }

    fn is_used_by(&self, point: &PointRecord, pack: PackId) -> bool {
        self.catalogue.packs.get(&pack).is_some_and(|life| life.includes(point.number))
    }

    /// Reports the result of a read-back. Fails if a pack of the last `point` is faulty, and sets a
    /// warning if a pack that only earlier points need is faulty.
    fn report_faults(&mut self, point: &PointRecord) -> Result {
        let mut last_point_fault = None;
        let mut earlier_fault = None;
        for (pack, fault) in &self.read_backs.faults {
            if self.is_used_by(point, *pack) {
                last_point_fault.get_or_insert(&fault.why);
            } else if self.lifetime_if_kept(*pack).is_some() {
                earlier_fault.get_or_insert(&fault.why);
            }
        }

        let warning =
            earlier_fault.map(|why| format!("earlier restore points may lack files: {why}"));
        self.archiver.progress.report_read_back(warning);
        if let Some(why) = last_point_fault {
            return Err(Error::Damaged(format!(
                "the last restore point cannot be read back: {why}"
            )));
        }

        self.read_backs.passed = Some(point.number);
        self.read_backs.first_replacement = None;
        Ok(())
    }

    /// Makes the next point upload the data of the faulty packs again. Returns false, and does
    /// nothing, if the next point would not use any faulty pack, or if another upload seems futile.
    fn give_up_faulty_packs(&mut self, is_thorough: bool) -> bool {
        let ReadBack { faults, first_replacement, .. } = &self.read_backs;
        let next = self.catalogue.next_number();
        let is_usable = |pack| self.catalogue.packs.get(pack).is_some_and(|it| it.includes(next));
        let usable_faulty = Vec::from_iter(faults.iter().filter(|(pack, _)| is_usable(pack)));

        // Another upload seems futile in two cases. If the store responded with an error, the pack
        // may be intact and become readable again. If the faulty pack is itself a replacement, the
        // store would probably corrupt the next one too, and the upload would only cost money. In
        // both cases, wait for a thorough round, which runs hourly or at the operator's request.
        let is_futile = usable_faulty.iter().any(|(pack, fault)| {
            let is_replacement = first_replacement.is_some_and(|first| **pack >= first);
            is_store_error(&fault.why) || is_replacement
        });
        if usable_faulty.is_empty() || (is_futile && !is_thorough) {
            return false;
        }

        let packs = Vec::from_iter(usable_faulty.into_iter().map(|(pack, _)| *pack));
        self.read_backs.first_replacement.get_or_insert(self.next_pack);
        // The inventory of reusable chunks can drop a pack only if none of the pack's chunks is
        // referenced. The next point counts all references again.
        self.inventory.forget_references();
        for pack in packs {
            self.note_lost(pack);
        }
        true
    }

    /// Looks for `point` as a restore would, which knows only the archive's URL and key and so has
    /// to list the catalogues. Listings can be stale, so this retries for up to `LISTING_DELAY`.
    async fn find_as_a_restore_does(&self, point: &PointRecord) -> Result {
        let archive = &self.archiver.archive;
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;
        loop {
            let listed = archive.all_series().await?.remove(&self.name).unwrap_or_default();
            // A later catalogue exists. The next round finds out whether a successor or a clone of
            // the cluster has written it.
            if listed.last() > Some(&self.version) {
                return Ok(());
            }

            let (catalogue, fault) = archive.readable_catalogue(&self.name, &listed).await?;
            if fault.is_none() && catalogue.points.contains(point) {
                return Ok(());
            }

            if began.elapsed() >= LISTING_DELAY {
                let name = self.version.name_in(&self.name);
                let why = fault.unwrap_or_else(|| {
                    format!("the object store has accepted {name}, but does not list it")
                });
                return Err(unavailable(format!(
                    "a restore would not find the last restore point: {why}"
                )));
            }
            sleep(pause).await;
            pause = (pause * 2).min(LISTING_DELAY / 8);
        }
    }
}
