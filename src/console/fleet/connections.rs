//! Connects the console to the server processes of a cluster: over HTTP for their status and for
//! admin commands, and over the native port for client requests. Local and remote clusters both use
//! it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use jangada_client::{Endpoint, Member, Membership, Status};
use jangada_engine::internal::prelude::*;
use jangada_engine::{
    Client, ClientError, Clock, Connection, Consistency, EventKind, NotDone, Order, OrderError,
    Recorder, Servers,
};
use jangada_files::Query;
use jangada_net::{PeersConfig, Role, Security};
use jangada_raft::{Index, ServerId};
use uuid::Uuid;

use super::view;

/// The connections to the servers, and the status that each reported last.
pub(super) struct Connections {
    clock: Clock,
    /// Collects the events that the console shows, such as the orders that it has carried out.
    pub(super) recorder: Recorder,
    /// The connection to the native ports of all servers.
    connection: Connection,
    credentials: Credentials,
    servers: RefCell<BTreeMap<ServerId, KnownServer>>,
    /// Why a server rejected the token during the latest refresh, if one did.
    token_refusal: RefCell<Option<String>>,
}

/// What is needed to use the HTTP API. Not `Debug`: the token is a secret.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The certificate of the authority that signs the servers' certificates, in PEM.
    pub authority: Option<std::path::PathBuf>,
    /// The token to send.
    pub token: Option<String>,
}

/// How to reach one server over HTTP, and the status that it reported last.
#[derive(Clone)]
struct KnownServer {
    http: Endpoint,
    client: Rc<jangada_client::Client>,
    status: Option<Status>,
}

/// How long a server may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// How long other requests may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server may take to list its files, or to become reachable.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest delay between attempts to connect. Short, because scenarios restart servers at any
/// time.
const MAX_BACKOFF: Duration = Duration::from_millis(50);
/// The time between two checks whether a server is reachable.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The name of this client in handshakes and certificates.
pub(super) const NAME: &str = "console";

impl Credentials {
    /// Creates a client of the HTTP API of these servers.
    pub(super) fn client(
        &self,
        endpoints: Vec<Endpoint>,
    ) -> Result<jangada_client::Client, OrderError> {
        let Self { authority, token } = self.clone();
        let options =
            jangada_client::Options { endpoints, authority, token, timeout: REQUEST_TIMEOUT };
        jangada_client::Client::new(options).map_err(process_error)
    }
}

impl Connections {
    /// Creates the connections, without any servers yet.
    pub(super) async fn open(
        cluster: Uuid,
        security: Security,
        credentials: Credentials,
    ) -> Result<Self, OrderError> {
        let mut config = PeersConfig::new(cluster, Role::Client(NAME.to_owned()), security);
        config.max_backoff = MAX_BACKOFF;
        config.token = credentials.token.clone();
        // Use a random seed, because it determines the UUIDs of the files that this client creates.
        config.seed = Uuid::new_v4().as_u64_pair().0;
        let connection = Connection::open(config).await.map_err(process_error)?;

        let clock = Clock::start();
        // The recorder does not record applied commands, and has no trace and no invariant monitor.
        let recorder = Recorder::new(clock, false, None, None);
        Ok(Self {
            clock,
            recorder,
            connection,
            credentials,
            servers: RefCell::default(),
            token_refusal: RefCell::default(),
        })
    }

    /// Adds a server, or changes its addresses. `peer` is the address of its native port.
    pub(super) fn add_server(
        &self,
        id: ServerId,
        http: Endpoint,
        peer: &str,
    ) -> Result<(), OrderError> {
        self.connection.set_address(id, peer);
        let client = Rc::new(self.credentials.client(vec![http.clone()])?);
        let status = self.last_status(id);
        self.servers.borrow_mut().insert(id, KnownServer { http, client, status });
        Ok(())
    }

    pub(super) fn knows(&self, id: ServerId) -> bool {
        self.servers.borrow().contains_key(&id)
    }

    pub(super) fn all(&self) -> Vec<ServerId> {
        self.servers.borrow().keys().copied().collect()
    }

    pub(super) fn last_status(&self, id: ServerId) -> Option<Status> {
        self.servers.borrow().get(&id)?.status.clone()
    }

    /// Returns whether a server is a voter in the latest configuration that any server has
    /// reported. If no configuration is known, every server counts as a voter.
    pub(super) fn votes(&self, id: ServerId) -> bool {
        let servers = self.servers.borrow();
        let statuses = servers.values().filter_map(|known| known.status.as_ref());
        let latest = statuses.max_by_key(|status| status.configuration_index);
        let Some(latest) = latest else { return true };
        // A `Leaving` member still votes until the current membership change is complete.
        let is_this_voter = |member: &Member| {
            member.id == id.0
                && matches!(member.membership, Membership::Voter | Membership::Leaving)
        };
        latest.members.is_empty() || latest.members.iter().any(is_this_voter)
    }

    /// Requests the status of these servers concurrently, and stores it. Returns the servers that
    /// answered.
    pub(super) async fn refresh(&self, ids: &[ServerId]) -> Vec<ServerId> {
        // The requests hold an `Rc`, so they must be spawned on a `LocalSet`. Create one here,
        // because the caller might not be running in one.
        let tasks = tokio::task::LocalSet::new();
        let requests: Vec<_> = {
            let servers = self.servers.borrow();
            let clients = ids.iter().filter_map(|id| Some((*id, servers.get(id)?.client.clone())));
            let fetch = |client: Rc<jangada_client::Client>| async move {
                // The client has a single endpoint, so there is one status.
                let statuses =
                    tokio::time::timeout(STATUS_TIMEOUT, client.statuses()).await.ok()?;
                statuses.into_iter().next().map(|(_, status)| status)
            };
            clients.map(|(id, client)| (id, tasks.spawn_local(fetch(client)))).collect()
        };

        // Store each status. Of the failures, only a rejected token is kept, to be shown to the
        // user.
        let mut answered = Vec::new();
        let mut token_refusal = None;
        for (id, request) in requests {
            let status = match tasks.run_until(request).await {
                Ok(Some(Ok(status))) => status,
                Ok(Some(Err(jangada_client::Error::Refused(refusal)))) if refusal.status == 401 => {
                    token_refusal = Some(format!(
                        "{id} rejects this console's token ({refusal}). Restart the console with a \
                         valid token in `--token-file FILE`"
                    ));
                    continue;
                }
                _ => continue,
            };
            if let Some(known) = self.servers.borrow_mut().get_mut(&id) {
                known.status = Some(status);
                answered.push(id);
            }
        }

        *self.token_refusal.borrow_mut() = token_refusal;
        answered
    }

    /// Returns an error message if a server rejected the token during the latest refresh.
    pub(super) fn token_refusal(&self) -> Option<String> {
        self.token_refusal.borrow().clone()
    }

    /// Returns the leader among these servers, according to their latest status. If several claim
    /// to lead, returns the one with the highest term.
    pub(super) fn leader(&self, among: &[ServerId]) -> Option<ServerId> {
        let servers = self.servers.borrow();
        let statuses = among.iter().filter_map(|id| Some((*id, servers.get(id)?.status.as_ref()?)));
        let leaders = statuses.filter(|(_, status)| view::leads(status));
        let leader = leaders.max_by_key(|(_, status)| status.term);
        leader.map(|(id, _)| id)
    }

    /// Resolves a selection such as `leader` or `all` to server IDs. `up` lists the servers that
    /// are running.
    pub(super) fn resolve(
        &self,
        servers: &Servers,
        up: &[ServerId],
    ) -> Result<Vec<ServerId>, OrderError> {
        servers.resolve(self.all(), self.leader(up), |id| up.contains(&id))
    }

    /// Awaits the execution of an order. Records an event for the order, and another if it fails.
    pub(super) async fn record_order(
        &self,
        order: &Order,
        execution: impl Future<Output = Result<(), OrderError>>,
    ) -> Result<(), OrderError> {
        self.recorder.record(EventKind::OrderIssued(order.clone()));
        let result = execution.await;
        if let Err(error) = &result {
            self.recorder.record(EventKind::OrderRefused(error.clone()));
        }
        result
    }

    /// Returns a client that uses the native port.
    pub(super) fn client(&self) -> Client {
        self.connection.client()
    }

    /// Tells the native clients how many of the voters are running, so that their calls fail at
    /// once if there is no quorum.
    pub(super) fn set_voters_up(&self, up: usize, voters: usize) {
        self.connection.set_voters_up(up, voters);
    }

    /// Returns, for each server, the index that it has applied and a digest of its files: their
    /// names, UUIDs, sizes, hashes and revisions.
    pub(super) async fn states(
        &self,
        ids: &[ServerId],
    ) -> Result<Vec<(ServerId, Index, [u8; 32])>, OrderError> {
        let client = self.client();
        client.set_timeout(LIST_TIMEOUT);
        let mut states = Vec::new();
        for id in ids {
            self.wait_until_connected(*id).await;
            // A stale read returns this server's own state, without consulting the leader.
            let server_client = client.at(*id).with(Consistency::Stale);
            let listing = server_client.list_with_index().await;
            let (index, files) =
                listing.map_err(|error| OrderError::Process(format!("{id}: {error}")))?;

            let mut hasher = blake3::Hasher::new();
            for file in files {
                hasher.update(format!("{file:?}\n").as_bytes());
            }
            states.push((*id, index, *hasher.finalize().as_bytes()));
        }
        Ok(states)
    }

    /// Waits until a server can be reached over the native port, for at most 2 s. Returns whether
    /// it can.
    pub(super) async fn wait_until_connected(&self, id: ServerId) -> bool {
        let deadline = self.clock.now() + LIST_TIMEOUT;
        while let Err(ClientError::NotDone(NotDone::Down(_))) = self.probe(id).await {
            if self.clock.now() >= deadline {
                return false;
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Makes the native connection notice that these servers have exited. Otherwise the next call
    /// would be sent over the broken connection, and have an unknown outcome.
    pub(super) async fn wait_until_disconnected(&self, ids: &[ServerId]) {
        for id in ids {
            // The probe makes the client discover that the connection is broken, so its result
            // does not matter.
            let _ = self.probe(*id).await;
        }
    }

    /// Makes a cheap call to a server over the native port, to test the connection.
    async fn probe(&self, id: ServerId) -> Result<(), ClientError> {
        let server_client = self.client().at(id).with(Consistency::Stale);
        server_client.query(Query::List { after: None, limit: 1 }).await.map(drop)
    }

    /// Sends a fault to one server. `order` is the text of the order, as in a scenario.
    pub(super) async fn inject_fault(&self, id: ServerId, order: &str) -> Result<(), OrderError> {
        let client = self.http(id)?;
        client.inject_fault(order).await.map_err(|error| refused(id, &error))
    }

    /// Makes a server take a snapshot.
    pub(super) async fn snapshot(&self, id: ServerId) -> Result<(), OrderError> {
        // The client has a single endpoint, so there is one result.
        let results = self.http(id)?.snapshots().await;
        let Some((_, result)) = results.into_iter().next() else { return Ok(()) };
        result.map_err(|error| refused(id, &error))
    }

    /// Returns an HTTP client that tries `leader` first, and then the other servers in `up`. It
    /// needs the other servers because a leader that has just been removed from the cluster does
    /// not know its successor.
    pub(super) fn client_starting_with(
        &self,
        leader: ServerId,
        up: &[ServerId],
    ) -> Result<jangada_client::Client, OrderError> {
        let others = up.iter().filter(|id| **id != leader);
        let endpoints = {
            let servers = self.servers.borrow();
            let in_order = [&leader].into_iter().chain(others).filter_map(|id| servers.get(id));
            in_order.map(|server| server.http.clone()).collect()
        };
        self.credentials.client(endpoints)
    }

    /// Returns the HTTP client that talks only to this server.
    pub(super) fn http(&self, id: ServerId) -> Result<Rc<jangada_client::Client>, OrderError> {
        let servers = self.servers.borrow();
        let client = servers.get(&id).map(|server| server.client.clone());
        client.ok_or(OrderError::NoSuchServer { server: id, servers: self.all() })
    }
}

fn refused(id: ServerId, error: &jangada_client::Error) -> OrderError {
    OrderError::Process(format!("{id}: {error}"))
}

/// Wraps the message of any error in an `OrderError`.
pub(super) fn process_error(error: impl Display) -> OrderError {
    OrderError::Process(error.to_string())
}
