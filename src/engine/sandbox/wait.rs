//! Lets a test wait until a sandbox has a leader, until its servers agree, or until its status
//! meets some other condition.

use std::time::Duration;

use jangada_raft::{Index, ServerId};

use super::Sandbox;
use crate::observe::status::ClusterStatus;

impl Sandbox {
    /// Waits until a server leads. Returns `None` if that takes longer than `timeout`.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Option<ServerId> {
        self.poll(timeout, async || self.leader()).await
    }

    /// Waits until the status of the cluster meets `condition`, and returns it. Returns `None` if
    /// that takes longer than `timeout`, or if the sandbox has ended.
    pub async fn wait_until(
        &self,
        timeout: Duration,
        condition: impl Fn(&ClusterStatus) -> bool,
    ) -> Option<ClusterStatus> {
        self.poll(timeout, async || self.status().await.ok().filter(&condition)).await
    }

    /// Waits until every running server has applied the same entries and has the same state.
    /// Returns the index of the last entry, or `None` if that takes longer than `timeout`.
    pub async fn wait_for_agreement(&self, timeout: Duration) -> Option<Index> {
        let agreement = async || {
            let states = self.states().await.ok()?;
            let (_, index, digest) = *states.first()?;
            let all_agree = states.iter().all(|&(_, other_index, other_digest)| {
                other_index == index && other_digest == digest
            });
            all_agree.then_some(index)
        };
        self.poll(timeout, agreement).await
    }

    /// Calls `check` every millisecond until it returns `Some`, or the timeout expires.
    async fn poll<T>(&self, timeout: Duration, check: impl AsyncFn() -> Option<T>) -> Option<T> {
        let waiting = async {
            loop {
                if let Some(value) = check().await {
                    return value;
                }
                self.clock.sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(timeout, waiting).await.ok()
    }
}
