//! Finds the series that a new leader continues.
//!
//! Its name follows from the cluster's identity and a generation. Only a cluster that runs on copies
//! of this one's disks has the same identity. A leader that sees a trace of one leaves the series
//! as it is, and begins the next generation.

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::Archiver;
use crate::Result;
use crate::format::Version;
use crate::format::catalogue::Catalogue;

pub(super) const RIVAL: &str = "a copy of this cluster has written to its series";

/// Returns the name of the series, which exists afterwards, and its latest catalogue.
pub(super) async fn find(archiver: &Archiver, term: u64) -> Result<(String, Catalogue)> {
    let (archive, mut identity) = (&archiver.archive, (archiver.identity)());
    if is_on(Bug::RestoredClusterKeepsSeries) {
        identity.clear();
    }
    let name_of = |generation: u64| archive.series_name(&format!("{identity} {generation}"));
    let (mut all, mut generation) = (archive.all_series().await?, 0);
    while archive.has(&Version::FIRST.name_in(&name_of(generation + 1))).await? {
        generation += 1;
    }
    let (mut name, own) = (name_of(generation), Version { term, sequence: 1 });
    let listed = all.remove(&name).unwrap_or_default();
    let mut catalogue = archive.latest_catalogue(&name, term - 1, &listed).await?;
    let has_later_term = listed.last() >= Some(&own) || archive.has(&own.name_in(&name)).await?;

    // If two generations were written at the same time, either may be the copy's.
    let mut overlaps = false;
    if let Some(before) = generation.checked_sub(1).map(name_of)
        && let Some((listed, first)) = all.get(&before).zip(catalogue.points.first())
        && let Ok(before) = archive.listed_catalogue(&before, listed).await
    {
        overlaps = before.points.last().is_some_and(|last| last.time > first.time);
    }
    // If this server still leads, it has no successor, and has applied all points of its cluster.
    let index = archiver.confirm(term).await?;
    if has_later_term || overlaps || catalogue.points.last().is_some_and(|it| it.index > index.0) {
        log::warn!("the archive gets a new series, because {RIVAL}");
        (name, catalogue) = (name_of(generation + 1), Catalogue::default());
    }
    let marker = Version::FIRST.name_in(&name);
    if !archive.has(&marker).await? {
        let empty = archive.seal_catalogue(&marker, (archiver.random)(), &Catalogue::default());
        archive.bucket.put(&marker, empty).await?;
    }
    Ok((name, catalogue))
}
