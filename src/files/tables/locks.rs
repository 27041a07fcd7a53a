//! The table of locks. A lock is a file with a TTL and a fencing token. These two are kept here,
//! apart from the catalogue of files, so that renewing a lock does not change its file. A change
//! would copy the file, and make the next snapshot rewrite the chunk that has the file's record.
//!
//! A fencing token contains the log index of the entry that acquired the lock. That *token index*
//! is the key of this table.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::undo_log::UndoLog;
use crate::content::checksum;
use crate::protocol::locks::LockInfo;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) info: LockInfo,
    /// Whether the lock's file was renamed. Another client may hold the old name by now, so the
    /// token is no longer valid, and the file only waits to expire.
    pub(crate) is_revoked: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Locks {
    /// The locks, by the log index in their tokens.
    locks: BTreeMap<u64, Lock>,
    /// The token index of each lock, by the uuid of its file.
    files: BTreeMap<Uuid, u64>,
    /// The sum of the checksums of all locks.
    checksum: u64,
    /// The leader's last [report](crate::protocol::operation::report_ages) on the ages of the
    /// locks, and the checksum of that report. The method `ages` describes the report.
    ages: (Vec<(u64, u64)>, u64),
    /// The token indexes of the locks that the current entry has changed, or was about to change.
    touched: Vec<u64>,
    /// The earlier state of each lock that the current batch of commands has changed.
    pub(crate) undo_log: UndoLog<u64, Lock>,
}

impl Lock {
    fn checksum(&self) -> u64 {
        let LockInfo { uuid, token, ttl, renewed } = self.info;
        let (uuid_high, uuid_low) = uuid.as_u64_pair();
        let (cluster_high, cluster_low) = token.cluster().as_u64_pair();
        let ttl = ttl.as_nanos() as u64;
        let is_revoked = u64::from(self.is_revoked);
        checksum::of_words(&[
            uuid_high,
            uuid_low,
            cluster_high,
            cluster_low,
            token.index(),
            ttl,
            renewed,
            is_revoked,
        ])
    }
}

impl Locks {
    pub(crate) fn len(&self) -> usize {
        self.locks.len()
    }

    pub(crate) fn checksum(&self) -> u64 {
        let (_, ages_checksum) = self.ages;
        self.checksum.wrapping_add(ages_checksum)
    }

    /// Returns all locks, in the order in which they were acquired.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lock> {
        self.locks.values()
    }

    /// Returns the locks that were acquired after the log index `index`, oldest first.
    pub(crate) fn after(&self, index: u64) -> impl Iterator<Item = &Lock> {
        self.locks.range(index.saturating_add(1)..).map(|(_, lock)| lock)
    }

    /// Returns the lock that was acquired at this log index.
    pub(crate) fn get(&self, index: u64) -> Option<&Lock> {
        self.locks.get(&index)
    }

    pub(crate) fn of_file(&self, uuid: Uuid) -> Option<&Lock> {
        self.get(*self.files.get(&uuid)?)
    }

    /// Returns the last report with which a leader told its successors how much of the locks' TTLs
    /// has elapsed. Each pair is a log index, and how many milliseconds before the report that
    /// entry was applied.
    pub(crate) fn ages(&self) -> &[(u64, u64)] {
        &self.ages.0
    }

    pub(crate) fn set_ages(&mut self, ages: Vec<(u64, u64)>) {
        let sum =
            ages.iter().fold(0, |sum, &(index, age)| checksum::with_words(sum, &[index, age]));
        self.ages = (ages, sum);
    }

    /// Returns the token indexes of the locks that the current log entry may have changed.
    pub(crate) fn touched(&self) -> &[u64] {
        &self.touched
    }

    /// Clears the list of changed locks. The store calls this before it applies each log entry.
    pub(crate) fn clear_touched(&mut self) {
        self.touched.clear();
    }

    /// Adds a lock, or replaces the one with the same token and file.
    pub(crate) fn put(&mut self, lock: Lock) {
        let index = lock.info.token.index();
        let before = self.locks.insert(index, lock);
        if before.is_none() {
            self.files.insert(lock.info.uuid, index);
        }
        self.checksum = self.checksum.wrapping_add(lock.checksum());
        self.record(index, before);
    }

    /// Removes the lock of a file, if it has one, and returns it.
    pub(crate) fn remove(&mut self, uuid: Uuid) -> Option<LockInfo> {
        let index = self.files.remove(&uuid)?;
        let before = self.locks.remove(&index);
        self.record(index, before);
        before.map(|lock| lock.info)
    }

    /// Invalidates the token of a file's lock, if the file is a lock.
    pub(crate) fn revoke(&mut self, uuid: Uuid) {
        if let Some(&lock) = self.of_file(uuid) {
            self.put(Lock { is_revoked: true, ..lock });
        }
    }

    /// Restores every lock in the undo log to its earlier state.
    pub(crate) fn rollback(&mut self) {
        // Remove every changed lock, and then put back those that existed before the batch.
        let changed = self.undo_log.end();
        for &index in changed.keys() {
            if let Some(lock) = self.get(index) {
                self.remove(lock.info.uuid);
            }
        }
        for lock in changed.into_values().flatten() {
            self.put(lock);
        }
        self.clear_touched();
    }

    /// Does the bookkeeping for a change of the lock with the token index `index`. Subtracts the
    /// lock's earlier state, `before`, from the checksum, and saves that state in the undo log.
    /// Adds the index to `touched`.
    fn record(&mut self, index: u64, before: Option<Lock>) {
        self.checksum = self.checksum.wrapping_sub(before.as_ref().map_or(0, Lock::checksum));
        self.undo_log.record(index, || before);
        self.touched.push(index);
    }
}
