//! Connects a client process to a cluster. Its clients share one [`Connection`], and speak the
//! servers' own protocol on the native port.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use easy_ext::ext;
use jangada_net::internal::prelude::*;
use jangada_net::{Delivery, Peers, PeersConfig, PeersError};
use jangada_raft::{MachineName, ServerId};

use crate::client::{
    BUSY_WITHIN, ClientTransport, NotDone, PortableTransport, Requester, StateMachineClient,
};
use crate::messages::call::{Call, Proposer};
use crate::messages::pending_calls::PendingCalls;
use crate::runtime::clock::{Clock, ClockExt};
use crate::runtime::random::{RngStream, seeded_rng};

/// Sends calls to servers over TCP connections, and matches the responses to the calls.
struct RemoteTransport {
    peers: Peers,
    pending_calls: Arc<PendingCalls>,
    /// The number of voters that are up, and the number of all voters, if `set_voters_up` has been
    /// called.
    voters_up: Cell<Option<(usize, usize)>>,
}

/// Creates clients that share one process's connections to the servers of a cluster. They use the
/// servers' own protocol, on the native port.
///
/// For high throughput, make many calls concurrently. The calls that are made during one socket
/// write are batched into the next write, and responses arrive in any order. Concurrent calls can
/// come from several clients, or from clones of one [`Client`](crate::Client). Clones share a
/// session, which allows at most [`Limits::unacknowledged`](jangada_files::Limits::unacknowledged)
/// changes in flight.
///
/// A connection is bound to the bootstrap ID of the first server that responds. If the cluster is
/// bootstrapped again, the clients fail with [`NotDone::OtherCluster`]: open another connection.
///
/// ```no_run
/// use std::collections::BTreeMap;
///
/// use jangada_engine::Connection;
/// use jangada_net::{PeersConfig, Role, Security};
/// use jangada_raft::ServerId;
/// use uuid::Uuid;
///
/// # async fn example(cluster: Uuid) -> Result<(), Box<dyn std::error::Error>> {
/// // With `Security::Tls` in its place, both ends prove who they are.
/// let security = Security::Insecure;
/// let mut config = PeersConfig::new(cluster, Role::Client("ada".to_owned()), security);
/// config.peers = BTreeMap::from([
///     (ServerId(1), "127.0.0.1:4001".to_owned()),
///     (ServerId(2), "127.0.0.1:4002".to_owned()),
/// ]);
/// let client = Connection::open(config).await?.client();
///
/// client.load_bytes("notes.txt", "set sail").await?;
/// // Both are on their way before either is answered, and each is made once.
/// let (one, other) = tokio::join!(
///     client.append_bytes("notes.txt", " today"),
///     client.append_bytes("notes.txt", " at noon"),
/// );
/// (one?, other?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Connection {
    transport: Rc<RemoteTransport>,
    clock: Clock,
    seed: u64,
    /// The number of clients created so far. Each gets its own stream of random numbers.
    clients: Rc<Cell<u64>>,
}

impl Connection {
    /// Starts to connect. The configuration names the servers, the role, and whether to use TLS.
    /// Every process needs a different `config.seed`. The connections run as tasks of the current
    /// tokio runtime, which can be of any kind.
    ///
    /// # Errors
    /// Fails if the configuration has an address to listen on, and listening fails.
    pub async fn open(config: PeersConfig) -> Result<Self, PeersError> {
        Self::open_with(None, config).await
    }

    /// [Opens](Self::open) a connection for the clients of one state machine. The clients skip
    /// servers that run a different state machine, and fail with [`NotDone::OtherMachine`] if all
    /// servers do.
    ///
    /// # Errors
    /// Fails if the configuration has an address to listen on, and listening fails.
    pub async fn open_for(machine: MachineName, config: PeersConfig) -> Result<Self, PeersError> {
        Self::open_with(Some(machine), config).await
    }

    async fn open_with(
        machine: Option<MachineName>,
        config: PeersConfig,
    ) -> Result<Self, PeersError> {
        let seed = config.seed;
        // Calls are numbered from a start that depends on the seed. Halving it leaves room to count
        // upwards.
        let pending_calls = Arc::new(PendingCalls::new(seed >> 1));
        let calls_to_complete = pending_calls.clone();
        let inbound = move |delivery| {
            if let Delivery::Answer { number, answer, .. } = delivery {
                calls_to_complete.complete(number, answer);
            }
        };
        let peers = match machine {
            Some(machine) => Peers::start_for(machine, config, inbound).await?,
            None => Peers::start(config, inbound).await?,
        };

        let transport =
            Rc::new(RemoteTransport { peers, pending_calls, voters_up: Cell::new(None) });
        Ok(Self { transport, clock: Clock::start(), seed, clients: Rc::default() })
    }

    /// Returns a new client for a state machine other than the file store.
    pub fn state_machine_client(&self) -> StateMachineClient {
        StateMachineClient::new(self.requester())
    }

    /// Creates the `Requester` of a new client, with its own stream of random numbers.
    pub(crate) fn requester(&self) -> Requester {
        let number = self.clients.get();
        self.clients.set(number + 1);
        let rng = seeded_rng(self.seed, &RngStream::Client(number));
        Requester::new(self.transport.clone(), self.clock, rng)
    }

    /// Returns a handle that sends opaque commands and queries to one server, for a state machine
    /// other than the file store. If that server is not the leader, it refuses, and names the
    /// leader if it knows one.
    pub fn proposer(&self, server: ServerId) -> Proposer {
        let peers = self.transport.peers.clone();
        let pending_calls = self.transport.pending_calls.clone();
        Proposer::new(move |call| pending_calls.send(&peers, server, call))
    }

    /// Sets the address of a server, which may be a new one.
    pub fn set_address(&self, id: ServerId, address: impl Into<String>) {
        self.transport.peers.set_address(id, address);
    }
}

/// The methods of [`Connection`] that only jangada's own crates use. They are not public API.
#[ext(ConnectionExt)]
pub impl Connection {
    /// Sets how many of the voters are up, so that clients fail at once if there is no quorum.
    fn set_voters_up(&self, up: usize, voters: usize) {
        self.transport.voters_up.set(Some((up, voters)));
    }
}

impl ClientTransport for RemoteTransport {
    fn call(&self, to: ServerId, call: Call) {
        self.pending_calls.send(&self.peers, to, call);
    }

    fn servers(&self) -> Vec<ServerId> {
        self.peers.known()
    }

    fn mismatch(&self, server: ServerId, wanted: Option<MachineName>) -> Option<NotDone> {
        // Check whether this process has recently refused the server for its bootstrap ID.
        if self.peers.bootstrap().has_refused(server) {
            return Some(NotDone::OtherCluster { server });
        }
        // Compare the state machines. There is no mismatch if neither the client nor the connection
        // is for a particular one, or if the server's is not known yet.
        let machines = self.peers.machines();
        let wanted = wanted.or_else(|| machines.own())?;
        NotDone::of_machine(server, machines.of(server)?, wanted)
    }

    fn is_busy(&self, server: ServerId) -> bool {
        self.peers.is_sending(server, BUSY_WITHIN) || self.peers.is_receiving(server, BUSY_WITHIN)
    }

    fn portable(&self) -> Option<PortableTransport> {
        let peers = self.peers.clone();
        let pending_calls = self.pending_calls.clone();
        Some(Box::new(|| Rc::new(Self { peers, pending_calls, voters_up: Cell::new(None) })))
    }

    fn voters_up(&self) -> Option<(usize, usize)> {
        self.voters_up.get()
    }
}
