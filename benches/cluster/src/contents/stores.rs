//! Configures and starts the object stores that are compared: jangada, SeaweedFS, Garage and MinIO.
//! The benchmark runs in a new network namespace, so their ports can be fixed.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use jangada_cluster_bench::http::Http;
use rustix::process::Signal;

use crate::processes::{Processes, output};
use crate::s3::{Endpoint, REGION, S3};

pub(crate) const JANGADA: &str = "jangada";
pub(crate) const SEAWEEDFS: &str = "SeaweedFS";
const GARAGE: &str = "Garage";
pub(crate) const MINIO: &str = "MinIO";
pub(crate) const SYSTEMS: [&str; 4] = [JANGADA, SEAWEEDFS, GARAGE, MINIO];

/// The bucket whose writes are measured, and the one that is only listed.
pub(crate) const OBJECTS: &str = "/objects";
pub(crate) const LISTED: &str = "/listed";

const SERVERS: [u16; 3] = [1, 2, 3];
/// A made-up access key for the peers, in the form that Garage demands.
pub(crate) const KEY: &str = "GK0123456789abcdef01234567";
pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A running system with an S3 port.
pub(crate) struct Store {
    pub(crate) name: &'static str,
    pub(crate) endpoint: Endpoint,
    pub(crate) processes: Processes,
}

impl Store {
    /// Starts one of the [`SYSTEMS`], and creates the buckets. It may not sync yet.
    pub(crate) async fn start(name: &'static str, program: &Path, dir: &Path) -> Result<Self> {
        let dir = &dir.join(name);
        let at = |port: u16| Endpoint {
            address: format!("127.0.0.1:{port}"),
            key: KEY.to_owned(),
            secret: SECRET.to_owned(),
        };
        let (processes, endpoint) = match name {
            SEAWEEDFS => (seaweedfs(dir)?, at(8331)),
            GARAGE => (garage(dir).await?, at(5901)),
            MINIO => (minio(dir)?, at(9000)),
            _ => {
                let (processes, leader) = jangada(program, dir, "--s3 --insecure", &[]).await?;
                let value = async |name: &str| {
                    let variables = processes.run("cluster env")?;
                    let found = variables.lines().find_map(|line| line.split_once(name));
                    found.map(|(_, value)| value.to_owned()).with_context(|| format!("no {name}"))
                };
                let key = processes.wait_for(async || value("ACCESS_KEY_ID=").await).await?;
                let secret = value("SECRET_ACCESS_KEY=").await?;
                (processes, Endpoint { key, secret, ..at(3500 + leader) })
            }
        };
        let store = Self { name, endpoint, processes };
        store.wait_until_writable().await?;
        Ok(store)
    }

    /// Makes the store sync every write from now on, as jangada and MinIO always do.
    pub(crate) async fn sync_writes(&mut self) -> Result<()> {
        let processes = &mut self.processes;
        match self.name {
            SEAWEEDFS => {
                let script = processes.dir.join("script");
                fs::write(&script, "fs.configure -locationPrefix=/buckets/ -fsync -apply\n")?;
                let mut shell =
                    processes.command("weed shell -master=127.0.0.1:9331 -filer=127.0.0.1:8881");
                let said = output(shell.stdin(File::open(script)?))?;
                ensure!(said.split_whitespace().collect::<String>().contains(r#""fsync":true"#));
            }
            GARAGE => {
                processes.stop();
                start_garage(processes, true).await?;
            }
            _ => {}
        }
        self.wait_until_writable().await
    }

    async fn wait_until_writable(&self) -> Result<()> {
        let attempt = async || {
            let mut client = S3::connect(&self.endpoint, 1 << 20).await?;
            for bucket in [LISTED, OBJECTS] {
                if client.ask("GET", bucket, &[("max-keys", "1")], "").await.is_err() {
                    client.ask("PUT", bucket, &[], "").await?;
                }
            }
            client.put(&format!("{OBJECTS}/ready"), &[], 0, 0..1 << 20).await.map(drop)
        };
        self.processes.wait_for(attempt).await
    }
}

/// Starts three servers of jangada. Returns the number of the leader, too.
pub(crate) async fn jangada(
    program: &Path,
    dir: &Path,
    flags: &str,
    variables: &[(&str, &str)],
) -> Result<(Processes, u16)> {
    let mut processes = Processes::new(program, dir, Signal::TERM)?;
    let mut up = processes.command(&format!("cluster up --servers 3 {flags}"));
    processes.spawn(up.envs(variables.iter().copied()))?;
    let find_leader = async || {
        for server in SERVERS {
            let (code, _) = connect(server).await?.ask("GET", "/readyz", None).await?;
            ensure!(code == 200, "a server is not ready");
        }
        leader().await
    };
    let leader = processes.wait_for(find_leader).await?;
    processes.servers = server_pids(dir);
    ensure!(processes.servers.len() == SERVERS.len(), "a server has no pid file");
    Ok((processes, leader))
}

/// Returns the process IDs of jangada's servers.
pub(crate) fn server_pids(dir: &Path) -> Vec<u32> {
    let pid = |server| {
        let text = fs::read_to_string(dir.join(format!("cluster/{server}/pid"))).ok()?;
        text.split_whitespace().next()?.parse().ok()
    };
    SERVERS.into_iter().filter_map(pid).collect()
}

/// Connects to the HTTP API of one of jangada's servers.
pub(crate) async fn connect(server: u16) -> Result<Http> {
    Http::connect(&format!("127.0.0.1:{}", 3000 + server)).await
}

async fn cluster_status(server: u16) -> Result<serde_json::Value> {
    let (_, status) = connect(server).await?.ask("GET", "/v1/cluster", None).await?;
    Ok(serde_json::from_slice(&status)?)
}

/// Returns a number from the status of one of jangada's servers.
pub(crate) async fn status(server: u16, field: &str) -> Result<u64> {
    let number = cluster_status(server).await?[field].as_u64();
    number.with_context(|| format!("the status has no `{field}`"))
}

/// Returns the number of jangada's leader.
pub(crate) async fn leader() -> Result<u16> {
    for server in SERVERS {
        if cluster_status(server).await.is_ok_and(|it| it["role"] == "leader") {
            return Ok(server);
        }
    }
    bail!("there is no leader")
}

/// Starts SeaweedFS as three processes, each with a master, a volume server, a filer and an S3
/// port.
fn seaweedfs(dir: &Path) -> Result<Processes> {
    let own_tmp = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/own-tmp");
    let mut processes = Processes::new(own_tmp, dir, Signal::KILL)?;
    let identity = serde_json::json!({
        "name": "bench",
        "credentials": [{ "accessKey": KEY, "secretKey": SECRET }],
        "actions": ["Admin", "Read", "Write", "List"],
    });
    fs::write(dir.join("s3.json"), serde_json::json!({ "identities": [identity] }).to_string())?;
    for n in SERVERS {
        fs::create_dir(dir.join(n.to_string()))?;
        processes.spawn(&mut processes.command(&format!(
            "weed -logtostderr server -dir={n} -ip=127.0.0.1 -ip.bind=127.0.0.1 \
             -master.telemetry=false -master.port=933{n} \
             -master.peers=127.0.0.1:9331,127.0.0.1:9332,127.0.0.1:9333 \
             -master.defaultReplication=002 -master.volumeSizeLimitMB=4096 \
             -volume.port=808{n} -volume.max=100 -filer -filer.port=888{n} \
             -s3 -s3.port=833{n} -s3.port.iceberg=0 -s3.config=s3.json"
        )))?;
    }
    Ok(processes)
}

/// Starts Garage as three nodes, each of which stores every object.
async fn garage(dir: &Path) -> Result<Processes> {
    let mut processes = Processes::new("garage", dir, Signal::TERM)?;
    for node in start_garage(&mut processes, false).await? {
        let id = node.split('@').next().unwrap_or_default();
        processes.run(&format!("-c 1.toml layout assign --zone here --capacity 1T {id}"))?;
    }
    for words in [
        "layout apply --version 1",
        &format!("key import --yes -n bench {KEY} {SECRET}"),
        "key allow --create-bucket bench",
    ] {
        processes.wait_for(async || processes.run(&format!("-c 1.toml {words}"))).await?;
    }
    Ok(processes)
}

/// Starts the nodes of Garage, and connects them. Returns their addresses, as `ID@HOST:PORT`.
async fn start_garage(processes: &mut Processes, syncs: bool) -> Result<Vec<String>> {
    for n in SERVERS {
        let settings = format!(
            "metadata_dir = '{n}/meta'\ndata_dir = '{n}/data'\nreplication_factor = 3\n\
             metadata_fsync = {syncs}\ndata_fsync = {syncs}\nrpc_secret = '{SECRET}'\n\
             rpc_bind_addr = '127.0.0.1:580{n}'\nrpc_public_addr = '127.0.0.1:580{n}'\n\
             [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '127.0.0.1:590{n}'\n"
        );
        fs::write(processes.dir.join(format!("{n}.toml")), settings)?;
        // By default, Garage logs every request.
        processes
            .spawn(processes.command(&format!("-c {n}.toml server")).env("RUST_LOG", "warn"))?;
    }
    let mut nodes = Vec::new();
    for n in SERVERS {
        let connect = async || {
            let node = processes.run(&format!("-c {n}.toml node id -q"))?.trim().to_owned();
            for other in SERVERS.into_iter().filter(|other| *other != n) {
                processes.run(&format!("-c {other}.toml node connect {node}"))?;
            }
            Ok(node)
        };
        nodes.push(processes.wait_for(connect).await?);
    }
    Ok(nodes)
}

/// Starts MinIO as one process with three drives, because it refuses several nodes on loopback.
fn minio(dir: &Path) -> Result<Processes> {
    let mut processes = Processes::new("minio", dir, Signal::KILL)?;
    let mut command = processes.command("server --address 127.0.0.1:9000 drive{1...3}");
    processes.spawn(command.envs(MINIO_VARIABLES))?;
    Ok(processes)
}

pub(crate) const MINIO_VARIABLES: [(&str, &str); 6] = [
    ("MINIO_ROOT_USER", KEY),
    ("MINIO_ROOT_PASSWORD", SECRET),
    ("MINIO_UPDATE", "off"),
    ("MINIO_CALLHOME_ENABLE", "off"),
    ("MINIO_BROWSER", "off"),
    // Lets the drives be folders on the system's disk.
    ("MINIO_CI_CD", "on"),
];
