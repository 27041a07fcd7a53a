//! Acquires, renews and expires locks. A lock is a file with a TTL, whether an application uses it
//! for mutual exclusion, for an election, or to show that it is alive.
//!
//! No clock is read here. A lock expires only when a log entry says so, and the leader must propose
//! that entry in time. The entry names the last renewal that the leader knew of, so it has no
//! effect if a newer renewal reached the log first.

#[cfg(test)]
mod tests;

use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use super::FileStore;
use super::execute::{Entry, Files};
use crate::protocol::limits::{MAX_LOCKS, MAX_TTL, MIN_TTL};
use crate::protocol::locks::{LockInfo, LockToken};
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::tables::locks::Lock;

impl Files {
    /// Creates a lock: a file with the entry's data, a TTL and a new fencing token. If a file has
    /// the name, `replace` decides whether that file is deleted or the command is refused.
    pub(crate) fn acquire(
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

        // A fencing token consists of the cluster and the log index, so two locks in one batch
        // would get the same token. `touched` identifies each lock that this entry has changed by
        // the log index in its token. If this entry's own index is among them, the entry has
        // already created a lock.
        if self.locks.touched().contains(&entry.index) {
            return Err(Refusal::SecondLockInBatch);
        }

        // The number of locks grows if the name is free, or if the new lock replaces an ordinary
        // file.
        let adds_lock = match self.catalogue.named(name) {
            Some((existing, _)) => replace && self.locks.of_file(existing).is_none(),
            None => true,
        };
        if adds_lock && self.locks.len() >= MAX_LOCKS {
            return Err(Refusal::TooManyLocks { limit: MAX_LOCKS as u64 });
        }

        let size = entry.data.len() as u64;
        let (file, replaced) = self.create(entry, uuid, name, size, None, replace)?;
        let token = LockToken::new(entry.cluster, entry.index);
        let lock = LockInfo { uuid, token, ttl, renewed: entry.index };
        self.locks.put(Lock { info: lock, is_revoked: false });
        Ok(Answer::Acquired { file, lock, replaced })
    }

    /// Returns the lock of a fencing token, if it is still held.
    ///
    /// `cluster` is the cluster that logged the current entry, and the token must come from it. A
    /// salvaged cluster inherits the old cluster's locks, but may have missed that one was released
    /// or acquired by another client. It therefore accepts no token of the old cluster.
    pub(crate) fn held_lock(&self, token: LockToken, cluster: Uuid) -> Result<LockInfo, Refusal> {
        let Some(lock) = self.locks.get(token.index()) else {
            return Err(Refusal::LockLost { token });
        };
        let is_valid_token = lock.info.token == token && token.cluster() == cluster;
        // A lock is revoked when its file is renamed, because its old name is then free again.
        if lock.is_revoked || !is_valid_token {
            return Err(Refusal::LockLost { token });
        }
        Ok(lock.info)
    }

    /// Restarts the TTL of a held lock, by recording `index` as the log index of its last renewal.
    pub(crate) fn renew(&mut self, index: u64, token: LockToken, cluster: Uuid) -> Reply {
        if is_on(Bug::RenewsLostLock) && self.held_lock(token, cluster).is_err() {
            let uuid = Uuid::nil();
            let ttl = MIN_TTL;
            return Ok(Answer::Renewed(LockInfo { uuid, token, ttl, renewed: index }));
        }
        let info = LockInfo { renewed: index, ..self.held_lock(token, cluster)? };
        self.locks.put(Lock { info, is_revoked: false });
        Ok(Answer::Renewed(info))
    }

    /// Deletes the expired locks. `due` has the uuid of each lock's file, and the log index of its
    /// last known renewal. A lock that was renewed since then is kept.
    pub(crate) fn expire(&mut self, index: u64, due: &[(Uuid, u64)]) -> Answer {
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
    pub(crate) fn with_locks(&self, answer: Answer) -> Answer {
        let lock = |uuid| Some(self.files.locks.of_file(uuid)?.info);
        let locks = match &answer {
            Answer::Stat(file) | Answer::Fetched { file, .. } => Vec::from_iter(lock(file.uuid)),
            Answer::List { files, .. } => files.iter().filter_map(|it| lock(it.uuid)).collect(),
            // This may be an old version of a file that was deleted since. The history of recent
            // changes then has the lock that ended with the file.
            Answer::Version(file) => Vec::from_iter(match self.files.catalogue.get(file.uuid) {
                Some(_) => lock(file.uuid),
                None => self.history.ended_lock(file.uuid),
            }),
            _ => Vec::new(),
        };
        Answer::WithLocks { answer: Box::new(answer), locks }
    }
}
