//! The workload that compares replicated SQLite databases: each client inserts one row at a time.

use clap::Parser;

use crate::{Args, closed_loop, report};

pub const TABLE: &str = "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL)";
pub const INSERT: &str = "INSERT INTO notes (text) VALUES ($1)";
pub const COUNT: &str = "SELECT count(*) AS count FROM notes";

/// Measures durable inserts into a SQLite database of three nodes.
#[derive(Debug, Parser)]
pub struct Cli {
    #[command(flatten)]
    pub args: Args,
}

/// The client of a database's leader.
pub trait Table: Clone + Send + Sync + 'static {
    const SYSTEM: &str;

    fn insert(self, text: String) -> impl Future<Output = Result<(), String>> + Send;

    fn count(&self) -> impl Future<Output = Result<u64, String>>;
}

/// Runs the clients, checks that the table has exactly their rows, and prints the report.
pub async fn measure<T: Table>(args: Args, table: T) -> Result<(), String> {
    let text = "x".repeat(args.bytes as usize);
    let insert = move |table: T| table.insert(text.clone());
    let (measured, inserts) = closed_loop(args, table.clone(), insert).await?;
    let rows = table.count().await?;
    if rows != inserts {
        return Err(format!("{inserts} inserts were acknowledged, and the table has {rows} rows"));
    }
    report(T::SYSTEM, "three nodes in one process, TCP, fsync before each reply", &args, &measured);
    Ok(())
}

/// Returns the text of an error.
pub fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
