//! `cargo bench --bench blackbox` measures what it costs a server to record the inputs of its Raft
//! core.
//!
//! Runs two clusters of three processes on this machine, one with and one without recording.
//! Clients append 100 B at a time over the native port, to both clusters in turn. Which one goes
//! first alternates between rounds. Prints the medians of the rounds, and the median and the
//! interquartile range of their ratios: for writes per second, and for the servers' CPU time per
//! write, which is more reliable on a busy machine.
//!
//! `BLACKBOX_BENCH` is `ROUNDS,SECONDS,CLIENTS,SIZE`, by default 60,0.5,32,64MiB. With the size
//! `off`, both clusters are equal, which shows the measurement error. `JANGADA` is the path of
//! another build to measure.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "it measures how long real processes take"
)]

#[path = "support/debug_build.rs"]
mod debug_build;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use jangada::actors::{Client, ClockKind, Connection, run};
use jangada::net::{PeersConfig, Role, Security};
use jangada::raft::ServerId;
use jangada_console::internal::{ChildProcess, ReservedPort, ServerFolder, init_server};

type Outcome<T> = Result<T, Box<dyn Error>>;

const WRITE: &[u8] = &[b'x'; 100];
/// The result of one round.
struct Round {
    writes_a_second: f64,
    /// The CPU time of all three servers per write, in microseconds.
    cpu: f64,
}

fn main() -> Outcome<()> {
    debug_build::warn();
    let given = std::env::var("BLACKBOX_BENCH").unwrap_or_else(|_| "60,0.5,32,64MiB".to_owned());
    let [rounds, seconds, clients, size] = given.split(',').collect::<Vec<_>>()[..] else {
        return Err("BLACKBOX_BENCH is ROUNDS,SECONDS,CLIENTS,SIZE".into());
    };
    let rounds: usize = rounds.parse()?;
    let clients: usize = clients.parse()?;
    let time = Duration::from_secs_f64(seconds.parse()?);
    let folder = tempfile::tempdir()?;
    let plain = Cluster::start(&folder.path().join("plain"), "off")?;
    let boxed = Cluster::start(&folder.path().join("boxed"), size)?;
    let bench = async {
        let mut sides = Vec::new();
        for cluster in [&plain, &boxed] {
            let connection = cluster.connect().await?;
            let all: Vec<_> = (0..clients).map(|_| Rc::new(connection.client())).collect();
            for (number, client) in all.iter().enumerate() {
                client.set_timeout(Duration::from_secs(60));
                client.load_bytes(&format!("f{number}"), "").await?;
            }
            sides.push((cluster, connection, all, Vec::new()));
        }
        // The first round is a warm-up.
        for round in 0..=rounds {
            for turn in 0..2 {
                let (cluster, _, clients, results) = &mut sides[(round + turn) % 2];
                let result = cluster.round(clients, time).await?;
                if round > 0 {
                    results.push(result);
                }
            }
        }
        Outcome::Ok(sides.into_iter().map(|(.., results)| results).collect::<Vec<_>>())
    };
    let results = run(ClockKind::Real, bench)??;
    println!("| | without | with | with / without | half of the rounds |");
    println!("|---|--:|--:|--:|--:|");
    for (name, value) in [
        ("writes/s", (|it| it.writes_a_second) as fn(&Round) -> f64),
        ("µs CPU of the servers for a write", |it| it.cpu),
    ] {
        let of = |results: &Vec<Round>| median(results.iter().map(value).collect());
        let without = of(&results[0]);
        let with = of(&results[1]);
        let pairs = results[0].iter().zip(&results[1]);
        let ratios: Vec<f64> = pairs.map(|(one, other)| value(other) / value(one)).collect();
        let [low, middle, high] = [1, 2, 3].map(|quarter| quantile(ratios.clone(), quarter));
        println!("| {name} | {without:.1} | {with:.1} | {middle:.3} | {low:.3} to {high:.3} |");
    }
    Ok(())
}

fn median(numbers: Vec<f64>) -> f64 {
    quantile(numbers, 2)
}

/// The given quartile: 2 is the median.
fn quantile(mut numbers: Vec<f64>, quarters: usize) -> f64 {
    numbers.sort_by(f64::total_cmp);
    numbers[(numbers.len() - 1) * quarters / 4]
}

struct Cluster {
    uuid: uuid::Uuid,
    peers: BTreeMap<ServerId, String>,
    processes: Vec<ChildProcess>,
}

impl Cluster {
    fn start(folder: &Path, blackbox: &str) -> Outcome<Self> {
        let uuid = uuid::Uuid::new_v4();
        let program = std::env::var_os("JANGADA").map(PathBuf::from);
        let program = program.unwrap_or_else(|| env!("CARGO_BIN_EXE_jangada").into());
        let ports = [ReservedPort::new()?, ReservedPort::new()?, ReservedPort::new()?];
        let addresses = ports.iter().map(|port| port.address().to_string());
        let peers: BTreeMap<_, _> = (1..).map(ServerId).zip(addresses).collect();
        let list: Vec<_> =
            peers.iter().map(|(id, address)| format!("{}={address}", id.0)).collect();
        let more = format!("insecure = true\nblackbox = \"{blackbox}\"\nlog = \"error\"\n");
        let mut processes = Vec::new();
        for (id, address) in &peers {
            let server = ServerFolder::new(folder, *id);
            init_server(&program, id.0, &server.data(), &uuid.to_string(), "1,2,3")?;
            server.configure(address, "127.0.0.1:0", &list, &more)?;
            let mut process = ChildProcess::spawn(&mut server.serve(&program)?)?;
            while !server.has_announced() {
                if !process.is_running() {
                    return Err(server.log_tail(0, 3)?.into());
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            processes.push(process);
        }
        Ok(Self { uuid, peers, processes })
    }

    async fn connect(&self) -> Outcome<Connection> {
        let role = Role::Client("bench".to_owned());
        let mut config = PeersConfig::new(self.uuid, role, Security::Insecure);
        config.peers = self.peers.clone();
        config.seed = uuid::Uuid::new_v4().as_u64_pair().0;
        Ok(Connection::open(config).await?)
    }

    /// Runs one round: every client appends in a loop.
    async fn round(&self, clients: &[Rc<Client>], time: Duration) -> Outcome<Round> {
        let cpu = self.cpu()?;
        let began = Instant::now();
        let tasks: Vec<_> = clients
            .iter()
            .cloned()
            .enumerate()
            .map(|(number, client)| {
                actix_rt::spawn(async move {
                    let name = format!("f{number}");
                    let mut writes = 0u64;
                    while began.elapsed() < time && client.append_bytes(&name, WRITE).await.is_ok()
                    {
                        writes += 1;
                    }
                    writes
                })
            })
            .collect();
        let mut writes = 0;
        for task in tasks {
            writes += task.await?;
        }
        let taken = began.elapsed().as_secs_f64();
        let cpu = self.cpu()? - cpu;
        Ok(Round { writes_a_second: writes as f64 / taken, cpu: cpu / writes as f64 })
    }

    /// The CPU time of the servers' threads so far, in microseconds.
    fn cpu(&self) -> Outcome<f64> {
        let mut nanos = 0.0;
        for process in &self.processes {
            for thread in std::fs::read_dir(format!("/proc/{}/task", process.id()))? {
                let text = std::fs::read_to_string(thread?.path().join("schedstat"))?;
                nanos += text.split(' ').next().ok_or("no fields")?.parse::<f64>()?;
            }
        }
        Ok(nanos / 1e3)
    }
}
