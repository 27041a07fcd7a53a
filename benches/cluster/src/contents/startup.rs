//! Measures a standalone server beside MinIO with one drive: the time from the start of the process
//! to the first stored object, and the memory of the idle process.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jangada_cluster_bench::figures::number;
use jangada_cluster_bench::usage;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::Arguments;
use crate::processes::Processes;
use crate::s3::{Endpoint, S3};
use crate::stores::{JANGADA, KEY, MINIO, MINIO_VARIABLES, SECRET};
use crate::table::Table;

const FIRST: &str = "first start, until an object is stored, ms";
const AGAIN: &str = "restart, until an object is stored, ms";
const MEMORY: &str = "resident memory after 5 idle seconds, MiB";
const STOP: &str = "stop with SIGTERM, ms";
const JANGADA_VARIABLES: [(&str, &str); 3] = [
    ("JANGADA_S3_ACCESS_KEY", KEY),
    ("JANGADA_S3_SECRET_KEY", SECRET),
    ("JANGADA_BUCKETS", "media"),
];

pub(crate) async fn measure(arguments: &Arguments) -> Result<Table> {
    let mut table = Table::default();
    let is_wanted =
        |it: &&str| arguments.only.is_empty() || arguments.only.contains(&it.to_lowercase());
    for round in 0..arguments.rounds.unwrap_or(if arguments.quick { 3 } else { 9 }) {
        for system in [JANGADA, MINIO].into_iter().filter(is_wanted) {
            let program = if system == MINIO { Path::new("minio") } else { &arguments.jangada };
            let dir = arguments.dir.join(format!("{system}-{round}"));
            let mut processes = Processes::new(program, &dir, Signal::TERM)?;
            table.add(FIRST, system, start(&mut processes, system, system == MINIO).await?);
            sleep(Duration::from_secs(5)).await;
            table.add(MEMORY, system, usage::memory(processes.servers[0]));
            let began = Instant::now();
            processes.stop();
            table.add(STOP, system, began.elapsed().as_secs_f64() * 1000.0);
            table.add(AGAIN, system, start(&mut processes, system, false).await?);
        }
    }
    println!("\n### A single server\n\n| | {JANGADA} | {MINIO} |\n|---|--:|--:|");
    for row in [FIRST, AGAIN, STOP, MEMORY] {
        let cells = [JANGADA, MINIO].map(|system| number(table.median(row, system)));
        println!("| {row} | {} |", cells.join(" | "));
    }
    Ok(table)
}

/// Starts a server, and returns the milliseconds until it has stored an object.
async fn start(processes: &mut Processes, system: &str, mut lacks_bucket: bool) -> Result<f64> {
    let (words, variables) = match system {
        MINIO => ("server --address 127.0.0.1:9000 data", &MINIO_VARIABLES[..]),
        _ => ("serve --standalone --data data --s3 127.0.0.1:9000", &JANGADA_VARIABLES[..]),
    };
    let endpoint =
        Endpoint { address: "127.0.0.1:9000".into(), key: KEY.into(), secret: SECRET.into() };
    let mut attempt = async || {
        let mut client = S3::connect(&endpoint, 1).await?;
        if lacks_bucket {
            client.ask("PUT", "/media", &[], "").await?;
            lacks_bucket = false;
        }
        client.ask("PUT", "/media/first", &[], "hello").await
    };
    let began = Instant::now();
    processes.spawn(processes.command(words).envs(variables.iter().copied()))?;
    while let Err(error) = attempt().await {
        ensure!(began.elapsed() < Duration::from_secs(60), "{system} does not start: {error}");
        sleep(Duration::from_millis(2)).await;
    }
    Ok(began.elapsed().as_secs_f64() * 1000.0)
}
