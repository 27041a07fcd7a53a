//! A catalogue lists all restore points that a series retains, and all of its packs. Each new
//! catalogue replaces the previous one.

use std::collections::BTreeMap;

use jangada_client::ArchivePoint;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::pack_id::PackId;

/// The digits of a series that people see and type.
pub(crate) const SHORT_DIGITS: usize = 8;

/// The state of a series. It is encoded by postcard.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Catalogue {
    /// The name of the state machine, unless it is the file store.
    pub(crate) machine: Option<String>,
    /// For how many milliseconds leaders have kept the series. Ages are measured by this, so that a
    /// wrong date deletes nothing.
    pub(crate) elapsed: u64,
    /// The checksum of the last point's state, unless that point is known to be corrupted.
    pub(crate) checksum: Option<u64>,
    pub(crate) points: Vec<PointRecord>,
    #[serde(serialize_with = "to_runs", deserialize_with = "from_runs")]
    pub(crate) packs: BTreeMap<PackId, Lifetime>,
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PointRecord {
    pub(crate) number: u64,
    /// The date, in milliseconds of Unix time.
    pub(crate) time: u64,
    /// The value of [`Catalogue::elapsed`] at that time.
    pub(crate) elapsed: u64,
    pub(crate) index: u64,
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    /// The list at the top of its tree.
    pub(crate) root: [u8; 32],
}

/// The points that need a pack. They follow each other, because a point uses only packs of the one
/// before it, and new ones.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Lifetime {
    pub(crate) first: u64,
    /// The first point that does without it. Once this is set, no new point may use the pack.
    pub(crate) end: Option<u64>,
    /// Since when no kept point needs it, by [`Catalogue::elapsed`].
    pub(crate) unneeded_since: Option<u64>,
}

impl Catalogue {
    /// Returns the number of the next point. The last one is always kept.
    pub(crate) fn next_number(&self) -> u64 {
        self.points.last().map_or(1, |last| last.number + 1)
    }

    /// Returns the packs that the point with this number needs, or may use.
    pub(crate) fn packs_of(&self, number: u64) -> Vec<PackId> {
        self.packs.iter().filter(|(_, life)| life.includes(number)).map(|(id, _)| *id).collect()
    }

    /// Returns the packs that any of its points needs, or may use.
    pub(crate) fn kept_packs(&self) -> Vec<PackId> {
        let kept = self.packs.iter().filter(|(_, life)| life.serves_any(&self.points));
        kept.map(|(id, _)| *id).collect()
    }
}

impl Lifetime {
    /// The lifetime of a pack that no point needs or may use.
    pub(crate) const OVER: Self = Self { first: 0, end: Some(0), unneeded_since: None };

    pub(crate) fn serves_any(&self, points: &[PointRecord]) -> bool {
        let first = points.get(points.partition_point(|it| it.number < self.first));
        first.is_some_and(|it| self.includes(it.number))
    }

    pub(crate) fn includes(&self, number: u64) -> bool {
        (self.first..self.end.unwrap_or(u64::MAX)).contains(&number)
    }
}

impl PointRecord {
    pub(crate) fn describe(&self, series: &str) -> ArchivePoint {
        let mut point = ArchivePoint::default();
        point.id = format!("{}.{}", &series[..SHORT_DIGITS], self.number);
        point.time_ms = self.time as i64;
        point.index = self.index;
        point.files = self.files;
        point.bytes = self.bytes;
        point
    }
}

/// The first of some packs with consecutive numbers and one lifetime, and their count.
type Run = (PackId, u32, Lifetime);

fn to_runs<S: Serializer>(packs: &BTreeMap<PackId, Lifetime>, to: S) -> Result<S::Ok, S::Error> {
    let mut runs: Vec<Run> = Vec::new();
    for (&id, &life) in packs {
        match runs.last_mut() {
            Some((first, count, same)) if (nth(*first, *count), *same) == (id, life) => *count += 1,
            _ => runs.push((id, 1, life)),
        }
    }
    runs.serialize(to)
}

fn from_runs<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<PackId, Lifetime>, D::Error> {
    let packs = |(first, count, life): Run| (0..count).map(move |place| (nth(first, place), life));
    Ok(Vec::deserialize(from)?.into_iter().flat_map(packs).collect())
}

fn nth(first: PackId, place: u32) -> PackId {
    PackId { number: first.number.wrapping_add(place), ..first }
}
