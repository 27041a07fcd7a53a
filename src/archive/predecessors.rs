//! Tells an empty cluster whether other clusters have written to its archive. If they have, the
//! cluster has probably taken their place, and their data is missing.

use crate::Result;
use crate::format::Archive;
use crate::read::Point;

/// What other clusters of file servers have left in an archive.
#[derive(Default)]
pub struct Predecessors {
    /// The last restore point of each cluster, beginning with the newest.
    pub last_points: Vec<Point>,
    /// Whether a corrupted catalogue may hide further restore points.
    pub may_be_incomplete: bool,
}

impl Archive {
    /// Returns whether any cluster has begun a series. It reads no catalogue.
    pub async fn has_series(&self) -> Result<bool> {
        Ok(!self.all_series().await?.is_empty())
    }

    /// Returns the predecessors of the cluster with this `identity`. A cluster that has written
    /// restore points itself has none.
    pub async fn predecessors(&self, identity: &str) -> Result<Predecessors> {
        let points = self.points().await?;
        let mut own = Vec::from_iter(self.all_series().await?.into_keys());
        own.retain(|name| self.is_series_of(name, identity));

        let is_own = |point: &Point| own.iter().any(|name| name.starts_with(point.series()));
        if points.iter().any(is_own) {
            return Ok(Predecessors::default());
        }

        let last_points = points.series.iter().rev().filter_map(|series| series.last());
        Ok(Predecessors {
            last_points: last_points.filter(|it| it.machine().is_none()).cloned().collect(),
            may_be_incomplete: points.faults.iter().any(|(name, _)| !own.contains(name)),
        })
    }
}
