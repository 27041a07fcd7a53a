//! Forwards a sandbox's orders for membership changes and leadership transfers to the leader. The
//! supervisor cannot execute these itself, because they go through Raft, and the leader may refuse
//! them.

use jangada_raft::{Change, ChangeRequest, ServerId};
use tokio::sync::oneshot;

use super::Supervisor;
use crate::messages::order::{Order, OrderError};
use crate::messages::{AdminCall, AdminRequest};

/// Receives the leader's response to an [`AdminRequest`].
type Answer = oneshot::Receiver<Result<(), OrderError>>;

impl Supervisor {
    /// Returns the request to the leader that an order requires, if any.
    pub(super) fn admin_request(&self, order: &Order) -> Result<Option<AdminRequest>, OrderError> {
        let change = |change| Some(AdminRequest::Change(ChangeRequest { change, expected: None }));
        let number = |id: ServerId| ServerId::from_number(id.0).ok_or(OrderError::Number);
        Ok(match order {
            Order::Add { server, learner: false } => change(Change::Add(number(*server)?)),
            Order::Add { server, learner: true } => change(Change::AddLearner(number(*server)?)),
            Order::Remove(servers) => change(Change::Remove(self.single_server(servers)?)),
            Order::Members(voters) => {
                for id in voters {
                    number(*id)?;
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

    /// Sends a request to the leader.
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

    /// Asks a leader that is about to stop to transfer leadership first, if another server keeps
    /// running.
    pub(super) fn step_down_before_stop(&self, order: &Order) -> Option<Answer> {
        let Order::Stop(servers) = order else { return None };
        let stopping = self.network.resolve(servers).ok()?;
        let leader = self.network.leader().filter(|leader| stopping.contains(leader))?;
        let stays = |id: &ServerId| !stopping.contains(id) && self.network.running(*id).is_some();
        let is_paused = self.network.running(leader)?.shared().is_paused();
        let another_stays = self.network.servers().iter().any(stays);
        if is_paused || !another_stays {
            return None;
        }
        self.ask(AdminRequest::StepDown).ok()
    }
}
