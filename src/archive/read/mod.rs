//! Finds the restore points of an archive. Reading needs only the bucket and the key, and writes
//! nothing.
//!
//! `Archive::points` reads the latest catalogue of each series, and returns a `Point` for each
//! restore point in it. The submodules fetch a point's chunks, and restore or verify its files.

mod chunks;
mod fetch;
mod files;
mod garbage;
pub(crate) mod hashes;
mod machine;
mod prefetch;
mod restore;
mod sample;
mod spool;
pub(crate) mod verify;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use chunks::Chunks;
pub use fetch::batches;
pub use files::Files;
pub(crate) use garbage::Garbage;
use jangada_client::{ArchivePoint, Error};
use jangada_raft::ChunkId;
pub use restore::intact_extents;
pub(crate) use sample::Selection;

use crate::Result;
use crate::format::catalogue::{Catalogue, PointRecord};
use crate::format::pack_id::PackId;
use crate::format::{Archive, Version};

/// A restore point: one snapshot in an archive.
#[derive(Clone)]
pub struct Point {
    /// The point's ID, time and size.
    pub summary: ArchivePoint,
    record: PointRecord,
    /// The archive, the full name of the point's series, and the catalogue of that series.
    series: Arc<(Archive, String, Catalogue)>,
}

/// All restore points of an archive.
pub struct Points {
    /// The points of each series, from the oldest to the latest. No series is empty. The series are
    /// sorted by the time of their last points.
    pub series: Vec<Vec<Point>>,
    /// The name and the error message of each series whose latest catalogue is corrupted. The
    /// newest points of such a series may be missing from `series`.
    pub faults: Vec<(String, String)>,
}

impl Archive {
    /// Reads the latest catalogue of each series.
    pub async fn points(&self) -> Result<Points> {
        let mut all = Vec::new();
        let mut faults = Vec::new();
        for (name, listed) in self.all_series().await? {
            let (catalogue, fault) = self.readable_catalogue(&name, &listed).await?;
            if let Some(fault) = fault {
                faults.push((name.clone(), fault));
            }

            let series = Arc::new((self.clone(), name, catalogue));
            let (_, name, catalogue) = &*series;
            let point = |&record: &PointRecord| Point {
                summary: record.describe(name),
                record,
                series: series.clone(),
            };
            all.push(Vec::from_iter(catalogue.points.iter().map(point)));
        }

        all.retain(|points| !points.is_empty());
        all.sort_by_key(|points| points.last().map(|it| it.record.time));
        Ok(Points { series: all, faults })
    }

    /// Reads the newest intact catalogue of a series, or returns an empty catalogue if none is
    /// intact. `listed` holds the versions that a listing of the series has returned.
    ///
    /// If the latest catalogue is corrupted, also returns its error message, because the result may
    /// then lack the newest points.
    pub(crate) async fn readable_catalogue(
        &self,
        series: &str,
        listed: &BTreeSet<Version>,
    ) -> Result<(Catalogue, Option<String>)> {
        let fault = match self.listed_catalogue(series, listed).await {
            Err(Error::Damaged(fault)) => Some(fault),
            found => return Ok((found?, None)),
        };

        // The latest catalogue is corrupted, so try the listed ones, from the newest to the oldest.
        for version in listed.iter().rev() {
            match self.catalogue(&version.name_in(series)).await {
                Ok(None) | Err(Error::Damaged(_)) => {}
                Ok(Some(catalogue)) => return Ok((catalogue, fault)),
                Err(error) => return Err(error),
            }
        }
        Ok((Catalogue::default(), fault))
    }
}

impl Points {
    /// Returns all points, one series after the other.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Point> {
        self.series.iter().flatten()
    }

    /// Returns the point with this name.
    pub fn named(&self, id: &str) -> Option<&Point> {
        self.iter().find(|it| it.summary.id.eq_ignore_ascii_case(id))
    }
}

impl Point {
    /// Returns the short name of the point's series, which is the part of its ID before the dot.
    pub fn series(&self) -> &str {
        self.summary.id.split('.').next().unwrap_or_default()
    }

    /// Returns the name of the point's custom state machine, or `None` for the file store.
    pub fn machine(&self) -> Option<&str> {
        let (_, _, catalogue) = &*self.series;
        catalogue.machine.as_deref()
    }

    /// Returns whether this is the last point of its series, and its writer knew that some data was
    /// missing from it. The catalogue does not record that for earlier points.
    pub fn is_known_incomplete(&self) -> bool {
        let (_, _, catalogue) = &*self.series;
        // The writer omits the catalogue's checksum if it knows that the last point lacks data.
        catalogue.checksum.is_none() && catalogue.points.last() == Some(&self.record)
    }

    /// Returns how long leaders had maintained the series when this point was taken.
    pub(crate) fn age_of_series(&self) -> Duration {
        Duration::from_millis(self.record.elapsed)
    }

    /// Returns the object names of the packs that the point needs.
    pub fn packs(&self) -> Vec<String> {
        let (_, series, _) = &*self.series;
        self.pack_ids().into_iter().map(|it| it.name_in(series)).collect()
    }

    fn pack_ids(&self) -> Vec<PackId> {
        let (_, _, catalogue) = &*self.series;
        catalogue.packs_of(self.record.number)
    }

    /// Reads the indexes of the point's packs. Also returns the leaves of its snapshot: the chunks
    /// in order, without the lists.
    async fn chunks(&self) -> Result<(Chunks, Vec<ChunkId>)> {
        let (archive, series, _) = &*self.series;
        let chunks = Chunks::open(archive, series, &self.pack_ids()).await?.with_later_packs();
        let leaves = chunks.leaves(ChunkId(self.record.root)).await?;
        Ok((chunks, leaves))
    }
}
