//! Injects faults into a server that has its own process. Such a server accepts some of the same
//! orders as a sandbox: the orders that affect links, timings, elections and the state machine.
//!
//! A link's rule applies where messages are sent, so an order only changes the links from this
//! server. To cut two servers off from each other, give the order to both.

use jangada_raft::ServerId;

use super::{ClusterView, Replica, ReplicaExt};
use crate::messages::order::{Order, OrderError, OrderExt, Servers, ServersExt};
use crate::messages::{Campaign, SetApplyDelay, SetTiming};
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;

/// Why a fault was not injected. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DisturbError {
    /// The order does not apply to a server in its own process.
    #[error(
        "a server process takes only commands about links (`partition`, `cut`, `delay`, `loss`, \
         `duplicate`, `reorder`, `speed`, `heal`), timings (`election-timeout`, `heartbeat`), its \
         state machine (`apply`) and elections (`timeout`); for other faults, act on the process \
         itself: kill it, suspend it, or fill its disk"
    )]
    NotSupported,
    /// The order would change the election timeouts while leases are on. Leases rely on all servers
    /// having the same election timeouts.
    #[error(
        "`election-timeout` cannot be changed while leases are on: a leader that does not know of \
         the change yet could serve stale reads from its lease. Start all servers without `leases` \
         to change it"
    )]
    Leases,
    /// The order refers to the leader, but this server knows no leader.
    #[error("this server knows no leader at the moment; retry after the election")]
    NoLeader,
    /// The order is invalid, and a sandbox would refuse it too.
    #[error(transparent)]
    Order(#[from] OrderError),
}

impl Replica {
    /// Carries out the part of an order that concerns this server and the links from it.
    ///
    /// # Errors
    /// If the order does not apply here, or cannot be carried out.
    pub fn disturb(&self, order: &Order) -> Result<(), DisturbError> {
        match order {
            Order::Partition(_)
            | Order::Cut { .. }
            | Order::Delay { .. }
            | Order::Loss { .. }
            | Order::Duplicate { .. }
            | Order::Reorder { .. }
            | Order::Heal
            | Order::HealLinks { .. } => {
                self.network.change_links(order, &[self.id()], |servers| self.resolve(servers))?;
            }
            // A server is slowed down by its peers, which delay what they send to it.
            Order::Speed { servers, latency } => {
                for id in self.resolve(servers)? {
                    self.network.add_remote(id);
                    self.network.set_latency(id, *latency);
                }
            }
            Order::Timeout(servers) => {
                let selected = self.resolve(servers)?;
                if selected.contains(&self.id()) {
                    self.network.check_eligible(&selected)?;
                    self.running.address.do_send(Campaign);
                }
            }
            Order::ElectionTimeout { .. } if self.leases => return Err(DisturbError::Leases),
            Order::ElectionTimeout { .. } | Order::Heartbeat(_) => {
                let timing = order.change_timing(self.timing())?;
                self.timing.set(timing);
                self.running.address.do_send(SetTiming(timing));
            }
            Order::ApplyLatency { servers, latency } => {
                if self.resolve(servers)?.contains(&self.id()) {
                    self.running.machine.do_send(SetApplyDelay(Some(*latency)));
                }
            }
            Order::ApplyStall(servers) => {
                if self.resolve(servers)?.contains(&self.id()) {
                    self.running.machine.do_send(SetApplyDelay(None));
                }
            }
            _ => return Err(DisturbError::NotSupported),
        }

        self.recorder.record(EventKind::OrderIssued(order.clone()));
        Ok(())
    }

    /// Turns a selection such as `followers` into server IDs, using the leader and the members that
    /// this server knows. All members are assumed to be up.
    fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, DisturbError> {
        let ClusterView { leader, members } = self.handle.cluster_view();
        match servers {
            // Accept any ID, because this server may not know all servers.
            Servers::Only(ids) => Ok(ids.clone()),
            selection => {
                selection.resolve(members, leader, |_| true).map_err(|_| DisturbError::NoLeader)
            }
        }
    }
}
