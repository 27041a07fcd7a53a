//! A process that runs no node can still use a cluster: [`connect`] gives it a client that reaches
//! the nodes over the network.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::path::PathBuf;
use std::pin::Pin;
use std::thread;
use std::time::Duration;

use jangada_engine::{ClockKind, run};
use jangada_machine::{AnyMachine, BlockingClient, Client, block_on};
use jangada_net::tls::{Tls, TlsFiles};
use jangada_net::{Peers, PeersConfig, Role, Security};
use jangada_raft::{MachineName, ServerId};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::NodeError::{self, Invalid, Unreachable};
use crate::settings::{
    Nodes, check_loopback, check_name, check_nodes, cluster_of, collect, parse_cluster,
};

/// How long a client waits for a node to accept it.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Connects to a cluster, by its name and the IDs and addresses of its nodes. Awaiting this returns
/// a [`Client`] as soon as one of them has accepted the connection.
///
/// The client depends on no single node: it finds the leader among the listed nodes, and reconnects
/// to nodes that restart. It does not discover other nodes, so list every node that may become
/// leader.
///
/// ```no_run
/// # async fn f<Bank: jangada_node::Machine>() -> Result<(), jangada_node::NodeError> {
/// let nodes = [(1, "db-1:4000"), (2, "db-2:4000"), (3, "db-3:4000")];
/// let bank = jangada_node::connect::<Bank>("my-bank", nodes).tls("certs").name("ada").await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// If an argument is invalid, or no node accepts the connection within 5 s. The error gives the
/// reason for each node.
pub fn connect<M: AnyMachine>(
    cluster: impl Display,
    nodes: impl IntoIterator<Item = (impl Into<ServerId>, impl Display)>,
) -> Connect<M> {
    Connect {
        cluster: cluster.to_string(),
        nodes: collect(nodes),
        tls: None,
        name: None,
        token: None,
        insecure: false,
        machine: PhantomData,
    }
}

/// A builder for a client, returned by [`connect`]. Like a node, the client allows unencrypted
/// connections only on loopback addresses, unless you call [`insecure`](Self::insecure).
#[must_use = "nothing happens before it is awaited"]
pub struct Connect<M> {
    cluster: String,
    nodes: Nodes,
    tls: Option<PathBuf>,
    name: Option<String>,
    token: Option<String>,
    insecure: bool,
    machine: PhantomData<fn() -> M>,
}

impl<M: AnyMachine> Connect<M> {
    /// Uses TLS, and trusts `ca.pem` in this directory. The nodes then require a
    /// [`name`](Self::name) or a [`token`](Self::token).
    pub fn tls(self, folder: impl Into<PathBuf>) -> Self {
        Self { tls: Some(folder.into()), ..self }
    }

    /// Presents the certificate that `jangada cert client NAME` has put into the TLS directory.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Presents one of the [tokens](crate::Builder::tokens) of the nodes, which must have the roles
    /// `read` and `write`.
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into().trim().to_owned()), ..self }
    }

    /// Allows unencrypted connections on non-loopback addresses.
    pub fn insecure(self) -> Self {
        Self { insecure: true, ..self }
    }

    /// Connects without an executor, and returns a client that needs none.
    ///
    /// # Errors
    /// Fails for the same reasons as [`connect`].
    pub fn blocking(self) -> Result<BlockingClient<M>, NodeError> {
        Ok(block_on(self.into_future())?.blocking())
    }

    /// Blocks until a node accepts a test connection, and then creates the client. If all nodes
    /// refuse, the test connection can report their reasons. To the client itself, such nodes would
    /// only appear to be down.
    fn open(self) -> Result<Client<M>, NodeError> {
        let machine = check_name(M::NAME)?;
        let config = self.into_config()?;
        run(ClockKind::Real, probe(machine, config.clone())).map_err(no_thread)??;
        Client::connect(config).map_err(no_thread)
    }

    fn into_config(self) -> Result<PeersConfig, NodeError> {
        let nodes = check_nodes(&self.nodes)?;
        let cluster_uuid = parse_cluster(&self.cluster)?;
        if nodes.is_empty() {
            return Err(Invalid("there is no node to connect to: list at least one".to_owned()));
        }

        let role = Role::Client(self.name.clone().unwrap_or_default());
        let security = match &self.tls {
            Some(folder) => {
                let mut files = TlsFiles::in_directory(folder, &role);
                if self.name.is_none() {
                    // A client without a name presents no certificate.
                    files.identity = None;
                }
                let cluster = cluster_of(Some((&self.cluster, cluster_uuid)), Some(&files))?;
                let tls = Tls::load(files, cluster, role.clone());
                Security::Tls(tls.map_err(|error| Invalid(error.to_string()))?)
            }
            None if self.insecure => Security::Insecure,
            None => {
                for address in nodes.values() {
                    check_loopback(address)?;
                }
                Security::Insecure
            }
        };

        let mut config = PeersConfig::new(cluster_uuid, role, security);
        config.peers = nodes;
        config.token = self.token;
        Ok(config)
    }
}

/// Connects to all nodes, and returns as soon as one accepts. Fails with each node's reason if all
/// refuse, or if none accepts within `TIMEOUT`.
async fn probe(machine: MachineName, config: PeersConfig) -> Result<(), NodeError> {
    let nodes = config.peers.clone();
    let deadline = Instant::now() + TIMEOUT;
    // Only the connections matter here, so `drop` discards any message that arrives.
    let peers = Peers::start_for(machine, config, drop).await;
    let peers = peers.map_err(|error| Unreachable(error.to_string()))?;

    while !nodes.keys().any(|id| peers.is_connected(*id)) {
        let has_timed_out = Instant::now() >= deadline;
        if has_timed_out || nodes.keys().all(|id| peers.refusal(*id).is_some()) {
            let describe_failure = |(id, address): (&ServerId, &String)| {
                let why = peers.refusal(*id).unwrap_or_else(|| "no response".to_owned());
                format!("{id} at {address}: {why}")
            };
            let failures: Vec<_> = nodes.iter().map(describe_failure).collect();
            return Err(Unreachable(failures.join("; ")));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn no_thread(error: impl Display) -> NodeError {
    Unreachable(format!("cannot start a thread for the client: {error}"))
}

impl<M: AnyMachine> IntoFuture for Connect<M> {
    type Output = Result<Client<M>, NodeError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            // `open` blocks, so run it on its own thread.
            let (done, opened) = oneshot::channel();
            let thread = thread::Builder::new().name("jangada-connect".to_owned());
            thread.spawn(move || drop(done.send(self.open()))).map_err(no_thread)?;
            opened
                .await
                .unwrap_or_else(|_| Err(Unreachable("the client's thread panicked".to_owned())))
        })
    }
}

/// Leaves out the token, which is a secret.
impl<M> fmt::Debug for Connect<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut connect = f.debug_struct("Connect");
        connect.field("cluster", &self.cluster).field("nodes", &self.nodes).finish_non_exhaustive()
    }
}
