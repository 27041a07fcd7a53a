//! Measures jangada's replicated SQLite database, with the default settings: durable inserts, or
//! with `large MIB` the memory and the elections of a large database.

mod large;

use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use jangada_node::sqlite::{Database, Schema, Sqlite, sql};
use jangada_node::{Builder, Node};
use jangada_peers::exit_code;
use jangada_peers::inserts::{COUNT, Cli, INSERT, TABLE, Table, measure, text};

const ANY: &str = "127.0.0.1:0";

#[derive(Clone)]
struct Notes(Database<Self>);

impl Schema for Notes {
    const NAME: &str = "notes";
    const MIGRATIONS: &[&str] = &[TABLE];
}

impl Table for Notes {
    const SYSTEM: &str = "jangada";

    async fn insert(self, note: String) -> Result<(), String> {
        self.0.execute(sql(INSERT).bind(note)).await.map(drop).map_err(text)
    }

    async fn count(&self) -> Result<u64, String> {
        let rows = self.0.query(sql(COUNT)).await.and_then(|it| it.decode::<(u64,)>());
        Ok(rows.map_err(text)?[0].0)
    }
}

/// Returns the builder of a node that knows the addresses of the nodes before it. The first three
/// bootstrap the cluster.
fn builder(id: u64, folder: &Path, earlier: &[String]) -> Builder<Sqlite<Notes>> {
    let builder = Node::builder(id, folder.join(id.to_string())).cluster(folder.display());
    let nodes = (1..=3).zip(earlier.iter().map(String::as_str).chain([ANY; 3]));
    if id <= 3 { builder.members(nodes) } else { builder.join(nodes).listen(ANY) }
}

async fn inserts(Cli { args }: Cli) -> Result<(), String> {
    let folder = tempfile::tempdir().map_err(text)?;
    let mut nodes = vec![];
    let mut addresses = vec![];
    for id in 1..=3 {
        let node = builder(id, folder.path(), &addresses).start().await.map_err(text)?;
        addresses.push(node.address().to_owned());
        nodes.push(node);
    }
    for node in &nodes {
        Notes(Database::new(node.client())).count().await?;
    }
    let leader = nodes[0].wait_for_leader().await.map_err(text)?;
    measure(args, Notes(Database::new(nodes[leader.0 as usize - 1].client()))).await?;
    for node in &nodes {
        node.stop().await.map_err(text)?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    exit_code(match &words[..] {
        [word, mebibytes] if word == "large" => large::run(mebibytes).await,
        [word, folder, earlier @ ..] if word == "node" => large::node(folder, earlier).await,
        _ => inserts(Cli::parse()).await,
    })
}
