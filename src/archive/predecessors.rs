//! Finds a cluster's *predecessors*: other clusters that have written to the same archive. If an
//! empty cluster has predecessors, it has probably replaced them, and their data has not been
//! restored yet.

use std::time::Duration;

use jangada_client::ArchivePoint;

use crate::Result;
use crate::format::Archive;
use crate::read::Point;

/// How long a new cluster is suspected of not having been restored.
///
/// The suspicion arises if all its restore points are much smaller than its predecessor's last one.
/// After this much time in use, the sizes prove nothing: the cluster may have been restored and
/// then have shrunk, and its earlier, larger points may have expired.
const SETTLING_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The restore points that other clusters have left in an archive. Clusters with a custom state
/// machine are left out.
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
        let mut own_series = Vec::from_iter(self.all_series().await?.into_keys());
        own_series.retain(|name| self.is_series_of(name, identity));

        // `Point::series` returns the short name of the series, which is a prefix of the full name.
        let is_own = |point: &Point| own_series.iter().any(|name| name.starts_with(point.series()));
        if points.iter().any(is_own) {
            return Ok(Predecessors::default());
        }

        let last_points = points.series.iter().rev().filter_map(|series| series.last());
        Ok(Predecessors {
            last_points: last_points.filter(|it| it.machine().is_none()).cloned().collect(),
            // `faults` names the series whose latest catalogue is corrupted.
            may_be_incomplete: points.faults.iter().any(|(name, _)| !own_series.contains(name)),
        })
    }

    /// Returns the last restore point of the cluster with this `identity`, or of any cluster if
    /// `identity` is `None`.
    pub async fn last_point(&self, identity: Option<&str>) -> Result<Option<Point>> {
        let mut names = Vec::from_iter(self.all_series().await?.into_keys());
        names.retain(|name| identity.is_none_or(|identity| self.is_series_of(name, identity)));

        let points = self.points().await?;
        let is_wanted = |point: &&Point| names.iter().any(|name| name.starts_with(point.series()));
        Ok(points.iter().rfind(is_wanted).cloned())
    }

    /// Returns the last restore point of an earlier cluster if its files do not seem to have been
    /// restored into the cluster with this `identity`. The decision is based on the sizes of all
    /// later restore points.
    pub async fn unrestored_point(&self, identity: &str) -> Result<Option<ArchivePoint>> {
        let mut other_series = Vec::from_iter(self.all_series().await?.into_keys());
        other_series.retain(|name| !self.is_series_of(name, identity));
        if other_series.is_empty() {
            return Ok(None);
        }

        let points = self.points().await?;
        let is_other =
            |point: &Point| other_series.iter().any(|name| name.starts_with(point.series()));
        let own_points = Vec::from_iter(points.iter().filter(|point| !is_other(point)));
        let first_own_time =
            own_points.iter().map(|point| point.summary.time_ms).min().unwrap_or(i64::MAX);

        // Find the last point of the predecessor whose files this cluster should have. The series
        // are sorted by the time of their last points.
        let mut candidate: Option<&Point> = None;
        for series in &points.series {
            let Some(last) = series.last() else { continue };

            // A cluster that ran at the same time as this one is not a predecessor.
            let is_file_store = last.machine().is_none();
            let ended_before_own = last.summary.time_ms < first_own_time;
            let is_predecessor = is_other(last) && is_file_store && ended_before_own;
            if !is_predecessor {
                continue;
            }

            // A later predecessor replaces the candidate only if it received the candidate's files.
            // For example, cluster A is lost, and its replacement B is never restored. The files
            // that a third cluster should have are then still those of A.
            let replaces_candidate = candidate
                .is_none_or(|earlier| series.iter().any(|point| has_taken_over(point, earlier)));
            if replaces_candidate {
                candidate = Some(last);
            }
        }

        let Some(predecessor) = candidate else { return Ok(None) };

        // Nothing is missing if this cluster has received the predecessor's files.
        if own_points.iter().any(|point| has_taken_over(point, predecessor)) {
            return Ok(None);
        }
        Ok(Some(predecessor.summary.clone()))
    }
}

/// Returns whether `files` and `bytes` both exceed half of the restore point's totals. A complete
/// restore may be smaller than its point, because it leaves out locks and expired files.
pub fn is_most_of(point: &ArchivePoint, files: u64, bytes: u64) -> bool {
    let is_most = |part: u64, all: u64| all == 0 || part > all / 2;
    is_most(files, point.files) && is_most(bytes, point.bytes)
}

/// Returns whether `point` shows that its cluster has taken over from the cluster that wrote
/// `earlier`: either `point` holds more than half as much data as `earlier`, or its cluster has
/// been in use for `SETTLING_TIME`.
fn has_taken_over(point: &Point, earlier: &Point) -> bool {
    point.age_of_series() >= SETTLING_TIME
        || is_most_of(&earlier.summary, point.summary.files, point.summary.bytes)
}
