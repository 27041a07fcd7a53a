//! Creates, stops and restarts the servers of a sandbox. A [`Host`] simulates the computer that a
//! server runs on: it has the disk and the clock, which are all that survives a crash.
//!
//! `self.staging` holds the changes with which a user has staged a situation, such as *held*
//! (frozen) election timers. They are applied again whenever a server starts.

use std::rc::Rc;
use std::time::Duration;

use jangada_invariants::internal::Fact;
use jangada_raft::{Configuration, PersistentState, ServerId};
use jangada_storage::internal::{SalvageError, ServerDisk};
use jangada_storage::{Identity, StorageError};
use uuid::Uuid;

use super::Supervisor;
use crate::messages::End;
use crate::messages::order::{Order, OrderError, Servers};
use crate::network::AnyServer;
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;
use crate::observe::status::Condition;
use crate::runtime::clock::LocalClock;
use crate::runtime::random::{RngStream, seeded_rng};
use crate::seam::disk::{MachineHome, SandboxHome};
use crate::server::student::{SharedCore, StudentServer, new_core};
use crate::server::{Launch, launch};

/// The simulated host of a server: everything that survives when the server stops.
pub(super) struct Host {
    pub(super) disk: ServerDisk,
    /// The directory of an on-disk state machine.
    pub(super) machine: Rc<SandboxHome>,
    /// The server's clock, which may be wrong.
    pub(super) clock: LocalClock,
    /// How long the state machine takes to apply a batch; `None` while it is stalled.
    pub(super) apply_delay: Option<Duration>,
    /// How the server stopped, if it is down.
    pub(super) ended: Condition,
    /// The error that stopped the server, if any.
    pub(super) failure: Option<StorageError>,
    /// The Raft core, if this server runs a third-party implementation such as a student's.
    pub(super) student: Option<SharedCore>,
}

impl Host {
    fn fail(&mut self, error: StorageError) {
        self.ended = Condition::Failed;
        self.failure = Some(error);
    }
}

impl Supervisor {
    /// Creates a host whose disk holds `initial`, and starts its server.
    pub(super) fn create(&mut self, id: ServerId, initial: &PersistentState) {
        let identity = Identity { cluster: self.cluster, server: id };
        let rng = seeded_rng(self.options.seed, &RngStream::Disk(id));
        let host = Host {
            disk: ServerDisk::new(self.options.disks, identity, initial.clone(), rng),
            machine: Rc::default(),
            clock: LocalClock::new(),
            apply_delay: Some(Duration::ZERO),
            ended: Condition::Stopped,
            failure: None,
            student: new_core(id, &self.network.servers()),
        };
        self.staging.borrow_mut().clocks.insert(id, host.clock.clone());
        self.hosts.insert(id, host);
        self.network.set_cluster(id, self.cluster);
        self.start_or_fail(id);
    }

    /// Creates a server that is going to join the cluster, unless it exists.
    fn create_joining(&mut self, id: ServerId) {
        if !self.hosts.contains_key(&id) {
            self.network.add(id);
            // The user may have frozen the election timers of future servers too.
            if self.staging.borrow().holds_new_timers {
                self.staging.borrow_mut().held_timers.insert(id);
            }
            self.create(id, &PersistentState::joining());
        }
    }

    /// Creates the servers that an order names as members, unless they exist.
    pub(super) fn create_missing(&mut self, order: &Order) {
        match order {
            Order::Add { server, .. } => self.create_joining(*server),
            Order::Members(voters) => {
                for id in voters {
                    self.create_joining(*id);
                }
            }
            _ => {}
        }
    }

    /// Starts servers that are down. If a server cannot start from its disk, the whole order fails,
    /// unless the selection is `Servers::All`. In that case, only that server stays down.
    pub(super) fn start(&mut self, servers: &Servers) -> Result<(), OrderError> {
        let down = self.resolve_down(servers)?;
        if *servers != Servers::All {
            // Check all disks first, so that a refused order starts no server.
            for id in &down {
                let Some(host) = self.hosts.get(id) else { continue };
                host.disk.storage().map_err(|error| OrderError::Failed(*id, error))?;
            }
        }
        for id in down {
            self.start_or_fail(id);
        }
        Ok(())
    }

    /// Starts a server using only the state on its disk, or records why it cannot start.
    fn start_or_fail(&mut self, id: ServerId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let storage = match host.disk.storage() {
            Ok(storage) => storage,
            Err(error) => {
                self.recorder.record(EventKind::Failed { server: id, error: error.clone() });
                return host.fail(error);
            }
        };

        // Each incarnation, that is, each start of a server, gets its own stream of random numbers.
        let incarnation = self.network.incarnation(id);
        let machine_override = self.staging.borrow().machines.as_ref().map(|choose| choose(id));
        let rng = seeded_rng(self.options.seed, &RngStream::Server { id, incarnation });
        let network = self.network.clone();
        let recorder = self.recorder.clone();

        let running = if let Some(core) = host.student.clone() {
            // A third-party server can also stop without an order, when its process exits. Nothing
            // updates `ended` in that case, so set it in advance.
            host.ended = Condition::Crashed;
            let settings = (self.options.raft.timing, self.options.snapshots.entries);
            let network = (Box::new(network) as _, Configuration::new(self.network.servers()));
            let (address, shared) =
                StudentServer::launch(id, core, storage, network, recorder, settings, rng);
            AnyServer::Student(address, shared)
        } else {
            AnyServer::Own(launch(Launch {
                id,
                cluster: self.network.cluster(id),
                options: self.options.raft.clone(),
                policy: self.options.snapshots,
                scrub_period: None,
                storage,
                network: Box::new(network),
                recorder,
                clock: self.clock,
                local: host.clock.clone(),
                rng,
                machine: machine_override.unwrap_or_else(|| (self.options.machine)()),
                // This function builds the hooks that are specific to the kind of state machine.
                seam: self.options.seam,
                apply_delay: host.apply_delay,
                black_box: None,
                holds_first_entry: false,
            }))
        };

        host.failure = None;
        running.shared().set_machine_home(MachineHome::Sandbox(Rc::downgrade(&host.machine)));
        running.shared().set_timer_held(self.staging.borrow().held_timers.contains(&id));
        self.network.attach(id, running);
    }

    /// Records the servers that stopped because of an error rather than an order.
    pub(super) fn collect_failures(&mut self) {
        for (id, error) in self.network.take_failed() {
            if let Some(host) = self.hosts.get_mut(&id) {
                let orderly = false;
                host.disk.server_stopped(orderly, self.clock.now());
                host.fail(error);
            }
        }
    }

    pub(super) fn end_running(
        &mut self,
        servers: &Servers,
        condition: Condition,
    ) -> Result<(), OrderError> {
        for (id, _) in self.resolve_running(servers)? {
            self.end(id, condition);
        }
        Ok(())
    }

    /// Stops a server, and drops the messages in flight to it. Unless the stop is graceful, writes
    /// that were not fsynced are lost too.
    pub(super) fn end(&mut self, id: ServerId, condition: Condition) {
        let Some(running) = self.network.detach(id) else { return };
        running.tell(End);
        let orderly = condition == Condition::Stopped;
        if let Some(host) = self.hosts.get_mut(&id) {
            host.disk.server_stopped(orderly, self.clock.now());
            host.machine.close(orderly);
            host.ended = condition;
        }
        self.recorder.report(&Fact::Ended { server: id });
        self.recorder.record(EventKind::Ended { server: id, orderly });
    }

    /// Formats the disks of servers that cannot start from them, or belong to another cluster, and
    /// starts the servers. Fails if a selected server's disk is usable. With `Servers::All`, it
    /// skips such servers instead, and fails only if that leaves none.
    pub(super) fn rejoin(&mut self, servers: &Servers) -> Result<(), OrderError> {
        let is_usable = |id: &ServerId| {
            self.hosts.get(id).is_some_and(|host| host.disk.is_usable_in(self.cluster))
        };
        let (usable, lost): (Vec<_>, Vec<_>) =
            self.resolve_down(servers)?.into_iter().partition(is_usable);
        if let Some(id) = usable.first()
            && (*servers != Servers::All || lost.is_empty())
        {
            return Err(OrderError::NotLost(*id));
        }

        for id in lost {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            // `false` says that the server is not running.
            let formatted = host.disk.reformat(self.cluster, false);
            formatted.map_err(|_| OrderError::NotLost(id))?;
            // Within the same cluster, only the log is replaced. The state machine keeps its data,
            // and is then ahead of the log.
            if self.network.cluster(id) != self.cluster {
                host.machine.destroy();
            }
            self.network.set_cluster(id, self.cluster);
            self.start_or_fail(id);
        }
        Ok(())
    }

    /// Exchanges the disks of servers with their spare disks. All selected servers must be down.
    pub(super) fn swap_disks(&mut self, servers: &Servers) -> Result<(), OrderError> {
        let ids = self.network.resolve(servers)?;
        if let Some(id) = ids.iter().find(|id| self.network.running(**id).is_some()) {
            return Err(OrderError::MustBeDown(*id));
        }

        for id in ids {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            // All disks are of one kind, so this fails for the first server or for none.
            host.disk.swap_with_spare().map_err(|_| OrderError::MemoryDisk(id))?;
            // An on-disk state machine has no spare, and is rebuilt from the log.
            host.machine.destroy();
            self.recorder.report(&Fact::DiskSwapped { server: id });
        }
        Ok(())
    }

    /// Creates a new cluster from the disk of a server that is down, and starts that server.
    pub(super) fn salvage(&mut self, id: ServerId) -> Result<(), OrderError> {
        let is_running = self.network.running(self.network.check_exists(id)?).is_some();
        // Derive the new cluster's ID from the seed, so that the run stays reproducible.
        let cluster = Uuid::from_u64_pair(1 + self.network.incarnation(id), self.options.seed);
        let Some(host) = self.hosts.get_mut(&id) else { return Err(OrderError::Down(id)) };
        let salvage = host.disk.salvage(cluster, is_running).map_err(|why| match why {
            SalvageError::Running => OrderError::MustBeDown(id),
            why => OrderError::Unsalvaged(id, why.to_string()),
        })?;
        // Salvage creates a new data directory that contains only the log.
        host.machine.destroy();
        self.cluster = cluster;
        self.network.bootstrap_cluster(id, cluster);
        self.recorder.report(&Fact::Salvaged { server: id });
        self.recorder.record(EventKind::Salvaged { server: id, salvage });
        self.start_or_fail(id);
        Ok(())
    }
}
