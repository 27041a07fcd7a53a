//! A leader takes over the series of its cluster, and publishes its catalogues.
//!
//! A *series* is the sequence of restore points that one cluster has written. The chunks of those
//! points are stored in objects called *packs*. A *catalogue* is an object that lists the points
//! and the packs. The leader records changes by storing a new catalogue under the next *version*,
//! which consists of its term and a sequence number.
//!
//! To *publish* a catalogue is to store it, and then to have a majority confirm that this server is
//! still the leader.
//!
//! A *rival* is a second cluster that runs on copies of this cluster's disks, and so writes to the
//! same series. A leader that suspects a rival, or a replaced object store, *abandons* the series:
//! it stops writing to it, and opens the archive again.
//!
//! The leader works in *rounds*, each of which brings the archive up to date. In each round, it
//! calls these methods of `Series`, among others:
//!
//! 1. `resume` checks that the last catalogue is still stored.
//! 2. `take_over` reads the indexes of the existing packs, in the first round only.
//! 3. `publish` stores the catalogue with the round's changes.
//!
//! Catalogues are encrypted. Each begins with a random *salt*, so reading just those few bytes is
//! enough to recognize a catalogue that this leader has written.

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
    /// Whether [`take_over`](Self::take_over) has filled `inventory` from the existing packs.
    pub(super) is_taken_over: bool,
    /// The version of the last catalogue that this leader has stored, or has tried to store.
    pub(super) version: Version,
    /// The encrypted bytes of the catalogue with that `version`; `None` before the first attempt.
    sealed: Option<Bytes>,
    /// Whether `sealed` is known to be stored. Also true while there is nothing to store.
    is_stored: bool,
    /// The names and the salts of the first and the last catalogue that this leader has stored.
    /// Finding one of these *witnesses* shows that the object store has not been replaced.
    witnesses: Vec<(String, Vec<u8>)>,
    /// Since when the store has failed to return the witnesses.
    unreadable_since: Option<Instant>,
    /// The catalogues that the object store listed at the last `publish`. After the round, `sweep`
    /// deletes the outdated ones.
    pub(super) listed: BTreeSet<Version>,
    /// The stored chunks that the next point may reuse, and the pack that holds each.
    pub(super) inventory: Inventory,
    pub(super) compaction: Compaction,
    /// The state of the checks in which the leader reads back what it has written.
    read_backs: ReadBack,
    next_pack: PackId,
    /// Measures for how long this server has been the leader.
    stopwatch: &'a Stopwatch,
    /// The reading of the stopwatch when the series was opened.
    opened_at: Duration,
    /// The elapsed time of the series when it was opened, in milliseconds. That clock counts the
    /// total time for which leaders have maintained the series.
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
    /// Whether the custom state machine has exported its state in the current archiving round. An
    /// export may make commands wait, so such a round is not retried early if it fails.
    pub(super) has_exported: bool,
    /// The name of another series of this cluster, which the operator is advised to delete. It is
    /// set only once this series is older than the longest span of the retention rule.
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
            // No catalogue of this term exists yet. The first gets the sequence number 1.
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

    /// Fills the inventory from the indexes of the packs that the next point may use, so that their
    /// chunks are not uploaded again. Does nothing after it has succeeded once.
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
            // This leader has not stored a catalogue yet, or its last attempt has failed.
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
            // A second read returns the expected bytes, so the mismatch was a temporary fault.
            Ok(Some(_)) if self.is_stored_as(&name, &sealed).await? => return Ok(()),
            // The object is a valid catalogue, but this leader has not written it.
            Ok(Some(_)) => return self.abandon(RIVAL),
            Ok(None) => false,
            Err(Error::Damaged(_)) => true,
            Err(error) => return Err(error),
        };

        // Store the catalogue again. Other objects may be lost too, so also schedule a survey of
        // the stored packs.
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

    /// Returns whether the object `name` exists and has exactly the `expected` bytes.
    async fn is_stored_as(&self, name: &str, expected: &[u8]) -> Result<bool> {
        let found = self.archiver.archive.bucket.get(name, WHOLE).await?;
        Ok(found.is_some_and(|it| it == expected))
    }

    /// Stores the last catalogue, unless it is already stored.
    ///
    /// After a failure, the next call sends the same bytes under the same name. The name cannot be
    /// reused for different content, because the failed request may still take effect. Nor can it
    /// be skipped, because readers rely on sequence numbers without gaps.
    async fn store(&mut self) -> Result {
        let sealed = match &self.sealed {
            Some(sealed) if !self.is_stored => sealed.clone(),
            _ => return Ok(()),
        };

        if let Some(reason) = self.detect_replaced_store().await? {
            // The witness catalogues may be missing merely because a later leader has deleted them.
            // So check that this server is still the leader before blaming the store.
            self.archiver.confirm(self.version.term).await?;
            return self.abandon(&reason);
        }

        let name = self.version.name_in(&self.name);
        let salt = sealed[..SALT_BYTES].to_vec();
        // `put_outside` stores the object, and fails if the archive turns out to be inside this
        // cluster's own file store.
        let stored = self.archiver.put_outside(&name, sealed).await;
        // In that case, the operator will switch to another object store. A leader that has no
        // witness catalogue yet could not detect that switch, so it abandons the series.
        if self.archiver.is_own_store() && self.witnesses.is_empty() {
            self.is_abandoned = true;
        }
        stored?;
        self.is_stored = true;

        // Keep the first catalogue and this one as the witnesses.
        self.witnesses.truncate(1);
        self.witnesses.push((name, salt));
        Ok(())
    }

    /// Returns the reason to abandon the series if the object store seems to have been replaced,
    /// for example by a disk that was mounted late. The new store may hold restore points that this
    /// leader does not know, and this leader's next catalogue would drop them.
    ///
    /// Returns `None` if the store still has one of the `witnesses`, which are catalogues that this
    /// leader has stored, or if there are no witnesses yet.
    ///
    /// # Errors
    /// Fails while the witnesses are unreadable, so that the leader tries again later. Abandoning
    /// the series costs a full upload, so a read error becomes a reason for that only after a time
    /// limit.
    async fn detect_replaced_store(&mut self) -> Result<Option<String>> {
        let mut mismatch = None;
        let mut store_error = None;
        for (name, salt) in &self.witnesses {
            match self.archiver.archive.bucket.get(name, SALT).await {
                Ok(Some(found)) if found == *salt => {
                    self.unreadable_since = None;
                    return Ok(None);
                }
                Ok(_) => {
                    mismatch = Some("the object store has been emptied or replaced".to_owned());
                }
                Err(Error::Damaged(why)) => store_error = Some(why),
                Err(error) => return Err(error),
            }
        }

        let Some(why) = store_error else { return Ok(mismatch) };
        let since = self.unreadable_since.get_or_insert_with(Instant::now);
        if since.elapsed() < succession::wait_for_catalogues(self.archiver) {
            return Err(unavailable(why));
        }
        Ok(Some(why))
    }

    /// Stores the catalogue, and has a majority confirm that this server is still the leader. Does
    /// nothing if the catalogue has not changed since it was last published.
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

        // Look for a rival. A later version in the listing is either a catalogue or a *claim*, the
        // object with which a new leader announces that it continues the series.
        //
        // The listing must come before the confirmation: if this server is still the leader after
        // the listing, then it has no successor, and only a rival can have written such an object.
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

    /// Stops all work on this series, so that the leader opens the archive again. Always returns an
    /// error, with `why` as its message.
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
        if let Some(lifetime) = self.catalogue.packs.get_mut(&pack) {
            lifetime.end.get_or_insert(next);
        }
        self.is_dirty = true;
        if is_on(Bug::ReusesDyingPack) {
            return;
        }
        self.inventory.remove_pack(pack);
    }

    /// Records that a pack is lost, so that the next point uploads its chunks again. The caller
    /// must first call `Inventory::forget_references`, because the inventory can drop a pack only
    /// if none of the pack's chunks is referenced.
    pub(super) fn note_lost(&mut self, pack: PackId) {
        let name = pack.name_in(&self.name);
        // Finding: archive_warning
        log::warn!(
            "{name} is missing, corrupted or unreadable; uploading again the chunks that the \
             cluster still has"
        );

        // Force a new point even if the state has not changed. The leader skips a point if the
        // checksum or the exported index is unchanged, or if the point would lack the same
        // corrupted files as the last one. So clear all three.
        self.catalogue.checksum = None;
        self.exported = None;
        self.archiver.progress.report(|status| status.corrupted_files.clear());
        self.close(pack);
    }
}
