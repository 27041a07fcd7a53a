//! Measures how fast contents are stored and read: a large file beside `dd`, jangada's S3 port
//! beside SeaweedFS, Garage and MinIO, and its archive beside restic. It also measures small
//! requests beside such work, and how fast a standalone server starts.

mod archive;
mod content;
#[path = "../../../support/debug_build.rs"]
mod debug_build;
mod large;
mod mixed;
mod objects;
mod probe;
mod processes;
mod s3;
mod startup;
mod stores;
mod table;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use serde_json::Value;
use tokio::runtime::Builder;
use tokio::task::LocalSet;

/// Measures large files and S3, and prints medians and ratios as Markdown. Runs only in a network
/// namespace that has nothing but loopback.
#[derive(Parser)]
struct Arguments {
    /// What to measure.
    #[arg(value_parser = ["load", "mixed", "s3", "startup", "archive"], required = true)]
    sections: Vec<String>,
    /// Fewer and shorter rounds, and a tenth of the keys.
    #[arg(long)]
    quick: bool,
    /// Add what was measured to the array in this file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Where the servers keep their data: a folder on a disk, which is emptied.
    #[arg(long)]
    dir: PathBuf,
    /// The program.
    #[arg(long)]
    jangada: PathBuf,
    /// Only these systems: jangada, seaweedfs, garage, minio.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Of small and medium objects, only these numbers of clients.
    #[arg(long, value_delimiter = ',')]
    clients: Vec<usize>,
    /// Rounds.
    #[arg(long)]
    rounds: Option<usize>,
    /// The number of keys that are listed.
    #[arg(long)]
    keys: Option<usize>,
    /// The number of small files that are archived.
    #[arg(long)]
    files: Option<usize>,
    /// The size of the large file and of the large object, in MiB.
    #[arg(long, default_value_t = 1024)]
    mib: usize,
}

fn main() -> Result<()> {
    debug_build::warn();
    let arguments = Arguments::parse();
    ensure!(is_isolated()?, "some of the servers report home: run this by scripts/bench-cluster");
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let dir = &arguments.dir;
    let mut rows = Vec::new();
    for section in &arguments.sections {
        let _ = fs::remove_dir_all(dir);
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let table = match section.as_str() {
            "load" => runtime.block_on(large::measure(&arguments)),
            "startup" => runtime.block_on(startup::measure(&arguments)),
            "mixed" => LocalSet::new().block_on(&runtime, mixed::measure(&arguments)),
            "archive" => LocalSet::new().block_on(&runtime, archive::measure(&arguments)),
            _ => LocalSet::new().block_on(&runtime, objects::measure(&arguments)),
        };
        rows.extend(table?.json());
        fs::remove_dir_all(dir)?;
    }
    if let Some(path) = &arguments.json {
        let mut all: Vec<Value> =
            fs::read(path).map_or(Ok(Vec::new()), |before| serde_json::from_slice(&before))?;
        all.extend(rows);
        let text = serde_json::to_string_pretty(&all)?;
        fs::write(path, text + "\n").with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// Whether there is no route to another machine. Then all ports are free, too.
fn is_isolated() -> Result<bool> {
    let routes = fs::read_to_string("/proc/net/route").context("this needs Linux")?;
    let routes6 = fs::read_to_string("/proc/net/ipv6_route").unwrap_or_default();
    Ok(routes.lines().count() <= 1 && routes6.lines().all(|route| route.ends_with(" lo")))
}
