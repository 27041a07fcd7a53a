//! The simulated network carries byte streams between hosts, as TCP does: in order, with a delay,
//! and with a limited window. Faults cut links, slow them, or reset connections in the middle of a
//! write. Host N runs server N, and all clients are on host 0.

mod requests;
mod socket;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{fmt, io};

use jangada_net::internal::lock;
pub(crate) use requests::NoAnswer;
use socket::End;
pub(crate) use socket::Socket;
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};

use crate::random::Rng;

/// The host of the clients.
pub(crate) const CLIENTS: u64 = 0;
/// The most connections that wait to be accepted.
const BACKLOG: usize = 1024;
/// How often a host retries a connection attempt that gets no response.
const RETRANSMISSION: Duration = Duration::from_millis(250);

pub(crate) fn ip_of(host: u64) -> IpAddr {
    [10, 0, host as u8, 1].into()
}

/// A handle to the simulated network. Clones share the same network.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<State>>);

struct State {
    links: Links,
    /// The last ID that was given to a process, a connection or a fault.
    last_id: u64,
    /// For each listening address, the process that listens, and its accept queue.
    listeners: BTreeMap<SocketAddr, (Owner, mpsc::Sender<(Socket, SocketAddr)>)>,
    /// The connections that have at least one open end, by ID. End 0 has dialed, and end 1 has
    /// accepted.
    connections: BTreeMap<u64, [End; 2]>,
    /// The running process of each server's host.
    processes: BTreeMap<u64, Owner>,
}

/// The conditions of all links.
struct Links {
    rng: Rng,
    /// The active faults by ID, each with its sending hosts, its receiving hosts and its effect.
    faults: BTreeMap<u64, (Hosts, Hosts, Effect)>,
    /// The number of writes to all sockets so far.
    writes: u64,
}

/// The process that a socket belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Owner {
    host: u64,
    process: u64,
}

/// A set of hosts, as a bit mask: bit N stands for host N.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hosts(pub(crate) u64);

/// What a fault does to a link, in one direction.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Effect {
    /// Nothing arrives until the fault ends.
    Cut,
    /// Adds `delay` to the latency, and limits the bandwidth of each connection.
    Slow { delay: Duration, bytes_per_ms: u64 },
    /// With this probability, a connection is reset somewhere within a write, or right after it.
    Reset(f64),
}

/// A guard for a fault of the network, which holds the fault's ID. The fault ends when the guard is
/// dropped.
#[must_use]
pub(crate) struct Fault(Network, u64);

/// The network as one process sees it.
#[derive(Clone)]
pub(crate) struct Interface {
    network: Network,
    owner: Owner,
}

/// A listening socket. Connections are refused once it is dropped.
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) connections: mpsc::Receiver<(Socket, SocketAddr)>,
}

jangada_engine::impl_debug!(Interface);

impl Network {
    pub(crate) fn new(rng: Rng) -> Self {
        Self(Arc::new(Mutex::new(State {
            links: Links { rng, faults: BTreeMap::new(), writes: 0 },
            last_id: 0,
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            processes: BTreeMap::new(),
        })))
    }

    /// Returns the interface of a new process on this host.
    pub(crate) fn interface(&self, host: u64) -> Interface {
        let mut state = self.state();
        let owner = Owner { host, process: state.new_id() };
        state.processes.insert(host, owner);
        Interface { network: self.clone(), owner }
    }

    /// Begins a fault of all links that lead from a host in `from` to a host in `to`.
    pub(crate) fn one_way(&self, from: Hosts, to: Hosts, effect: Effect) -> Fault {
        let mut state = self.state();
        let id = state.new_id();
        state.links.faults.insert(id, (from, to, effect));
        Fault(self.clone(), id)
    }

    /// Begins a fault of all links between two sets of hosts, in both directions.
    pub(crate) fn between(&self, these: Hosts, those: Hosts, effect: Effect) -> [Fault; 2] {
        [self.one_way(these, those, effect), self.one_way(those, these, effect)]
    }

    /// Waits until the arrival time of all bytes in flight. On a slow link, that may take seconds.
    pub(crate) async fn drain(&self) {
        let last = self.state().connections.values().flatten().filter_map(End::last_arrival).max();
        if let Some(last) = last {
            sleep_until(last).await;
        }
    }

    /// Returns the number of writes to all sockets so far.
    pub(crate) fn writes(&self) -> u64 {
        self.state().links.writes
    }

    /// Returns how many connected sockets a host has open.
    pub(crate) fn open_sockets(&self, host: u64) -> usize {
        let is_own = |end: &&End| end.is_open && end.owner.host == host;
        self.state().connections.values().flatten().filter(is_own).count()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl State {
    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Links {
    /// Returns the effects of all active faults on the link from host `from` to host `to`.
    fn effects(&self, from: u64, to: u64) -> impl Iterator<Item = Effect> {
        self.faults
            .values()
            .filter(move |(senders, receivers, _)| senders.contains(from) && receivers.contains(to))
            .map(|(_, _, effect)| *effect)
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.effects(from, to).any(|effect| effect == Effect::Cut)
    }
}

impl Drop for Fault {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.links.faults.remove(&self.1);

        // Wake all readers and writers, because any of them may be waiting for a cut to end.
        for end in state.connections.values_mut().flatten() {
            end.wake();
        }
    }
}

impl Interface {
    pub(crate) fn ip(&self) -> IpAddr {
        ip_of(self.owner.host)
    }

    /// Listens on an address. Fails if another `Listener` for that address still exists.
    pub(crate) fn bind(&self, address: SocketAddr) -> io::Result<Listener> {
        let mut state = self.network.state();
        if state.listeners.get(&address).is_some_and(|(_, queue)| !queue.is_closed()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (queue, connections) = mpsc::channel(BACKLOG);
        state.listeners.insert(address, (self.owner, queue));
        Ok(Listener { address, connections })
    }

    /// Connects to an address. While the link is cut, the call waits without a timeout.
    pub(crate) async fn dial(&self, address: SocketAddr) -> io::Result<Socket> {
        let from = self.owner.host;
        let to = (0..64).find(|host| ip_of(*host) == address.ip());
        let to = to.ok_or(io::ErrorKind::HostUnreachable)?;
        sleep(socket::LATENCY).await;
        let is_cut = |state: &State| state.links.is_cut(from, to) || state.links.is_cut(to, from);
        while is_cut(&self.network.state()) {
            sleep(RETRANSMISSION).await;
        }

        // Find the listener, and reserve a slot in its accept queue. If the dialing process is a
        // server that has ended during the wait above, it must not get a connection.
        let mut state = self.network.state();
        let is_alive = from == CLIENTS || state.processes.get(&from) == Some(&self.owner);
        let listener = if is_alive { state.listeners.get(&address).cloned() } else { None };
        let (acceptor, queue) = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let slot = queue.try_reserve().map_err(|_| io::ErrorKind::ConnectionRefused)?;

        // The caller gets end 0 of the new connection, and the listener gets end 1.
        let id = state.new_id();
        let ends = [self.owner, acceptor].map(|owner| End::new(owner, &mut state.links.rng));
        state.connections.insert(id, ends);
        let ephemeral_port = id as u16 | 0x8000;
        let source = SocketAddr::new(self.ip(), ephemeral_port);
        slot.send((Socket::new(self.network.clone(), id, 1), source));
        Ok(Socket::new(self.network.clone(), id, 0))
    }

    /// Closes all sockets of the process, as the kernel does when a process exits.
    pub(crate) fn close(&self) {
        let mut state = self.network.state();
        state.processes.remove(&self.owner.host);
        state.listeners.retain(|_, (owner, _)| *owner != self.owner);
        for [first, second] in state.connections.values_mut() {
            if first.owner == self.owner {
                first.close(second);
            }
            if second.owner == self.owner {
                second.close(first);
            }
        }
    }
}

impl Hosts {
    pub(crate) const ALL: Self = Self(u64::MAX);
    pub(crate) const SERVERS: Self = Self::ALL.without(Self::only(CLIENTS));

    pub(crate) const fn only(host: u64) -> Self {
        Self(1 << host)
    }

    pub(crate) const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    fn contains(self, host: u64) -> bool {
        self.0 >> host & 1 == 1
    }
}

impl FromIterator<Hosts> for Hosts {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        Self(sets.into_iter().fold(0, |all, hosts| all | hosts.0))
    }
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |host| if host == CLIENTS { "the clients".into() } else { format!("S{host}") };
        let names: Vec<_> = (0..64).filter(|host| self.contains(*host)).map(name).collect();
        write!(f, "[{}]", names.join(", "))
    }
}
