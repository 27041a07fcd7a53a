//! Finds the series that a new leader continues.
//!
//! A *series* is the sequence of restore points that one cluster has written. Its *catalogues* are
//! objects that list those points. Each catalogue has a *version*, which is its writer's term and a
//! sequence number. A new leader normally continues from the catalogue with the highest version.
//!
//! The leader recognizes its cluster's series by name. The name contains a fingerprint of the
//! cluster's identity. It also has a random part, so that a new series cannot collide with one that
//! the object store does not list yet.
//!
//! A *clone* is a second cluster that runs on copies of this cluster's disks. It has the same
//! identity, so both clusters regard the same series as theirs. Two measures keep them apart:
//!
//! - If a clone may have written to the series, the leader starts a new series. That is always
//!   safe, and only costs a full upload. The leader does the same if the series is corrupted.
//! - Before the leader continues a series, it stores a *claim*: an object that tells the other
//!   cluster to stop writing to the series.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_client::{ArchivePoint, Error};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::Archiver;
use crate::Result;
use crate::format::Version;
use crate::format::catalogue::{Catalogue, SHORT_DIGITS};
use crate::store::is_store_error;

/// How many archive intervals a leader waits for unreadable catalogues, up to [`LONGEST_WAIT`],
/// before it starts a new series. The wait is long because nothing prunes the old series
/// afterwards, so that series takes up space until the operator deletes it.
const WAITING_INTERVALS: u32 = 30;
const LONGEST_WAIT: Duration = Duration::from_secs(3600);
/// The content of a claim object.
const CLAIM: &str = "claim\n";
/// The reason that is logged when a leader leaves a series because of a clone.
pub(super) const RIVAL: &str =
    "a copy of this cluster may have written to the same series of restore points";

/// Returns how long a leader waits for unreadable catalogues before it starts a new series.
pub(super) fn wait_for_catalogues(archiver: &Archiver) -> Duration {
    LONGEST_WAIT.min(archiver.plan.interval * WAITING_INTERVALS)
}

/// Chooses the series to which the leader of `term` writes. Returns its name, and its latest
/// catalogue unless the series is new.
pub(super) async fn find(
    archiver: &Archiver,
    term: u64,
    time_as_leader: Duration,
) -> Result<(String, Option<Catalogue>)> {
    let archive = &archiver.archive;
    let identity = (archiver.identity)();
    let first_of_term = Version { term, sequence: 1 };

    // List this cluster's series, each with the versions of its catalogues.
    let mut own_series = archive.all_series().await?;
    let mut trusts_any_series = false;
    if is_on(Bug::RestoredClusterKeepsSeries) {
        trusts_any_series = true;
    }
    own_series.retain(|name, _| trusts_any_series || archive.is_series_of(name, &identity));

    // Try to continue this cluster's series that has the latest catalogue of an earlier term.
    let last_versions =
        own_series.iter().filter_map(|(name, listed)| Some((*listed.last()?, name)));
    // The reason to log if no existing series is continued. A corrupted catalogue replaces it.
    let mut reason = RIVAL.to_owned();
    let latest_of_earlier_term = last_versions.filter(|(last, _)| *last < first_of_term).max();
    if let Some((last_listed, name)) = latest_of_earlier_term {
        // The listing may be stale, so probe for later catalogues.
        let mut version = archive.latest(name, term - 1, last_listed).await?;

        // The loop runs at most twice. The first pass checks the catalogue and stores a claim. If a
        // later catalogue has appeared in the meantime, the second pass checks that one. A `break`
        // gives up the series.
        let mut is_claimed = false;
        loop {
            // Wait a while for an unreadable catalogue, but give up the series if it is corrupted.
            let catalogue = match archive.catalogue_at(name, version).await {
                Err(Error::Damaged(fault)) => {
                    if time_as_leader < wait_for_catalogues(archiver)
                        && archive.is_unreadable(&version.name_in(name)).await
                    {
                        return Err(Error::Unavailable(fault));
                    }
                    reason = fault;
                    break;
                }
                catalogue => catalogue?,
            };
            let suspects_clone =
                may_be_from_clone(archiver, first_of_term, name, &catalogue, &own_series).await?;
            if suspects_clone && !trusts_any_series {
                break;
            }

            // The catalogue is final only if it was found after the claim was stored.
            if is_on(Bug::CopyHidesPoint) {
                is_claimed = true;
            }
            if is_claimed {
                return Ok((name.clone(), Some(catalogue)));
            }
            is_claimed = true;

            // Store a claim, and search for the latest catalogue again. If this cluster is a clone,
            // the original cluster keeps publishing restore points until it sees the claim, and
            // this leader's catalogue must not drop them.
            archive.bucket.put(&Version::claim(term).name_in(name), CLAIM.into()).await?;
            let before = version;
            version = archive.latest(name, term - 1, before).await?;
            if version == before {
                return Ok((name.clone(), Some(catalogue)));
            }
        }
    }

    // Otherwise start a new series.
    if !own_series.is_empty() {
        // Confirm leadership first. If this server still leads, a later catalogue cannot come from
        // a successor.
        archiver.confirm(term).await?;
        // No finding: the new series is complete, and the old one stays as it is.
        log::warn!(
            "starting a new series of restore points in the archive, with a full upload, because \
             {reason}"
        );
    }
    let random = (archiver.random)().to_string();
    Ok((archive.series_name(&random[..SHORT_DIGITS], &identity), None))
}

/// Returns whether a clone of this cluster may have written `catalogue`, which is the latest of the
/// series `name`. `first_of_term` is the version that this leader's first catalogue will have, and
/// `own_series` lists all series with the cluster's identity.
async fn may_be_from_clone(
    archiver: &Archiver,
    first_of_term: Version,
    name: &str,
    catalogue: &Catalogue,
    own_series: &BTreeMap<String, BTreeSet<Version>>,
) -> Result<bool> {
    let archive = &archiver.archive;

    // Only this leader may write catalogues in its term. If one exists already, a clone's leader
    // has reached the same term.
    let mut suspects_clone = archive.has(&first_of_term.name_in(name)).await?;

    // One cluster writes only one series at a time. If another series has a point that is later
    // than this series' first point, the two overlap, and either may be the clone's.
    let began = catalogue.points.first().map_or(u64::MAX, |it| it.time);
    for (other_name, listed) in own_series.iter().filter(|(other_name, _)| *other_name != name) {
        let other_catalogue = match archive.listed_catalogue(other_name, listed).await {
            Err(Error::Damaged(_)) => continue,
            found => found?,
        };
        suspects_clone |= other_catalogue.points.last().is_some_and(|point| point.time > began);
    }

    // `confirm` has a majority confirm this leader, and returns a log index that includes all
    // acknowledged changes. A point with a higher index must come from a clone.
    let own_index = archiver.confirm(first_of_term.term).await?;
    let is_ahead_of_log = catalogue.points.last().is_some_and(|point| point.index > own_index.0);
    Ok(suspects_clone || is_ahead_of_log)
}

/// Returns this cluster's last restore point, for the status that a follower keeps. This trusts a
/// listing, which may be stale, so the result is fit for nothing else.
///
/// `known` is the version of the catalogue that the previous call has read, and is updated. Returns
/// `None` if that catalogue is still the latest, or if there is no intact point.
pub(super) async fn last_point(
    archiver: &Archiver,
    known: &mut Option<Version>,
) -> Result<Option<ArchivePoint>> {
    let archive = &archiver.archive;
    let identity = (archiver.identity)();
    let all_series = archive.all_series().await?;
    let own_series = all_series.iter().filter(|(name, _)| archive.is_series_of(name, &identity));
    let latest = own_series.filter_map(|(name, listed)| Some((*listed.last()?, name))).max();
    let Some((version, name)) = latest else { return Ok(None) };
    if *known == Some(version) {
        return Ok(None);
    }

    let catalogue = match archive.catalogue_at(name, version).await {
        // The store is reachable, but the catalogue is corrupted. A follower does not report that,
        // because the leader and `archive verify` do.
        Err(Error::Damaged(fault)) if !is_store_error(&fault) => return Ok(None),
        catalogue => catalogue?,
    };
    *known = Some(version);
    Ok(catalogue.points.last().map(|it| it.describe(name)))
}
