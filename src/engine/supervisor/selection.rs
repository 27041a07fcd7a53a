//! Resolves an order's server selection, such as `leader` or `all`, to the servers that can execute
//! the order.

use jangada_raft::ServerId;

use super::Supervisor;
use crate::messages::order::{OrderError, Servers, ServersExt};
use crate::network::AnyServer;

impl Supervisor {
    /// Resolves `servers` to running ones. A named server that is down is an error; `all` skips it.
    pub(super) fn resolve_running(
        &self,
        servers: &Servers,
    ) -> Result<Vec<(ServerId, AnyServer)>, OrderError> {
        let running = |id| Some((id, self.network.running(id)?));
        servers.select(self.network.resolve(servers)?, running, OrderError::Down)
    }

    /// Resolves `servers` to running ones that are not paused. A named server that is paused is an
    /// error; `all` and `followers` skip it.
    pub(super) fn resolve_awake(&self, servers: &Servers) -> Result<Vec<AnyServer>, OrderError> {
        let named = matches!(servers, Servers::Leader | Servers::Only(_));
        let mut awake = Vec::new();
        for (id, server) in self.resolve_running(servers)? {
            if !server.shared().is_paused() {
                awake.push(server);
            } else if named {
                return Err(OrderError::Paused(id));
            }
        }
        Ok(awake)
    }

    pub(super) fn resolve_down(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        let down = |id| self.network.running(id).is_none().then_some(id);
        servers.select(self.network.resolve(servers)?, down, OrderError::Running)
    }

    pub(super) fn single_server(&self, servers: &Servers) -> Result<ServerId, OrderError> {
        match self.network.resolve(servers)?[..] {
            [one] => Ok(one),
            _ => Err(OrderError::OneAtATime),
        }
    }
}
