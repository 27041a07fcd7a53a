//! Measures the latency of small requests while three servers with TLS also do bulk work: uploads,
//! a restore point, or the catch-up of a member.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jangada_cluster_bench::figures::number;
use jangada_cluster_bench::http::Http;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Arguments;
use crate::content::{Contents, MIB, accepted};
use crate::probe::Probe;
use crate::processes::{Processes, settle};
use crate::stores::{self, JANGADA, connect, leader, server_pids, status};
use crate::table::Table;

const REQUESTS: [&str; 3] = ["write", "read", "renewal"];
const INTERVAL: Duration = Duration::from_millis(10);
/// Renewals are sent less often, because the leader batches those that follow each other closely.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);
const SMALL: &str = "/v1/files/small";
const IDLE_TIME: Duration = Duration::from_secs(5);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
const ALONE: [&str; 2] = ["an upload alone at the leader, s", "an upload alone at a follower, s"];

/// What the cluster does beside the small requests.
#[derive(Clone, Copy)]
enum Bulk {
    Nothing,
    Uploads(usize),
    /// A restore point of what was uploaded last.
    RestorePoint,
    /// A follower starts after it has missed an upload.
    CatchUp,
}

/// Each case has a title, its bulk work, and whether all its requests go to a follower.
const CASES: [(&str, Bulk, bool); 7] = [
    ("nothing", Bulk::Nothing, false),
    ("one upload", Bulk::Uploads(1), false),
    ("eight uploads", Bulk::Uploads(8), false),
    ("a restore point", Bulk::RestorePoint, false),
    ("a member that catches up", Bulk::CatchUp, false),
    ("nothing, at a follower", Bulk::Nothing, true),
    ("one upload, at a follower", Bulk::Uploads(1), true),
];

struct Rig {
    cluster: Processes,
    /// The number of bytes that the uploads of one case send together.
    size: usize,
    /// The last version that was given to a content.
    version: u64,
}

pub(crate) async fn measure(arguments: &Arguments) -> Result<Table> {
    let dir = &arguments.dir;
    fs::create_dir(dir.join("archive"))?;
    fs::write(dir.join("key"), stores::SECRET)?;
    let archive = dir.join("archive").display().to_string().replace(' ', "%20");
    let flags = format!("--archive file://{archive} --archive-key key");
    let settings = [("JANGADA_ARCHIVE_INTERVAL", "1d")];
    let (cluster, _) = stores::jangada(&arguments.jangada, dir, &flags, &settings).await?;
    let mut rig = Rig { cluster, size: arguments.mib * MIB, version: 0 };
    write_small(&mut connect(leader().await?).await?).await?;
    let mut table = Table::default();
    for _ in 0..arguments.rounds.unwrap_or(if arguments.quick { 1 } else { 3 }) {
        for (row, at_follower) in ALONE.into_iter().zip([false, true]) {
            rig.settle().await;
            let server = choose(at_follower).await?;
            let began = Instant::now();
            rig.upload(server, 1).await?;
            table.add(row, JANGADA, began.elapsed().as_secs_f64());
        }
        for (title, bulk, at_follower) in CASES {
            rig.run(title, bulk, at_follower, &mut table).await.context(title)?;
        }
    }
    print(&table, arguments.mib);
    Ok(table)
}

/// Returns the number of the leader, or that of a follower.
async fn choose(follower: bool) -> Result<u16> {
    leader().await.map(|leader| if follower { leader % 3 + 1 } else { leader })
}

async fn write_small(http: &mut Http) -> Result<()> {
    expect(200..300, http.ask("PUT", SMALL, Some(&[b'x'; 100])).await?).map(drop)
}

fn expect<T: AsRef<[u8]>>(wanted: std::ops::Range<u16>, (status, body): (u16, T)) -> Result<T> {
    ensure!(wanted.contains(&status), "{status}: {}", String::from_utf8_lossy(body.as_ref()));
    Ok(body)
}

impl Rig {
    /// Measures one case. Fails if a request fails, or the lock is lost.
    async fn run(
        &mut self,
        title: &str,
        bulk: Bulk,
        at_follower: bool,
        table: &mut Table,
    ) -> Result<()> {
        let follower = choose(true).await?;
        if let Bulk::CatchUp = bulk {
            let server = leader().await?;
            self.cluster.run(&format!("cluster kill {follower}"))?;
            self.upload(server, 1).await?;
        }
        self.settle().await;
        let server = choose(at_follower).await?;
        let term = status(server, "term").await?;
        let applied = status(server, "last_applied").await?;
        let condition = take_lock(server).await?;
        let probes = start_probes(server, condition.clone());
        let began = Instant::now();
        match bulk {
            Bulk::Nothing => sleep(IDLE_TIME).await,
            Bulk::Uploads(count) => self.upload(server, count).await?,
            Bulk::RestorePoint => _ = self.cluster.run("archive now")?,
            Bulk::CatchUp => {
                self.cluster.run(&format!("cluster start {follower}"))?;
                while !status(follower, "last_applied").await.is_ok_and(|it| it >= applied) {
                    ensure!(began.elapsed() < CATCH_UP_TIMEOUT, "the member does not catch up");
                    sleep(Duration::from_millis(50)).await;
                }
            }
        }
        for probe in probes.iter() {
            probe.stop();
        }
        table.add(&format!("beside {title}: s"), JANGADA, began.elapsed().as_secs_f64());
        for (request, probe) in REQUESTS.into_iter().zip(probes) {
            let latency = probe.finish().context(request)?;
            table.add(&format!("beside {title}: {request}, p50 ms"), JANGADA, latency.p50);
            table.add(&format!("beside {title}: {request}, p99 ms"), JANGADA, latency.p99);
        }
        expect(204..205, connect(server).await?.post("/v1/lock/release", &condition).await?)?;
        let elections = status(server, "term").await? - term;
        table.add(&format!("beside {title}: elections"), JANGADA, elections as f64);
        Ok(())
    }

    /// Sends this many files at once, in place of the earlier ones.
    async fn upload(&mut self, server: u16, count: usize) -> Result<()> {
        let size = self.size / count;
        let mut uploads = JoinSet::new();
        for file in 0..count {
            self.version += 1;
            let version = self.version;
            let mut contents = Contents::new(size);
            uploads.spawn_local(async move {
                let mut http = connect(server).await?;
                http.begin("PUT", &format!("/v1/files/large-{file}"), "", Some(size));
                contents.send(&mut http, version, 0..size).await?;
                accepted(&mut http).await.map(drop)
            });
        }
        uploads.join_all().await.into_iter().collect()
    }

    async fn settle(&self) {
        settle(&server_pids(&self.cluster.dir)).await;
        rustix::fs::sync();
    }
}

/// Takes a lock with a time to live of 3 s. Returns the header that names it.
async fn take_lock(server: u16) -> Result<String> {
    let response = connect(server).await?.ask("PUT", "/v1/locks/held?ttl=3s", Some(b"")).await?;
    let lock: serde_json::Value = serde_json::from_slice(&expect(201..202, response)?)?;
    Ok(format!("if-lock: {}", lock["token"].as_str().context("the lock has no token")?))
}

/// Starts the [`REQUESTS`].
fn start_probes(server: u16, condition: String) -> [Probe; 3] {
    let open = async move || connect(server).await;
    let read = async |http: &mut Http, _| expect(200..201, http.ask("GET", SMALL, None).await?);
    let renew = async move |http: &mut Http, _| {
        expect(204..205, http.post("/v1/lock/renew", &condition).await?).map(drop)
    };
    [
        Probe::start(INTERVAL, open, async |http, _| write_small(http).await),
        Probe::start(INTERVAL, open, async move |http, it| read(http, it).await.map(drop)),
        Probe::start(RENEWAL_INTERVAL, open, renew),
    ]
}

fn print(table: &Table, mib: usize) {
    println!("\n### Small requests beside {mib} MiB of bulk work\n");
    let columns = REQUESTS.map(|it| format!("{it}, p50 and p99 ms")).join(" | ");
    println!("| beside | {columns} | bulk work, s | elections |\n|---{}|", "|--:".repeat(5));
    for (title, bulk, _) in CASES {
        let row = |what: &str| format!("beside {title}: {what}");
        let cell = |what: &str| number(table.median(&row(what), JANGADA));
        let both = |it| ["p50", "p99"].map(|part| cell(&format!("{it}, {part} ms"))).join("; ");
        let time = if let Bulk::Nothing = bulk { String::new() } else { cell("s") };
        let elections: f64 = table.rounds(&row("elections"), JANGADA).iter().sum();
        println!("| {title} | {} | {time} | {elections} |", REQUESTS.map(both).join(" | "));
    }
    let [leader, follower] = ALONE.map(|row| number(table.median(row, JANGADA)));
    println!("\nAn upload alone takes {leader} s at the leader, and {follower} s at a follower.");
}
