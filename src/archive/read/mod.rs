//! Finds the points of an archive. Reading needs only the bucket and the key, and writes nothing.

mod chunks;
mod files;
mod restore;
mod verify;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use chunks::Chunks;
pub use files::{Files, batches};
use jangada_client::{ArchivePoint, Error};
pub use verify::Verdict;

use crate::Result;
use crate::format::catalogue::{Catalogue, PointRecord};
use crate::format::{Archive, Version};

/// A state that an archive has.
#[derive(Clone)]
pub struct Point {
    /// Its name, time and size.
    pub summary: ArchivePoint,
    record: PointRecord,
    series: Arc<(Archive, String, Catalogue)>,
}

/// The points of an archive.
pub struct Points {
    /// The points of each series, from the oldest to the latest. No series is empty.
    pub series: Vec<Vec<Point>>,
    /// The series whose latest points may be missing here, each with the reason.
    pub faults: Vec<(String, String)>,
}

impl Archive {
    /// Reads the latest catalogue of each series.
    pub async fn points(&self) -> Result<Points> {
        let (mut all, mut faults) = (Vec::new(), Vec::new());
        for (name, listed) in self.all_series().await? {
            let catalogue = match self.listed_catalogue(&name, &listed).await {
                Err(Error::Damaged(fault)) => {
                    faults.push((name.clone(), fault));
                    self.last_sound_catalogue(&name, &listed).await
                }
                found => found?,
            };
            let series = Arc::new((self.clone(), name, catalogue));
            let point = |&record: &PointRecord| Point {
                summary: record.describe(&series.1),
                record,
                series: series.clone(),
            };
            all.push(Vec::from_iter(series.2.points.iter().map(point)));
        }
        all.retain(|points| !points.is_empty());
        all.sort_by_key(|points| points.last().map(|it| it.record.time));
        Ok(Points { series: all, faults })
    }

    async fn last_sound_catalogue(&self, series: &str, listed: &BTreeSet<Version>) -> Catalogue {
        for version in listed.iter().rev() {
            if let Ok(Some(sound)) = self.catalogue(&version.name_in(series)).await {
                return sound;
            }
        }
        Catalogue::default()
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
    /// Returns the short name of its series.
    pub fn series(&self) -> &str {
        self.summary.id.split('.').next().unwrap_or_default()
    }

    /// Returns the name of its state machine, unless that is the file store.
    pub fn machine(&self) -> Option<&str> {
        self.series.2.machine.as_deref()
    }

    /// Returns the names of the objects that it needs.
    pub fn packs(&self) -> Vec<String> {
        let (_, series, catalogue) = &*self.series;
        catalogue.packs_of(self.record.number).into_iter().map(|it| it.name_in(series)).collect()
    }
}
