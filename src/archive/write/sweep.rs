//! Prunes old restore points, and deletes the objects that nothing needs any more.
//!
//! The chunks of restore points are stored in *packs*. Each pack consists of two objects: the pack
//! itself, and a *metadata copy* for the case that the pack becomes unreadable. A pack is *open*
//! while new points may use it, and *closed* afterwards.
//!
//! The *catalogue* is the object that lists a cluster's points and packs. The leader edits it in
//! memory, and then *publishes* it: it stores a new version, and has a majority confirm that it
//! still leads. `Series::is_dirty` is set while there are unpublished changes.
//!
//! The leader works in rounds, each of which may add a restore point. It calls these methods:
//!
//! - `survey` compares the stored packs with the catalogue, once an hour and on request.
//! - `prune` removes the points that the retention rule no longer keeps, in each round.
//! - `sweep` compacts packs, and deletes unneeded packs and old catalogues, after each round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use tokio::time::Instant;

use super::series::Series;
use crate::Result;
use crate::format::Version;
use crate::format::catalogue::{Catalogue, Lifetime};
use crate::format::pack_id::PackId;
use crate::store::PARALLEL;

/// How often the packs are listed, and an idle leader records the time that has passed.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3600);
/// How many catalogues before the latest are kept, for readers that are still searching for the
/// latest.
const SPARE_CATALOGUES: u64 = 8;
/// The most packs that one round deletes, so that the next point is not late.
const MAX_DELETED: usize = 1000;
/// A round stops deleting packs, or catalogues, after this many failures.
const MAX_FAILED_DELETES: usize = 16;
/// A new leader waits this long before it warns that the servers' retention settings differ.
/// Servers that have just started need the time to report their settings to each other.
const SETTLING_TIME: Duration = Duration::from_secs(5);

const DISAGREEMENT: &str = "nothing is deleted from the archive, because no majority of the servers \
    reports the leader's `archive-keep` and `archive-grace`: give all servers the same settings \
    and version";

/// Counts failed deletions. One object that cannot be deleted must not block the deletion of the
/// others.
#[derive(Default)]
struct Failures {
    count: usize,
    /// The first failure that deserves a warning.
    first: Option<Error>,
}

impl Failures {
    /// Records a failure, and returns whether the caller should try to delete more objects.
    fn note(&mut self, error: Error) -> bool {
        // A write-once bucket is expected to refuse deletions until its own retention period has
        // passed.
        if !matches!(error, Error::Conflict(_)) {
            self.first.get_or_insert(error);
        }
        self.count += 1;
        self.count < MAX_FAILED_DELETES
    }
}

impl Series<'_> {
    pub(super) fn is_survey_due(&self) -> bool {
        self.surveyed.is_none_or(|it| it.elapsed() >= SURVEY_INTERVAL)
    }

    /// Compares the stored packs with the catalogue, to find lost packs and leftover ones. Does
    /// nothing unless a survey is due, or `is_asked` says that a client has requested this round.
    pub(super) async fn survey(&mut self, is_asked: bool) -> Result {
        let is_due = self.is_survey_due();
        if !is_due && !is_asked {
            return Ok(());
        }

        // Check the packs that are open or needed. A listing may be out of date, so a pack counts
        // as missing or truncated only after a direct request.
        let listed_packs = self.list("packs").await?;
        let listed_copies = self.list("metadata").await?;
        let archive = &self.archiver.archive;
        let name = &self.name;
        let mut lost = Vec::new();
        let mut truncated = Vec::new();
        // The packs that lack their metadata copy, which compaction will write.
        let mut uncopied = Vec::new();
        let Catalogue { points, packs, .. } = &self.catalogue;
        for (&pack, lifetime) in packs {
            let is_open = lifetime.end.is_none();
            if !is_open && !lifetime.serves_any(points) {
                continue;
            }
            if !listed_packs.contains_key(&pack) && !archive.has(&pack.name_in(name)).await? {
                lost.push(pack);
            } else if let Some(size) = self.inventory.object_size(pack)
                && listed_packs.get(&pack).is_some_and(|listed_size| *listed_size < size)
                && archive.is_truncated(&pack.name_in(name), size).await
            {
                truncated.push(pack);
            } else if !listed_copies.contains_key(&pack) {
                uncopied.push(pack);
            }
        }
        self.missing.clone_from(&lost);
        lost.append(&mut truncated);
        self.compaction.uncopied = uncopied;

        // Add the packs that were reported as corrupted.
        let mut corrupted = BTreeSet::new();
        self.archiver.progress.0.send_modify(|it| corrupted.append(&mut it.corrupted));
        if !corrupted.is_empty() {
            lost.extend(packs.keys().filter(|pack| {
                corrupted.contains(&pack.name_in(name))
                    || corrupted.contains(&pack.copy_name_in(name))
            }));
        }

        // Have the next point upload the data of the lost packs again, unless they are closed
        // already.
        lost.retain(|it| packs[it].end.is_none());
        if !lost.is_empty() {
            // The inventory of reusable chunks can drop a pack only if none of the pack's chunks is
            // referenced. The next point counts all references again.
            self.inventory.forget_references();
            for pack in lost {
                self.note_lost(pack);
            }
        }

        // Schedule unknown packs for deletion: `Lifetime::OVER` says that no point needs them. They
        // are left over from failed uploads, unless a later leader has written them.
        let stored_packs = listed_packs.keys().chain(listed_copies.keys());
        for pack in stored_packs.filter(|it| it.term <= self.version.term) {
            self.catalogue.packs.entry(*pack).or_insert(Lifetime::OVER);
        }

        self.obsolete_series = self.find_obsolete_series().await?;
        self.report_trouble(None);
        if is_due {
            // Have the catalogue published even if nothing else has changed, so that an idle leader
            // also records the time that has passed.
            self.surveyed = Some(Instant::now());
            self.is_dirty = true;
        }
        Ok(())
    }

    /// Returns the name of another series of this cluster that the operator could delete. That
    /// requires this series to be older than the longest span of the retention rule.
    async fn find_obsolete_series(&self) -> Result<Option<String>> {
        if self.elapsed() < self.archiver.plan.retention.longest_span() {
            return Ok(None);
        }
        let archive = &self.archiver.archive;
        let identity = (self.archiver.identity)();
        let mut all = archive.all_series().await?.into_keys();
        Ok(all.find(|name| *name != self.name && archive.is_series_of(name, &identity)))
    }

    /// Lists this series' objects in `folder`, which is `packs` or `metadata`, with their sizes.
    async fn list(&self, folder: &str) -> Result<BTreeMap<PackId, u64>> {
        let listed = self.archiver.archive.bucket.list(&format!("{folder}/{}", self.name)).await?;
        Ok(listed.iter().filter_map(|(name, size)| Some((PackId::parse(name)?, *size))).collect())
    }

    /// Stops warning about a missing pack once all of its chunks have been uploaded again in other
    /// packs. The pack's metadata copy tells which chunks it had.
    pub(super) async fn forget_resent_packs(&mut self) {
        while let Some(&pack) = self.missing.last()
            && let Ok((index, _)) = self.archiver.archive.index_or_copy(&self.name, pack).await
            && index.chunks.iter().all(|(id, _)| self.inventory.has(id))
            && index.spliced.iter().all(|(id, _)| self.inventory.has(id))
        {
            self.missing.pop();
            self.report_trouble(None);
        }
    }

    /// Removes the points that are no longer wanted from the next catalogue, if a majority of the
    /// servers has the same rule.
    pub(super) async fn prune(&mut self) {
        let members = self.archiver.members().await;
        self.is_retention_agreed = members.is_some_and(|it| self.archiver.is_retention_agreed(&it));

        let now = self.elapsed();
        let rule = &self.archiver.plan.retention;
        let Catalogue { points, elapsed: recorded, checksum, .. } = &mut self.catalogue;
        let before = points.len();
        // `checksum` is that of the last point's state. It is `None` if that point lacks some data,
        // because of a lost pack or a corrupted file. Prune nothing then, because an earlier point
        // may still have that data.
        if self.is_retention_agreed && checksum.is_some() {
            rule.prune(points, now);
        }
        let retired = before - points.len();

        // Normally a round prunes at most one point for each tier of the rule, such as `1h for 7d`.
        // Log at a higher level if it prunes more.
        let level = if retired > rule.parts() { log::Level::Info } else { log::Level::Debug };
        if retired > 0 {
            // No finding: the operator has asked for this with `archive-keep`.
            log::log!(
                level,
                "pruning {retired} of {before} restore points from the archive, according to \
                 `archive-keep`"
            );
        }

        if retired > 0 {
            self.compaction.may_have_garbage = true;
            self.is_dirty = true;
        } else if let Some(last) = points.last()
            && rule.meets_first_step(last.elapsed, *recorded, now)
        {
            // The last point has just become worth keeping. Under `1h for 7d`, for example, a point
            // from 0:50 becomes the state of a full hour at 1:00. Publish the series' clock, so
            // that the next leader also knows that 1:00 has passed, and retains the point.
            self.is_dirty = true;
        }
    }

    /// Compacts packs while `may_work` returns true. Then deletes outdated catalogues and the packs
    /// that have been unneeded for the grace period, and updates the warning in the archive's
    /// status.
    pub(super) async fn sweep(&mut self, may_work: impl Fn() -> bool) {
        // Do nothing if this leader has given up the series, or has not read the indexes of the
        // existing packs yet.
        if self.is_abandoned || !self.is_taken_over {
            return;
        }

        // Compaction requires a published catalogue, and may itself abandon the series.
        let compacted = if self.is_dirty { Ok(()) } else { self.compact(may_work).await };
        if self.is_abandoned {
            return;
        }

        let pack_error = self.delete_packs().await;
        let catalogue_error = self.delete_catalogues().await;
        let first_error = pack_error.or(catalogue_error).or(compacted.err());
        self.report_trouble(first_error.map(|error| error.to_string()));
    }

    /// Sets the warning in the archive's status. A `failure` takes precedence over all other
    /// problems.
    fn report_trouble(&self, failure: Option<String>) {
        let Catalogue { points, packs, .. } = &self.catalogue;
        let is_needed = |pack: &&PackId| packs.get(pack).is_some_and(|it| it.serves_any(points));
        let missing = Vec::from_iter(self.missing.iter().filter(is_needed));
        let missing_packs = missing.first().map(|first| match missing.len() {
            1 => format!("{} is missing from the archive", first.name_in(&self.name)),
            count => format!(
                "{count} packs are missing from the archive, such as {}",
                first.name_in(&self.name)
            ),
        });

        // The status has only one warning, so take the first of these that applies.
        let do_settings_differ = !self.is_retention_agreed && self.time_open() >= SETTLING_TIME;
        let obstacle = self.compaction.obstacle.as_ref();
        let warning = failure
            .or(do_settings_differ.then(|| DISAGREEMENT.to_owned()))
            .or(missing_packs.map(|problem| {
                format!("{problem}, so earlier restore points may lack files until they expire")
            }))
            .or(obstacle.map(|why| format!("deleted data may stay in the archive, because {why}")))
            .or(self.obsolete_series.as_ref().map(|series| {
                format!(
                    "retention does not apply to the archive's other series {series}: if you no \
                     longer need its restore points, delete it from the object store"
                )
            }));

        self.archiver.progress.report(|status| {
            if let Some(new) = &warning
                && status.warning.is_none()
            {
                // Finding: archive_warning
                log::warn!("{new}");
            }
            status.warning = warning;
        });
    }

    /// Deletes the packs that have been unneeded for the grace period. Returns the first failure
    /// that deserves a warning.
    async fn delete_packs(&mut self) -> Option<Error> {
        let now = self.elapsed();
        let mut grace = self.archiver.plan.grace.as_millis();
        if is_on(Bug::RetentionOvertakesRestore) {
            grace = 0;
        }

        // The grace period of a closed pack begins when a published catalogue no longer needs it.
        // The delay lets a restore that is still reading a pruned point finish.
        let Catalogue { points, packs, .. } = &mut self.catalogue;
        let mut due = Vec::new();
        for (pack, lifetime) in packs.iter_mut().filter(|(_, lifetime)| lifetime.end.is_some()) {
            if !self.is_dirty && !lifetime.serves_any(points) {
                lifetime.unneeded_since.get_or_insert(now);
            }
            let is_due =
                lifetime.unneeded_since.is_some_and(|since| u128::from(now - since) >= grace);
            if is_due && self.is_retention_agreed {
                due.push(*pack);
            }
        }

        // The catalogue forgets a pack only after the pack and its metadata copy are deleted, so a
        // failed deletion is retried.
        let bucket = &self.archiver.archive.bucket;
        let name = &self.name;
        let delete = |pack: PackId| async move {
            bucket.delete(&pack.name_in(name)).await?;
            bucket.delete(&pack.copy_name_in(name)).await.map(|()| pack)
        };
        let mut deleted = stream::iter(due).take(MAX_DELETED).map(delete).buffered(PARALLEL);
        let mut failures = Failures::default();
        while let Some(outcome) = deleted.next().await {
            match outcome {
                Ok(pack) => {
                    packs.remove(&pack);
                }
                Err(error) => {
                    let may_continue = failures.note(error);
                    if !may_continue {
                        break;
                    }
                }
            }
        }
        failures.first
    }

    /// Deletes outdated catalogues. Returns the first failure that deserves a warning.
    ///
    /// A reader finds the latest catalogue of a term by a binary search over the sequence numbers.
    /// The catalogues of this term that such a search probes are therefore kept.
    async fn delete_catalogues(&mut self) -> Option<Error> {
        if self.is_dirty {
            return None;
        }

        // Reduce `listed` to the catalogues to delete: those of earlier terms, and those that no
        // search needs in order to find `oldest_spare` or a later catalogue. Delete nothing while
        // this term has fewer than `SPARE_CATALOGUES`.
        let Version { term, sequence } = self.version;
        let oldest_spare = sequence.checked_sub(SPARE_CATALOGUES)?;
        self.listed.retain(|version| version.term < term || !version.leads_to(oldest_spare));

        let mut failures = Failures::default();
        for version in Vec::from_iter(self.listed.iter().copied()) {
            let deleted = self.archiver.archive.bucket.delete(&version.name_in(&self.name)).await;
            match deleted {
                Ok(()) => {
                    self.listed.remove(&version);
                }
                Err(error) => {
                    let may_continue = failures.note(error);
                    if !may_continue {
                        break;
                    }
                }
            }
        }
        failures.first
    }
}
