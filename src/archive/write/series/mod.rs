//! A leader takes over the series of its cluster, and publishes its catalogues.
//!
//! To *publish* a catalogue is to store it, and then to have a majority confirm that this server is
//! still the leader. A *rival* is a clone of the cluster that writes to the same series. A leader
//! that suspects a rival, or a replaced object store, *abandons* the series, and opens the archive
//! again.

mod compaction;
mod read_back;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::Index;
use tokio::time::Instant;

use super::inventory::Inventory;
use super::majority::Stopwatch;
use super::succession::{self, RIVAL};
use super::{Archiver, unavailable};
use crate::Result;
use crate::format::catalogue::Catalogue;
use crate::format::key::SALT_BYTES;
use crate::format::pack_id::PackId;
use crate::format::{COPIES, MAX_OBJECT_BYTES, Version};
use crate::store::{PARALLEL, WHOLE};
use compaction::Compaction;
use read_back::ReadBack;

/// The byte range of an object's salt.
const SALT: Range<u64> = 0..SALT_BYTES as u64;

/// The state of a series, as the leader of one term maintains it.
pub(super) struct Series<'a> {
    pub(super) archiver: &'a Archiver,
    pub(super) name: String,
    /// The next catalogue to publish.
    pub(super) catalogue: Catalogue,
    /// Whether `catalogue` has changes that have not been published yet.
    pub(super) is_dirty: bool,
    /// Whether the series has been [taken over](Self::take_over).
    pub(super) is_taken_over: bool,
    /// The version of this term's last catalogue.
    pub(super) version: Version,
    /// The encrypted bytes of that catalogue.
    sealed: Option<Bytes>,
    /// Whether `sealed` is known to be stored.
    is_stored: bool,
    /// The names and the salts of the first and the last catalogue that this leader has stored.
    /// Finding one of these *witnesses* shows that the object store has not been replaced.
    witnesses: Vec<(String, Vec<u8>)>,
    /// Since when the store has failed to return the witnesses.
    unreadable_since: Option<Instant>,
    /// The catalogues that were listed when the last one was confirmed.
    pub(super) listed: BTreeSet<Version>,
    pub(super) inventory: Inventory,
    pub(super) compaction: Compaction,
    read_backs: ReadBack,
    next_pack: PackId,
    stopwatch: &'a Stopwatch,
    /// The reading of the stopwatch when the series was opened.
    opened_at: Duration,
    /// The elapsed time of the series when it was opened, in milliseconds.
    elapsed_when_opened: u64,
    /// Whether a majority had this leader's retention settings when points were last pruned.
    pub(super) is_retention_agreed: bool,
    /// The time of the last scheduled *survey*, which compares the stored packs with the catalogue.
    pub(super) surveyed: Option<Instant>,
    /// The packs that the last survey found missing, and whose chunks have not all been uploaded
    /// again.
    pub(super) missing: Vec<PackId>,
    /// The log index up to which a custom state machine is known to be archived.
    pub(super) exported: Option<Index>,
    /// Whether the machine has been exported in this round.
    pub(super) has_exported: bool,
    /// The name of another series of this cluster, once this series is old enough to cover the
    /// whole retention rule.
    pub(super) obsolete_series: Option<String>,
    /// Whether this leader must neither write to the series nor delete from it any more.
    pub(super) is_abandoned: bool,
}

impl<'a> Series<'a> {
    /// Opens the series that the leader of `term` continues or starts, and reads its latest
    /// catalogue.
    pub(super) async fn open(
        archiver: &'a Archiver,
        term: u64,
        stopwatch: &'a Stopwatch,
    ) -> Result<Self> {
        let (name, latest) = succession::find(archiver, term, stopwatch.elapsed()).await?;
        let mut next_pack = PackId { term, writer: (archiver.random)().as_fields().0, number: 0 };
        if is_on(Bug::PackNamesRepeat) {
            next_pack = PackId::default();
        }

        let machine = archiver.machine.as_ref().map(|(name, _)| name.clone());
        let catalogue = Catalogue { machine, ..latest.unwrap_or_default() };
        let series = Self {
            archiver,
            name,
            stopwatch,
            opened_at: stopwatch.elapsed(),
            elapsed_when_opened: catalogue.elapsed,
            is_retention_agreed: false,
            compaction: Compaction::new(catalogue.elapsed),
            catalogue,
            is_dirty: true,
            is_taken_over: false,
            version: Version { term, sequence: 0 },
            sealed: None,
            is_stored: true,
            witnesses: Vec::new(),
            unreadable_since: None,
            listed: BTreeSet::new(),
            inventory: Inventory::default(),
            read_backs: ReadBack::default(),
            next_pack,
            surveyed: None,
            missing: Vec::new(),
            exported: None,
            has_exported: false,
            obsolete_series: None,
            is_abandoned: false,
        };
        series.report_last_point();
        Ok(series)
    }

    /// Reads the indexes of the packs that the next point may use.
    pub(super) async fn take_over(&mut self) -> Result {
        if self.is_taken_over {
            return Ok(());
        }
        let archive = &self.archiver.archive;
        let name = self.name.clone();
        let read = async |pack: PackId| (pack, archive.pack_index(&pack.name_in(&name)).await);
        let usable = self.catalogue.packs_of(self.catalogue.next_number());
        let mut indexes = stream::iter(usable).map(&read).buffered(PARALLEL);
        while let Some((pack, index)) = indexes.next().await {
            match index {
                Err(Error::Damaged(fault)) => {
                    // Finding: archive_warning
                    log::warn!("{fault}");
                    self.note_lost(pack);
                }
                index => self.inventory.add_pack(pack, index?),
            }
        }
        self.is_taken_over = true;
        Ok(())
    }

    /// Returns the elapsed time of the series in milliseconds. The ages of restore points are
    /// measured on this clock.
    pub(super) fn elapsed(&self) -> u64 {
        self.elapsed_when_opened + self.time_open().as_millis() as u64
    }

    pub(super) fn new_pack_id(&mut self) -> PackId {
        let id = self.next_pack;
        self.next_pack.number += 1;
        id
    }

    /// Returns for how long this leader has had the series open.
    pub(super) fn time_open(&self) -> Duration {
        self.stopwatch.elapsed() - self.opened_at
    }

    /// Makes sure that the store still has the last catalogue, whose loss an idle cluster would not
    /// notice otherwise. Unless `is_thorough` is set, this reads only the catalogue's salt.
    pub(super) async fn resume(&mut self, is_thorough: bool) -> Result {
        let sealed = match &self.sealed {
            Some(sealed) if self.is_stored => sealed.clone(),
            _ => return self.publish().await,
        };

        let archive = &self.archiver.archive;
        let name = self.version.name_in(&self.name);
        let (range, expected) =
            if is_thorough { (WHOLE, &sealed[..]) } else { (SALT, &sealed[..SALT_BYTES]) };
        match archive.bucket.get(&name, range).await {
            Ok(Some(found)) if found == expected => return Ok(()),
            Ok(_) | Err(Error::Damaged(_)) => {}
            Err(error) => return Err(error),
        }

        // The object does not match. It may be missing, be corrupted, or have been written by a
        // rival.
        let is_corrupted = match archive.catalogue(&name).await {
            // Only the first read has failed.
            Ok(Some(_)) if self.is_stored_as(&name, &sealed).await? => return Ok(()),
            Ok(Some(_)) => return self.abandon(RIVAL),
            Ok(None) => false,
            Err(Error::Damaged(_)) => true,
            Err(error) => return Err(error),
        };

        // Store it again, and make a survey due, because other objects may be lost, too.
        self.is_stored = false;
        self.is_dirty = true;
        self.surveyed = None;
        match self.store().await {
            // A write-once bucket keeps the corrupted object, and the next catalogue supersedes it.
            Err(Error::Conflict(_) | Error::InvalidRequest(_)) if is_corrupted => {
                self.is_stored = true;
                Ok(())
            }
            stored => stored,
        }
    }

    async fn is_stored_as(&self, name: &str, expected: &[u8]) -> Result<bool> {
        let found = self.archiver.archive.bucket.get(name, WHOLE).await?;
        Ok(found.is_some_and(|it| it == expected))
    }

    /// Stores the last catalogue, unless it is already stored. A failed attempt may still take
    /// effect, so the catalogue's name can be neither skipped nor reused for different content.
    async fn store(&mut self) -> Result {
        let sealed = match &self.sealed {
            Some(sealed) if !self.is_stored => sealed.clone(),
            _ => return Ok(()),
        };
        if let Some(doubt) = self.doubt_about_store().await? {
            // A successor may have deleted the witnesses, so first check that this server still
            // leads.
            self.archiver.confirm(self.version.term).await?;
            return self.abandon(&doubt);
        }
        let name = self.version.name_in(&self.name);
        let salt = sealed[..SALT_BYTES].to_vec();
        let stored = self.archiver.put_outside(&name, sealed).await;
        // If the archive is inside this cluster, the operator will switch to another store. Without
        // a witness, this leader could not detect that switch.
        self.is_abandoned |= self.archiver.is_own_store() && self.witnesses.is_empty();
        stored?;
        self.is_stored = true;
        self.witnesses.truncate(1);
        self.witnesses.push((name, salt));
        Ok(())
    }

    /// Looks for the witnesses, and returns a reason if the object store may have been replaced. In
    /// a different store, such as a disk that was mounted late, this leader's catalogue would
    /// supersede points that it does not know.
    ///
    /// # Errors
    /// While the witnesses are unreadable, up to a time limit. Abandoning the series costs a full
    /// upload, so a brief failure must not cause that.
    async fn doubt_about_store(&mut self) -> Result<Option<String>> {
        let mut doubt = None;
        let mut store_error = None;
        for (name, salt) in &self.witnesses {
            match self.archiver.archive.bucket.get(name, SALT).await {
                Ok(Some(found)) if found == *salt => {
                    self.unreadable_since = None;
                    return Ok(None);
                }
                Ok(_) => doubt = Some("the object store has been emptied or replaced".to_owned()),
                Err(Error::Damaged(why)) => store_error = Some(why),
                Err(error) => return Err(error),
            }
        }

        let Some(why) = store_error else { return Ok(doubt) };
        let since = self.unreadable_since.get_or_insert_with(Instant::now);
        if since.elapsed() < succession::wait_for_catalogues(self.archiver) {
            return Err(unavailable(why));
        }
        Ok(Some(why))
    }

    /// Stores and confirms the next catalogue, if it differs from the last.
    pub(super) async fn publish(&mut self) -> Result {
        if !self.is_dirty {
            return Ok(());
        }

        // Finish storing the previous catalogue first, because its name cannot be skipped.
        self.store().await?;
        self.catalogue.elapsed = self.elapsed();

        // Store the new catalogue under consecutive numbers, so that the loss of one object loses
        // no point. A name that is already taken means that a rival writes to this series.
        let archive = &self.archiver.archive;
        for _ in 0..COPIES {
            let next = Version { sequence: self.version.sequence + 1, ..self.version };
            let name = next.name_in(&self.name);
            if self.is_abandoned || archive.has(&name).await? {
                return self.abandon(RIVAL);
            }
            let sealed = archive.seal_catalogue(&name, (self.archiver.random)(), &self.catalogue);
            if sealed.len() as u64 > MAX_OBJECT_BYTES {
                return Err(unavailable(
                    "the archive has too many restore points: shorten `archive-keep`",
                ));
            }
            self.version = next;
            self.sealed = Some(sealed);
            self.is_stored = false;
            self.store().await?;
        }

        // List before confirming. If this server still leads afterwards, a later catalogue or claim
        // in the listing is a rival's, not its successor's.
        let listed = archive.bucket.list(&format!("catalogues/{}", self.name)).await?;
        self.archiver.confirm(self.version.term).await?;
        self.listed = listed.keys().filter_map(|it| Version::parse(it)).collect();
        if self.listed.last() > Some(&self.version) {
            return self.abandon(RIVAL);
        }
        self.is_dirty = false;
        self.report_last_point();
        Ok(())
    }

    fn abandon(&mut self, why: &str) -> Result {
        // No finding: the leader opens the archive again, and reports it if that fails.
        log::warn!("reopening the archive, because {why}");
        self.is_abandoned = true;
        Err(unavailable(why))
    }

    fn report_last_point(&self) {
        let last = self.catalogue.points.last().map(|it| it.describe(&self.name));
        self.archiver.progress.report(|status| status.last_point = last);
    }

    /// Closes a pack, so that no later point uses it.
    pub(super) fn close(&mut self, pack: PackId) {
        let next = self.catalogue.next_number();
        if let Some(life) = self.catalogue.packs.get_mut(&pack) {
            life.end.get_or_insert(next);
        }
        self.is_dirty = true;
        if is_on(Bug::ReusesDyingPack) {
            return;
        }
        self.inventory.remove_pack(pack);
    }

    /// Records that a pack is lost, so that the next point uploads its chunks again. The caller
    /// must have dropped all references in the inventory.
    pub(super) fn note_lost(&mut self, pack: PackId) {
        let name = pack.name_in(&self.name);
        // Finding: archive_warning
        log::warn!(
            "{name} is missing, corrupted or unreadable; uploading again the chunks that the \
             cluster still has"
        );
        self.catalogue.checksum = None;
        self.exported = None;
        // An incomplete point is repeated only if the list of corrupted files has changed, so clear
        // that list.
        self.archiver.progress.report(|status| status.corrupted_files.clear());
        self.close(pack);
    }
}
