//! These methods of the file store's client tell who holds a lock. Leader election and presence are
//! built on locks, so the same methods report who is elected and who is alive.

use std::time::Duration;

use bytes::Bytes;
use jangada_files::{Answer, FileName, LockToken, MAX_PAGE, MAX_READ, Query, Refusal};

use super::{Client, ClientError};

/// The time between two queries for the next holder.
const POLL: Duration = Duration::from_millis(100);

/// The current holder of a lock: the lock's file, and the value that the holder has written into
/// it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Holder {
    /// The name of the file.
    pub name: FileName,
    /// Its content, up to [`MAX_READ`] bytes.
    pub value: Bytes,
    /// The holder's fencing token.
    pub token: LockToken,
    /// How long the file outlives the last renewal.
    pub ttl: Duration,
}

impl Client {
    /// Returns who holds a lock; `None` if no file with a time to live has this name.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn holder(&self, name: &str) -> Result<Option<Holder>, ClientError> {
        let fetch = Query::Fetch { file: name.to_owned(), offset: 0, limit: MAX_READ as u64 };
        match self.query(fetch.with_locks()).await {
            Ok(response) => {
                let holder = Holder::from_answer(response.answer);
                // The query also accepts a file's UUID, but a lock is only identified by its name.
                Ok(holder.filter(|holder| holder.name.as_str() == name))
            }
            Err(ClientError::Refused(Refusal::NoSuchFile { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Waits until a lock has a holder whose token differs from `known`, even while the cluster
    /// cannot be reached. This polls ten times a second, so it may miss a holder that keeps the
    /// lock only briefly.
    ///
    /// # Errors
    /// Fails if the query is refused.
    pub async fn next_holder(
        &self,
        name: &str,
        known: Option<LockToken>,
    ) -> Result<Holder, ClientError> {
        loop {
            match self.holder(name).await {
                Ok(Some(holder)) if Some(holder.token) != known => return Ok(holder),
                Ok(_) | Err(ClientError::NotDone(_)) => tokio::time::sleep(POLL).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the holders of all locks whose names begin with this prefix, such as `workers/`, and
    /// are longer than it, sorted by name. Each holder takes a separate query, so the result is not
    /// an atomic snapshot.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn holders(&self, prefix: &str) -> Result<Vec<Holder>, ClientError> {
        let mut holders = Vec::new();
        let mut after = prefix.to_owned();
        loop {
            // List a page of files, together with the locks among them.
            let list = Query::List { after: Some(after), limit: MAX_PAGE as u64 };
            let Answer::WithLocks { answer, locks } = self.query(list.with_locks()).await?.answer
            else {
                return Ok(holders);
            };
            let Answer::List { files, more } = *answer else { return Ok(holders) };

            for file in &files {
                // The list is sorted by name, so no later file has the prefix either.
                if !file.name.as_str().starts_with(prefix) {
                    return Ok(holders);
                }
                let is_lock = locks.iter().any(|lock| lock.uuid == file.uuid);
                if is_lock && let Some(holder) = self.holder(file.name.as_str()).await? {
                    holders.push(holder);
                }
            }

            if !more {
                return Ok(holders);
            }
            let Some(last) = files.last() else { return Ok(holders) };
            after = last.name.as_str().to_owned();
        }
    }
}

impl Holder {
    /// Builds a holder from the answer to a `Query::Fetch` that also asked for the file's lock.
    /// Returns `None` if the file is not a lock.
    fn from_answer(answer: Answer) -> Option<Self> {
        let Answer::WithLocks { answer, locks } = answer else { return None };
        let (Answer::Fetched { file, bytes, .. }, [lock]) = (*answer, &locks[..]) else {
            return None;
        };
        Some(Self { name: file.name, value: bytes, token: lock.token, ttl: lock.ttl })
    }
}
