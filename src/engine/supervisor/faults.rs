//! Injects faults other than crashes: the supervisor pauses servers, slows their state machines,
//! corrupts their disks, and skews their clocks.

use std::time::Duration;

use jangada_invariants::internal::Fact;
use jangada_raft::Time;
use jangada_storage::DiskFault;
use jangada_storage::internal::ServerDiskError;
use jangada_storage::internal::prelude::*;

use super::Supervisor;
use super::hosts::Host;
use crate::TraceKind;
use crate::messages::order::{OrderError, Servers};
use crate::messages::{SetApplyDelay, Wake};
use crate::network::AnyServer;
use crate::observe::record::RecorderExt;
use crate::runtime::clock::LocalClock;

impl Supervisor {
    pub(super) fn pause(&self, servers: &Servers) -> Result<(), OrderError> {
        for (id, _) in self.resolve_running(servers)? {
            self.recorder.trace(|| TraceKind::Paused { server: id });
            self.network.set_paused(id, true);
        }
        Ok(())
    }

    pub(super) fn resume(&self, servers: &Servers) -> Result<(), OrderError> {
        for (id, server) in self.resolve_running(servers)? {
            if server.shared().is_paused() {
                self.recorder.trace(|| TraceKind::Resumed { server: id });
            }
            self.network.set_paused(id, false);
            server.tell(Wake);
        }
        Ok(())
    }

    /// Changes the disks or clocks of servers, and wakes the servers to rearm their timers.
    pub(super) fn change_hosts(
        &self,
        servers: &Servers,
        change: impl Fn(&Host, Time),
    ) -> Result<(), OrderError> {
        for id in self.network.resolve(servers)? {
            if let Some(host) = self.hosts.get(&id) {
                change(host, self.clock.now());
            }
            if let Some(server) = self.network.running(id) {
                server.tell(Wake);
            }
        }
        Ok(())
    }

    pub(super) fn set_clock_rate(&self, servers: &Servers, rate: f64) -> Result<(), OrderError> {
        let (slowest, fastest) = LocalClock::RATES;
        if !(slowest..=fastest).contains(&rate) {
            return Err(OrderError::ClockRate);
        }
        for server in self.network.resolve(servers)? {
            self.recorder.report_clock_rate(server, rate);
        }
        self.change_hosts(servers, |host, now| host.clock.set_rate(now, rate))
    }

    /// Sets the clocks of these servers forward by `by`, or backward if `back` is true.
    pub(super) fn jump_clocks(
        &self,
        servers: &Servers,
        by: Duration,
        back: bool,
    ) -> Result<(), OrderError> {
        self.change_hosts(servers, |host, now| host.clock.jump(now, by, back))?;
        // A clock that jumps forward can make a lock expire early. Tell the invariant monitor, so
        // that it allows for the jump.
        if !back {
            self.recorder.report_clock_jump(by);
        }
        Ok(())
    }

    /// Injects a disk fault. If the servers were given by number, the order fails unless the fault
    /// applies to all of them. Otherwise the order fails only if the fault applies to none.
    pub(super) fn inject_disk_fault(
        &mut self,
        servers: &Servers,
        fault: DiskFault,
    ) -> Result<(), OrderError> {
        let must_apply_to_all = matches!(servers, Servers::Only(_));
        let to_order_error = |id, why| match why {
            ServerDiskError::Memory => OrderError::MemoryDisk(id),
            ServerDiskError::NothingToCorrupt => OrderError::NothingToHarm(id),
            ServerDiskError::Running => OrderError::MustBeDown(id),
            // `Sound` means that the disk is still usable.
            ServerDiskError::Sound => OrderError::NotLost(id),
        };

        // Check all disks first, so that a refused order changes nothing.
        let mut targets = Vec::new();
        let mut first_refusal = None;
        for id in self.network.resolve(servers)? {
            let running = self.network.running(id);
            let Some(host) = self.hosts.get(&id) else { continue };
            match host.disk.can_inject_fault(fault, running.is_some()) {
                Ok(()) => targets.push((id, running)),
                Err(why) => first_refusal = first_refusal.or(Some(to_order_error(id, why))),
            }
        }
        if let Some(error) = first_refusal
            && (must_apply_to_all || targets.is_empty())
        {
            return Err(error);
        }

        // Inject the fault, and wake each running server so that it notices.
        for (id, running) in targets {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            // Tell the invariant monitor if the fault may make the server fail or lose data.
            if fault.harms() {
                self.recorder.report(&Fact::DiskHarmed { server: id });
            }
            host.disk
                .inject_fault(fault, running.is_some())
                .map_err(|why| to_order_error(id, why))?;
            if fault == DiskFault::Destroy {
                host.machine.destroy();
            }
            if let Some(server) = running {
                server.tell(Wake);
            }
        }
        Ok(())
    }

    /// Makes the state machines of these servers wait before each batch of entries. `None` stalls
    /// them completely. The setting is stored with the host, so it survives restarts.
    pub(super) fn set_apply_delay(
        &mut self,
        servers: &Servers,
        apply_delay: Option<Duration>,
    ) -> Result<(), OrderError> {
        for id in self.network.resolve(servers)? {
            if let Some(host) = self.hosts.get_mut(&id) {
                host.apply_delay = apply_delay;
            }
            if let Some(server) = self.network.running(id).and_then(AnyServer::own) {
                server.machine.do_send(SetApplyDelay(apply_delay));
            }
        }
        Ok(())
    }
}
