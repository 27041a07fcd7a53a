//! Runs three servers of jangada, etcd or ZooKeeper on this machine, with comparable timeouts. The
//! measurements find the leader, connect clients and kill servers through it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use jangada::actors::Connection;
use jangada::net::{PeersConfig, Role, Security};
use jangada::raft::ServerId;
use jangada_cluster_bench::launcher::{ChildProcess, ReservedPort, init_server};
use uuid::Uuid;

use crate::client::{Client, Consistency};
use crate::etcd::Etcd;
use crate::http::Http;
use crate::zookeeper::{self, ZooKeeper};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum System {
    Jangada,
    Etcd,
    ZooKeeper,
}

/// A client protocol of a system.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Port {
    /// jangada over HTTP.
    Http,
    /// jangada over its own protocol.
    Native,
    /// etcd over gRPC.
    Etcd,
    /// ZooKeeper over its own protocol.
    ZooKeeper,
}

/// The shortest election timeout, in milliseconds. etcd uses random timeouts of one to two times
/// this, and jangada is configured to do the same. ZooKeeper gives up a leader that is silent for
/// as long.
const TIMEOUT: u32 = 1000;
/// The time between heartbeats, in milliseconds.
const HEARTBEAT: u32 = 100;
/// The number of servers of a cluster.
pub(crate) const SERVERS: usize = 3;
/// How long a cluster or a server may take to become available.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of native clients that share a session, and of etcd clients that share a connection.
const SHARING: usize = 10;

/// A running cluster. Its processes are killed when this is dropped.
pub(crate) struct Cluster {
    pub(crate) system: System,
    program: PathBuf,
    dir: PathBuf,
    uuid: Uuid,
    servers: Vec<Server>,
}

struct Server {
    /// The port for clients, that for other servers (and native clients), and ZooKeeper's for
    /// elections.
    ports: [ReservedPort; 3],
    process: Option<ChildProcess>,
}

impl System {
    pub(crate) fn ports(self) -> &'static [Port] {
        match self {
            Self::Jangada => &[Port::Http, Port::Native],
            Self::Etcd => &[Port::Etcd],
            Self::ZooKeeper => &[Port::ZooKeeper],
        }
    }
}

impl Port {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Http => "jangada HTTP",
            Self::Native => "jangada native",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "ZooKeeper",
        }
    }

    /// Creates a client with its own connection.
    pub(crate) async fn connect(self, address: &str) -> Result<Client> {
        Ok(match self {
            Self::Http => Client::Http(Http::connect(address).await?),
            Self::Native => bail!("clients of the native port are made from a connection"),
            Self::Etcd => Client::Etcd(Etcd::connect(address).await?),
            Self::ZooKeeper => Client::ZooKeeper(ZooKeeper::connect(address).await?),
        })
    }
}

impl Cluster {
    /// Starts a new cluster in a directory that does not exist yet, and waits for a leader.
    pub(crate) async fn start(system: System, program: &Path, dir: &Path) -> Result<Self> {
        let mut servers = Vec::new();
        for _ in 0..SERVERS {
            let ports = [ReservedPort::new()?, ReservedPort::new()?, ReservedPort::new()?];
            servers.push(Server { ports, process: None });
        }
        let program = program.to_owned();
        let dir = dir.to_owned();
        let uuid = Uuid::new_v4();
        let mut cluster = Self { system, program, dir, uuid, servers };
        for server in 0..SERVERS {
            cluster.prepare(server)?;
            cluster.spawn(server)?;
        }
        cluster.leader().await?;
        Ok(cluster)
    }

    fn data(&self, server: usize) -> PathBuf {
        self.dir.join(format!("{}", server + 1))
    }

    pub(crate) fn address(&self, server: usize) -> String {
        self.servers[server].ports[0].address().to_string()
    }

    fn peer_address(&self, server: usize) -> String {
        self.servers[server].ports[1].address().to_string()
    }

    /// Writes the files that a server needs for its first start.
    fn prepare(&self, server: usize) -> Result<()> {
        let data = self.data(server);
        fs::create_dir_all(&self.dir)?;
        match self.system {
            System::Jangada => {
                let cluster = self.uuid.to_string();
                init_server(&self.program, server as u64 + 1, &data, &cluster, "1,2,3")?;
            }
            System::Etcd => {}
            System::ZooKeeper => {
                fs::create_dir_all(&data)?;
                fs::write(data.join("myid"), format!("{}", server + 1))?;
                let mut config = format!(
                    "tickTime={tick}\ninitLimit=20\nsyncLimit=2\nmaxClientCnxns=0\n\
                     maxSessionTimeout=600000\nadmin.enableServer=false\n\
                     4lw.commands.whitelist=*\nclientPort={port}\ndataDir={data}\n",
                    tick = TIMEOUT / 2,
                    port = self.servers[server].ports[0].address().port(),
                    data = data.display(),
                );
                for (number, Server { ports: [_, peers, elections], .. }) in
                    (1..).zip(&self.servers)
                {
                    let peers = peers.address();
                    let elections = elections.address().port();
                    config += &format!("server.{number}={peers}:{elections}\n");
                }
                fs::write(self.dir.join(format!("{}.cfg", server + 1)), config)?;
            }
        }
        Ok(())
    }

    /// Starts the process of a server.
    pub(crate) fn spawn(&mut self, server: usize) -> Result<()> {
        let data = self.data(server);
        let number = format!("{}", server + 1);
        let mut command = Command::new(&self.program);
        match self.system {
            System::Jangada => {
                let peers = (0..SERVERS).map(|it| format!("{}={}", it + 1, self.peer_address(it)));
                let timeout = format!("{TIMEOUT}ms..{}ms", 2 * TIMEOUT);
                command.args(["serve", "--id", &number, "--data"]).arg(&data);
                command.args(["--http", &self.address(server)]);
                command.args(["--listen", &self.peer_address(server)]);
                command.args(["--peers", &peers.collect::<Vec<_>>().join(",")]);
                command.args(["--election-timeout", &timeout]);
                command.args(["--heartbeat", &format!("{HEARTBEAT}ms"), "--insecure"]);
            }
            System::Etcd => {
                let url = |address: String| format!("http://{address}");
                let own = url(self.address(server));
                let peer = url(self.peer_address(server));
                let peers =
                    (0..SERVERS).map(|it| format!("{}={}", it + 1, url(self.peer_address(it))));
                command.args(["--name", &number, "--data-dir"]).arg(&data);
                command.args(["--listen-client-urls", &own, "--advertise-client-urls", &own]);
                command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
                command.args(["--initial-cluster", &peers.collect::<Vec<_>>().join(",")]);
                command.args(["--heartbeat-interval", &HEARTBEAT.to_string()]);
                command.args(["--election-timeout", &TIMEOUT.to_string()]);
                command.args(["--quota-backend-bytes", "8589934592", "--logger", "zap"]);
                command.args(["--log-level", "error"]);
            }
            System::ZooKeeper => {
                // This is the class path of Debian's start script.
                let class_path = "/etc/zookeeper/conf:/usr/share/java/zookeeper.jar";
                command.args(["-cp", class_path, "-Dzookeeper.4lw.commands.whitelist=*"]);
                command.arg(format!("-Dzookeeper.log.dir={}", self.dir.display()));
                command.arg("-Dzookeeper.root.logger=ERROR,ROLLINGFILE");
                // A thousand clients reach the default limit of 1,000 requests, at which ZooKeeper
                // stops reading, sometimes for ever.
                command.arg("-Dzookeeper.globalOutstandingLimit=10000");
                command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
                command.arg(self.dir.join(format!("{number}.cfg")));
            }
        }
        let log = self.dir.join(format!("{number}.out"));
        let process = ChildProcess::spawn_logged(&mut command, &log);
        let process = process.with_context(|| format!("cannot run {}", self.program.display()))?;
        self.servers[server].process = Some(process);
        Ok(())
    }

    /// Ends a server as `kill -9` does.
    pub(crate) fn kill(&mut self, server: usize) {
        drop(self.servers[server].process.take());
    }

    /// The process ids of all running servers.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.servers.iter().filter_map(|it| it.process.as_ref().map(ChildProcess::id)).collect()
    }

    pub(crate) async fn leader(&self) -> Result<usize> {
        let began = Instant::now();
        loop {
            for server in 0..SERVERS {
                if self.servers[server].process.is_some()
                    && self.leads(server).await.unwrap_or(false)
                {
                    return Ok(server);
                }
            }
            if began.elapsed() > START_TIMEOUT {
                bail!("{:?} has no leader; see {}/*.out", self.system, self.dir.display());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn leads(&self, server: usize) -> Result<bool> {
        let address = self.address(server);
        match self.system {
            System::Jangada => {
                let (_, answer) =
                    Http::connect(&address).await?.ask("GET", "/v1/cluster", None).await?;
                let status: serde_json::Value = serde_json::from_slice(&answer)?;
                Ok(status["role"] == "leader")
            }
            System::Etcd => Etcd::connect(&address).await?.leads().await,
            System::ZooKeeper => zookeeper::leads(&address).await,
        }
    }

    /// Creates clients of one server.
    pub(crate) async fn clients(
        &self,
        port: Port,
        server: usize,
        count: usize,
    ) -> Result<Vec<Client>> {
        let address = self.address(server);
        let mut clients = Vec::with_capacity(count);
        match port {
            Port::Http | Port::ZooKeeper => {
                // The clients connect concurrently, because each new session of ZooKeeper is a
                // write.
                let connect = |address: String| async move { port.connect(&address).await };
                let tasks = (0..count).map(|_| actix_rt::spawn(connect(address.clone())));
                for task in tasks.collect::<Vec<_>>() {
                    clients.push(task.await??);
                }
            }
            Port::Native => {
                let connection = self.connection().await?;
                let mut session = connection.client();
                for number in 0..count {
                    if number % SHARING == 0 {
                        session = connection.client();
                        session.set_timeout(START_TIMEOUT);
                    }
                    clients.push(Client::Native(Box::new(session.clone())));
                }
            }
            Port::Etcd => {
                let mut connection = Etcd::connect(&address).await?;
                for number in 0..count {
                    if number > 0 && number % SHARING == 0 {
                        connection = Etcd::connect(&address).await?;
                    }
                    clients.push(Client::Etcd(connection.clone()));
                }
            }
        }
        Ok(clients)
    }

    /// Waits until a server has this key in its own state.
    pub(crate) async fn has(&self, server: usize, key: usize) -> Result<()> {
        let port = self.system.ports()[0];
        let began = Instant::now();
        loop {
            let attempt = async {
                let mut clients = self.clients(port, server, 1).await?;
                clients[0].get(key, Consistency::Local).await
            };
            match tokio::time::timeout(Duration::from_secs(1), attempt).await {
                Ok(Ok(_)) => return Ok(()),
                _ if began.elapsed() > START_TIMEOUT => {
                    bail!("{:?} does not come back", self.system)
                }
                _ => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    }

    /// A connection to the native ports.
    async fn connection(&self) -> Result<Connection> {
        let role = Role::Client("bench".to_owned());
        let mut config = PeersConfig::new(self.uuid, role, Security::Insecure);
        let server = |it: usize| (ServerId(it as u64 + 1), self.peer_address(it));
        config.peers = (0..SERVERS).map(server).collect::<BTreeMap<_, _>>();
        config.seed = Uuid::new_v4().as_u64_pair().0;
        Ok(Connection::open(config).await?)
    }
}
