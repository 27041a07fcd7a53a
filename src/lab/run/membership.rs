//! Executes the statements `create` and `remove`, which change the cluster's membership. The user
//! need not know which server IDs are free, or which servers are members.

use jangada_engine::{Order, OrderError, Servers};
use jangada_raft::ServerId;

use super::{Cluster, Runner};

impl<C: Cluster> Runner<C> {
    /// Adds these servers as voters in one membership change. If the list is empty, adds one server
    /// with the next free ID. `learner` applies only in that case, and makes the server a learner.
    pub(super) async fn create(
        &self,
        servers: &[ServerId],
        learner: bool,
    ) -> Result<(), OrderError> {
        let status = self.cluster.status().await?;
        let leader = status.leader().and_then(|leader| leader.raft.as_ref());
        // Fail early if there is no leader. Otherwise the order would create a server, and then
        // fail to add it.
        let mut voters = leader.ok_or(OrderError::NoLeader)?.configuration.voters();

        if servers.is_empty() {
            let highest = status.servers.iter().map(|it| it.id.0).max().unwrap_or(0);
            let server = ServerId(highest.saturating_add(1));
            self.screen.info(&format!("the new server is {server}"));
            return self.order(&Order::Add { server, learner }).await;
        }

        voters.extend(servers);
        voters.sort();
        voters.dedup();
        self.order(&Order::Members(voters)).await
    }

    /// Removes these servers. Non-voters are removed first, one by one. The voters are then removed
    /// in a single membership change. That also works if the leader is among them, whereas separate
    /// changes would be interrupted when the leader steps down.
    pub(super) async fn remove(&self, servers: &[ServerId]) -> Result<(), OrderError> {
        let status = self.cluster.status().await?;
        let leader = status.leader().and_then(|leader| leader.raft.as_ref());
        let voters = leader.ok_or(OrderError::NoLeader)?.configuration.voters();

        for server in servers.iter().filter(|id| !voters.contains(id)) {
            self.order(&Order::Remove(Servers::Only(vec![*server]))).await?;
        }

        let remaining = Vec::from_iter(voters.iter().copied().filter(|id| !servers.contains(id)));
        if remaining == voters {
            return Ok(());
        }
        self.order(&Order::Members(remaining)).await
    }
}
