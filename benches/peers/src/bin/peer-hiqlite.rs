//! Measures durable inserts into hiqlite. Its settings are the defaults, except that its log is
//! flushed before each reply, as jangada's is.

use std::net::TcpListener;
use std::process::ExitCode;

use clap::Parser;
use hiqlite::{Client, LogSync, Node, NodeConfig};
use jangada_peers::exit_code;
use jangada_peers::inserts::{COUNT, Cli, INSERT, TABLE, Table, measure, text};

#[derive(Clone)]
struct Notes(Client);

impl Table for Notes {
    const SYSTEM: &str = "hiqlite 0.15";

    async fn insert(self, note: String) -> Result<(), String> {
        self.0.execute(INSERT, vec![note.into()]).await.map(drop).map_err(text)
    }

    async fn count(&self) -> Result<u64, String> {
        let mut row = self.0.query_raw_one(COUNT, Vec::new()).await.map_err(text)?;
        Ok(row.get::<i64>("count").cast_unsigned())
    }
}

async fn run(Cli { args }: Cli) -> Result<(), String> {
    let folder = tempfile::tempdir().map_err(text)?;
    // The listeners stay open until all ports are chosen, so that they differ.
    let mut listeners = Vec::new();
    let mut nodes = Vec::new();
    let mut free_address = || {
        listeners.push(TcpListener::bind("127.0.0.1:0").map_err(text)?);
        listeners[listeners.len() - 1].local_addr().map(text).map_err(text)
    };
    for id in 1..=3 {
        nodes.push(Node { id, addr_raft: free_address()?, addr_api: free_address()? });
    }
    drop(listeners);
    let start = |node_id| {
        tokio::spawn(hiqlite::start_node(NodeConfig {
            node_id,
            nodes: nodes.clone(),
            listen_addr_api: "127.0.0.1".into(),
            listen_addr_raft: "127.0.0.1".into(),
            data_dir: format!("{}/{node_id}", folder.path().display()).into(),
            wal_sync: LogSync::Immediate,
            secret_raft: "only for this benchmark".to_owned(),
            secret_api: "only for this benchmark".to_owned(),
            ..NodeConfig::default()
        }))
    };
    let mut clients = Vec::new();
    for started in [1, 2, 3].map(start) {
        clients.push(started.await.map_err(text)?.map_err(text)?);
    }
    for client in &clients {
        client.wait_until_healthy_db().await;
    }
    let metrics = clients[0].metrics_db().await.map_err(text)?;
    let voters = metrics.membership_config.membership().voter_ids().count();
    let leader = metrics.current_leader.filter(|_| voters == 3).ok_or("a voter is missing")?;
    let leader = clients[leader as usize - 1].clone();
    leader.execute(TABLE, Vec::new()).await.map_err(text)?;
    measure(args, Notes(leader)).await
}

#[tokio::main]
async fn main() -> ExitCode {
    exit_code(run(Cli::parse()).await)
}
