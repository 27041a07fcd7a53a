//! Files with a time to live, called locks whatever they are used for.
//!
//! No clock is read here. A lock ends when an entry says so, and it is up to the leader to propose
//! that entry in time. It names the last renewal that the leader knew of, so it does nothing if
//! another one got into the log before it.

mod table;
#[cfg(test)]
mod tests;

use std::time::Duration;

use jangada_museum::{Bug, is_on};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(super) use table::{Lock, Locks};

use super::execute::{Entry, Files};
use super::limits::{MAX_LOCKS, MAX_TTL, MIN_TTL};
use super::lock_token::LockToken;
use super::refusal::Refusal;
use super::reply::{Answer, Reply};
use super::store::FileStore;

/// What makes a file a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockInfo {
    /// The file.
    pub uuid: Uuid,
    /// What its holder renews and releases it with, and makes commands depend on.
    pub token: LockToken,
    /// How long it lives after each renewal.
    pub ttl: Duration,
    /// The log index of its last renewal, or of its creation.
    pub renewed: u64,
}

impl Files {
    pub(super) fn acquire(
        &mut self,
        entry: Entry<'_>,
        uuid: Uuid,
        name: &str,
        ttl: Duration,
        replace: bool,
    ) -> Reply {
        if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
            return Err(Refusal::BadTtl { ttl });
        }
        // Both would have the same token.
        if self.locks.touched().contains(&entry.index) {
            return Err(Refusal::SecondLockInBatch);
        }
        let holder = self.catalogue.named(name).map(|(uuid, _)| uuid);
        let adds_one = holder.is_none_or(|holder| replace && self.locks.of_file(holder).is_none());
        if adds_one && self.locks.len() >= MAX_LOCKS {
            return Err(Refusal::TooManyLocks { limit: MAX_LOCKS as u64 });
        }
        let size = entry.data.len() as u64;
        let (file, replaced) = self.create(entry, uuid, name, size, None, replace)?;
        let token = LockToken::new(entry.cluster, entry.index);
        let lock = LockInfo { uuid, token, ttl, renewed: entry.index };
        self.locks.put(Lock { info: lock, is_revoked: false });
        Ok(Answer::Acquired { file, lock, replaced })
    }

    /// Returns the lock that a token stands for, if it is still held. `cluster` has logged the
    /// entry: a salvaged cluster has the locks of the old one, but not all that happened to them.
    pub(super) fn held(&self, token: LockToken, cluster: Uuid) -> Result<LockInfo, Refusal> {
        let lock = self.locks.get(token.index()).filter(|lock| !lock.is_revoked);
        let held = lock.filter(|lock| lock.info.token == token && token.cluster() == cluster);
        held.map(|lock| lock.info).ok_or(Refusal::LockLost { token })
    }

    pub(super) fn renew(&mut self, index: u64, token: LockToken, cluster: Uuid) -> Reply {
        if is_on(Bug::RenewsLostLock) && self.held(token, cluster).is_err() {
            let (uuid, ttl) = (Uuid::nil(), MIN_TTL);
            return Ok(Answer::Renewed(LockInfo { uuid, token, ttl, renewed: index }));
        }
        let info = LockInfo { renewed: index, ..self.held(token, cluster)? };
        self.locks.put(Lock { info, is_revoked: false });
        Ok(Answer::Renewed(info))
    }

    /// Deletes those of these files whose last renewal is still the one that is named.
    pub(super) fn expire(&mut self, index: u64, due: &[(Uuid, u64)]) -> Answer {
        let mut files = 0;
        for &(uuid, renewed) in due {
            let lock = self.locks.of_file(uuid);
            let mut is_due = lock.is_some_and(|lock| lock.info.renewed == renewed);
            if is_on(Bug::ExpiryIgnoresRenewal) {
                is_due = lock.is_some();
            }
            if is_due {
                files += u64::from(self.remove(index, uuid).is_ok());
            }
        }
        Answer::Expired { files }
    }
}

impl FileStore {
    /// Adds to an answer the locks among the files that it describes.
    pub(super) fn with_locks(&self, answer: Answer) -> Answer {
        let lock = |uuid| Some(self.files.locks.of_file(uuid)?.info);
        let locks = match &answer {
            Answer::Stat(file) | Answer::Fetched { file, .. } => Vec::from_iter(lock(file.uuid)),
            Answer::List { files, .. } => files.iter().filter_map(|it| lock(it.uuid)).collect(),
            Answer::Version(file) => Vec::from_iter(match self.files.catalogue.get(file.uuid) {
                Some(_) => lock(file.uuid),
                None => self.history.ended_lock(file.uuid),
            }),
            _ => Vec::new(),
        };
        Answer::WithLocks { answer: Box::new(answer), locks }
    }
}
