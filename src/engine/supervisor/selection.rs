//! Resolves an order's server selection, such as `leader` or `all`, to the servers that can execute
//! the order.

use jangada_raft::ServerId;

use super::Supervisor;
use crate::messages::order::{OrderError, Servers, ServersExt};
use crate::network::AnyServer;

impl Supervisor {
    /// Returns the selected servers, which must be running. A server that is down is an error,
    /// except that the selection `all` skips it.
    pub(super) fn resolve_running(
        &self,
        servers: &Servers,
    ) -> Result<Vec<(ServerId, AnyServer)>, OrderError> {
        let running = |id| Some((id, self.network.running(id)?));
        servers.select(self.network.resolve(servers)?, running, OrderError::Down)
    }

    /// Returns the selected servers, which must be running and not paused. Selecting a paused
    /// server by its ID or as `leader` is an error, whereas `all` and `followers` skip it.
    pub(super) fn resolve_awake(&self, servers: &Servers) -> Result<Vec<AnyServer>, OrderError> {
        let is_explicit = matches!(servers, Servers::Leader | Servers::Only(_));
        let mut awake = Vec::new();
        for (id, server) in self.resolve_running(servers)? {
            if !server.shared().is_paused() {
                awake.push(server);
            } else if is_explicit {
                return Err(OrderError::Paused(id));
            }
        }
        Ok(awake)
    }

    /// Returns the selected servers, which must be down. A running server is an error, except that
    /// the selection `all` skips it.
    pub(super) fn resolve_down(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        let down = |id| self.network.running(id).is_none().then_some(id);
        servers.select(self.network.resolve(servers)?, down, OrderError::Running)
    }

    /// Returns the selected server. Fails unless exactly one is selected.
    pub(super) fn single_server(&self, servers: &Servers) -> Result<ServerId, OrderError> {
        match self.network.resolve(servers)?[..] {
            [id] => Ok(id),
            _ => Err(OrderError::OneAtATime),
        }
    }
}
