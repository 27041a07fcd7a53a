//! This module executes `wait`, which waits for some time, a leader, a set of members, or the jobs
//! in the background.

use std::time::Duration;

use jangada_raft::ServerId;
use jangada_raft::internal::majority;
use jangada_script::internal::{ClusterState, Time as Text, pluralize};

use super::expectations::followed_leader;
use super::{Cluster, Failure, LEADER_TIMEOUT, POLL, Runner};

/// How long `wait members` waits by default.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long `wait jobs` waits after the last client stops.
const JOBS_TIMEOUT: Duration = Duration::from_secs(60);

impl<C: Cluster> Runner<C> {
    /// Lets this much time pass. Timers round up to whole milliseconds, so the excess is remembered
    /// in `overslept`, and deducted from later waits.
    pub(super) async fn wait_time(&mut self, time: Duration) {
        let owed = time.saturating_sub(self.overslept);
        let slept = Duration::from_millis(owed.as_nanos().div_ceil(1_000_000) as u64);
        self.overslept = self.overslept + slept - time;
        self.cluster.clock().sleep(slept).await;
    }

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
                    Text(within),
                    majority(voters)
                )));
            }
            clock.sleep(POLL).await;
        }
    }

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
                Text(within),
                unmet.found
            ))),
            done => done,
        }
    }

    pub(super) async fn wait_jobs(&self) -> Result<(), Failure> {
        let clock = self.cluster.clock();
        let deadline = self.jobs.clients_end().max(clock.now()) + JOBS_TIMEOUT;
        while self.jobs.running() > 0 {
            if clock.now() >= deadline {
                let running = pluralize(self.jobs.running(), "command");
                return Err(Failure::Other(format!(
                    "waited {} without a response to {running} in the background",
                    Text(JOBS_TIMEOUT)
                )));
            }
            clock.sleep(POLL).await;
        }
        self.jobs.check_failures()
    }
}
