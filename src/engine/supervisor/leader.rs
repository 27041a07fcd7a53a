//! Forwards a sandbox's orders for membership changes and leadership transfers to the leader. The
//! supervisor cannot execute these itself, because they go through Raft, and the leader may refuse
//! them.

use jangada_raft::{Change, ChangeRequest, ServerId};
use tokio::sync::oneshot;

use super::Supervisor;
use crate::messages::order::{Order, OrderError};
use crate::messages::{AdminCall, AdminRequest};

/// Receives the leader's response to an [`AdminRequest`].
pub(super) type Answer = oneshot::Receiver<Result<(), OrderError>>;

impl Supervisor {
    /// Returns the request to the leader that an order requires, if any.
    pub(super) fn admin_request(&self, order: &Order) -> Result<Option<AdminRequest>, OrderError> {
        let change = |change| Some(AdminRequest::Change(ChangeRequest { change, expected: None }));
        let valid_id = |id: ServerId| ServerId::from_number(id.0).ok_or(OrderError::Number);
        Ok(match order {
            Order::Add { server, learner: false } => change(Change::Add(valid_id(*server)?)),
            Order::Add { server, learner: true } => change(Change::AddLearner(valid_id(*server)?)),
            Order::Remove(servers) => change(Change::Remove(self.single_server(servers)?)),
            Order::Members(voters) => {
                for id in voters {
                    valid_id(*id)?;
                }
                change(Change::Voters(voters.clone()))
            }
            Order::Priority { servers, priority } => {
                change(Change::Priority(self.single_server(servers)?, *priority))
            }
            Order::Transfer(to) => {
                if let Some(target) = *to {
                    self.network.check_exists(target)?;
                }
                Some(AdminRequest::HandOver(*to))
            }
            _ => None,
        })
    }

    /// Sends a request to the leader, and returns the channel on which the response will arrive.
    pub(super) fn ask(&self, request: AdminRequest) -> Result<Answer, OrderError> {
        let leader = self.network.leader().ok_or(OrderError::NoLeader)?;
        let running = self.network.running(leader).ok_or(OrderError::NoLeader)?;
        let running = running.own().ok_or(OrderError::NotInExercise)?;
        if running.shared.is_paused() {
            return Err(OrderError::Paused(leader));
        }
        let (reply, answer) = oneshot::channel();
        running.address.do_send(AdminCall { request, reply });
        Ok(answer)
    }

    /// If `order` stops the leader while another server keeps running, asks the leader to transfer
    /// leadership first. Returns the channel for its response, or `None` if it was not asked.
    pub(super) fn step_down_before_stop(&self, order: &Order) -> Option<Answer> {
        let Order::Stop(servers) = order else { return None };
        let stopping = self.network.resolve(servers).ok()?;
        let leader = self.network.leader()?;
        if !stopping.contains(&leader) {
            return None;
        }

        let keeps_running =
            |id: &ServerId| !stopping.contains(id) && self.network.running(*id).is_some();
        let is_paused = self.network.running(leader)?.shared().is_paused();
        let has_possible_successor = self.network.servers().iter().any(keeps_running);
        if is_paused || !has_possible_successor {
            return None;
        }
        self.ask(AdminRequest::StepDown).ok()
    }
}
