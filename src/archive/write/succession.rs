//! Finds the series that a new leader continues.
//!
//! Starting a new series is always safe, and only costs a full upload, so a leader does that
//! whenever it is in doubt. The name of a series is random, so that it cannot collide with a series
//! that the object store does not list yet. The name also contains a fingerprint of the cluster's
//! identity. Only a cluster that runs on copies of this cluster's disks has the same identity.
//!
//! Before a leader continues a series, it stores a *claim*: an object that tells such a clone to
//! stop writing to the series.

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

/// How many archive intervals a leader waits for unreadable catalogues, up to [`LONGEST_WAIT`]. The
/// wait is long because retention no longer applies to an abandoned series.
const WAITING_INTERVALS: u32 = 30;
const LONGEST_WAIT: Duration = Duration::from_secs(3600);
const CLAIM: &str = "claim\n";
pub(super) const RIVAL: &str =
    "a copy of this cluster may have written to the same series of restore points";

/// Returns how long a leader waits for unreadable catalogues before it starts a new series.
pub(super) fn wait_for_catalogues(archiver: &Archiver) -> Duration {
    LONGEST_WAIT.min(archiver.plan.interval * WAITING_INTERVALS)
}

/// Returns the name of the series, and its latest catalogue unless the series is new. `has_led` is
/// how long this server has been the leader.
pub(super) async fn find(
    archiver: &Archiver,
    term: u64,
    has_led: Duration,
) -> Result<(String, Option<Catalogue>)> {
    let archive = &archiver.archive;
    let identity = (archiver.identity)();
    let mut own = archive.all_series().await?;
    let first = Version { term, sequence: 1 };
    let mut trusts_any = false;
    if is_on(Bug::RestoredClusterKeepsSeries) {
        trusts_any = true;
    }
    own.retain(|name, _| trusts_any || archive.is_series_of(name, &identity));

    // Try to continue this cluster's series that has the latest catalogue of an earlier term.
    let lasts = own.iter().filter_map(|(name, listed)| Some((*listed.last()?, name)));
    let mut reason = RIVAL.to_owned();
    let latest_of_earlier_term = lasts.filter(|(last, _)| *last < first).max();
    if let Some((known, name)) = latest_of_earlier_term {
        let mut version = archive.latest(name, term - 1, known).await?;
        let mut is_claimed = false;
        loop {
            // Wait a while for an unreadable catalogue, but give up the series if it is corrupted.
            let catalogue = match archive.catalogue_at(name, version).await {
                Err(Error::Damaged(fault)) => {
                    if has_led < wait_for_catalogues(archiver)
                        && archive.is_unreadable(&version.name_in(name)).await
                    {
                        return Err(Error::Unavailable(fault));
                    }
                    reason = fault;
                    break;
                }
                catalogue => catalogue?,
            };
            if is_doubtful(archiver, first, name, &catalogue, &own).await? && !trusts_any {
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

            // Store a claim and search again. If this cluster is a clone, the original confirms
            // points until it sees the claim.
            archive.bucket.put(&Version::claim(term).name_in(name), CLAIM.into()).await?;
            let before = version;
            version = archive.latest(name, term - 1, before).await?;
            if version == before {
                return Ok((name.clone(), Some(catalogue)));
            }
        }
    }

    // Otherwise start a new series.
    if !own.is_empty() {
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

/// Whether a clone of this cluster may have written `catalogue`. `first` is the version of this
/// leader's first catalogue, and `own` lists all series with the cluster's identity.
async fn is_doubtful(
    archiver: &Archiver,
    first: Version,
    name: &str,
    catalogue: &Catalogue,
    own: &BTreeMap<String, BTreeSet<Version>>,
) -> Result<bool> {
    let archive = &archiver.archive;

    // Only this leader may write catalogues in its term.
    let mut is_doubtful = archive.has(&first.name_in(name)).await?;

    // If two series were written at the same time, either may be the clone's.
    let began = catalogue.points.first().map_or(u64::MAX, |it| it.time);
    for (other, listed) in own.iter().filter(|(other, _)| *other != name) {
        match archive.listed_catalogue(other, listed).await {
            Err(Error::Damaged(_)) => {}
            other => is_doubtful |= other?.points.last().is_some_and(|it| it.time > began),
        }
    }

    // A point from beyond this cluster's log must come from a clone.
    let index = archiver.confirm(first.term).await?;
    Ok(is_doubtful || catalogue.points.last().is_some_and(|it| it.index > index.0))
}

/// Returns this cluster's last point according to a listing, for status reports only. Returns
/// `None` if the latest catalogue is still the `known` one, and otherwise updates `known`.
pub(super) async fn last_point(
    archiver: &Archiver,
    known: &mut Option<Version>,
) -> Result<Option<ArchivePoint>> {
    let archive = &archiver.archive;
    let identity = (archiver.identity)();
    let all = archive.all_series().await?;
    let own = all.iter().filter(|(name, _)| archive.is_series_of(name, &identity));
    let latest = own.filter_map(|(name, listed)| Some((*listed.last()?, name))).max();
    let Some((version, name)) = latest else { return Ok(None) };
    if *known == Some(version) {
        return Ok(None);
    }
    let catalogue = match archive.catalogue_at(name, version).await {
        // The store works, and corruption is for the leader and `archive verify` to report.
        Err(Error::Damaged(fault)) if !is_store_error(&fault) => return Ok(None),
        catalogue => catalogue?,
    };
    *known = Some(version);
    Ok(catalogue.points.last().map(|it| it.describe(name)))
}
