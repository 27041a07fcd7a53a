//! Reads every byte that the given restore points need, and reports which objects are corrupted and
//! what is lost as a result.
//!
//! A point is a tree of chunks, whose inner nodes are *lists* of chunk IDs. It can lack data for
//! two reasons:
//!
//! - The point is *damaged* if the archive has lost one of its chunks.
//! - The point is merely *incomplete* if the leader left out file contents, because they were
//!   already corrupted on the server. The archive itself is then intact.
//!
//! Verification has four phases:
//!
//! 1. Check the object `format` and the catalogues.
//! 2. Read every pack of the points, and its *metadata copy*: a second object with the pack's
//!    index, lists and blocks.
//! 3. Look in the other packs for each chunk that could not be read. A chunk is *lost* if no copy
//!    of it is intact. A point is affected if a lost chunk lies below its root list.
//! 4. Rebuild the state of the last point of each series, to name the files that are affected.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_raft::ChunkId;
use jangada_storage::internal::{is_list, listed};
use serde::Serialize;

use super::{Chunks, Point, batches};
use crate::Result;
use crate::format::marker::{MARKER_NAME, Marker};
use crate::format::pack_id::PackId;
use crate::format::splice::is_blob;
use crate::format::{Archive, COPIES, Version, altered, missing};
use crate::store::is_store_error;

const PACKS_AT_ONCE: usize = 4;

/// The report of a verification.
#[derive(Default, Debug, Serialize)]
pub struct Verdict {
    /// The number of objects that were read.
    pub objects: u64,
    /// The total size of the chunks in the packs that were read.
    pub bytes: u64,
    /// A message for each problem that makes the verification fail. Empty if the archive is intact.
    pub faults: BTreeSet<String>,
    /// A message for each harmless problem: no restore needs the affected object, or a leader will
    /// write it without being asked.
    pub warnings: BTreeSet<String>,
    /// The corrupted objects that the last point of a series uses. The cluster's leader can upload
    /// their data again.
    pub objects_to_resend: Vec<String>,
    /// The points that need a chunk of which no copy is intact.
    pub damaged_points: Vec<String>,
    /// The files that the last point of a series cannot restore.
    pub damaged_files: Vec<String>,
    /// The points that are not damaged, but lack file contents that were corrupted on the server.
    pub incomplete_points: Vec<String>,
    /// The files that the last point of the last series lacks because they were corrupted on the
    /// server.
    pub corrupted_on_server: Vec<String>,
}

/// What a read of a whole pack and its metadata copy has found.
#[derive(Default)]
struct PackReport {
    bytes: u64,
    has_copy: bool,
    /// The corrupted ones among the two objects, each as its name and an error message.
    faults: Vec<(String, String)>,
    /// The chunks and blobs that could not be read intact from the pack.
    bad: Vec<ChunkId>,
}

/// The lost chunks of some points. Each set also contains all lists above its chunks, so a point is
/// affected exactly if its root list is in the set.
struct Lost {
    /// All chunks of which no copy is intact.
    all: BTreeSet<ChunkId>,
    /// The lost chunks that the archive certainly had: lists, and chunks that appear in the index
    /// of a pack. These prove that the archive is damaged. The leader may simply have left out any
    /// other lost chunk.
    once_stored: BTreeSet<ChunkId>,
}

impl Verdict {
    /// Returns whether there are faults and all of them are errors of the object store, so that
    /// nothing is known to be corrupted.
    pub fn has_only_store_errors(&self) -> bool {
        !self.faults.is_empty() && self.faults.iter().all(|it| is_store_error(it))
    }

    /// Records a corruption error as a fault and returns `None`. Passes any other result on.
    fn record_if_corrupted<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(Error::Damaged(fault)) => {
                self.faults.insert(fault);
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}

impl Archive {
    /// Reads all catalogues, and all packs of these points, and rebuilds the last state of each
    /// series among them. `progress` is called with the number of packs read and their total.
    pub async fn verify(
        &self,
        points: &[&Point],
        progress: &dyn Fn(usize, usize),
    ) -> Result<Verdict> {
        // Check the archive's marker, and the catalogues of every series.
        let mut verdict = Verdict::default();
        match self.marker().await? {
            Marker::Current | Marker::Earlier => {}
            Marker::Missing => {
                verdict.faults.insert(missing(MARKER_NAME));
            }
            Marker::Corrupted(fault) => {
                verdict.faults.insert(fault);
            }
        }
        for (series, versions) in self.all_series().await? {
            self.verify_catalogues(&series, &versions, &mut verdict).await?;
        }

        // Read each pack once, even if several points share it, and assess the faults series by
        // series.
        let by_series = points.chunk_by(|point, next| point.series() == next.series());
        let packs_of =
            |points: &[&Point]| BTreeSet::from_iter(points.iter().flat_map(|it| it.pack_ids()));
        let total = by_series.clone().map(|it| packs_of(it).len()).sum();
        let mut done = 0;
        for points in by_series {
            let (_, series, _) = &*points[0].series;
            let read = |id| async move { (id, self.verify_pack(series, id).await) };
            let mut reads = stream::iter(packs_of(points)).map(read).buffered(PACKS_AT_ONCE);
            let mut reports = BTreeMap::new();
            while let Some((id, report)) = reads.next().await {
                reports.insert(id, report?);
                done += 1;
                progress(done, total);
            }
            self.assess(points, reports, &mut verdict).await?;
        }
        Ok(verdict)
    }

    /// Checks the catalogues of a series. A restore reads only the latest catalogue or its copy, so
    /// the corruption of an older catalogue is only a warning.
    async fn verify_catalogues(
        &self,
        series: &str,
        versions: &BTreeSet<Version>,
        verdict: &mut Verdict,
    ) -> Result {
        let mut latest = Vec::new();
        for (position, version) in versions.iter().rev().enumerate() {
            let is_latest_or_copy = position < COPIES;
            verdict.objects += 1;
            match self.catalogue(&version.name_in(series)).await {
                Err(Error::Damaged(fault)) if is_latest_or_copy => {
                    verdict.faults.insert(fault);
                }
                Err(Error::Damaged(fault)) => {
                    verdict.warnings.insert(fault);
                }
                Err(error) => return Err(error),
                Ok(Some(catalogue)) if is_latest_or_copy => latest.push((*version, catalogue)),
                Ok(_) => {}
            }
        }

        // A leader stores each catalogue twice. If the last two catalogues are intact but differ,
        // or if there is only one, the latest catalogue lacks its copy.
        let is_intact = latest.len() == versions.len().min(COPIES);
        if is_intact
            && let Some(((last, catalogue), others)) = latest.split_first()
            && others.iter().all(|(_, other)| other != catalogue)
        {
            // Work out the name of the missing copy. Unless it has to retry, a leader stores a
            // catalogue under the sequence numbers 1 and 2, the next under 3 and 4, and so on.
            let sequence =
                if last.sequence % 2 == 1 { last.sequence + 1 } else { last.sequence - 1 };
            let copy = missing(&Version { sequence, ..*last }.name_in(series));
            verdict.warnings.insert(format!("the latest catalogue has no second copy: {copy}"));
        }
        Ok(())
    }

    /// Reads a whole pack and its metadata copy.
    async fn verify_pack(&self, series: &str, id: PackId) -> Result<PackReport> {
        let chunks = Chunks::open(self, series, &[id]).await?;
        let name = id.name_in(series);
        let copy_name = id.copy_name_in(series);

        // Read every chunk, and every blob of deduplicated data. `bad` starts with all IDs, and
        // keeps those that are not intact. The read verifies the hashes of chunks, but not the
        // hashes of blobs, so those are verified here.
        let mut bad = Vec::from_iter(chunks.places.iter().map(|(id, _)| *id));
        let bytes = bad.iter().filter_map(|id| chunks.stored_length(id)).sum::<usize>() as u64;
        let found = chunks.read_stored(&bad).await?;
        bad.retain(|id| match found.get(id) {
            Some(content) => is_blob(id) && self.key.blob_id(content) != *id,
            None => true,
        });

        // Prefer the error that the read has recorded to the generic message.
        let mut recorded_faults =
            chunks.packs.iter().filter_map(|it| it.fault.get()).chain(&chunks.unknown_packs);
        let mut faults = Vec::new();
        if let Some(fault) = recorded_faults.next() {
            faults.push((name, fault.clone()));
        } else if !bad.is_empty() {
            let fault = altered(&name).to_string();
            faults.push((name, fault));
        }
        let mut report = PackReport { bytes, has_copy: true, faults, bad };

        match self.metadata_copy(&copy_name).await {
            Err(Error::Damaged(fault)) => report.faults.push((copy_name, fault)),
            copy => report.has_copy = copy?.is_some(),
        }
        Ok(report)
    }

    /// Determines which of these points and files are lost through the faults in their packs. The
    /// points must belong to one series.
    async fn assess(
        &self,
        points: &[&Point],
        reports: BTreeMap<PackId, PackReport>,
        verdict: &mut Verdict,
    ) -> Result {
        let last = points[points.len() - 1];
        let (_, series, catalogue) = &*last.series;
        let chunks = Chunks::open(self, series, &catalogue.kept_packs()).await?;
        let suspects = BTreeSet::from_iter(reports.values().flat_map(|it| it.bad.iter().copied()));
        let Lost { all: lost, once_stored } = chunks.lost_below(points, &suspects).await?;

        // Decide whether each point with a lost chunk is damaged or merely incomplete. It is merely
        // incomplete if the leader has left the chunk out. All of the following must hold for that:
        //
        // 1. The point holds the file store. A leader leaves nothing out of a custom state machine.
        // 2. The catalogue does not record the point as complete. It records that only for its
        //    latest point, by having a checksum.
        // 3. None of the point's lost chunks is known to have been stored.
        // 4. The indexes of all the point's packs are known. A lost index might have listed the
        //    chunk.
        let packs_with_index = BTreeSet::from_iter(chunks.packs.iter().map(|it| it.id));
        let is_only_incomplete = |point: &Point| {
            let is_latest = catalogue.points.last() == Some(&point.record);
            let is_recorded_as_complete = is_latest && catalogue.checksum.is_some();
            point.machine().is_none()
                && !is_recorded_as_complete
                && !once_stored.contains(&ChunkId(point.record.root))
                && point.pack_ids().iter().all(|id| packs_with_index.contains(id))
        };
        let mut damaged = Vec::new();
        for point in points.iter().filter(|it| lost.contains(&ChunkId(it.record.root))) {
            if is_only_incomplete(point) {
                verdict.incomplete_points.push(point.summary.id.clone());
            } else {
                damaged.push(point.summary.id.clone());
            }
        }

        // If no pack has a fault that explains the damage, report each damaged point as a fault.
        if reports.values().all(|it| it.faults.is_empty()) {
            let unexplained = |id| {
                format!(
                    "the restore point {id} needs a chunk that is in none of the archive's packs"
                )
            };
            verdict.faults.extend(damaged.iter().map(unexplained));
        }

        verdict.warn_of_missing_copies(series, &reports);

        // A corrupted object is a fault if the last point uses its pack, or if some point is
        // damaged. Otherwise it is only a warning, because every point that uses the pack can get
        // its data from elsewhere.
        for (id, report) in reports {
            verdict.objects += 1 + u64::from(report.has_copy);
            verdict.bytes += report.bytes;
            let is_used_by_last_point = catalogue.packs[&id].includes(catalogue.next_number() - 1);
            for (name, fault) in report.faults {
                if is_used_by_last_point {
                    verdict.objects_to_resend.push(name);
                }
                if is_used_by_last_point || !damaged.is_empty() {
                    verdict.faults.insert(fault);
                } else {
                    verdict.warnings.insert(format!("{fault}, but its data was uploaded again"));
                }
            }
        }
        verdict.damaged_points.extend(damaged);
        drop(chunks);

        verdict.check_last_point(last, &lost).await
    }
}

impl Verdict {
    /// Adds one warning if any of the packs in `reports` has no metadata copy.
    fn warn_of_missing_copies(&mut self, series: &str, reports: &BTreeMap<PackId, PackReport>) {
        let uncopied = Vec::from_iter(reports.iter().filter(|(_, report)| !report.has_copy));
        if let Some((first, _)) = uncopied.first() {
            self.warnings.insert(format!(
                "{} of {} packs have no metadata copy (the leader of their cluster writes missing \
                 copies): {}",
                uncopied.len(),
                reports.len(),
                missing(&first.copy_name_in(series))
            ));
        }
    }

    /// Rebuilds the state of the `last` point of a series, and records the files that cannot be
    /// restored. `lost` holds the chunks of which no copy is intact.
    async fn check_last_point(&mut self, last: &Point, lost: &BTreeSet<ChunkId>) -> Result {
        // This list describes only the last series, so discard the entries of the previous one.
        self.corrupted_on_server.clear();

        // A custom state machine has no files, so only read its state and discard the bytes.
        if last.machine().is_some() {
            self.record_if_corrupted(last.write_backup(&mut |_| Ok(())).await)?;
            return Ok(());
        }

        let opened = last.files("", &|_| {}).await;
        let Some(files) = self.record_if_corrupted(opened)? else { return Ok(()) };
        let corrupted = files.corrupted_on_server().await?;
        // `files.loss` is a message about lost settings, and about lost files whose names are
        // unknown. `files.lost`, which is used below, has the lost files whose names are known.
        if let Some(loss) = files.loss {
            self.faults.insert(loss);
        }

        // A file is damaged if its content needs a lost chunk, or if its *block*, the chunk with
        // the file's record, is lost. Files that were corrupted on the server are reported
        // separately.
        let with_lost_content = files
            .files
            .iter()
            .filter(|file| file.extents.iter().any(|(id, _)| lost.contains(&ChunkId(id.0))));
        let names = with_lost_content.map(|file| file.details.info.name.to_string());
        let names = names.filter(|name| !corrupted.contains_key(name));
        self.damaged_files.extend(BTreeSet::from_iter(names.chain(files.lost.into_keys())));

        // A small file is stored inside its block, so its corruption on the server leaves no lost
        // chunk below the root. Only the list of files then shows that the point is incomplete.
        let id = &last.summary.id;
        let is_reported = self.incomplete_points.contains(id) || self.damaged_points.contains(id);
        if !corrupted.is_empty() && !is_reported {
            self.incomplete_points.push(id.clone());
        }
        self.corrupted_on_server.extend(corrupted.into_keys());
        Ok(())
    }
}

impl Chunks {
    /// Returns the lost chunks of some points. `suspects` are the chunks and blobs that some pack
    /// failed to return intact; another pack may still have them.
    ///
    /// Only the chunks that may be lost are fetched: the suspects, the chunks that are joined from
    /// suspect blobs, and the chunks that no pack lists.
    async fn lost_below(&self, points: &[&Point], suspects: &BTreeSet<ChunkId>) -> Result<Lost> {
        let roots = Vec::from_iter(points.iter().map(|it| ChunkId(it.record.root)));
        let lists = self.lists(roots.clone()).await?;

        let may_be_lost = |id: &ChunkId| {
            if is_list(id) {
                !lists.contains_key(id)
            } else {
                self.length(id).is_none() || self.sources(*id).any(|it| suspects.contains(&it))
            }
        };
        let needed = roots.into_iter().chain(lists.values().flat_map(|it| listed(it)));
        let candidates = Vec::from_iter(BTreeSet::from_iter(needed.filter(may_be_lost)));

        let mut lost = BTreeSet::new();
        for batch in batches(&candidates, |id| self.length(id).unwrap_or(0)) {
            let found = self.fetch(batch.to_vec()).await?.found;
            lost.extend(batch.iter().filter(|id| !found.contains_key(id)));
        }

        let was_stored = |id: &ChunkId| is_list(id) || self.length(id).is_some();
        let once_stored = lost.iter().copied().filter(was_stored).collect();
        Ok(Lost {
            all: with_lists_above(lost, &lists),
            once_stored: with_lists_above(once_stored, &lists),
        })
    }
}

/// Adds to `ids` every list that refers to one of them, directly or through other lists.
fn with_lists_above(
    mut ids: BTreeSet<ChunkId>,
    lists: &BTreeMap<ChunkId, Bytes>,
) -> BTreeSet<ChunkId> {
    loop {
        let above = lists
            .iter()
            .filter(|(id, list)| !ids.contains(*id) && listed(list).any(|it| ids.contains(&it)));
        let above = Vec::from_iter(above.map(|(id, _)| *id));
        if above.is_empty() {
            return ids;
        }
        ids.extend(above);
    }
}
