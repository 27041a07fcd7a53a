//! Translates the commands of a scenario for server processes. Words such as `leader` are replaced
//! by numbers, since the servers may disagree about them, and changes of members or leadership are
//! sent to the leader.

use jangada_client::{ChangeMembers, NewMember, Priority};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Order, OrderError, Servers};
use jangada_raft::ServerId;

use super::connections::{Connections, process_error};

/// Returns whether this order must be sent to the leader, because it changes the members or the
/// leadership.
pub(super) fn is_for_leader(order: &Order) -> bool {
    matches!(
        order,
        Order::Add { .. }
            | Order::Remove(_)
            | Order::Members(_)
            | Order::Priority { .. }
            | Order::Transfer(_)
    )
}

impl Connections {
    /// Replaces `leader`, `followers` and `all` in an order with server IDs, because servers that
    /// disagree about the leader would interpret those words differently. Returns `None` if the
    /// order affects no server, for example because there are no followers.
    pub(super) fn with_server_ids(
        &self,
        order: &Order,
        up: &[ServerId],
    ) -> Result<Option<Order>, OrderError> {
        let no_servers = Servers::Only(Vec::new());
        let mut order = order.clone();
        for servers in order.servers_mut() {
            *servers = Servers::Only(self.resolve(servers, up)?);
        }

        // A partition still has an effect if one of its groups is empty, so drop only that group.
        if let Order::Partition(groups) = &mut order {
            groups.retain(|group| *group != no_servers);
            if groups.is_empty() {
                // No group is left. Put all servers into one group, which partitions nothing.
                groups.push(Servers::Only(self.all()));
            }
        }

        // Any other order has no effect if one of its selections is empty.
        let has_effect = order.servers_mut().iter().all(|servers| **servers != no_servers);
        Ok(has_effect.then_some(order))
    }

    /// Sends an order about members or leadership to the leader.
    pub(super) async fn ask_leader(
        &self,
        order: &Order,
        up: &[ServerId],
    ) -> Result<(), OrderError> {
        let single_id = |servers: &Servers| match self.resolve(servers, up)?[..] {
            [id] => Ok(id.0),
            _ => Err(OrderError::OneAtATime),
        };
        let leader_client = || {
            let leader = self.leader(up).ok_or(OrderError::NoLeader)?;
            self.client_starting_with(leader, up)
        };

        let change = match order {
            Order::Add { server, learner } => {
                let add = Some(NewMember { id: server.0, learner: *learner });
                ChangeMembers { add, ..ChangeMembers::default() }
            }
            Order::Remove(servers) => {
                ChangeMembers { remove: Some(single_id(servers)?), ..ChangeMembers::default() }
            }
            Order::Members(voters) => {
                let voters = Some(voters.iter().map(|id| id.0).collect());
                ChangeMembers { voters, ..ChangeMembers::default() }
            }
            Order::Priority { servers, priority } => {
                let priority = Some(Priority { id: single_id(servers)?, priority: *priority });
                ChangeMembers { priority, ..ChangeMembers::default() }
            }
            Order::Transfer(to) => {
                // Fail if the target of the transfer does not exist.
                if let Some(to) = to {
                    self.resolve(&Servers::Only(vec![*to]), up)?;
                }
                let result = leader_client()?.transfer(to.map(|id| id.0)).await;
                return result.map_err(process_error);
            }
            // Callers pass only the orders that `is_for_leader` accepts.
            _ => return Ok(()),
        };
        leader_client()?.change_members(&change).await.map_err(process_error)
    }
}
