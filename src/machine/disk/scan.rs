//! A [`Scan`] hashes all records of a state machine on disk, in steps, so that two databases can be
//! compared. Nodes of different releases compare the result, so the hash function must not change.

use jangada_files::internal::checksum::mix;

use crate::fields::as_of;
use crate::hash::StateHash;
use crate::machine::disk::{DiskMachine, DiskResult};

/// How much work one step does, in the units of `StateHash::cost`: about 16,000 values, or 512 KiB
/// of strings.
const STEP_COST: u64 = 1 << 14;

/// Hashes the records as of a commit. Their order does not affect the result.
pub(super) struct Scan {
    /// Yields the hash of each remaining record.
    hashes: Box<dyn Iterator<Item = DiskResult<StateHash>>>,
    /// The sum of the hashes so far. Addition makes the order of the records irrelevant.
    sum: u64,
}

impl Scan {
    /// Begins to hash the records that `state` has committed, with the fields that `version`
    /// stores.
    pub(super) fn begin<D: DiskMachine>(state: &D, version: u32) -> DiskResult<Self> {
        // A state machine may provide special records for the comparison, which are hashed exactly.
        if let Some(records) = state.compared_records()? {
            let hashes = records.map(|record| record.map(|it| StateHash::of(&it)));
            return Ok(Self { hashes: Box::new(hashes), sum: 0 });
        }

        // Otherwise hash the exported records, after normalizing them.
        let hash = move |record: DiskResult<D::Record>| {
            record.map(|record| as_of(version, || StateHash::of_record(&D::normalize(record))))
        };
        Ok(Self { hashes: Box::new(state.export()?.map(hash)), sum: 0 })
    }

    /// Hashes the next records, up to `STEP_COST`. Returns the total hash once all records are
    /// hashed, and `None` before that.
    pub(super) fn step(&mut self) -> DiskResult<Option<u64>> {
        let mut cost = 0;
        while cost < STEP_COST {
            let Some(hash) = self.hashes.next().transpose()? else { return Ok(Some(self.sum)) };
            self.sum = self.sum.wrapping_add(mix(hash.value(), 1));
            cost += 1 + hash.cost();
        }
        Ok(None)
    }

    /// Hashes all remaining records, and returns the total hash.
    pub(super) fn finish(mut self) -> DiskResult<u64> {
        loop {
            if let Some(hash) = self.step()? {
                return Ok(hash);
            }
        }
    }
}
