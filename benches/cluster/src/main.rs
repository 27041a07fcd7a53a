//! Compares clusters of three processes on real disks: jangada, etcd, ZooKeeper. One thread of
//! clients sends requests to the leader of each in turn, for several rounds.

mod client;
mod cluster;
#[path = "../../support/debug_build.rs"]
mod debug_build;
mod etcd;
mod load;
mod locks;
mod report;
mod studies;
mod zookeeper;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use jangada::actors::{ClockKind, run};
use jangada_cluster_bench::{http, usage};

use crate::cluster::{Cluster, Port, System};
use crate::load::{KEYS, Target, Work};
use crate::report::Results;

/// Measures jangada beside etcd and ZooKeeper, and prints medians and ratios as Markdown.
#[derive(Parser)]
struct Arguments {
    /// What to measure: writes, reads, spread, failover, restart, locks. All of it by default.
    sections: Vec<String>,
    /// Less than five minutes.
    #[arg(long)]
    quick: bool,
    /// Write what was measured to this file, too.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Where the servers keep their data: a folder on a disk, which is emptied.
    #[arg(long)]
    dir: PathBuf,
    /// The programs.
    #[arg(long)]
    jangada: PathBuf,
    #[arg(long, default_value = "/usr/bin/etcd")]
    etcd: PathBuf,
    #[arg(long, default_value = "/usr/bin/java")]
    java: PathBuf,
    /// Only these systems: jangada, etcd, zookeeper.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Of jangada, only this port: http or native.
    #[arg(long)]
    port: Option<String>,
    /// Only these numbers of clients.
    #[arg(long, value_delimiter = ',')]
    clients: Vec<usize>,
    /// Rounds.
    #[arg(long)]
    rounds: Option<usize>,
}

/// What to measure.
struct Plan {
    rounds: usize,
    seconds: f64,
    writes: Vec<(usize, usize)>,
    reads: Vec<usize>,
    failovers: usize,
    restarts: usize,
    restart_keys: usize,
    contenders: Vec<usize>,
    holders: usize,
}

impl Plan {
    fn new(arguments: &Arguments) -> Self {
        let all = [1, 16, 64, 256, 1000];
        let mut plan = if arguments.quick {
            Self {
                rounds: 2,
                seconds: 1.5,
                writes: vec![(100, 1), (100, 64), (100, 1000), (1024, 64)],
                reads: vec![1, 64, 1000],
                failovers: 5,
                restarts: 1,
                restart_keys: 20_000,
                contenders: vec![1, 8, 64],
                holders: 1000,
            }
        } else {
            Self {
                rounds: 5,
                seconds: 3.0,
                writes: [100, 1024].into_iter().flat_map(|it| all.map(|n| (it, n))).collect(),
                reads: all.to_vec(),
                failovers: 15,
                restarts: 3,
                restart_keys: 100_000,
                contenders: vec![1, 8, 64],
                holders: 10_000,
            }
        };
        plan.rounds = arguments.rounds.unwrap_or(plan.rounds);
        if !arguments.clients.is_empty() {
            plan.writes.retain(|(_, clients)| arguments.clients.contains(clients));
            plan.contenders.retain(|clients| arguments.clients.contains(clients));
            plan.reads.retain(|clients| arguments.clients.contains(clients));
        }
        plan
    }
}

fn main() -> Result<()> {
    debug_build::warn();
    let arguments = Arguments::parse();
    let results = run(ClockKind::Real, compare(&arguments))??;
    results.print();
    if let Some(path) = &arguments.json {
        let text = serde_json::to_string_pretty(&results.json())?;
        fs::write(path, text + "\n").with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

async fn compare(arguments: &Arguments) -> Result<Results> {
    let plan = Plan::new(arguments);
    let dir = &arguments.dir;
    let wanted = |section: &str| {
        arguments.sections.is_empty() || arguments.sections.iter().any(|it| it == section)
    };
    let _ = fs::remove_dir_all(dir);
    fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    let mut results = Results::default();
    if wanted("writes") || wanted("reads") {
        loads(arguments, &plan, &wanted, &mut results).await?;
    }
    if wanted("spread") {
        spread(arguments, &plan, &mut results).await?;
    }
    if wanted("failover") {
        failovers(arguments, &plan, &mut results).await?;
    }
    if wanted("restart") {
        restarts(arguments, &plan, &mut results).await?;
    }
    if wanted("locks") {
        lock_studies(arguments, &plan, &mut results).await?;
    }
    fs::remove_dir_all(dir)?;
    Ok(results)
}

/// Starts a cluster of every selected system.
async fn clusters(arguments: &Arguments, dir: &Path) -> Result<Vec<Cluster>> {
    clusters_of(&[System::Jangada, System::Etcd, System::ZooKeeper], arguments, dir).await
}

/// Starts a cluster of each of these systems that is selected.
async fn clusters_of(
    systems: &[System],
    arguments: &Arguments,
    dir: &Path,
) -> Result<Vec<Cluster>> {
    let all = [
        (System::Jangada, "jangada", &arguments.jangada),
        (System::Etcd, "etcd", &arguments.etcd),
        (System::ZooKeeper, "zookeeper", &arguments.java),
    ];
    let mut clusters = Vec::new();
    for (system, name, program) in all.into_iter().filter(|(it, ..)| systems.contains(it)) {
        if arguments.only.is_empty() || arguments.only.iter().any(|it| it == name) {
            clusters.push(Cluster::start(system, program, &dir.join(name)).await?);
        }
    }
    Ok(clusters)
}

async fn loads(
    arguments: &Arguments,
    plan: &Plan,
    wanted: &impl Fn(&str) -> bool,
    results: &mut Results,
) -> Result<()> {
    let dir = arguments.dir.join("loads");
    let clusters = clusters(arguments, &dir).await?;
    for cluster in &clusters {
        load::fill(cluster, cluster.system.ports()[0], 0..KEYS, 16).await?;
    }
    let writes = plan.writes.iter().map(|(bytes, clients)| (Work::Writes, *bytes, *clients));
    let reads = plan.reads.iter().map(|clients| (Work::Reads, 100, *clients));
    for round in 0..plan.rounds {
        for step in writes.clone().filter(|_| wanted("writes")) {
            each_port(arguments, &clusters, step, plan.seconds, results).await?;
        }
        for bytes in [100, 1024].into_iter().filter(|_| wanted("writes")) {
            let rate = studies::floor(&dir, bytes, plan.seconds / 2.0)?;
            results.floors.entry(bytes).or_default().push(rate);
        }
        // Reset the values to 100 bytes before they are read.
        for cluster in clusters.iter().filter(|_| wanted("reads")) {
            load::fill(cluster, cluster.system.ports()[0], 0..KEYS, 16).await?;
        }
        for step in reads.clone().filter(|_| wanted("reads")) {
            each_port(arguments, &clusters, step, plan.seconds, results).await?;
        }
        eprintln!("round {} of {}", round + 1, plan.rounds);
    }
    Ok(())
}

/// Returns the selected ports of a cluster.
fn ports(arguments: &Arguments, cluster: &Cluster) -> Vec<&'static Port> {
    let unwanted = match arguments.port.as_deref() {
        Some("http") => Some(Port::Native),
        Some("native") => Some(Port::Http),
        _ => None,
    };
    cluster.system.ports().iter().filter(|it| Some(**it) != unwanted).collect()
}

async fn each_port(
    arguments: &Arguments,
    clusters: &[Cluster],
    (work, bytes, clients): (Work, usize, usize),
    seconds: f64,
    results: &mut Results,
) -> Result<()> {
    for cluster in clusters {
        for port in ports(arguments, cluster) {
            let measured =
                load::measure(cluster, *port, Target::Leader, work, clients, bytes, seconds).await;
            let measured = match measured {
                Ok(measured) => measured,
                // If a peer fails, continue with the others.
                Err(error) if cluster.system != System::Jangada => {
                    eprintln!("{:>14} is left out: {error:#}", port.title());
                    continue;
                }
                Err(error) => return Err(error),
            };
            eprintln!(
                "{:>14} {work:?} {bytes:>4} B {clients:>4} clients: {:>8.0}/s p50 {:.2} p99 {:.2} \
                 ms, CPU {:.1} + {:.1} us",
                port.title(),
                measured.rate,
                measured.p50,
                measured.p99,
                measured.server_cpu,
                measured.client_cpu,
            );
            let ports = results.loads.entry((work, bytes, clients)).or_default();
            ports.entry(*port).or_default().push(measured);
        }
    }
    Ok(())
}

/// Measures what clients lose if they do not connect to the leader. Native clients always find it.
async fn spread(arguments: &Arguments, plan: &Plan, results: &mut Results) -> Result<()> {
    const CLIENTS: usize = 64;
    let clusters = clusters(arguments, &arguments.dir.join("spread")).await?;
    for cluster in &clusters {
        load::fill(cluster, cluster.system.ports()[0], 0..KEYS, 16).await?;
    }
    for work in [Work::Writes, Work::Reads].repeat(plan.rounds) {
        for cluster in &clusters {
            let port = cluster.system.ports()[0];
            let rate = async |target| {
                let measured =
                    load::measure(cluster, port, target, work, CLIENTS, 100, plan.seconds);
                measured.await.map(|it| it.rate)
            };
            let at_leader = rate(Target::Leader).await?;
            for (target, place) in [(Target::Follower, "a follower"), (Target::All, "all servers")]
            {
                let share = rate(target).await? / at_leader;
                let what =
                    format!("{work:?} of {CLIENTS} clients at {place}, share of the leader's");
                eprintln!("{:>14} {what}: {share:.2}", port.title());
                results.study(&what, port.title(), share);
            }
        }
    }
    Ok(())
}

async fn failovers(arguments: &Arguments, plan: &Plan, results: &mut Results) -> Result<()> {
    let mut clusters = clusters(arguments, &arguments.dir.join("failover")).await?;
    for cluster in &clusters {
        load::fill(cluster, cluster.system.ports()[0], 0..KEYS, 16).await?;
    }
    for _ in 0..plan.failovers {
        for cluster in &mut clusters {
            let port = cluster.system.ports()[0];
            let milliseconds = studies::failover(cluster, port).await?;
            eprintln!("{:>14} failover {milliseconds:.0} ms", port.title());
            results.study("Failover after kill -9 of the leader, ms", port.title(), milliseconds);
        }
    }
    Ok(())
}

async fn lock_studies(arguments: &Arguments, plan: &Plan, results: &mut Results) -> Result<()> {
    let dir = arguments.dir.join("locks");
    let clusters = clusters_of(&[System::Jangada, System::Etcd], arguments, &dir).await?;
    let mut all = Vec::new();
    for cluster in &clusters {
        all.extend(ports(arguments, cluster).into_iter().map(|port| (cluster, *port)));
    }
    let mut record = |what: &str, port: Port, value: Result<f64>| {
        let value = value.with_context(|| format!("{}: {what}", port.title()))?;
        eprintln!("{:>14} {what}: {value:.0}", port.title());
        results.study(what, port.title(), value);
        anyhow::Ok(())
    };
    let time = Duration::from_secs_f64(plan.seconds);
    for _ in 0..plan.rounds {
        for &contenders in &plan.contenders {
            let what = format!("Lock hand-overs a second, contenders: {contenders:>2}");
            for &(cluster, port) in &all {
                let rate = locks::handovers(cluster, port, contenders, time * 2 / 3).await;
                record(&what, port, rate)?;
            }
        }
        let ttl = locks::DYING_TTL.as_secs();
        let what = format!("Lock of a dead holder taken over, ms after its {ttl} s");
        for &(cluster, port) in &all {
            record(&what, port, locks::succession(cluster, port).await)?;
        }
        let what = format!("Locks of {} live holders, servers' CPU ms a second", plan.holders);
        for &(cluster, port) in &all {
            record(&what, port, locks::live_holders(cluster, port, plan.holders, time).await)?;
        }
    }
    Ok(())
}

/// The pause between the last write and the restarts.
const QUIET: Duration = Duration::from_secs(10);

async fn restarts(arguments: &Arguments, plan: &Plan, results: &mut Results) -> Result<()> {
    let keys = plan.restart_keys;
    let mut clusters = clusters(arguments, &arguments.dir.join("restart")).await?;
    for cluster in &clusters {
        load::fill(cluster, cluster.system.ports()[0], 0..keys, 256).await?;
    }
    // Idle servers finish background work, such as snapshots. All must have had the time for it.
    tokio::time::sleep(QUIET).await;
    for _ in 0..plan.restarts {
        for cluster in &mut clusters {
            let (seconds, memory) = studies::restart(cluster, keys - 1).await?;
            let name = match cluster.system {
                System::Jangada => "jangada",
                System::Etcd => Port::Etcd.title(),
                System::ZooKeeper => Port::ZooKeeper.title(),
            };
            eprintln!("{name:>14} restart {seconds:.2} s, {memory:.0} MiB");
            results.study(&format!("Restart with {keys} keys of 100 B, s"), name, seconds);
            results.study(&format!("Memory with {keys} keys, restarted, MiB"), name, memory);
        }
    }
    Ok(())
}
