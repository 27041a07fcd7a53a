//! The statement `create` adds servers without the user knowing which numbers are free, or which
//! servers are members.

use jangada_engine::{Order, OrderError};
use jangada_raft::ServerId;

use super::{Cluster, Runner};

impl<C: Cluster> Runner<C> {
    /// Adds these servers in one change, or else one server with the next free number.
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
}
