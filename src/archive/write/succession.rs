//! Finds the series that a new leader continues.
//!
//! To begin a new series is always safe, and only costs the time to send everything again. So a
//! leader does that whenever it has a doubt. The name is random, so that it cannot meet a series
//! that the store shows only later, and it has a mark of the cluster's identity. Only a cluster
//! that runs on copies of this one's disks has the same identity.

use jangada_client::Error;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::Archiver;
use crate::Result;
use crate::format::Version;
use crate::format::catalogue::{Catalogue, SHORT_DIGITS};

pub(super) const RIVAL: &str = "a copy of this cluster may have written to its series";

/// Returns the name of the series, and its latest catalogue unless it is new.
pub(super) async fn find(
    archiver: &Archiver,
    term: u64,
) -> Result<(String, Option<(Version, Catalogue)>)> {
    let (archive, identity) = (&archiver.archive, (archiver.identity)());
    let (mut own, first) = (archive.all_series().await?, Version { term, sequence: 1 });
    let mut trusts_any = false;
    if is_on(Bug::RestoredClusterKeepsSeries) {
        trusts_any = true;
    }
    own.retain(|name, _| {
        trusts_any || *name == archive.series_name(&name[..SHORT_DIGITS], &identity)
    });
    let lasts = own.iter().filter_map(|(name, listed)| Some((*listed.last()?, name)));
    if let Some((known, name)) = lasts.filter(|(last, _)| *last < first).max() {
        let version = archive.latest(name, term - 1, known).await?;
        let catalogue = archive.catalogue_at(name, version).await?;
        let mut is_doubtful = archive.has(&first.name_in(name)).await?;
        // If two series were written at the same time, either may be the copy's.
        let began = catalogue.points.first().map_or(u64::MAX, |it| it.time);
        for (other, listed) in own.iter().filter(|(other, _)| *other != name) {
            match archive.listed_catalogue(other, listed).await {
                Err(Error::Damaged(_)) => {}
                other => is_doubtful |= other?.points.last().is_some_and(|it| it.time > began),
            }
        }
        let index = archiver.confirm(term).await?;
        is_doubtful |= catalogue.points.last().is_some_and(|it| it.index > index.0);
        if !is_doubtful || trusts_any {
            return Ok((name.clone(), Some((version, catalogue))));
        }
    }
    if !own.is_empty() {
        // If this server still leads, a later catalogue is not its successor's.
        archiver.confirm(term).await?;
        log::warn!("the archive gets a new series, because {RIVAL}");
    }
    let random = (archiver.random)().to_string();
    Ok((archive.series_name(&random[..SHORT_DIGITS], &identity), None))
}
