//! A leader takes over the series of its cluster, and publishes its catalogues.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::Index;
use tokio::time::Instant;

use super::inventory::Inventory;
use super::{Archiver, unavailable};
use crate::Result;
use crate::format::catalogue::Catalogue;
use crate::format::key::SALT_BYTES;
use crate::format::pack::PackId;
use crate::format::{FORMAT, FORMAT_NAME, MAX_CATALOGUE_BYTES, Version};
use crate::store::PARALLEL;

/// Only a cluster that runs on copies of this one's disks has the same identity.
const RIVAL: &str = "a copy of this cluster has written to its series, so it begins a new one";

/// A series, as the leader of one term has it.
pub(super) struct Series<'a> {
    pub(super) archiver: &'a Archiver,
    pub(super) name: String,
    /// The next catalogue.
    pub(super) catalogue: Catalogue,
    /// Whether that has changes that no confirmed catalogue has.
    pub(super) is_dirty: bool,
    /// The last catalogue of this term, with its bytes.
    pub(super) version: Version,
    sealed: Option<Bytes>,
    /// Whether that is known to be stored.
    is_stored: bool,
    /// The catalogues that were listed when the last one was confirmed.
    pub(super) listed: BTreeSet<Version>,
    pub(super) inventory: Inventory,
    pub(super) next_pack: PackId,
    /// When the series was opened, and its elapsed time then.
    opened: (Instant, u64),
    /// When the packs were last listed.
    pub(super) surveyed: Option<Instant>,
    /// The last point that may need a lost pack, and what was lost.
    pub(super) loss: Option<(u64, String)>,
    /// The index up to which a program's own machine is known to be archived.
    pub(super) exported: Option<Index>,
    pub(super) has_rival: bool,
}

impl<'a> Series<'a> {
    /// Reads the latest catalogue, and the indexes of the packs that the next point may use.
    pub(super) async fn open(archiver: &'a Archiver, term: u64) -> Result<Self> {
        let (name, listed) = Self::find(archiver, term).await?;
        let catalogue = archiver.archive.latest_catalogue(&name, term - 1, &listed).await?;
        let mut next_pack = PackId { term, writer: (archiver.random)().as_fields().0, number: 0 };
        if is_on(Bug::PackNamesRepeat) {
            next_pack = PackId::default();
        }
        let mut series = Self {
            archiver,
            name: name.clone(),
            opened: (Instant::now(), catalogue.elapsed),
            catalogue: Catalogue {
                machine: archiver.machine.as_ref().map(|it| it.0.clone()),
                ..catalogue
            },
            is_dirty: true,
            version: Version { term, sequence: 0 },
            sealed: None,
            is_stored: true,
            listed: BTreeSet::new(),
            inventory: Inventory::default(),
            next_pack,
            surveyed: None,
            loss: None,
            exported: None,
            has_rival: false,
        };
        series.report_last_point();
        series.announce().await?;
        let read =
            async |pack: PackId| (pack, archiver.archive.pack_index(&pack.name_in(&name)).await);
        let usable = series.catalogue.packs_of(series.catalogue.next_number());
        let mut indexes = stream::iter(usable).map(&read).buffered(PARALLEL);
        while let Some((pack, index)) = indexes.next().await {
            match index {
                Err(Error::Damaged(_)) => series.note_lost(pack),
                index => series.inventory.add_pack(pack, &index?.chunks),
            }
        }
        Ok(series)
    }

    /// Returns the series that this leader may write to, and its listed catalogues.
    async fn find(archiver: &Archiver, term: u64) -> Result<(String, BTreeSet<Version>)> {
        let (archive, mut identity) = (&archiver.archive, (archiver.identity)());
        if is_on(Bug::RestoredClusterKeepsSeries) {
            identity.clear();
        }
        let name_of = |generation: u64| archive.series_name(&format!("{identity} {generation}"));
        let (mut all, mut generation) = (archive.all_series().await?, 0);
        while archive.has(&Version::FIRST.name_in(&name_of(generation + 1))).await? {
            generation += 1;
        }
        let (name, own) = (name_of(generation), Version { term, sequence: 1 });
        let listed = all.remove(&name).unwrap_or_default();
        if listed.last() < Some(&own) && !archive.has(&own.name_in(&name)).await? {
            return Ok((name, listed));
        }
        // If this server still leads, those catalogues are not its successor's.
        archiver.confirm(term).await?;
        log::warn!("{RIVAL}");
        Ok((name_of(generation + 1), BTreeSet::new()))
    }

    /// Writes the objects that show the archive and the series to exist.
    async fn announce(&self) -> Result {
        let (archive, name) = (&self.archiver.archive, Version::FIRST.name_in(&self.name));
        if archive.has(&name).await? {
            return Ok(());
        }
        archive.bucket.put(FORMAT_NAME, FORMAT.into()).await?;
        let empty = archive.seal_catalogue(&name, (self.archiver.random)(), &Catalogue::default());
        archive.bucket.put(&name, empty).await
    }

    /// Returns the time by which ages are measured.
    pub(super) fn elapsed(&self) -> u64 {
        self.opened.1 + self.opened.0.elapsed().as_millis() as u64
    }

    /// Makes sure that the store has the last catalogue, which an idle cluster would not notice.
    pub(super) async fn resume(&mut self) -> Result {
        if let Some(sealed) = self.sealed.as_ref().filter(|_| self.is_stored) {
            let name = self.version.name_in(&self.name);
            match self.archiver.archive.bucket.get(&name, 0..SALT_BYTES as u64).await? {
                Some(salt) if sealed.starts_with(&salt) => {}
                Some(_) => return self.yield_to_rival(),
                None => {
                    self.announce().await?;
                    (self.is_stored, self.is_dirty, self.surveyed) = (false, true, None);
                }
            }
        }
        self.store().await
    }

    /// Sends the last catalogue until it is stored. An attempt that has failed may still arrive, so
    /// its name can be neither skipped nor given to another.
    async fn store(&mut self) -> Result {
        if let Some(sealed) = self.sealed.clone().filter(|_| !self.is_stored) {
            self.archiver.archive.bucket.put(&self.version.name_in(&self.name), sealed).await?;
            self.is_stored = true;
        }
        Ok(())
    }

    /// Stores and confirms the next catalogue, if it differs from the last.
    pub(super) async fn publish(&mut self) -> Result {
        if !self.is_dirty {
            return Ok(());
        }
        self.store().await?;
        let next = Version { sequence: self.version.sequence + 1, ..self.version };
        let (archive, name) = (&self.archiver.archive, next.name_in(&self.name));
        if self.has_rival || archive.has(&name).await? {
            return self.yield_to_rival();
        }
        self.catalogue.elapsed = self.elapsed();
        let sealed = archive.seal_catalogue(&name, (self.archiver.random)(), &self.catalogue);
        if sealed.len() as u64 > MAX_CATALOGUE_BYTES {
            return Err(unavailable("the archive has too many points: shorten `archive-keep`"));
        }
        (self.version, self.sealed, self.is_stored) = (next, Some(sealed), false);
        self.store().await?;
        let listed = archive.bucket.list(&format!("catalogues/{}", self.name)).await?;
        self.archiver.confirm(next.term).await?;
        self.listed = listed.iter().filter_map(|it| Version::parse(it)).collect();
        if self.listed.last() > Some(&next) {
            return self.yield_to_rival();
        }
        self.is_dirty = false;
        self.report_last_point();
        Ok(())
    }

    fn yield_to_rival(&mut self) -> Result {
        self.has_rival = true;
        Err(unavailable(RIVAL))
    }

    fn report_last_point(&self) {
        let last = self.catalogue.points.last().map(|it| it.describe(&self.name));
        self.archiver.progress.report(|status| status.last_point = last);
    }

    /// Keeps later points from using a pack.
    pub(super) fn close(&mut self, pack: PackId) {
        let next = self.catalogue.next_number();
        self.catalogue.packs.entry(pack).and_modify(|life| _ = life.end.get_or_insert(next));
        self.is_dirty = true;
        if is_on(Bug::ReusesDyingPack) {
            return;
        }
        self.inventory.remove_pack(pack);
    }

    /// Has the next point send again what the store has lost. The inventory must have no references.
    pub(super) fn note_lost(&mut self, pack: PackId) {
        let loss = format!("the archive has lost the object {}", pack.name_in(&self.name));
        log::warn!("{loss}; what the cluster still has of it is sent again");
        self.loss = Some((self.catalogue.next_number() - 1, loss));
        (self.catalogue.checksum, self.exported) = (None, None);
        self.close(pack);
    }
}
