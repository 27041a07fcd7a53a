//! A program that embeds a node asks for a membership change or a leadership transfer as a
//! [`Goal`], and waits until the cluster has reached it.
//!
//! A leader only starts such a change, and may lose its leadership before the change completes. So
//! the server repeatedly asks the current leader for the state, and requests the remaining steps
//! until the goal is reached. These requests are called *orders*, and the `Relay` carries them to
//! the leader. The leader answers each order with a `Report` of its membership configuration.
//!
//! A membership change passes through several configurations. For example, a new server first
//! catches up with the log, and only then becomes a voter. The `future_voters` of a configuration
//! are the voters once the change in progress is complete.

use std::time::Duration;

use jangada_raft::internal::prelude::*;
use jangada_raft::{Change, ChangeRequest, Configuration, ServerId};
use tokio::time::{Instant, sleep};

use super::peer_call::Order;
use super::relay::{Declined, Relay, Report};

/// A desired state of the cluster, which may hold already.
#[derive(Clone, Debug)]
pub enum Goal {
    /// The given server is a voter, and is reachable at this address.
    Voter(ServerId, String),
    /// The given server is not a member.
    Gone(ServerId),
    /// The given server is the leader.
    Leader(ServerId),
}

/// Why a [`Goal`] was not reached.
#[derive(Clone, Debug)]
pub enum Missed {
    /// Nothing was changed.
    Refused(String),
    /// The change has begun, or may have.
    Unfinished(String),
}

/// How long to wait for a change that makes no progress, before giving up.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits two shorter waits: for a new member whose connection is being refused, and for the local
/// server to learn of a change that the leader has reported as complete.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Goal {
    /// Returns whether the goal is reached, given the cluster's `leader` and its configuration
    /// `members`. This does not check that the configuration is committed.
    fn holds(&self, leader: Option<ServerId>, members: &Configuration) -> bool {
        match self {
            Self::Voter(id, _) => {
                // A joint configuration, which still has outgoing voters, is only an intermediate
                // step of a change.
                let is_joint = !members.outgoing().is_empty();
                members.is_voter(*id) && !is_joint && self.is_planned(members)
            }
            Self::Gone(id) => !members.is_member(*id),
            Self::Leader(id) => leader == Some(*id),
        }
    }

    /// Returns whether the configuration `members` leads to the goal without further orders, once
    /// the change in progress is complete.
    fn is_planned(&self, members: &Configuration) -> bool {
        let future_voters = members.future_voters();
        match self {
            Self::Voter(id, _) => future_voters.contains(id),
            Self::Gone(id) => !future_voters.contains(id) && !members.learners().contains(id),
            // A configuration does not show a leadership transfer in progress.
            Self::Leader(_) => false,
        }
    }

    /// Returns the order that makes the leader work towards this goal.
    fn order(&self) -> Order {
        // With `expected: None`, the leader applies the change to whatever configuration it has.
        let request = |change| ChangeRequest { change, expected: None };
        match self {
            Self::Voter(id, address) => {
                Order::Change(request(Change::Add(*id)), Some((*id, address.clone())))
            }
            Self::Gone(id) => Order::Change(request(Change::Remove(*id)), None),
            Self::Leader(id) => Order::HandOver(Some(*id)),
        }
    }
}

impl Relay {
    /// Drives the cluster towards `goal`, and returns once the goal is reached or has failed.
    pub(crate) async fn reach(&self, goal: &Goal) -> Result<(), Missed> {
        if let Goal::Voter(id, address) = goal {
            self.connect_to_new_member(*id, address).await.map_err(Missed::Refused)?;
        }
        let report = self.order_until_reached(goal).await?;

        // Wait until the local server knows of the change, so that the caller finds it up to date.
        // Do not wait if the local server is not a member, because the leader then sends it no log.
        let deadline = Instant::now() + SHORT_TIMEOUT;
        while report.configuration.is_member(self.handle.id())
            && let Some(local) = self.handle.observe().await
            && !goal.holds(local.raft.leader, &local.raft.configuration)
            && Instant::now() < deadline
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Connects to a new member, which then learns the addresses of the other servers, and tells
    /// them its own address. This precedes the membership change, because an unreachable member
    /// would block all further changes.
    async fn connect_to_new_member(&self, id: ServerId, address: &str) -> Result<(), String> {
        let peers = &self.peers;
        // Refuse to change the address of a member that is running.
        let previous_address = peers.address(id).map(|(address, _)| address);
        if let Some(known) = previous_address.as_ref().filter(|known| *known != address)
            && peers.is_connected(id)
            && self.handle.cluster_view().members.contains(&id)
        {
            return Err(format!("{id} is a member already, and is running at {known}"));
        }

        // Wait for the connection. If it fails, restore the previous address.
        peers.set_address(id, address);
        let began = Instant::now();
        while id != self.handle.id() && !peers.is_connected(id) {
            // `refusal` is set if the server was reached, but one side refused the connection. Give
            // up sooner in that case than if nothing responds at all.
            let why = match peers.refusal(id) {
                Some(why) if began.elapsed() > SHORT_TIMEOUT => why,
                None if began.elapsed() > PROGRESS_TIMEOUT => {
                    "nothing responds at that address; start the server, or correct the address"
                        .to_owned()
                }
                _ => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            match previous_address {
                Some(previous_address) => peers.set_address(id, previous_address),
                None => peers.remove(id),
            }
            return Err(format!("there is no connection to {id} at {address}: {why}"));
        }

        // Store the new address on disk, so that it is still known after a restart.
        self.book.save().await;
        Ok(())
    }

    /// Sends the order for `goal` to the current leader until the cluster has reached the goal, the
    /// goal proves impossible, or there is no progress for too long.
    async fn order_until_reached(&self, goal: &Goal) -> Result<Report, Missed> {
        let mut deadline = Instant::now() + PROGRESS_TIMEOUT;
        // Whether the change may have started. This decides which kind of `Missed` is returned.
        let mut has_begun = false;
        // Whether a committed configuration has been seen that leads to the goal.
        let mut was_committed = false;

        let failure = loop {
            let no_leader = || {
                "no leader can be reached: a majority of the servers must be running and connected"
                    .to_owned()
            };

            // Check the leader's state, and send the order unless the change is under way.
            // `timeout_reason` is the error to report if the deadline has passed.
            let timeout_reason = match self.find_leader().await {
                None => no_leader(),
                Some(report)
                    if report.is_committed
                        && goal.holds(Some(report.leader), &report.configuration) =>
                {
                    return Ok(report);
                }
                // The change is under way, so only wait for it.
                Some(report) if goal.is_planned(&report.configuration) => {
                    has_begun = true;
                    was_committed = was_committed || report.is_committed;
                    // A new member may take a long time to fetch a large state. That counts as
                    // progress, so postpone the deadline.
                    if let Goal::Voter(id, _) = goal
                        && self.is_catching_up(*id, &report)
                    {
                        deadline = Instant::now() + PROGRESS_TIMEOUT;
                    }
                    format!(
                        "the membership change to {} is waiting for servers that are down",
                        report.configuration
                    )
                }
                // The change was committed, but the configuration no longer leads to the goal.
                Some(_) if was_committed => {
                    return Err(Missed::Refused(
                        "another membership change has undone this one".to_owned(),
                    ));
                }
                // The leader's configuration does not show the change, so send the order (again).
                Some(report) => match self.ask(report.leader, goal.order()).await {
                    // The leader has started the change, or may have.
                    Ok(_) | Err(Declined::Unknown) => {
                        has_begun = true;
                        format!(
                            "the leader, {}, has started the operation, but has not completed it",
                            report.leader
                        )
                    }
                    Err(Declined::NoLeader) => no_leader(),
                    Err(Declined::NotNow(why)) => why,
                    Err(Declined::Impossible(why)) => break why,
                },
            };

            if Instant::now() >= deadline {
                break timeout_reason;
            }
            sleep(POLL_INTERVAL).await;
        };

        Err(if has_begun { Missed::Unfinished(failure) } else { Missed::Refused(failure) })
    }

    /// Returns whether the server `id` is not a voter yet, and its promotion waits only for the new
    /// voters to catch up with the log, rather than for a server that is down.
    fn is_catching_up(&self, id: ServerId, report: &Report) -> bool {
        let is_running = |id: &ServerId| *id == self.handle.id() || self.peers.is_connected(*id);
        let members = &report.configuration;
        // New voters are promoted together, so all of them must be running.
        let mut new_voters = members.future_voters().iter().filter(|id| !members.is_voter(**id));
        !members.is_voter(id) && new_voters.all(is_running)
    }
}
