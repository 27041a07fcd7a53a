//! A program asks for a membership change or a leadership transfer as a [`Goal`], and waits until
//! the cluster has reached it.
//!
//! A leader only starts such a change, and may lose its leadership before the change completes. So
//! the server repeatedly asks the current leader for the state, and requests the remaining steps
//! until the goal is reached. These requests are called *orders*, and go through the `Relay`.

use std::time::Duration;

use jangada_raft::internal::prelude::*;
use jangada_raft::{Change, ChangeRequest, Configuration, ServerId};
use tokio::time::{Instant, sleep};

use super::relay::{Declined, Order, Relay, Report};

/// A desired state of the cluster, which may hold already.
#[derive(Clone, Debug)]
pub enum Goal {
    /// This server is a voter, and is reachable at this address.
    Voter(ServerId, String),
    /// This server is not a member.
    Gone(ServerId),
    /// This server is the leader.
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

/// How long a change may make no progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a change waits for a server that refuses connections, and for the local server to learn
/// what the leader has reported.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Goal {
    /// Whether the goal is reached under this leader, provided that this configuration is
    /// committed.
    fn holds(&self, leader: Option<ServerId>, members: &Configuration) -> bool {
        match self {
            Self::Voter(id, _) => {
                members.is_voter(*id) && members.outgoing().is_empty() && self.is_planned(members)
            }
            Self::Gone(id) => !members.is_member(*id),
            Self::Leader(id) => leader == Some(*id),
        }
    }

    /// Whether this configuration leads to the goal without further orders.
    fn is_planned(&self, members: &Configuration) -> bool {
        let future = members.future_voters();
        match self {
            Self::Voter(id, _) => future.contains(id),
            Self::Gone(id) => !future.contains(id) && !members.learners().contains(id),
            Self::Leader(_) => false,
        }
    }

    fn order(&self) -> Order {
        let request = |change| ChangeRequest { change, expected: None };
        match self {
            Self::Voter(id, at) => {
                Order::Change(request(Change::Add(*id)), Some((*id, at.clone())))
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
        // A server that is not a member is never told.
        let deadline = Instant::now() + SHORT_TIMEOUT;
        while report.configuration.is_member(self.handle.id())
            && let Some(seen) = self.handle.observe().await
            && !goal.holds(seen.raft.leader, &seen.raft.configuration)
            && Instant::now() < deadline
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Connects to a new member, which then learns the addresses of the others, and tells them its
    /// own. This precedes the membership change, because an unreachable member would block all
    /// further changes.
    async fn connect_to_new_member(&self, id: ServerId, address: &str) -> Result<(), String> {
        let peers = &self.peers;
        // Refuse to change the address of a member that is running.
        let before = peers.address(id).map(|(address, _)| address);
        if let Some(known) = before.as_ref().filter(|known| *known != address)
            && peers.is_connected(id)
            && self.handle.cluster_view().members.contains(&id)
        {
            return Err(format!("{id} is a member already, and is running at {known}"));
        }

        // Wait for the connection. If it fails, restore the previous address.
        peers.set_address(id, address);
        let began = Instant::now();
        while id != self.handle.id() && !peers.is_connected(id) {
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
            match before {
                Some(before) => peers.set_address(id, before),
                None => peers.remove(id),
            }
            return Err(format!("there is no connection to {id} at {address}: {why}"));
        }

        self.book.save().await;
        Ok(())
    }

    /// Sends the order for `goal` to the current leader until the cluster has reached the goal, the
    /// goal proves impossible, or there is no progress for too long.
    async fn order_until_reached(&self, goal: &Goal) -> Result<Report, Missed> {
        let mut deadline = Instant::now() + PROGRESS_TIMEOUT;
        let mut has_begun = false;
        // Whether a committed configuration has been seen that leads to the goal.
        let mut was_committed = false;
        let why = loop {
            let no_leader = || {
                "no leader can be reached: a majority of the servers must be running and connected"
                    .to_owned()
            };

            // Check the leader's state, and send the order unless the change is under way. `why` is
            // the error to report if the deadline has passed.
            let why = match self.find_leader().await {
                None => no_leader(),
                Some(report)
                    if report.is_committed
                        && goal.holds(Some(report.leader), &report.configuration) =>
                {
                    return Ok(report);
                }
                Some(report) if goal.is_planned(&report.configuration) => {
                    has_begun = true;
                    was_committed = was_committed || report.is_committed;
                    // A new member may take a long time to fetch a large state.
                    if matches!(goal, Goal::Voter(id, _) if self.is_catching_up(*id, &report)) {
                        deadline = Instant::now() + PROGRESS_TIMEOUT;
                    }
                    format!(
                        "the membership change to {} is waiting for servers that are down",
                        report.configuration
                    )
                }
                Some(_) if was_committed => {
                    return Err(Missed::Refused(
                        "another membership change has undone this one".to_owned(),
                    ));
                }
                Some(report) => match self.ask(report.leader, goal.order()).await {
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
                break why;
            }
            sleep(POLL_INTERVAL).await;
        };

        Err(if has_begun { Missed::Unfinished(why) } else { Missed::Refused(why) })
    }

    /// Whether the server `id` is not a voter yet, and nothing but catching up delays its
    /// promotion.
    fn is_catching_up(&self, id: ServerId, report: &Report) -> bool {
        let is_running = |id: &ServerId| *id == self.handle.id() || self.peers.is_connected(*id);
        let members = &report.configuration;
        // New voters are promoted together, so all of them must be running.
        let mut new_voters = members.future_voters().iter().filter(|id| !members.is_voter(**id));
        !members.is_voter(id) && new_voters.all(is_running)
    }
}
