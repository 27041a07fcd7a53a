//! A catalogue describes a *series*, the sequence of restore points that one cluster has written.
//! It lists all points that the series retains, and all *packs*, the objects that hold the chunks
//! of those points. Each new catalogue replaces the previous one.
//!
//! Restore points are numbered from 1. The catalogue does not list the packs of each point.
//! Instead, it gives each pack a *lifetime*: the range of the numbers of the points that need the
//! pack.

use std::collections::BTreeMap;

use jangada_client::ArchivePoint;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::pack_id::PackId;

/// How many leading digits of a series' name appear in the ID of a restore point.
pub(crate) const SHORT_DIGITS: usize = 8;
/// The most packs of a series. A few bytes of a catalogue can list any number of packs, and a reader
/// needs memory for each.
pub(crate) const MAX_PACKS: u64 = 1 << 22;

/// The state of a series. It is encoded by postcard.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Catalogue {
    /// The name of the custom state machine, or `None` for the file store.
    pub(crate) machine: Option<String>,
    /// The total time for which leaders have maintained the series, in milliseconds. Ages are
    /// measured on this clock, so that a wrong wall clock cannot cause a deletion.
    pub(crate) elapsed: u64,
    /// The checksum of the last point's state, by which the leader tells whether the state has
    /// changed since. `None` if there is no point yet, or if the last point is known to lack data.
    pub(crate) checksum: Option<u64>,
    /// The retained restore points, oldest first.
    pub(crate) points: Vec<PointRecord>,
    /// The packs of the series, each with the range of restore points that need it.
    #[serde(serialize_with = "to_runs", deserialize_with = "from_runs")]
    pub(crate) packs: BTreeMap<PackId, Lifetime>,
}

/// The catalogue's entry for one restore point.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PointRecord {
    pub(crate) number: u64,
    /// When the point was taken, in milliseconds of Unix time.
    pub(crate) time: u64,
    /// The value of [`Catalogue::elapsed`] when the point was taken.
    pub(crate) elapsed: u64,
    /// The log index of the snapshot.
    pub(crate) index: u64,
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    /// The ID of the list at the root of the snapshot's tree of chunks.
    pub(crate) root: [u8; 32],
}

/// The range of restore points that need a pack. The range has no gaps, because a point uses only
/// new packs and the packs of the previous point.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Lifetime {
    /// The number of the first point that needs the pack.
    pub(crate) first: u64,
    /// The number of the first point that no longer needs the pack. Once this is set, no new point
    /// may use the pack.
    pub(crate) end: Option<u64>,
    /// The value of [`Catalogue::elapsed`] since which no retained point has needed the pack.
    pub(crate) unneeded_since: Option<u64>,
}

impl Catalogue {
    /// Returns the number of the next point. Numbers never repeat, because the last point is always
    /// retained.
    pub(crate) fn next_number(&self) -> u64 {
        self.points.last().map_or(1, |last| last.number.saturating_add(1))
    }

    /// Returns the packs that the point with this number needs. For the next point, which does not
    /// exist yet, returns the packs that it may use.
    pub(crate) fn packs_of(&self, number: u64) -> Vec<PackId> {
        let needed = self.packs.iter().filter(|(_, lifetime)| lifetime.includes(number));
        needed.map(|(id, _)| *id).collect()
    }

    /// Returns the *kept packs*: the packs that a retained point needs, or may use.
    pub(crate) fn kept_packs(&self) -> Vec<PackId> {
        let kept = self.packs.iter().filter(|(_, lifetime)| lifetime.serves_any(&self.points));
        kept.map(|(id, _)| *id).collect()
    }
}

impl Lifetime {
    /// The lifetime of a pack that no point needs or may use.
    pub(crate) const OVER: Self = Self { first: 0, end: Some(0), unneeded_since: None };

    /// Returns whether any of `points`, which are sorted by number, falls within this lifetime.
    pub(crate) fn serves_any(&self, points: &[PointRecord]) -> bool {
        // It is enough to test the oldest point that was not taken before the lifetime began.
        let position = points.partition_point(|point| point.number < self.first);
        points.get(position).is_some_and(|point| self.includes(point.number))
    }

    /// Returns whether the point with this number falls within this lifetime.
    pub(crate) fn includes(&self, number: u64) -> bool {
        (self.first..self.end.unwrap_or(u64::MAX)).contains(&number)
    }
}

impl PointRecord {
    /// Returns the summary of the point that users see. `series` is the full name of its series.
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

/// A run-length encoding of packs that have consecutive numbers and the same lifetime: the first
/// pack, the number of packs, and the lifetime.
pub(crate) type Run = (PackId, u32, Lifetime);

/// Serializes the packs of a catalogue as a list of runs.
fn to_runs<S: Serializer>(
    packs: &BTreeMap<PackId, Lifetime>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut runs: Vec<Run> = Vec::new();
    for (&id, &lifetime) in packs {
        match runs.last_mut() {
            // The pack continues the last run.
            Some((first, count, run_lifetime))
                if nth(*first, *count) == id && *run_lifetime == lifetime =>
            {
                *count += 1;
            }
            _ => runs.push((id, 1, lifetime)),
        }
    }
    runs.serialize(serializer)
}

/// Deserializes a list of runs, and expands each run into its packs.
fn from_runs<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<PackId, Lifetime>, D::Error> {
    let runs: Vec<Run> = Vec::deserialize(deserializer)?;
    if count_packs(&runs) > MAX_PACKS {
        return Err(D::Error::custom("the catalogue lists too many packs"));
    }

    let packs_of_run = |(first, count, lifetime): Run| {
        (0..count).map(move |position| (nth(first, position), lifetime))
    };
    Ok(runs.into_iter().flat_map(packs_of_run).collect())
}

pub(crate) fn count_packs(runs: &[Run]) -> u64 {
    runs.iter().map(|(_, count, _)| u64::from(*count)).sum()
}

/// Returns the ID of the pack at `position`, counted from 0, in the run that begins with `first`.
fn nth(first: PackId, position: u32) -> PackId {
    PackId { number: first.number.wrapping_add(position), ..first }
}
