//! Detects an archive that lies in the file store of its own cluster. Such an archive is lost
//! together with the cluster, and grows without end, because each restore point includes the
//! previous one.
//!
//! Addresses do not reveal such a setup, because the URL may lead to a proxy, or to any member.
//! Instead, the leader checks whether an object that it has just stored appears in the change feed
//! of its own file store.

use bytes::Bytes;
use jangada_client::Error;
use jangada_engine::Consistency;
use jangada_engine::internal::prelude::*;
use jangada_files::{Answer, MAX_PAGE, Query, Refusal};
use tokio::time::timeout;

use super::{Archiver, CONFIRMATION_TIMEOUT};
use crate::Result;
use crate::format::marker::test_object_name;

/// Whether the archiver's own cluster has received an object.
#[derive(PartialEq)]
enum Arrival {
    /// The object has appeared in this cluster, as the file with this name.
    AsFile(String),
    /// The object has not appeared in this cluster.
    Elsewhere,
    /// The changes could not be searched completely, for example because there were too many.
    Unknown,
}

impl Archiver {
    /// Stores an object, and fails if the archive turns out to be inside this cluster.
    pub(super) async fn put_outside(&self, name: &str, bytes: Bytes) -> Result {
        if self.put_and_watch(name, bytes).await? == Arrival::Elsewhere {
            return Ok(());
        }

        // The object has appeared in this cluster, or the search was incomplete. Neither is proof,
        // because somebody may merely have copied the object here. So decide with a test object.
        self.test_for_own_store().await
    }

    /// Fails if the archive was found to be inside this cluster, and still is.
    pub(super) async fn ensure_outside(&self) -> Result {
        if self.is_own_store() { self.test_for_own_store().await } else { Ok(()) }
    }

    /// Returns whether the last test has found the archive to be inside this cluster.
    pub(super) fn is_own_store(&self) -> bool {
        self.progress.0.borrow().is_own_store
    }

    /// Stores a test object, and fails if it appears in this cluster. Records the result for
    /// `is_own_store`.
    async fn test_for_own_store(&self) -> Result {
        let name = test_object_name((self.random)());
        let arrival = self.put_and_watch(&name, "test\n".into()).await?;
        // Ignore a failure, because a write-once bucket does not allow deletion.
        let _ = self.archive.bucket.delete(&name).await;

        let is_own_store = matches!(arrival, Arrival::AsFile(_));
        self.progress.0.send_modify(|state| state.is_own_store = is_own_store);
        let Arrival::AsFile(file) = arrival else { return Ok(()) };
        let folder = file.strip_suffix(&name).unwrap_or(&file);
        Err(Error::InvalidRequest(format!(
            "the archive is inside the cluster that it should protect, in the folder `{folder}`, \
             so no restore point is written: set `archive` or AWS_ENDPOINT_URL to another object \
             store, and then delete that folder"
        )))
    }

    /// Stores an object, and checks whether it appears in this cluster's file store.
    async fn put_and_watch(&self, name: &str, bytes: Bytes) -> Result<Arrival> {
        // A cluster with a custom state machine serves no S3, so it cannot hold the archive.
        if self.machine.is_some() {
            self.archive.bucket.put(name, bytes).await?;
            return Ok(Arrival::Elsewhere);
        }

        // Note the log index before the put, so that only later changes need to be searched. There
        // is no summary while the server is restoring its state.
        let before = self.server.summary().await;
        self.archive.bucket.put(name, bytes).await?;
        Ok(match before {
            Some(state) => self.find_change(name, state.index.0).await,
            None => Arrival::Unknown,
        })
    }

    /// Searches the changes after the log index `after` for a file whose name ends with `object`.
    /// The local state is recent enough, because a leader applies a change before any member
    /// acknowledges it.
    async fn find_change(&self, object: &str, mut after: u64) -> Arrival {
        let Some(current) = self.server.summary().await else { return Arrival::Unknown };
        let mut if_not_found = Arrival::Elsewhere;
        while after < current.index.0 {
            let query = Query::Changes { after, limit: MAX_PAGE as u64 };
            let Some(reply) = self.query_locally(&query).await else {
                return Arrival::Unknown;
            };
            match Answer::decode(&reply) {
                Ok(Answer::Changes { changes, next }) => {
                    let mut names = changes.iter().map(|it| it.name.as_str());
                    if let Some(file) = names.find(|it| it.ends_with(object)) {
                        return Arrival::AsFile(file.to_owned());
                    }
                    if changes.is_empty() {
                        break;
                    }
                    after = next;
                }
                // The oldest changes have been discarded, and the object may have been among them.
                // Search the remaining changes.
                Err(Refusal::HistoryGone { first }) => {
                    after = first;
                    if_not_found = Arrival::Unknown;
                }
                _ => return Arrival::Unknown,
            }
        }
        if_not_found
    }

    /// Sends a query to this server's state machine. Returns `None` if it fails or times out.
    async fn query_locally(&self, query: &Query) -> Option<Bytes> {
        let local = self.server.proposer(self.server.id());
        let request = local.query(query.encode(), Consistency::Stale);
        let response = timeout(CONFIRMATION_TIMEOUT, request).await.ok()?.ok()?;
        Some(response.answer)
    }
}
