//! [`Peers`] manages all connections of one process: from a server to its peers, from peers and
//! clients to a server, and from a client to the servers.
//!
//! **Each connection carries the messages and calls of the end that opened it**, and the responses
//! to these calls. So there are four connections between two servers: each connects to the other
//! twice, once for Raft messages and once for bulk data. Each kind of connection is a [`Lane`]. A
//! *call* is a client's command or query, and uses the bulk lane. Attempts to reach a server that
//! is down back off exponentially. When that server connects to this process, the next attempt
//! follows promptly.
//!
//! **The address of a server** comes from an operator, from the server itself when it connects, or
//! from another server that knows it. So two servers find each other even if no operator has
//! given either of them the other's address.
//!
//! **Sending never blocks.** Packets wait in a bounded queue. When it is full, the oldest messages
//! are dropped; without a connection, all messages are dropped. Raft allows that. Calls are never
//! dropped silently: they are refused, or their outcome is reported as unknown.
//!
//! Every `select!` is biased: a random polling order would make runs over a simulated network
//! irreproducible.
//!
//! Entries and heartbeats share a connection, because a heartbeat that overtook its entries would
//! look like a loss. On a slow link the heartbeat is therefore late, and [`Peers::is_receiving`]
//! and [`Peers::is_sending`] distinguish that from a failure. Writes are batched: a connection's
//! writer encodes the queued packets into one buffer, and the next batch accumulates while that
//! buffer is written.

mod accept;
mod backoff;
mod bootstrap;
pub(crate) mod caller;
mod connection;
mod dial;
mod duplicate;
mod level;
mod load;
mod log_limiter;
mod machine;
mod outbox;
mod pings;
pub(crate) mod report;
pub(crate) mod roster;
mod stats;
mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{fmt, io};

use easy_ext::ext;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;
use uuid::Uuid;

pub use bootstrap::{Bootstrap, CharterError};
pub use caller::Caller;
pub use level::{Levels, NEWEST_LEVEL};
pub use log_limiter::LogLimiter;
pub use machine::Machines;
pub use stats::PeerStats;
pub use transport::{BoxFuture, Listener, Tcp, Transport};

use jangada_raft::{MachineName, Message, ServerId};

use self::connection::MAX_LARGE_FRAMES;
use self::load::LinkLoad;
use self::outbox::{MAX_CLIENT_ANSWER_BYTES, Outbox};
use self::report::{REPORT_LEVEL, ReceivedReports, Report, ReportedDate};
use self::roster::Roster;
use self::stats::Counters;
use super::handshake::{AdvertisedAddresses, FIRST_LEVEL, Hello, Lane, Role};
use super::mutex::lock;
use super::packet::{Packet, PacketExt};
use super::tls::Tls;
use super::{Attachment, Audit, CallError, Request, Response};
use crate::free_space::FreeSpace;

/// The most servers that one process has connections with.
const MAX_PEERS: usize = 128;
/// The most clients connected at a time.
const MAX_CLIENTS: usize = 1024;
/// The timeout for connecting, and separately for the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum length of an address that is learned from another server. It allows for a host name
/// of 253 bytes, which is the limit in DNS, and a port.
const MAX_ADDRESS_BYTES: usize = 260;

/// A function that returns whether a client with the given token is accepted.
pub type TokenCheck = dyn Fn(&str) -> bool + Send + Sync;

/// The configuration of [`Peers`].
#[derive(Clone)]
pub struct PeersConfig {
    /// The cluster. Connections with other clusters are refused.
    pub cluster: Uuid,
    /// The identity of this process: a server with its ID, or a client.
    pub role: Role,
    /// Where this process listens: `host:port`, port 0 for any free one. `None` for a client.
    pub listen: Option<String>,
    /// Where this process tells others to reach it. The address for peers defaults to where it
    /// listens.
    pub advertise: AdvertisedAddresses,
    /// The addresses of the servers, as `host:port`.
    pub peers: BTreeMap<ServerId, String>,
    /// Whether connections are encrypted.
    pub security: Security,
    /// Checks the tokens of clients. If this is `None`, a client needs a certificate when TLS is
    /// on, and no credentials when TLS is off.
    pub token_check: Option<Arc<TokenCheck>>,
    /// The token that this process sends as a client.
    pub token: Option<String>,
    /// The initial members of the cluster, if this is a server that knows them. A server that
    /// reports different initial members is refused.
    pub founders: Vec<ServerId>,
    /// The longest delay between attempts to connect.
    pub max_backoff: Duration,
    /// The seed of the delays between attempts, and of the uuids of files. Random by default.
    pub seed: u64,
    /// The transport that opens and accepts the connections.
    pub transport: Arc<dyn Transport>,
}

/// Whether connections are encrypted and authenticated.
#[derive(Clone, Debug)]
pub enum Security {
    /// TLS, with certificates of the cluster's authority.
    Tls(Arc<Tls>),
    /// Plain text: anyone who reaches the port can pose as a server of the cluster.
    Insecure,
}

/// What arrives over the connections.
#[derive(Debug)]
pub enum Delivery {
    /// A Raft message from another server.
    Message {
        /// The server.
        from: ServerId,
        /// The message.
        message: Message,
        /// The entries or snapshot data that belong to it.
        attachment: Attachment,
    },
    /// A comparison of states, or a report of a full disk, from another server.
    Audit {
        /// The server.
        from: ServerId,
        /// The message.
        audit: Audit,
    },
    /// A call from a client, or from a server on behalf of its client.
    Call {
        /// Receives the answer.
        caller: Caller,
        /// The command or query.
        request: Request,
    },
    /// The result of a call that was sent to this server.
    Answer {
        /// The server.
        from: ServerId,
        /// The number of the call.
        number: u64,
        /// Its result.
        answer: Result<Response, CallError>,
    },
    /// The process of another server has ended: it closed the connection, and refuses new ones.
    Gone {
        /// The server.
        from: ServerId,
    },
}

/// Why [`Peers`] cannot be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeersError {
    /// The address cannot be listened on.
    #[error(
        "cannot listen for peers at {address}: {error}; is another process listening there, and \
         does the address belong to this host?"
    )]
    Listen {
        /// The address.
        address: String,
        /// The system's error.
        error: io::Error,
    },
}

/// A handle to the connections of one process. They are closed when the last handle is dropped, or
/// by [`close`](Self::close).
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
    /// Closes the connections when the last handle is dropped. The tasks hold only `Shared`.
    guard: Arc<CloseGuard>,
}

/// The state that the handles share with the tasks of all connections.
struct Shared {
    config: PeersConfig,
    /// The feature level of this process, and the levels that its peers understand.
    levels: Arc<Levels>,
    /// Which bootstrap of the cluster this process belongs to, in case there has been more than
    /// one.
    bootstrap: Arc<Bootstrap>,
    /// The name of this process's state machine, and the names that its peers have given.
    machines: Machines,
    runtime: Handle,
    /// The address that the listener is bound to.
    local: Option<SocketAddr>,
    peers: Mutex<BTreeMap<ServerId, Arc<Peer>>>,
    /// The addresses that an operator has set, including those of servers that were removed since.
    /// They override the advertised addresses, as long as they work.
    operator_addresses: Mutex<BTreeMap<ServerId, String>>,
    /// The servers that seem to have run as two processes since the last call of `take_duplicates`.
    duplicates: Mutex<BTreeSet<ServerId>>,
    /// The callback that receives everything that arrives over the connections.
    inbound: Box<dyn Fn(Delivery) + Send + Sync>,
    /// Limits what refused connections write to the log.
    rejection_log: Mutex<LogLimiter>,
    /// The slots for clients.
    clients: Arc<Semaphore>,
    /// The slots for large frames of clients.
    large_frames: Arc<Semaphore>,
    /// The memory budget, in bytes, for the answers that are queued for clients.
    answer_memory: Arc<Semaphore>,
    /// The free space that this server has last reported.
    free_space: Mutex<Option<FreeSpace>>,
    /// The date (the time of its wall clock) that this server has last reported.
    date: Mutex<Option<ReportedDate>>,
}

/// One other server.
struct Peer {
    id: ServerId,
    /// Where the server is reached, if that is known.
    address: Mutex<Option<String>>,
    /// Where the server says that it can be reached.
    advertise: Mutex<AdvertisedAddresses>,
    /// The connections to the server, indexed by `Lane`.
    lanes: [Outgoing; 2],
    /// The connections from the server, indexed by `Lane`.
    incoming: [Incoming; 2],
    /// Tracks whether a large frame is in transit to or from the server.
    load: Arc<LinkLoad>,
    /// What the server has last reported about itself, such as its free space.
    reports: Arc<ReceivedReports>,
    /// Detects whether two processes run with the server's ID.
    duplicate: Mutex<duplicate::DuplicateDetector>,
    /// The tasks that keep the outgoing lanes connected.
    tasks: Mutex<Vec<AbortHandle>>,
}

/// A lane to another server.
#[derive(Default)]
struct Outgoing {
    outbox: Arc<Outbox>,
    counters: Arc<Counters>,
    /// Wakes the lane's task. The task then ends its backoff early or, if it is connected, checks
    /// whether the server's address has changed.
    retry_now: Notify,
    /// When the current connection was made.
    connected_since: Mutex<Option<Instant>>,
    /// Why there is no connection although the server was reached.
    refusal: Mutex<Option<String>>,
}

/// A lane from another server.
#[derive(Default)]
struct Incoming {
    counters: Arc<Counters>,
    /// Closes the lane's connection. The value sent is the address of the connection that
    /// supersedes it, if any.
    close: Mutex<Option<oneshot::Sender<Option<SocketAddr>>>>,
}

/// Stops the listener and closes all connections when it is dropped.
struct CloseGuard {
    shared: Arc<Shared>,
    listener: Mutex<Option<JoinHandle<()>>>,
}

impl PeersConfig {
    /// Creates a configuration with the defaults: no peers, TCP, at most 1 s between attempts.
    pub fn new(cluster: Uuid, role: Role, security: Security) -> Self {
        Self {
            cluster,
            role,
            listen: None,
            advertise: AdvertisedAddresses::default(),
            peers: BTreeMap::new(),
            security,
            token_check: None,
            token: None,
            founders: Vec::new(),
            max_backoff: Duration::from_secs(1),
            seed: Uuid::new_v4().as_u64_pair().0,
            transport: Arc::new(Tcp),
        }
    }
}

impl Peers {
    /// Listens, and begins to connect to the peers. `inbound` is called with everything that
    /// arrives, on the current runtime. It may send, but must not block.
    ///
    /// If `inbound` holds a handle to these `Peers`, as a server's callback does, the last handle
    /// is never dropped. The connections then end only when they are [closed](Self::close), or with
    /// the runtime.
    ///
    /// # Errors
    /// If the configured address cannot be listened on.
    pub async fn start(
        config: PeersConfig,
        inbound: impl Fn(Delivery) + Send + Sync + 'static,
    ) -> Result<Self, PeersError> {
        // There is no disk to store the feature level on, so the closure that stores it does
        // nothing.
        Self::start_with_levels(config, Levels::new(FIRST_LEVEL, |_| Ok(())), inbound).await
    }

    /// Starts the connections like [`start`](Self::start), and refuses the servers and clients of
    /// other state machines. For a server, `Replica::connect` does this.
    ///
    /// # Errors
    /// If the configured address cannot be listened on.
    pub async fn start_for(
        machine: MachineName,
        config: PeersConfig,
        inbound: impl Fn(Delivery) + Send + Sync + 'static,
    ) -> Result<Self, PeersError> {
        let levels = Levels::new(FIRST_LEVEL, |_| Ok(()));
        let bootstrap = Bootstrap::in_memory(&config.role);
        Self::start_with(Some(machine), config, levels, bootstrap, inbound).await
    }

    /// Closes the listener and all connections, even if there are other handles. Whatever is sent
    /// from now on is lost. Afterwards another server can listen on the address.
    pub async fn close(&self) {
        let listener = lock(&self.guard.listener).take();
        if let Some(listener) = listener {
            listener.abort();
            // The result only says that the listener was aborted.
            let _ = listener.await;
        }
        for id in self.known() {
            self.remove(id);
        }
    }

    /// Returns the address that this process listens on, if it listens.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.shared.local
    }

    /// Sends a Raft message, which may be lost. Only servers may call this.
    pub fn send(&self, to: ServerId, message: Message, attachment: Attachment) {
        let packet = Packet::Message { message, attachment };
        self.shared.send(to, packet.lane(), packet);
    }

    /// Sends an [`Audit`]. It may be lost.
    pub fn audit(&self, to: ServerId, audit: Audit) {
        let packet = Packet::Audit(audit);
        self.shared.send(to, packet.lane(), packet);
    }

    /// Sends a call. The caller chooses the `number`, which no other unanswered call to that server
    /// may have. The result arrives as exactly one [`Delivery::Answer`].
    ///
    /// # Errors
    /// If there is no connection, the call is larger than a frame, or the queue is full (65,536
    /// unanswered calls or 64 MiB). The call was not sent then, and there will be no answer.
    pub fn call(&self, to: ServerId, number: u64, request: Request) -> Result<(), CallError> {
        let peer = self.shared.peer(to).ok_or(CallError::Unreachable)?;
        peer.lane(Lane::Bulk).outbox.push_call(number, request)
    }

    /// Sets the address of a known or new server. Connections to its previous address are closed.
    pub fn set_address(&self, id: ServerId, address: impl Into<String>) {
        if self.shared.config.role == Role::Server(id) {
            return;
        }
        let address = address.into();
        if let Some(peer) = self.shared.peer_or_insert(id) {
            lock(&self.shared.operator_addresses).insert(id, address.clone());
            peer.set_address(address);
        }
    }

    /// Closes the connections with a server and forgets it, until that server connects to this
    /// process again. Calls that were sent to it have an unknown outcome.
    pub fn remove(&self, id: ServerId) {
        let peer = self.shared.peers().remove(&id);
        if let Some(peer) = peer {
            peer.disconnect();
            self.shared.levels.forget(id);
            self.shared.machines.forget(id);
            for (number, error) in peer.lanes.iter().flat_map(|lane| lane.outbox.close()) {
                (self.shared.inbound)(Delivery::Answer { from: id, number, answer: Err(error) });
            }
        }
    }

    /// Returns all known servers, except this one.
    pub fn known(&self) -> Vec<ServerId> {
        self.shared.peers().keys().copied().collect()
    }

    /// Returns the address at which this process connects to a server, and the addresses that the
    /// server advertises. Returns `None` if the server or its address is unknown.
    pub fn address(&self, id: ServerId) -> Option<(String, AdvertisedAddresses)> {
        let peer = self.shared.peer(id)?;
        let address = lock(&peer.address).clone()?;
        let advertise = lock(&peer.advertise).clone();
        Some((address, advertise))
    }

    /// Returns statistics of the connections with a server, or `None` if the server is unknown.
    pub fn stats(&self, id: ServerId) -> Option<PeerStats> {
        let peer = self.shared.peer(id)?;
        let mut stats = PeerStats::default();
        for lane in &peer.lanes {
            lane.counters.add_to(&mut stats);
            let (queued_bytes, dropped) = lane.outbox.usage();
            stats.queued_bytes += queued_bytes;
            stats.dropped += dropped;

            // Report the age of the first lane that is connected.
            let since = *lock(&lane.connected_since);
            stats.connected = stats.connected.or(since.map(|since| since.elapsed()));
        }
        for lane in &peer.incoming {
            lane.counters.add_to(&mut stats);
        }
        Some(stats)
    }

    /// Returns whether there is a connection to a server.
    pub fn is_connected(&self, id: ServerId) -> bool {
        self.stats(id).is_some_and(|stats| stats.connected.is_some())
    }

    /// Returns whether a large message or answer from a server is still arriving, or was at most
    /// `within` ago. Everything that the server has sent since is queued behind it.
    pub fn is_receiving(&self, from: ServerId, within: Duration) -> bool {
        self.shared.peer(from).is_some_and(|peer| peer.load.incoming.is_within(within))
    }

    /// Returns whether a large message or answer to a server is still arriving there, or was at
    /// most `within` ago. This relies on that server's reports, which release 0.1.0 (2026-12-25)
    /// does not send.
    pub fn is_sending(&self, to: ServerId, within: Duration) -> bool {
        self.shared.peer(to).is_some_and(|peer| peer.load.outgoing.is_within(within))
    }

    /// Returns the reason if the latest attempt to connect reached the server, but one end refused
    /// the other. If the server counts as running another state machine, this returns the reason
    /// for that instead.
    pub fn refusal(&self, id: ServerId) -> Option<String> {
        self.shared.machines.mismatch(id).or_else(|| {
            self.shared.peer(id)?.lanes.iter().find_map(|lane| lock(&lane.refusal).clone())
        })
    }
}

/// The methods of [`Peers`] that only the other crates of the workspace may use.
#[ext(PeersExt)]
pub impl Peers {
    /// Returns the servers that seem to have run as two processes since the last call.
    fn take_duplicates(&self) -> BTreeSet<ServerId> {
        std::mem::take(&mut lock(&self.shared.duplicates))
    }

    /// Does the same as [`Peers::is_receiving`], but only for bulk data, such as a chunk.
    fn is_receiving_bulk(&self, from: ServerId, within: Duration) -> bool {
        self.shared.peer(from).is_some_and(|peer| peer.load.incoming_bulk.is_within(within))
    }

    /// [Starts](Peers::start) the connections of a server that keeps its feature level on a disk.
    async fn start_with_levels(
        config: PeersConfig,
        levels: Arc<Levels>,
        inbound: impl Fn(Delivery) + Send + Sync + 'static,
    ) -> Result<Peers, PeersError> {
        let bootstrap = Bootstrap::in_memory(&config.role);
        Self::start_with(None, config, levels, bootstrap, inbound).await
    }

    /// [Starts](Peers::start_for) the connections of a server that keeps its feature level and its
    /// bootstrap state on a disk.
    async fn start_with(
        machine: Option<MachineName>,
        mut config: PeersConfig,
        levels: Arc<Levels>,
        bootstrap: Arc<Bootstrap>,
        inbound: impl Fn(Delivery) + Send + Sync + 'static,
    ) -> Result<Peers, PeersError> {
        // Listen first, because the advertised address defaults to the one that was bound.
        let mut listener = None;
        if let Some(address) = &config.listen {
            let error = |error| PeersError::Listen { address: address.clone(), error };
            listener = Some(config.transport.listen(address).await.map_err(error)?);
        }
        let local = listener.as_ref().and_then(|listener| listener.local_address().ok());
        if config.advertise.peers.is_none() {
            config.advertise.peers = local.map(|address| address.to_string());
        }

        let known_addresses = config.peers.clone();
        let shared = Arc::new(Shared {
            clients: Arc::new(Semaphore::new(MAX_CLIENTS)),
            machines: Machines::new(machine, &config.role),
            config,
            levels,
            bootstrap,
            runtime: Handle::current(),
            local,
            peers: Mutex::default(),
            operator_addresses: Mutex::default(),
            duplicates: Mutex::default(),
            inbound: Box::new(inbound),
            rejection_log: Mutex::default(),
            large_frames: Arc::new(Semaphore::new(MAX_LARGE_FRAMES)),
            free_space: Mutex::default(),
            date: Mutex::default(),
            answer_memory: Arc::new(Semaphore::new(MAX_CLIENT_ANSWER_BYTES)),
        });

        // Start accepting connections, and connect to the known servers.
        let listener =
            listener.map(|listener| tokio::spawn(accept::accept_loop(shared.clone(), listener)));
        let guard = Arc::new(CloseGuard { shared: shared.clone(), listener: Mutex::new(listener) });
        let peers = Self { shared, guard };
        for (id, address) in known_addresses {
            peers.set_address(id, address);
        }
        Ok(peers)
    }

    /// Returns the feature level of this process, and the levels that its peers understand.
    fn levels(&self) -> &Levels {
        &self.shared.levels
    }

    /// Returns the bootstrap of the cluster that this process belongs to.
    fn bootstrap(&self) -> &Bootstrap {
        &self.shared.bootstrap
    }

    /// Returns the state machine of this process, and the machines that its peers have named.
    fn machines(&self) -> &Machines {
        &self.shared.machines
    }

    /// Tells all servers how much free space this server's disk has. The report may be lost.
    fn report_free_space(&self, free_space: FreeSpace) {
        *lock(&self.shared.free_space) = Some(free_space);
        self.shared.report(&Report::FreeSpace(free_space));
    }

    /// Returns the free space that the server `id` has last reported. It may be this server or a
    /// connected peer. Servers of releases 0.1.0 (2026-12-25) and 0.1.0 (2026-12-26) report none.
    fn free_space_of(&self, id: ServerId) -> Option<FreeSpace> {
        if self.shared.config.role == Role::Server(id) {
            *lock(&self.shared.free_space)
        } else {
            self.shared.peer(id)?.reports.free_space()
        }
    }

    /// Reports this server's date, as the time since the Unix epoch, to all other servers.
    fn tell_date(&self, date: Duration) {
        let seconds = date.as_secs();
        *lock(&self.shared.date) = Some(ReportedDate::new(seconds));
        self.shared.report(&Report::WallClock { seconds });
    }

    /// Returns the date that a server (this one or another) has last reported, and the age of that
    /// report.
    fn date_of(&self, id: ServerId) -> Option<(Duration, Duration)> {
        let reported = if self.shared.config.role == Role::Server(id) {
            *lock(&self.shared.date)
        } else {
            self.shared.peer(id)?.reports.date()
        };
        reported.map(ReportedDate::with_age)
    }

    /// Sends all servers a fingerprint of the retention settings, which say how long the cluster's
    /// archive keeps its restore points. The report may be lost.
    fn tell_retention(&self, fingerprint: u64) {
        self.shared.report(&Report::Retention { fingerprint });
    }

    /// Returns whether the server `id` has reported this fingerprint of retention settings within
    /// the last 10 seconds.
    fn has_retention(&self, id: ServerId, fingerprint: u64) -> bool {
        self.shared.peer(id).is_some_and(|peer| peer.reports.confirm_retention(fingerprint))
    }

    /// Sends this server's roster, which is its view of the membership, to all other servers. The
    /// report may be lost. Returns the latest roster received from each of these servers.
    fn exchange_rosters(&self, own: &Roster) -> Vec<(ServerId, Roster)> {
        let mut others = Vec::new();
        for (id, peer) in self.shared.peers().iter() {
            peer.lane(Lane::Consensus).outbox.report(Report::Roster(own.for_receiver(*id)));
            others.push((*id, peer.reports.roster()));
        }
        others
    }

    /// Turns the bits in `random` into the secret of a new ticket. With a ticket, a server that was
    /// removed and added again proves that it is a member.
    ///
    /// Older servers exchange tickets in pings, which carry only 45 bits of a secret. While the
    /// cluster's feature level still admits such servers, a ticket may pass through one, so the
    /// secret is cut to 45 bits. Afterwards it has all 64 bits.
    fn ticket_secret(&self, random: u64) -> u64 {
        let admits_older_servers = self.shared.levels.current() < REPORT_LEVEL;
        if admits_older_servers { pings::short_secret(random) } else { random }
    }
}

impl Shared {
    fn peers(&self) -> MutexGuard<'_, BTreeMap<ServerId, Arc<Peer>>> {
        lock(&self.peers)
    }

    fn peer(&self, id: ServerId) -> Option<Arc<Peer>> {
        self.peers().get(&id).cloned()
    }

    /// Returns the peer `id`. If it is unknown, this adds it and begins to connect to it. Returns
    /// `None` if it cannot be added because there are `MAX_PEERS` already.
    fn peer_or_insert(self: &Arc<Self>, id: ServerId) -> Option<Arc<Peer>> {
        let mut peers = self.peers();
        if let Some(peer) = peers.get(&id) {
            return Some(peer.clone());
        }
        if peers.len() >= MAX_PEERS {
            return None;
        }

        let peer = Arc::new(Peer::new(id));
        // A server that was removed before still has the address that an operator set.
        if let Some(address) = lock(&self.operator_addresses).get(&id) {
            peer.set_address(address.clone());
        }

        // Spawn a task for each lane. A client sends only calls, which use the bulk lane.
        let lanes: &[Lane] = match self.config.role {
            Role::Server(_) => &[Lane::Consensus, Lane::Bulk],
            Role::Client(_) => &[Lane::Bulk],
        };
        let dial = |lane: &Lane| dial::keep_connected(self.clone(), peer.clone(), *lane);
        let tasks = lanes.iter().map(|lane| self.runtime.spawn(dial(lane)).abort_handle());
        lock(&peer.tasks).extend(tasks);
        peers.insert(id, peer.clone());
        Some(peer)
    }

    fn send(&self, to: ServerId, lane: Lane, packet: Packet) {
        let Some(peer) = self.peer(to) else { return };
        let is_too_large = peer.lane(lane).outbox.push_message(packet);
        if is_too_large {
            // Finding: lags
            log::error!(
                peer:% = to;
                "a message is lost: it is larger than a frame ({} B)", super::frame::MAX_FRAME
            );
        }
    }

    /// Sends all servers a report.
    fn report(&self, report: &Report) {
        for peer in self.peers().values() {
            peer.lane(Lane::Consensus).outbox.report(report.clone());
        }
    }

    /// Sends the server `to` the known addresses of all other peers. A client sends nothing.
    fn send_peer_addresses(&self, to: &Peer) {
        let others =
            self.peers().values().filter(|peer| peer.id != to.id).cloned().collect::<Vec<_>>();
        let address = |peer: Arc<Peer>| Some((peer.id, lock(&peer.address).clone()?));
        let all: Vec<_> = others.into_iter().filter_map(address).collect();
        if !all.is_empty() && matches!(self.config.role, Role::Server(_)) {
            to.lane(Lane::Consensus).outbox.push_message(Packet::PeerAddresses(all));
        }
    }

    /// Stores the addresses that a server advertises. If that changes the address at which this
    /// process connects to the server, the new address is sent to all other servers.
    fn update_advertised(&self, peer: &Peer, advertise: AdvertisedAddresses) {
        // An address that an operator has set takes precedence over the advertised address.
        let has_operator_address = lock(&self.operator_addresses).contains_key(&peer.id);
        let has_moved = !has_operator_address
            && advertise.peers.is_some()
            && *lock(&peer.address) != advertise.peers;
        if has_moved {
            *lock(&peer.address) = advertise.peers.clone();
        }
        *lock(&peer.advertise) = advertise;
        peer.retry_now();
        if has_moved {
            self.broadcast_address(peer);
        }
    }

    /// Switches to another address of a server, after an attempt to connect to `tried` has failed.
    ///
    /// A server can have two addresses: one that an operator has set, and one that it advertises.
    /// The switch happens only if the server has an open connection to this process. That proves
    /// that the server is up, so it has probably moved since the operator set its address. If both
    /// addresses fail, they are tried in turn.
    fn try_other_address(&self, peer: &Peer, tried: &str) {
        let is_connected =
            |lane: &Incoming| lock(&lane.close).as_ref().is_some_and(|close| !close.is_closed());
        if !peer.incoming.iter().any(is_connected) {
            return;
        }

        let from_operator = lock(&self.operator_addresses).get(&peer.id).cloned();
        let advertised = lock(&peer.advertise).peers.clone();
        let other =
            [from_operator, advertised].into_iter().flatten().find(|address| address != tried);

        // Keep the current address if it was changed during the attempt.
        let mut address = lock(&peer.address);
        if other.is_some() && address.as_deref() == Some(tried) {
            *address = other;
        }
    }

    /// Sends the address of the server `moved` to all other connected servers.
    fn broadcast_address(&self, moved: &Peer) {
        let Some(address) = lock(&moved.address).clone() else { return };
        for peer in self.peers().values().filter(|peer| peer.id != moved.id) {
            let lane = peer.lane(Lane::Consensus);
            if lock(&lane.connected_since).is_some() {
                lane.outbox.push_message(Packet::PeerAddresses(vec![(moved.id, address.clone())]));
            }
        }
    }

    /// Adopts addresses that another server has sent, but only for servers whose address is unknown
    /// here. An operator, or the server itself, can correct them later. Invalid IDs and overlong
    /// addresses are ignored: they would use up the slots for peers, and be logged with every
    /// attempt to connect.
    fn learn_addresses(self: &Arc<Self>, all: Vec<(ServerId, String)>) {
        for (id, address) in all {
            let is_valid =
                ServerId::from_number(id.0).is_some() && address.len() <= MAX_ADDRESS_BYTES;
            if !is_valid || self.config.role == Role::Server(id) {
                continue;
            }
            if let Some(peer) = self.peer_or_insert(id)
                && lock(&peer.address).is_none()
            {
                peer.set_address(address);
            }
        }
    }

    /// Returns the greeting for a connection to the server `to`.
    fn hello(&self, to: ServerId, lane: Lane) -> Hello {
        Hello {
            from: self.config.role.clone(),
            to,
            cluster: self.config.cluster,
            lane,
            advertise: self.config.advertise.clone(),
            token: self.config.token.clone(),
            founders: self.config.founders.clone(),
        }
    }
}

impl Peer {
    fn new(id: ServerId) -> Self {
        Self {
            id,
            address: Mutex::default(),
            advertise: Mutex::default(),
            lanes: Default::default(),
            incoming: Default::default(),
            load: Arc::default(),
            reports: Arc::default(),
            duplicate: Mutex::default(),
            tasks: Mutex::default(),
        }
    }

    fn lane(&self, lane: Lane) -> &Outgoing {
        &self.lanes[lane as usize]
    }

    fn incoming(&self, lane: Lane) -> &Incoming {
        &self.incoming[lane as usize]
    }

    fn retry_now(&self) {
        for lane in &self.lanes {
            lane.retry_now.notify_one();
        }
    }

    fn set_address(&self, address: String) {
        *lock(&self.address) = Some(address);
        self.retry_now();
    }

    fn disconnect(&self) {
        for task in lock(&self.tasks).iter() {
            task.abort();
        }
        for incoming in &self.incoming {
            if let Some(close) = lock(&incoming.close).take() {
                // Fails if the connection has ended by now.
                let _ = close.send(None);
            }
        }
    }
}

impl Drop for CloseGuard {
    fn drop(&mut self) {
        for listener in lock(&self.listener).iter() {
            listener.abort();
        }
        for peer in self.shared.peers().values() {
            peer.disconnect();
        }
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("role", &self.shared.config.role).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_ticket_has_a_short_secret_while_an_older_server_may_connect() {
        let config = PeersConfig::new(Uuid::nil(), Role::Server(ServerId(1)), Security::Insecure);
        let peers = Peers::start(config, drop).await.unwrap();
        for (level, bits) in [(REPORT_LEVEL - 1, 45), (REPORT_LEVEL, 64)] {
            peers.levels().raise(level).unwrap();
            assert_eq!(peers.ticket_secret(u64::MAX).count_ones(), bits);
        }
    }
}
