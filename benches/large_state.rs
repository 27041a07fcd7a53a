//! `cargo bench --bench large_state -- MIB [clone]` measures what a large state in memory costs
//! three nodes in one process. With `clone`, they encode clones of it.
//!
//! It fills a map with values of 1 KiB. Then one client writes while every node takes two snapshots, and a
//! follower starts again. It needs some eight times the state in memory, and as much in `TMPDIR`.

#[path = "support/debug_build.rs"]
mod debug_build;

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use jangada_node::{Builder, Client, Consistency, Machine, Node};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const PATIENCE: Duration = Duration::from_secs(600);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Map(BTreeMap<u64, Bytes>);

#[derive(Serialize, Deserialize)]
enum Command {
    /// Adds a MiB, so that the state grows without a log of that size.
    Fill,
    Put(u64),
}

impl Machine for Map {
    const NAME: &str = "map";
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, command: Command) {
        let keys = match command {
            Command::Fill => self.0.len() as u64..self.0.len() as u64 + 1024,
            Command::Put(key) => key..key + 1,
        };
        self.0.extend(keys.map(|key| (key, key.to_le_bytes().repeat(128).into())));
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

/// Writes until each node has taken two more snapshots. Returns the time of each write.
async fn write(client: &Client<Map>, nodes: &[Node<Map>]) -> Result<Vec<Duration>, Box<dyn Error>> {
    let mut times = Vec::new();
    let mut snapshots = vec![Vec::new(); nodes.len()];
    while snapshots.iter().any(|indexes| indexes.len() < 3) {
        for key in 0..100 {
            let began = Instant::now();
            client.propose(Command::Put(key)).await?;
            times.push(began.elapsed());
        }
        for (node, indexes) in nodes.iter().zip(&mut snapshots) {
            indexes.push(node.status().await?.snapshot_index);
            indexes.dedup();
        }
    }
    println!("snapshots, by node: {snapshots:?}");
    times.sort();
    Ok(times)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    debug_build::warn();
    let mebibytes = std::env::args().find_map(|word| word.parse().ok()).unwrap_or(1024);
    let clones = std::env::args().any(|word| word == "clone");
    let folder = tempfile::tempdir()?;
    let mut members = BTreeMap::from([1, 2, 3].map(|id| (id, "127.0.0.1:0".to_owned())));
    let builder = |id: u64, members: &BTreeMap<u64, String>| -> Builder<Map> {
        let builder = Node::builder(id, folder.path().join(id.to_string())).cluster("large");
        let builder = if clones { builder.clone_for_snapshots() } else { builder };
        builder.members(members.clone()).snapshot_after(20_000, u64::MAX).shutdown_timeout(PATIENCE)
    };
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(builder(id, &members).start().await?);
        members.insert(id, nodes[nodes.len() - 1].address().to_owned());
    }
    let client = nodes[0].client().with_timeout(PATIENCE);
    for _ in 0..mebibytes {
        client.propose(Command::Fill).await?;
    }
    let term = nodes[0].status().await?.term;
    let times = write(&client, &nodes).await?;
    let elections = nodes[0].status().await?.term - term;

    let follower = nodes.iter().position(|node| node.leader() != Some(node.id())).unwrap_or(0);
    let follower = nodes.remove(follower);
    follower.stop().await?;
    let began = Instant::now();
    let follower = builder(follower.id().0, &members).start().await?;
    let client = follower.client().with_timeout(PATIENCE);
    while client.query_with((), Consistency::Stale).await? < mebibytes << 10 {}

    println!(
        "| state | elections | median write | longest write | restart |\n|--:|--:|--:|--:|--:|"
    );
    let median = times[times.len() / 2];
    let longest = times[times.len() - 1];
    let restart = began.elapsed();
    println!("| {mebibytes} MiB | {elections} | {median:.1?} | {longest:.1?} | {restart:.1?} |");
    for node in nodes.iter().chain([&follower]) {
        node.stop().await?;
    }
    Ok(())
}
