//! Sends the same S3 requests to each object store in turn, and prints their rates as a table.
//! Everything that is read is compared with what was written.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jangada_cluster_bench::figures::number;
use jangada_cluster_bench::usage;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Arguments;
use crate::content::MIB;
use crate::probe::{Latency, Probe};
use crate::processes::settle;
use crate::s3::{Endpoint, S3, elements};
use crate::stores::{JANGADA, LISTED, OBJECTS, SEAWEEDFS, SYSTEMS, Store};
use crate::table::Table;

/// The number of objects of each size that are replaced and read.
const NAMES: usize = 256;
const SMALL: usize = 4 << 10;
/// The size of a part, and how many are sent at once, much as the AWS CLI does it.
const PART: usize = 8 * MIB;
const PART_CLIENTS: usize = 8;
/// How long one measurement may take.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The time between the PUTs whose latency is measured. The slowest peer can keep that rate.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_IDLE_TIME: Duration = Duration::from_secs(10);
const LATENCIES: [[&str; 2]; 2] = [
    ["PUT of 4 KiB alone, p50 ms", "PUT of 4 KiB alone, p99 ms"],
    [
        "PUT of 4 KiB beside a multipart upload, p50 ms",
        "PUT of 4 KiB beside a multipart upload, p99 ms",
    ],
];
const BUSY_MEMORY: &str = "most memory of all processes after a measurement, MiB";
const IDLE_MEMORY: &str = "memory of all processes at the end, MiB";

/// What is measured. Each is a rate, so that more is better.
#[derive(Clone, Copy)]
enum Work {
    Put { size: usize, clients: usize },
    Get { size: usize, clients: usize },
    PutParts { size: usize },
    GetLarge { size: usize },
    List { keys: usize },
}

/// The clients of a system.
struct Clients {
    endpoint: Endpoint,
    /// The last version that was given to a content.
    version: Cell<u64>,
    /// The acknowledged version of each object, by its size and number.
    written: RefCell<BTreeMap<(usize, usize), u64>>,
}

pub(crate) async fn measure(arguments: &Arguments) -> Result<Table> {
    let (rounds, time, keys) = if arguments.quick {
        (3, Duration::from_millis(1500), 10_000)
    } else {
        (5, Duration::from_secs(3), 100_000)
    };
    let keys = arguments.keys.unwrap_or(keys);
    let size = arguments.mib * MIB;
    // Each kind of work comes with the ratio to the fastest peer that jangada should reach.
    let mut plan = vec![
        (Work::Put { size: SMALL, clients: 1 }, "5"),
        (Work::Put { size: SMALL, clients: 32 }, "10"),
        (Work::Get { size: SMALL, clients: 32 }, "7"),
        (Work::Put { size: MIB, clients: 8 }, "1.5"),
        (Work::Get { size: MIB, clients: 8 }, "1.3"),
        (Work::PutParts { size }, "1.3"),
        (Work::GetLarge { size }, "1.3"),
        (Work::List { keys }, "1"),
    ];
    plan.retain(|(work, _)| match work {
        Work::Put { clients, .. } | Work::Get { clients, .. } => {
            arguments.clients.is_empty() || arguments.clients.contains(clients)
        }
        _ => true,
    });
    let stores = start(arguments, keys).await?;
    let pids: Vec<_> = stores.iter().flat_map(|(it, _)| it.processes.servers.clone()).collect();
    let mut table = Table::default();
    let mut most = BTreeMap::new();
    for round in 0..arguments.rounds.unwrap_or(rounds) {
        for (work, _) in &plan {
            // A large object takes gigabytes of the disk, which some systems free only much later.
            let is_large = matches!(work, Work::PutParts { .. } | Work::GetLarge { .. });
            if is_large && round >= if arguments.quick { 1 } else { 3 } {
                continue;
            }
            for (store, clients) in &stores {
                settle(&pids).await;
                let rate = timeout(TIMEOUT, clients.measure(*work, time)).await;
                match rate.unwrap_or_else(|late| Err(late.into())) {
                    Ok(rate) => table.add(&work.title(), store.name, rate),
                    Err(error) if store.name == JANGADA => return Err(error.context(work.title())),
                    Err(error) => eprintln!("{:>12} is left out: {error:#}", store.name),
                }
                let most = most.entry(store.name).or_insert(0.0);
                *most = memory(store).max(*most);
            }
        }
    }
    for (store, clients) in &stores {
        for (rows, upload) in LATENCIES.into_iter().zip([None, Some(size)]) {
            settle(&pids).await;
            match timeout(TIMEOUT, clients.latency(upload))
                .await
                .unwrap_or_else(|it| Err(it.into()))
            {
                Ok(latency) => {
                    table.add(rows[0], store.name, latency.p50);
                    table.add(rows[1], store.name, latency.p99);
                }
                Err(error) if store.name == JANGADA => return Err(error.context(rows[0])),
                Err(error) => eprintln!("{:>12} is left out: {error:#}", store.name),
            }
        }
    }
    settle(&pids).await;
    for (store, _) in &stores {
        table.add(BUSY_MEMORY, store.name, most.get(store.name).copied().unwrap_or(f64::NAN));
        table.add(IDLE_MEMORY, store.name, memory(store));
    }
    print(&table, &plan);
    Ok(table)
}

/// Starts the selected systems, and gives them the keys to list.
async fn start(arguments: &Arguments, keys: usize) -> Result<Vec<(Store, Rc<Clients>)>> {
    let only = &arguments.only;
    let mut stores = Vec::new();
    let mut loading = JoinSet::new();
    for name in
        SYSTEMS.into_iter().filter(|it| only.is_empty() || only.contains(&it.to_lowercase()))
    {
        let store = Store::start(name, &arguments.jangada, &arguments.dir).await.context(name)?;
        let (version, written) = Default::default();
        let clients = Rc::new(Clients { endpoint: store.endpoint.clone(), version, written });
        stores.push((store, clients));
    }
    // All stores are filled at once, because each waits for the disk much of the time.
    for (store, clients) in &stores {
        let name = store.name;
        let clients = clients.clone();
        let began = Instant::now();
        loading.spawn_local(async move {
            clients.create_keys(keys).await.context(name)?;
            eprintln!("{name:>12} has {keys} keys after {:.0?}", began.elapsed());
            anyhow::Ok(())
        });
    }
    loading.join_all().await.into_iter().collect::<Result<()>>()?;
    for (store, _) in &mut stores {
        store.sync_writes().await.context(store.name)?;
    }
    rustix::fs::sync();
    Ok(stores)
}

fn memory(store: &Store) -> f64 {
    store.processes.servers.iter().map(|pid| usage::memory(*pid)).sum()
}

fn listed_key(number: usize) -> String {
    format!("key-{number:08}")
}

fn path(size: usize, number: usize) -> String {
    format!("{OBJECTS}/{size}-{number}")
}

impl Clients {
    /// Returns the rate of some work. Many small requests go on for `time`, after a warm-up.
    async fn measure(self: &Rc<Self>, work: Work, time: Duration) -> Result<f64> {
        let began = Instant::now();
        let amount = match work {
            Work::Put { size, clients } => return self.puts(size, clients, time).await,
            Work::Get { size, clients } => return self.gets(size, clients, time).await,
            Work::PutParts { size } => self.put_parts(size).await.map(|()| size / MIB)?,
            Work::GetLarge { size } => {
                let version = self.written.borrow().get(&(size, NAMES)).copied();
                let mut client = S3::connect(&self.endpoint, size).await?;
                client.get(&path(size, NAMES), version.context("its upload failed")?, size).await?;
                size / MIB
            }
            Work::List { keys } => {
                S3::connect(&self.endpoint, 0)
                    .await?
                    .list(LISTED, (0..keys).map(listed_key))
                    .await?;
                keys
            }
        };
        Ok(amount as f64 / began.elapsed().as_secs_f64())
    }

    /// Returns the latency of small PUTs at a fixed rate, alone or beside an upload of this size.
    async fn latency(&self, upload: Option<usize>) -> Result<Latency> {
        // The versions of one connection differ, so that no store can deduplicate them.
        let endpoint = self.endpoint.clone();
        let first = self.next_version() << 40;
        let connect = async move || Ok((S3::connect(&endpoint, SMALL).await?, first));
        let put = async |(client, version): &mut (S3, u64), number| {
            *version += 1 << 8;
            let path = format!("{OBJECTS}/probe-{number}");
            client.put(&path, &[], *version + u64::from(number), 0..SMALL).await.map(drop)
        };
        let probe = Probe::start(PROBE_INTERVAL, connect, put);
        match upload {
            Some(size) => self.put_parts(size).await?,
            None => sleep(PROBE_IDLE_TIME).await,
        }
        probe.finish()
    }

    /// Each object has one writer, so that its last version is known.
    async fn puts(self: &Rc<Self>, size: usize, clients: usize, time: Duration) -> Result<f64> {
        let this = self.clone();
        let put = async move |client: &mut S3, number: usize| {
            let number = number % NAMES;
            let version = this.next_version();
            this.written.borrow_mut().remove(&(size, number));
            client.put(&path(size, number), &[], version, 0..size).await?;
            this.written.borrow_mut().insert((size, number), version);
            Ok(())
        };
        self.repeat(size, clients, time, put).await
    }

    async fn gets(self: &Rc<Self>, size: usize, clients: usize, time: Duration) -> Result<f64> {
        let objects: Rc<[_]> = (self.written.borrow().range((size, 0)..(size, NAMES)))
            .map(|(&(_, number), &version)| (path(size, number), version))
            .collect();
        ensure!(!objects.is_empty(), "nothing was written");
        let get = async move |client: &mut S3, number: usize| {
            let (path, version) = &objects[number % objects.len()];
            client.get(path, *version, size).await
        };
        self.repeat(size, clients, time, get).await
    }

    /// Repeats a request in a closed loop. Returns how many were answered in a second.
    async fn repeat(
        &self,
        size: usize,
        clients: usize,
        time: Duration,
        request: impl AsyncFn(&mut S3, usize) -> Result<()> + 'static,
    ) -> Result<f64> {
        let began = Instant::now() + time / 3;
        let ended = began + time;
        let counted = Rc::new(Cell::new(0.0));
        let count = counted.clone();
        let step = async move |client: &mut S3, number| {
            let sent = Instant::now();
            request(client, number).await?;
            // A request counts only with its share inside the measured time, because a slow system
            // answers seldom, and then many at once.
            let now = Instant::now();
            let inside = now.min(ended).saturating_duration_since(sent.max(began));
            count.set(count.get() + inside.div_duration_f64(now - sent));
            Ok(now < ended)
        };
        self.share(usize::MAX, size, clients, step).await?;
        Ok(counted.get() / time.as_secs_f64())
    }

    async fn put_parts(&self, size: usize) -> Result<()> {
        let path = path(size, NAMES);
        let version = self.next_version();
        let mut client = S3::connect(&self.endpoint, 0).await?;
        let created = client.ask("POST", &path, &[("uploads", "")], "").await?;
        let id = elements(&created, "UploadId").next().context("there is no UploadId")?.to_owned();
        let parts = Rc::new(RefCell::new(vec![String::new(); size.div_ceil(PART)]));
        let put = {
            let path = path.clone();
            let id = id.clone();
            let parts = parts.clone();
            async move |client: &mut S3, part: usize| {
                let number = (part + 1).to_string();
                let range = part * PART..size.min((part + 1) * PART);
                let query = [("partNumber", &*number), ("uploadId", &*id)];
                let etag = client.put(&path, &query, version, range).await?;
                parts.borrow_mut()[part] =
                    format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
                Ok(true)
            }
        };
        self.share(size.div_ceil(PART), size, PART_CLIENTS, put).await?;
        let list = parts.take().concat();
        let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        // The first connection may have been idle for too long.
        let mut client = S3::connect(&self.endpoint, 0).await?;
        let done = client.ask("POST", &path, &[("uploadId", &id)], &list).await?;
        ensure!(done.contains("<CompleteMultipartUploadResult"), "{done}");
        self.written.borrow_mut().insert((size, NAMES), version);
        Ok(())
    }

    async fn create_keys(&self, keys: usize) -> Result<()> {
        let create = async |client: &mut S3, number| {
            client.put(&format!("{LISTED}/{}", listed_key(number)), &[], 0, 0..0).await?;
            Ok(true)
        };
        self.share(keys, 0, 32, create).await
    }

    /// Shares the numbers below `end` among clients, each with a connection for objects of this
    /// size. A client takes a step for each of its numbers, as long as that returns true.
    async fn share(
        &self,
        end: usize,
        size: usize,
        clients: usize,
        step: impl AsyncFn(&mut S3, usize) -> Result<bool> + 'static,
    ) -> Result<()> {
        let step = Rc::new(step);
        let mut tasks = JoinSet::new();
        for first in 0..clients {
            let mut client = S3::connect(&self.endpoint, size).await?;
            let step = step.clone();
            tasks.spawn_local(async move {
                for number in (first..end).step_by(clients) {
                    if !step(&mut client, number).await? {
                        break;
                    }
                }
                Ok(())
            });
        }
        tasks.join_all().await.into_iter().collect()
    }

    fn next_version(&self) -> u64 {
        self.version.update(|last| last + 1);
        self.version.get()
    }
}

impl Work {
    fn title(self) -> String {
        let each = |method, size, clients| {
            let size = if size == MIB { "1 MiB" } else { "4 KiB" };
            let plural = if clients == 1 { "" } else { "s" };
            format!("{method}s of {size} a second, {clients} client{plural}")
        };
        match self {
            Self::Put { size, clients } => each("PUT", size, clients),
            Self::Get { size, clients } => each("GET", size, clients),
            Self::PutParts { size } => format!("multipart upload of {} MiB, MiB/s", size / MIB),
            Self::GetLarge { .. } => "GET of that object, MiB/s".to_owned(),
            Self::List { keys } => format!("listing of {keys} keys, keys a second"),
        }
    }
}

fn print(table: &Table, plan: &[(Work, &str)]) {
    println!("\n### S3\n\n| | {} | ratio | aim |", SYSTEMS.join(" | "));
    println!("|---{}|", "|--:".repeat(SYSTEMS.len() + 2));
    let line = |row: &str, other: f64, aim: &str| {
        let cells = SYSTEMS.map(|system| number(table.median(row, system))).join(" | ");
        println!("| {row} | {cells} | {} | {aim} |", number(table.median(row, JANGADA) / other));
    };
    for (work, aim) in plan {
        let row = work.title();
        let peers = SYSTEMS.into_iter().filter(|system| *system != JANGADA);
        line(&row, peers.map(|peer| table.median(&row, peer)).fold(f64::NAN, f64::max), aim);
    }
    for row in LATENCIES.as_flattened() {
        let peers = SYSTEMS.into_iter().filter(|system| *system != JANGADA);
        line(row, peers.map(|peer| table.median(row, peer)).fold(f64::NAN, f64::min), "");
    }
    for row in [BUSY_MEMORY, IDLE_MEMORY] {
        line(row, table.median(row, SEAWEEDFS), "0.25");
    }
    println!(
        "\nRates and latencies are divided by those of the best peer, memory by that of {SEAWEEDFS}."
    );
}
