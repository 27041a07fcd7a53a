//! Retires old points, and deletes the objects that nothing needs any more.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use tokio::time::Instant;

use super::series::Series;
use crate::Result;
use crate::format::Version;
use crate::format::catalogue::{Catalogue, Lifetime};
use crate::format::pack::PackId;
use crate::store::PARALLEL;

/// How often the packs are listed, and an idle leader records the time that has passed.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3600);
/// So many catalogues stay before the latest, for readers that are looking for it.
const SPARE_CATALOGUES: u64 = 8;
/// The most packs that one round deletes, so that the next point is not late.
const MAX_DELETED: usize = 1000;

impl Series<'_> {
    pub(super) fn is_survey_due(&self) -> bool {
        self.surveyed.is_none_or(|it| it.elapsed() >= SURVEY_INTERVAL)
    }

    /// Compares the stored packs with the catalogue, if that is due or `is_asked` for.
    pub(super) async fn survey(&mut self, is_asked: bool) -> Result {
        let is_due = self.is_survey_due();
        if !is_due && !is_asked {
            return Ok(());
        }
        let archive = &self.archiver.archive;
        let listed = archive.bucket.list(&format!("packs/{}", self.name)).await?;
        let listed: BTreeSet<_> = listed.iter().filter_map(|it| PackId::parse(it)).collect();
        let mut lost = Vec::new();
        let Catalogue { points, packs, .. } = &self.catalogue;
        for (&pack, _) in packs.iter().filter(|(_, it)| it.end.is_none() || it.serves_any(points)) {
            if !listed.contains(&pack) && !archive.has(&pack.name_in(&self.name)).await? {
                lost.push(pack);
            }
        }
        self.missing.clone_from(&lost);
        lost.retain(|it| packs[it].end.is_none());
        if !lost.is_empty() {
            self.inventory.forget_references();
            lost.into_iter().for_each(|pack| self.note_lost(pack));
        }
        // Unknown packs are left from failed uploads, unless a successor has written them.
        for pack in listed.into_iter().filter(|it| it.term <= self.version.term) {
            let orphan = Lifetime { first: 0, end: Some(0), unneeded_since: None };
            self.catalogue.packs.entry(pack).or_insert(orphan);
        }
        self.report_trouble(None);
        if is_due {
            (self.surveyed, self.is_dirty) = (Some(Instant::now()), true);
        }
        Ok(())
    }

    /// Removes the points that are no longer wanted from the next catalogue.
    pub(super) fn thin(&mut self) {
        let (now, rule) = (self.elapsed(), &self.archiver.plan.retention);
        let Catalogue { points, elapsed: recorded, .. } = &mut self.catalogue;
        let before = points.len();
        rule.thin(points, now);
        self.is_dirty |= points.len() < before
            || points.last().is_some_and(|it| rule.meets_first_step(it.elapsed, *recorded, now));
    }

    /// Deletes what confirmed catalogues have not needed for long enough, and reports any trouble.
    pub(super) async fn sweep(&mut self) {
        if self.is_abandoned || !self.is_taken_over {
            return;
        }
        let (packs, catalogues) = (self.delete_packs().await, self.delete_catalogues().await);
        self.report_trouble(packs.and(catalogues).err().map(|it| it.to_string()));
    }

    fn report_trouble(&self, failure: Option<String>) {
        let Catalogue { points, packs, .. } = &self.catalogue;
        let is_needed = |pack: &&PackId| packs.get(pack).is_some_and(|it| it.serves_any(points));
        let lost = self.missing.iter().find(is_needed).map(|it| it.name_in(&self.name));
        let warning =
            failure.or(lost.map(|it| format!("an earlier point has lost the object {it}")));
        self.archiver.progress.report(|status| status.warning = warning);
    }

    async fn delete_packs(&mut self) -> Result {
        let (now, mut grace) = (self.elapsed(), self.archiver.plan.grace.as_millis());
        if is_on(Bug::RetentionOvertakesRestore) {
            grace = 0;
        }
        let Catalogue { points, packs, .. } = &mut self.catalogue;
        let mut due = Vec::new();
        for (pack, life) in packs.iter_mut().filter(|(_, life)| life.end.is_some()) {
            if !self.is_dirty && !life.serves_any(points) {
                life.unneeded_since.get_or_insert(now);
            }
            if life.unneeded_since.is_some_and(|since| u128::from(now - since) >= grace) {
                due.push(*pack);
            }
        }
        let (bucket, name) = (&self.archiver.archive.bucket, &self.name);
        let delete =
            |pack: PackId| async move { bucket.delete(&pack.name_in(name)).await.map(|()| pack) };
        let mut deleted = stream::iter(due).take(MAX_DELETED).map(delete).buffered(PARALLEL);
        while let Some(pack) = deleted.next().await {
            packs.remove(&pack?);
        }
        Ok(())
    }

    async fn delete_catalogues(&mut self) -> Result {
        let Version { term, sequence } = self.version;
        let Some(oldest) = sequence.checked_sub(SPARE_CATALOGUES).filter(|_| !self.is_dirty) else {
            return Ok(());
        };
        while let Some(&version) = self.listed.first() {
            if version.term < term || !version.leads_to(oldest) {
                self.archiver.archive.bucket.delete(&version.name_in(&self.name)).await?;
            }
            self.listed.pop_first();
        }
        Ok(())
    }
}
