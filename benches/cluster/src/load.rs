//! Measures throughput and latency with a closed loop of clients: each waits for an answer before
//! it sends its next request.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use jangada_cluster_bench::figures::percentile;

use crate::client::{Client, Consistency};
use crate::cluster::{Cluster, Port, SERVERS};
use crate::usage;

/// The number of keys that are written and read.
pub(crate) const KEYS: usize = 1000;

/// How long a client may take for its last request.
const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// What clients do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Work {
    Writes,
    Reads,
}

/// The servers to which the clients connect.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    Leader,
    Follower,
    /// Each server gets the same number of clients, as behind a load balancer.
    All,
}

/// The result of a measurement.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    /// Operations per second.
    pub(crate) rate: f64,
    /// Percentiles of the latency, in milliseconds.
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
    /// The CPU time per operation, in microseconds: of all servers, and of the clients.
    pub(crate) server_cpu: f64,
    pub(crate) client_cpu: f64,
    /// The memory of the largest server at the end, in MiB.
    pub(crate) memory: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    WarmUp,
    Counted,
    Over,
}

/// The state that the clients' tasks share.
struct Shared {
    phase: Cell<Phase>,
    /// The latencies during the measurement, in milliseconds.
    latencies: RefCell<Vec<f64>>,
}

/// A unique value: a number, padded to this size.
fn value(number: u64, bytes: usize) -> Bytes {
    let mut value = vec![b'x'; bytes.max(8)];
    value[..8].copy_from_slice(&number.to_be_bytes());
    value.into()
}

/// Creates keys, with this number of clients.
pub(crate) async fn fill(
    cluster: &Cluster,
    port: Port,
    keys: std::ops::Range<usize>,
    clients: usize,
) -> Result<()> {
    let leader = cluster.leader().await?;
    let next = Rc::new(Cell::new(keys.start));
    let mut tasks = Vec::new();
    for mut client in cluster.clients(port, leader, clients).await? {
        let next = next.clone();
        let end = keys.end;
        tasks.push(actix_rt::spawn(async move {
            while next.get() < end {
                let key = next.replace(next.get() + 1);
                retrying(async || client.create(key, &value(0, 100)).await).await?;
            }
            anyhow::Ok(())
        }));
    }
    for task in tasks {
        task.await??;
    }
    Ok(())
}

/// Retries for up to 5 s: the cluster may not be ready when the clients connect.
async fn retrying(mut attempt: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < Duration::from_secs(5) => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            outcome => return outcome,
        }
    }
}

/// Runs clients for a while, and checks that each can read its last write.
pub(crate) async fn measure(
    cluster: &Cluster,
    port: Port,
    target: Target,
    work: Work,
    clients: usize,
    bytes: usize,
    seconds: f64,
) -> Result<Measured> {
    let leader = cluster.leader().await?;
    let servers = match target {
        Target::Leader => vec![leader],
        Target::Follower => vec![(leader + 1) % SERVERS],
        Target::All => (0..SERVERS).collect(),
    };
    let mut connected = Vec::new();
    for (place, server) in servers.iter().enumerate() {
        let count = (place..clients).step_by(servers.len()).count();
        connected.extend(cluster.clients(port, *server, count).await?);
    }
    let shared = Rc::new(Shared { phase: Cell::new(Phase::WarmUp), latencies: RefCell::default() });
    let mut tasks = Vec::new();
    for (number, client) in (0..).zip(connected) {
        let own = (0..KEYS).filter(|key| key % clients == number).collect();
        let shared = shared.clone();
        tasks.push(actix_rt::spawn(run(client, work, own, bytes, shared)));
    }
    let pids = cluster.pids();
    tokio::time::sleep(Duration::from_secs_f64((seconds / 3.0).min(1.0))).await;
    let began = Instant::now();
    let servers = usage::cpu_of(&pids);
    let own = usage::cpu(std::process::id());
    shared.phase.set(Phase::Counted);
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    shared.phase.set(Phase::Over);
    let seconds = began.elapsed().as_secs_f64();
    let servers = usage::cpu_of(&pids) - servers;
    let own = usage::cpu(std::process::id()) - own;
    for task in tasks {
        let whose = || format!("{} ({work:?}, {clients} clients)", port.title());
        let ended = tokio::time::timeout(LAST_REQUEST_TIMEOUT, task).await;
        ended.context("a client had no answer").with_context(whose)??.with_context(whose)?;
    }
    let mut latencies = shared.latencies.take();
    latencies.sort_unstable_by(f64::total_cmp);
    let count = latencies.len().max(1);
    let part = |share| percentile(&latencies, share);
    Ok(Measured {
        rate: count as f64 / seconds,
        p50: part(0.5),
        p99: part(0.99),
        p999: part(0.999),
        server_cpu: servers * 1e6 / count as f64,
        client_cpu: own * 1e6 / count as f64,
        memory: pids.iter().map(|pid| usage::memory(*pid)).fold(0.0, f64::max),
    })
}

async fn run(
    mut client: Client,
    work: Work,
    keys: Vec<usize>,
    bytes: usize,
    shared: Rc<Shared>,
) -> Result<()> {
    let mut last = None;
    for (number, key) in (1..).zip(keys.iter().cycle()) {
        if shared.phase.get() == Phase::Over {
            break;
        }
        let began = Instant::now();
        match work {
            Work::Writes => {
                client.put(*key, &value(number, bytes)).await?;
                last = Some((*key, number));
            }
            Work::Reads => drop(client.get(*key, Consistency::Linearizable).await?),
        }
        // A request counts when it ends, even if it began in the warm-up. Otherwise the system with
        // the longest latencies would lose the most.
        if shared.phase.get() == Phase::Counted {
            shared.latencies.borrow_mut().push(began.elapsed().as_secs_f64() * 1000.0);
        }
    }
    if let Some((key, number)) = last {
        let found = client.get(key, Consistency::Linearizable).await?;
        if found != value(number, bytes) {
            bail!("a write that was answered is not there");
        }
    }
    Ok(())
}
