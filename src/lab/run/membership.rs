//! Executes the statements `create` and `remove`, which change the cluster's membership. The user
//! need not know which server IDs are free, or which servers are members.

use jangada_engine::{Order, OrderError, Servers};
use jangada_raft::ServerId;

use super::{Cluster, Runner};

impl<C: Cluster> Runner<C> {
    /// Adds these servers as voters in one change. If the list is empty, adds one server with the
    /// next free ID, as a learner if `learner` is set.
    pub(super) async fn create(
        &self,
        servers: &[ServerId],
        learner: bool,
    ) -> Result<(), OrderError> {
        let status = self.cluster.status().await?;
        let leader = status.leader().and_then(|leader| leader.raft.as_ref());
        // Without a leader, the order would create a server and then fail to add it.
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
    /// in a single change, so that the leader may be among them.
    pub(super) async fn remove(&self, servers: &[ServerId]) -> Result<(), OrderError> {
        let status = self.cluster.status().await?;
        let leader = status.leader().and_then(|leader| leader.raft.as_ref());
        let voters = leader.ok_or(OrderError::NoLeader)?.configuration.voters();
        for server in servers.iter().filter(|it| !voters.contains(it)) {
            self.order(&Order::Remove(Servers::Only(vec![*server]))).await?;
        }
        let remaining = Vec::from_iter(voters.iter().copied().filter(|it| !servers.contains(it)));
        if remaining == voters {
            return Ok(());
        }
        self.order(&Order::Members(remaining)).await
    }
}
