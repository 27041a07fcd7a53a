//! Fills a database, and kills and restarts a node. Then every node takes a snapshot and a fourth
//! node joins, while a client writes. Each node is a process, so that its peak memory can be measured.

use std::io::{BufRead, BufReader, Write, stdin};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use jangada_node::connect;
use jangada_node::sqlite::{Database, Sqlite, sql};
use jangada_peers::inserts::{INSERT, Table, text};
use jangada_peers::{peak_bytes, print_json};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Notes, builder};

/// Rows have 1,000 bytes, and about 1,024 of them take a MiB.
const ROWS_PER_MIB: u64 = 1024;

/// Runs a node, which answers each line of its input with one line.
pub(super) async fn node(folder: &str, earlier: &[String]) -> Result<(), String> {
    let builder = builder(earlier.len() as u64 + 1, Path::new(folder), earlier);
    let node = builder.start().await.map_err(text)?;
    println!("{}", node.address());
    for line in stdin().lines() {
        let answer = match &*line.map_err(text)? {
            "snapshot" => node.snapshot().await,
            "term" => node.status().await.map(|status| status.term),
            "applied" => node.status().await.map(|status| status.last_applied),
            "memory" => Ok(peak_bytes() >> 20),
            _ => node.add_member(node.id(), node.address()).await.map(|()| 0),
        };
        println!("{}", answer.map_err(text)?);
    }
    node.stop().await.map_err(text)
}

struct Process(Child);

impl Process {
    fn start(folder: &Path, earlier: &[String]) -> Result<Self, String> {
        let mut command = Command::new(std::env::current_exe().map_err(text)?);
        command.arg("node").arg(folder).args(earlier).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.spawn().map(Self).map_err(text)
    }

    fn read_line(&mut self) -> Result<String, String> {
        let output = self.0.stdout.as_mut().and_then(|it| BufReader::new(it).lines().next());
        output.ok_or("a node has ended")?.map_err(text)
    }

    fn ask(&mut self, order: &str) -> Result<u64, String> {
        writeln!(self.0.stdin.as_mut().ok_or("a node has no input")?, "{order}").map_err(text)?;
        self.read_line()?.parse().map_err(text)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

pub(super) async fn run(mebibytes: &str) -> Result<(), String> {
    let mebibytes: u64 = mebibytes.parse().map_err(text)?;
    let folder = tempfile::tempdir().map_err(text)?;
    let mut nodes = vec![];
    let mut addresses = vec![];
    for _ in 0..3 {
        nodes.push(Process::start(folder.path(), &addresses)?);
        addresses.push(nodes[addresses.len()].read_line()?);
    }
    let db = open(folder.path(), &addresses).await?;
    let first_term = nodes[0].ask("term")?;
    let began = Instant::now();
    for batch in 0..mebibytes {
        let row = |row| sql(INSERT).bind(format!("{:-<1000}", batch * ROWS_PER_MIB + row));
        db.transaction((0..ROWS_PER_MIB).map(row)).await.map_err(text)?;
    }
    let fill = began.elapsed();

    let killed_peak = nodes[2].ask("memory")?;
    let applied = nodes[2].ask("applied")?;
    nodes.pop();
    let began = Instant::now();
    nodes.push(Process::start(folder.path(), &addresses[..2])?);
    addresses[2] = nodes[2].read_line()?;
    while nodes[2].ask("applied")? < applied {
        sleep(Duration::from_millis(50)).await;
    }
    let restart = began.elapsed();
    let db = open(folder.path(), &addresses).await?;
    // The snapshots that the bulk load has caused must end before the next ones are measured.
    nodes.iter_mut().try_for_each(|node| node.ask("snapshot").map(drop))?;
    let calm_term = nodes[0].ask("term")?;

    // Without a new entry, a node would have no snapshot to take.
    Notes(db.clone()).insert("first".to_owned()).await?;
    let is_over = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(longest_write(Notes(db), is_over.clone()));
    let began = Instant::now();
    nodes.iter_mut().try_for_each(|node| node.ask("snapshot").map(drop))?;
    let snapshots = began.elapsed();
    let began = Instant::now();
    nodes.push(Process::start(folder.path(), &addresses)?);
    nodes[3].read_line()?;
    nodes[3].ask("join")?;
    let join = began.elapsed();
    is_over.store(true, Relaxed);
    let longest = writer.await.map_err(text)??;
    let peaks = nodes.iter_mut().map(|it| it.ask("memory")).chain([Ok(killed_peak)]);
    let peaks = peaks.collect::<Result<Vec<_>, _>>()?;
    print_json(&json!({
        "mebibytes": mebibytes,
        "fill_seconds": fill.as_secs(),
        "elections_of_the_bulk_load": calm_term - first_term,
        "restart_seconds": restart.as_secs(),
        "snapshot_seconds": snapshots.as_secs() / 3,
        "join_seconds": join.as_secs(),
        "elections": nodes[0].ask("term")? - calm_term,
        "longest_write_ms": longest.as_millis(),
        "peak_mebibytes": peaks,
    }));
    Ok(())
}

/// Connects to the cluster, and waits until it accepts writes.
async fn open(folder: &Path, addresses: &[String]) -> Result<Database<Notes>, String> {
    let client = connect::<Sqlite<Notes>>(folder.display(), (1..).zip(addresses)).await;
    let db = Database::new(client.map_err(text)?).with_timeout(Duration::from_secs(600));
    db.execute(sql("SELECT 1")).await.map_err(text)?;
    Ok(db)
}

async fn longest_write(table: Notes, is_over: Arc<AtomicBool>) -> Result<Duration, String> {
    let mut longest = Duration::ZERO;
    while !is_over.load(Relaxed) {
        let began = Instant::now();
        table.clone().insert("meanwhile".to_owned()).await?;
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}
