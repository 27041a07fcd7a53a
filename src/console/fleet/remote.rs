//! Attaches the console to a cluster that is already running, for `--connect`. The console does not
//! control the server processes, so commands such as `crash` are refused with advice on what to do
//! instead.

use std::cell::RefCell;
use std::path::PathBuf;

use jangada_client::{Endpoint, Member};
use jangada_engine::internal::prelude::*;
use jangada_engine::{
    Client, ClusterStatus, Condition, LogLine, Meant, Order, OrderError, Recorder, Servers,
};
use jangada_lab::run::Cluster;
use jangada_net::tls::{Tls, TlsFiles};
use jangada_net::{Role, Security};
use jangada_raft::{Index, ServerId};
use jangada_script::internal::{AnyInquiry, AnyQuestion};
use jangada_script::{Inquiry, Snapshots};
use uuid::Uuid;

use super::connections::{Connections, Credentials, process_error};
use super::orders::is_for_leader;
use super::unsupported::unsupported_reason;
use super::view;

/// The options of a [`RemoteCluster`].
#[derive(Clone)]
pub struct RemoteClusterOptions {
    /// The HTTP endpoints of one or more of the cluster's servers.
    pub endpoints: Vec<Endpoint>,
    /// The credentials for the HTTP API.
    pub credentials: Credentials,
    /// The directory with the CA certificate and the client certificate `client-console`, as
    /// created by `jangada cert`.
    ///
    /// Without it, the console has no client certificate, so servers with TLS require a token
    /// instead. The console then uses TLS on the native port only if the endpoints are `https` and
    /// `credentials` has a CA certificate.
    pub tls: Option<PathBuf>,
}

/// A cluster whose processes are not controlled from here. It can be observed, used and
/// administered, and, if its servers allow that, faults can be injected.
pub struct RemoteCluster {
    connections: Connections,
    /// A client for requests that any server can answer.
    any_server: jangada_client::Client,
    /// Whether the servers' HTTP ports use TLS.
    uses_https: bool,
    /// The servers that answered the latest request for their status.
    up: RefCell<Vec<ServerId>>,
}

impl RemoteCluster {
    /// Connects to a cluster, and learns the addresses of its members. Call it inside
    /// [`run`](jangada_engine::run).
    ///
    /// # Errors
    /// If no server answers, or its native port cannot be used.
    pub async fn connect(options: RemoteClusterOptions) -> Result<Self, OrderError> {
        let RemoteClusterOptions { endpoints, credentials, tls } = options;

        // Ask any endpoint over HTTP for the cluster's ID and members.
        let uses_https = endpoints.iter().any(Endpoint::is_secure);
        let any_server = credentials.client(endpoints)?;
        let status = any_server.status().await.map_err(process_error)?;
        let cluster = status.cluster.parse::<Uuid>().map_err(|_| {
            OrderError::Process(format!(
                "the server reports the invalid cluster ID `{}`: check that the address belongs \
                 to a jangada server",
                status.cluster
            ))
        })?;

        // Choose the security of the native connections.
        let role = Role::Client(super::connections::NAME.to_owned());
        let tls_files = match (tls, &credentials.authority) {
            (Some(folder), _) => Some(TlsFiles::in_directory(&folder, &role)),
            // Servers with HTTPS use TLS on the native port, too. So use TLS even without a client
            // certificate. In plain text, anyone on the network could read the token.
            (None, Some(authority)) if uses_https => {
                Some(TlsFiles { authority: authority.clone(), identity: None })
            }
            (None, _) => None,
        };
        let security = match tls_files {
            Some(files) => {
                let tls = Tls::load(files, cluster, role).map_err(|error| {
                    OrderError::Process(format!(
                        "{error}; create the console's certificate with `jangada cert client \
                         console --dir DIR`"
                    ))
                })?;
                Security::Tls(tls)
            }
            None => Security::Insecure,
        };

        let connections = Connections::open(cluster, security, credentials).await?;
        let remote = Self { connections, any_server, uses_https, up: RefCell::default() };
        remote.add_members(&status.members);
        Cluster::refresh(&remote).await;

        // Check one native connection now, so that a wrong setup is reported at the start.
        let first_up = remote.up.borrow().first().copied();
        if let Some(id) = first_up
            && !remote.connections.wait_until_connected(id).await
        {
            let member = status.members.iter().find(|member| ServerId(member.id) == id);
            let peer = member.and_then(|member| member.peer.clone()).unwrap_or_default();
            return Err(OrderError::Process(format!(
                "{id} responds over HTTP, but does not accept this console on its native port \
                 {peer}. If the servers use TLS, pass `--tls DIR` with the certificate that \
                 `jangada cert client console --dir DIR` creates. If they require tokens, use one \
                 with the roles `read` and `write`. If there is a firewall, open the port"
            )));
        }
        Ok(remote)
    }

    /// Connects to the members that are not known yet, if they advertise both of their addresses.
    fn add_members(&self, members: &[Member]) {
        let scheme = if self.uses_https { "https" } else { "http" };
        for member in members {
            let id = ServerId(member.id);
            if self.connections.knows(id) {
                continue;
            }
            let (Some(http), Some(peer)) = (&member.http, &member.peer) else { continue };
            let Ok(endpoint) = format!("{scheme}://{http}").parse() else { continue };
            if let Err(error) = self.connections.add_server(id, endpoint, peer) {
                log::warn!(
                    "cannot create an HTTP client for {id}, so the console leaves that server \
                     out: {error}"
                );
            }
        }
    }

    /// Sends a `why` question to the cluster, such as why there is no leader, and returns the
    /// explanation.
    ///
    /// # Errors
    /// If no server can answer the question.
    pub async fn why(&self, inquiry: &Inquiry) -> Result<String, jangada_client::Error> {
        self.answer(&inquiry.into()).await
    }

    /// Implements `why` for the console's internal form of a question.
    pub(crate) async fn answer(
        &self,
        inquiry: &AnyInquiry,
    ) -> Result<String, jangada_client::Error> {
        let server = match inquiry.question {
            // Only the server that is asked about can answer these questions.
            AnyQuestion::LostLeadership(id) | AnyQuestion::RefusedVote(id) => {
                self.connections.http(id).ok()
            }
            AnyQuestion::NoLeader | AnyQuestion::NotCommitted(_) | AnyQuestion::Overwritten(..) => {
                None
            }
        };
        server.as_deref().unwrap_or(&self.any_server).why(&inquiry.to_string()).await
    }

    /// Asks the servers over HTTP whether they still accept the token, and returns an error message
    /// if one does not. The check needs HTTP, because on the native port a server that rejects the
    /// token looks the same as a server that is down.
    pub(crate) async fn check_token(&self) -> Option<String> {
        Cluster::refresh(self).await;
        self.connections.token_refusal()
    }

    /// Refreshes the status of the servers. Fails if all that respond reject the token.
    async fn refresh_authorized(&self) -> Result<(), OrderError> {
        match self.check_token().await {
            Some(refusal) if self.up.borrow().is_empty() => Err(OrderError::Process(refusal)),
            _ => Ok(()),
        }
    }

    async fn execute(&self, order: &Order) -> Result<(), OrderError> {
        if let Some(instead) = alternative_to(order) {
            return Err(OrderError::Process(instead.to_owned()));
        }
        let up = self.up.borrow().clone();
        if let Order::Snapshot(servers) = order {
            for id in self.resolve(servers)? {
                self.connections.snapshot(id).await?;
            }
        } else if is_for_leader(order) {
            self.connections.ask_leader(order, &up).await?;
        } else if let Some(fault) = self.connections.with_server_ids(order, &up)? {
            let text = fault.to_string();
            for id in up {
                self.connections.inject_fault(id, &text).await?;
            }
        }
        Ok(())
    }
}

/// Returns advice on what to do instead of an order that this console cannot carry out.
fn alternative_to(order: &Order) -> Option<&'static str> {
    Some(match order {
        Order::Crash(_) => {
            "this console does not run the servers: kill the process where it runs, with `kill -9 \
             PID` or `jangada cluster kill N`"
        }
        Order::Stop(_) => {
            "this console does not run the servers: stop the process where it runs, with `kill \
             PID` or `systemctl stop`; it then shuts down cleanly"
        }
        Order::Recover(_) | Order::Start(_) => {
            "this console does not run the servers: start the process on its host, with `jangada \
             serve`, `systemctl start` or `jangada cluster start N`"
        }
        Order::Pause(_) => {
            "this console does not run the servers: `kill -STOP PID` suspends the process where it \
             runs; `partition N` works from here, and cuts the server off"
        }
        Order::Resume(_) => {
            "this console does not run the servers: `kill -CONT PID` resumes the process where it \
             runs"
        }
        Order::Rejoin(_) => {
            "this console does not run the servers: use `jangada join` on the host of the server \
             that lost its disk"
        }
        Order::Salvage(_) => {
            "this console does not run the servers: use `jangada salvage` on the host that has \
             the data directory"
        }
        order => return unsupported_reason(order),
    })
}

impl Cluster for RemoteCluster {
    async fn refresh(&self) {
        let answered = self.connections.refresh(&self.connections.all()).await;
        let statuses: Vec<_> =
            answered.iter().filter_map(|id| self.connections.last_status(*id)).collect();
        for status in &statuses {
            self.add_members(&status.members);
        }
        *self.up.borrow_mut() = answered;
    }

    fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        self.connections.resolve(servers, &self.up.borrow())
    }

    async fn order(&self, order: Order) -> Result<Meant, OrderError> {
        self.refresh_authorized().await?;
        // Note which servers `leader` and `followers` stand for, before the order changes that.
        let meant = Meant::by(&order, |servers| self.resolve(servers));
        self.connections.record_order(&order, self.execute(&order)).await?;
        Ok(meant)
    }

    async fn status(&self) -> Result<ClusterStatus, OrderError> {
        self.refresh_authorized().await?;
        let up = self.up.borrow();
        let servers = self.connections.all().into_iter().map(|id| {
            // The console cannot know why a server does not answer, so it assumes a crash.
            let condition = if up.contains(&id) { Condition::Running } else { Condition::Crashed };
            view::server(id, condition, self.connections.last_status(id).as_ref())
        });
        Ok(ClusterStatus::new(self.clock().now(), None, servers.collect()))
    }

    async fn log(&self, _: ServerId, _: Index, _: Index) -> Result<Vec<LogLine>, OrderError> {
        let instead = "this console cannot read the log of a process: use `jangada log dump DIR` \
            on the server's host";
        Err(OrderError::Process(instead.to_owned()))
    }

    async fn states(&self) -> Result<Vec<(ServerId, Index, [u8; 32])>, OrderError> {
        let up = self.up.borrow().clone();
        self.connections.states(&up).await
    }

    fn client(&self) -> Client {
        self.connections.client()
    }

    fn events(&self) -> &Recorder {
        &self.connections.recorder
    }

    /// Returns a placeholder, because the console has not seeded this cluster.
    fn seed(&self) -> u64 {
        0
    }

    /// Returns the default policy, because the console does not know the servers' own.
    fn snapshots(&self) -> Snapshots {
        Snapshots::default()
    }

    /// Returns `true`: the cluster may already hold files, and other clients may change them.
    fn is_shared(&self) -> bool {
        true
    }

    /// Does nothing: the cluster continues without the console.
    async fn end(&self) {}
}
