//! Reads every byte that the given restore points need, and reports which objects are corrupted and
//! what is lost as a result.
//!
//! A point is *damaged* if it needs a chunk that the archive has lost. It is only *incomplete* if
//! the leader left out file contents that were already corrupted on the server.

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

/// What a verification has found.
#[derive(Default, Debug, Serialize)]
pub struct Verdict {
    /// The number of objects that were read.
    pub objects: u64,
    /// The bytes of their chunks.
    pub bytes: u64,
    /// What is wrong. It is empty if all is sound.
    pub faults: BTreeSet<String>,
    /// What is wrong with objects that no restore needs, or that a leader writes by itself.
    pub warnings: BTreeSet<String>,
    /// The corrupted objects that the last point of a series uses. Its leader can replace them.
    pub objects_to_resend: Vec<String>,
    /// The points that need a chunk of which no copy is intact.
    pub damaged_points: Vec<String>,
    /// The files that the last point of a series cannot restore.
    pub damaged_files: Vec<String>,
    /// The other points that lack contents, which were corrupted on the server.
    pub incomplete_points: Vec<String>,
    /// The files that the very last point lacks for that reason.
    pub corrupted_on_server: Vec<String>,
}

/// What a read of a whole pack and its metadata copy has found.
#[derive(Default)]
struct PackReport {
    bytes: u64,
    has_copy: bool,
    /// The name and the error message of the pack and of its metadata copy, if they are corrupted.
    faults: Vec<(String, String)>,
    /// The chunks and blobs that could not be read intact from the pack.
    bad: Vec<ChunkId>,
}

/// The chunks of which no copy is intact, and all lists above them.
struct Lost {
    all: BTreeSet<ChunkId>,
    /// Like `all`, but ignores the leaf chunks that no pack's index lists, which may never have
    /// been stored.
    once_stored: BTreeSet<ChunkId>,
}

impl Verdict {
    /// Whether all faults are errors of the object store, so that nothing is known to be corrupted.
    pub fn has_only_store_errors(&self) -> bool {
        !self.faults.is_empty() && self.faults.iter().all(|it| is_store_error(it))
    }

    /// Records a corruption error as a fault and returns `None`. Passes any other result on.
    fn note<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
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
        let by_series = points.chunk_by(|one, other| one.series() == other.series());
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

    /// Checks the catalogues of a series. Only the last, and its copy, matter to a restore.
    async fn verify_catalogues(
        &self,
        series: &str,
        versions: &BTreeSet<Version>,
        verdict: &mut Verdict,
    ) -> Result {
        let mut latest = Vec::new();
        for (place, version) in versions.iter().rev().enumerate() {
            verdict.objects += 1;
            match self.catalogue(&version.name_in(series)).await {
                Err(Error::Damaged(fault)) if place < COPIES => {
                    verdict.faults.insert(fault);
                }
                Err(Error::Damaged(fault)) => {
                    verdict.warnings.insert(fault);
                }
                Err(error) => return Err(error),
                Ok(Some(catalogue)) if place < COPIES => latest.push((*version, catalogue)),
                Ok(_) => {}
            }
        }

        // Warn if the latest catalogues are intact, but are not copies of each other.
        let is_intact = latest.len() == versions.len().min(COPIES);
        if is_intact
            && let Some(((last, catalogue), others)) = latest.split_first()
            && others.iter().all(|(_, other)| other != catalogue)
        {
            // A leader stores the copies under an odd number and the next one, unless it has to retry.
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

        // Read every chunk and blob. The read verifies the hashes of chunks, but not those of
        // blobs.
        let mut bad = Vec::from_iter(chunks.places.iter().map(|(id, _)| *id));
        let bytes = bad.iter().filter_map(|id| chunks.stored_length(id)).sum::<usize>() as u64;
        let found = chunks.read_stored(&bad).await?;
        bad.retain(|id| found.get(id).is_none_or(|it| is_blob(id) && self.key.blob_id(it) != *id));

        // Prefer the error that the read has recorded to the generic message.
        let mut known =
            chunks.packs.iter().filter_map(|it| it.fault.get()).chain(&chunks.unknown_packs);
        let fault = known.next().cloned().or(bad.first().map(|_| altered(&name).to_string()));
        let faults = Vec::from_iter(fault.map(|it| (name, it)));
        let mut report = PackReport { bytes, has_copy: true, faults, bad };

        match self.metadata_copy(&copy_name).await {
            Err(Error::Damaged(fault)) => report.faults.push((copy_name, fault)),
            copy => report.has_copy = copy?.is_some(),
        }
        Ok(report)
    }

    /// Determines which of these points and files are lost through the faults in their packs. The
    /// points must be of one series.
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

        // Distinguish incomplete points from damaged ones. A point of the file store may have been
        // written without some contents. That does not explain a loss if the index of one of its
        // packs is lost, or if the catalogue says that the point is complete.
        let known = BTreeSet::from_iter(chunks.packs.iter().map(|it| it.id));
        let is_only_incomplete = |point: &Point| {
            let is_latest = catalogue.points.last() == Some(&point.record);
            let is_recorded_as_complete = is_latest && catalogue.checksum.is_some();
            point.machine().is_none()
                && !is_recorded_as_complete
                && !once_stored.contains(&ChunkId(point.record.root))
                && point.pack_ids().iter().all(|id| known.contains(id))
        };
        let mut damaged = Vec::new();
        for point in points.iter().filter(|it| lost.contains(&ChunkId(it.record.root))) {
            if is_only_incomplete(point) {
                verdict.incomplete_points.push(point.summary.id.clone());
            } else {
                damaged.push(point.summary.id.clone());
            }
        }
        if reports.values().all(|it| it.faults.is_empty()) {
            let unexplained = |id| {
                format!(
                    "the restore point {id} needs a chunk that is in none of the archive's packs"
                )
            };
            verdict.faults.extend(damaged.iter().map(unexplained));
        }

        // A missing metadata copy is only a warning.
        let uncopied = Vec::from_iter(reports.iter().filter(|(_, it)| !it.has_copy));
        if let Some((first, _)) = uncopied.first() {
            verdict.warnings.insert(format!(
                "{} of {} packs have no metadata copy (the leader of their cluster writes missing \
                 copies): {}",
                uncopied.len(),
                reports.len(),
                missing(&first.copy_name_in(series))
            ));
        }

        // A corrupted object is a fault if the last point uses its pack, or if some point is
        // corrupted. Otherwise it is a warning.
        for (id, report) in reports {
            verdict.objects += 1 + u64::from(report.has_copy);
            verdict.bytes += report.bytes;
            let is_current = catalogue.packs[&id].includes(catalogue.next_number() - 1);
            for (name, fault) in report.faults {
                if is_current {
                    verdict.objects_to_resend.push(name);
                }
                if is_current || !damaged.is_empty() {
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
    /// Rebuilds the state of the `last` point of a series, and records the files that cannot be
    /// restored. `lost` holds the chunks of which no copy is intact.
    async fn check_last_point(&mut self, last: &Point, lost: &BTreeSet<ChunkId>) -> Result {
        self.corrupted_on_server.clear();
        if last.machine().is_some() {
            self.note(last.write_backup(&mut |_| Ok(())).await)?;
        } else if let Some(files) = self.note(last.files("", &|_| {}).await)? {
            let corrupted = files.corrupted_on_server().await?;
            self.faults.extend(files.loss);
            let needs_lost = files
                .files
                .iter()
                .filter(|file| file.extents.iter().any(|(id, _)| lost.contains(&ChunkId(id.0))));
            let names = needs_lost.map(|it| it.details.info.name.to_string());
            let names = names.filter(|name| !corrupted.contains_key(name));
            self.damaged_files.extend(BTreeSet::from_iter(names.chain(files.lost.into_keys())));

            // A corrupted small file leaves no lost chunk below the root, so only the list of files
            // shows that the point is incomplete.
            let id = &last.summary.id;
            let mut named = self.incomplete_points.iter().chain(&self.damaged_points);
            if !corrupted.is_empty() && !named.any(|it| it == id) {
                self.incomplete_points.push(id.clone());
            }
            self.corrupted_on_server.extend(corrupted.into_keys());
        }
        Ok(())
    }
}

impl Chunks {
    /// Returns the lost chunks of some points. To find them, it fetches only the `suspects`, the
    /// chunks that are spliced from those, and the chunks that no pack lists.
    async fn lost_below(&self, points: &[&Point], suspects: &BTreeSet<ChunkId>) -> Result<Lost> {
        let roots = Vec::from_iter(points.iter().map(|it| ChunkId(it.record.root)));
        let lists = self.lists(roots.clone()).await?;
        let is_doubtful = |id: &ChunkId| {
            if is_list(id) {
                !lists.contains_key(id)
            } else {
                self.length(id).is_none() || self.sources(*id).any(|it| suspects.contains(&it))
            }
        };
        let needed = roots.into_iter().chain(lists.values().flat_map(|it| listed(it)));
        let doubtful = Vec::from_iter(BTreeSet::from_iter(needed.filter(is_doubtful)));
        let mut lost = BTreeSet::new();
        for batch in batches(&doubtful, |id| self.length(id).unwrap_or(0)) {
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
