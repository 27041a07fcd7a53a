//! This module executes `wait`, which waits for some time, a leader, a set of members, or the jobs
//! in the background.

use std::time::Duration;

use jangada_raft::ServerId;
use jangada_raft::internal::majority;
use jangada_script::internal::{ClusterState, Time as DurationText, pluralize};

use super::expectations::followed_leader;
use super::{Cluster, Failure, LEADER_TIMEOUT, POLL, Runner};

/// How long `wait members` waits by default.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long `wait jobs` keeps waiting after the last simulated client was scheduled to stop.
const JOBS_TIMEOUT: Duration = Duration::from_secs(60);

impl<C: Cluster> Runner<C> {
    /// Lets this much time pass.
    ///
    /// Timers round up to whole milliseconds. So that the errors do not add up, the excess is kept
    /// in `overslept`, and deducted from later waits. For example, two waits of 1.5 ms sleep for 2
    /// ms and 1 ms.
    pub(super) async fn wait_time(&mut self, time: Duration) {
        let remaining = time.saturating_sub(self.overslept);
        let rounded_up = Duration::from_millis(remaining.as_nanos().div_ceil(1_000_000) as u64);
        self.overslept = self.overslept + rounded_up - time;
        self.cluster.clock().sleep(rounded_up).await;
    }

    /// Waits until a quorum follows a leader. `within` overrides the default timeout.
    pub(super) async fn wait_leader(&self, within: Option<Duration>) -> Result<(), Failure> {
        let clock = self.cluster.clock();
        let within = within.unwrap_or(LEADER_TIMEOUT);
        let deadline = clock.now() + within;
        loop {
            let status = self.cluster.status().await?;
            if let Some(leader) = followed_leader(&status) {
                self.screen.info(&format!("{leader} leads"));
                return Ok(());
            }
            if clock.now() >= deadline {
                let (voters, up, _) = status.voters();
                return Err(Failure::Other(format!(
                    "no server leads after {}: {up} of {voters} servers are up, {} are needed; \
                     `status` shows them and their links",
                    DurationText(within),
                    majority(voters)
                )));
            }
            clock.sleep(POLL).await;
        }
    }

    /// Waits until exactly these servers are the voters, and that configuration is committed.
    /// `within` overrides the default timeout.
    pub(super) async fn wait_members(
        &self,
        voters: &[ServerId],
        within: Option<Duration>,
    ) -> Result<(), Failure> {
        let within = within.unwrap_or(MEMBERS_TIMEOUT);
        match self.expect(&ClusterState::Members(voters.to_vec()).within(within)).await {
            Err(Failure::UnmetExpectation(unmet)) => Err(Failure::Other(format!(
                "the cluster does not have the expected voters after {}: {}; `members` shows the \
                 progress of the change",
                DurationText(within),
                unmet.found
            ))),
            result => result,
        }
    }

    /// Waits until all background jobs have ended. Fails if one of them has failed, or if they do
    /// not end in time.
    pub(super) async fn wait_jobs(&self) -> Result<(), Failure> {
        let clock = self.cluster.clock();
        let deadline = self.jobs.clients_end().max(clock.now()) + JOBS_TIMEOUT;
        while self.jobs.running() > 0 {
            if clock.now() >= deadline {
                let running = pluralize(self.jobs.running(), "command");
                return Err(Failure::Other(format!(
                    "waited {} without a response to {running} in the background",
                    DurationText(JOBS_TIMEOUT)
                )));
            }
            clock.sleep(POLL).await;
        }
        self.jobs.check_failures()
    }
}
