//! Measures how fast three servers with TLS store and return one large file, and compares that with
//! the time that `dd` needs for three copies on the same disk.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use jangada_cluster_bench::figures::number;
use jangada_cluster_bench::http::Http;
use jangada_cluster_bench::usage;

use crate::content::{Contents, MIB, accepted};
use crate::processes::{output, settle};
use crate::table::Table;
use crate::{Arguments, stores};

const DD: &str = "three dd";
const HTTP: &str = "HTTP";
const COMMAND: &str = "put and get";
const WRITE: &str = "writing, s";
const READ: &str = "reading, s";
const PATH: &str = "/v1/files/large";

pub(crate) async fn measure(arguments: &Arguments) -> Result<Table> {
    let dir = &arguments.dir;
    let size = arguments.mib * MIB;
    let (cluster, leader) = stores::jangada(&arguments.jangada, dir, "", &[]).await?;
    let address = format!("127.0.0.1:{}", 3000 + leader);
    let pids = &cluster.servers;
    let command = |words: &str| {
        let mut command = cluster.command(words);
        command.env("JANGADA_ENDPOINTS", format!("http://{address}")).stdout(Stdio::null());
        output(&mut command).map(drop)
    };
    let mut table = Table::default();
    let mut contents = Contents::new(size);
    let rounds = arguments.rounds.unwrap_or(if arguments.quick { 1 } else { 3 });
    for (version, who) in (1..).zip([HTTP, COMMAND].repeat(rounds)) {
        let mut source = File::create(dir.join("source"))?;
        for at in (0..size).step_by(MIB) {
            source.write_all(contents.piece(version, at..size))?;
        }
        source.sync_all()?;
        settle(pids).await;
        table.add(WRITE, DD, three_copies(dir)?);
        for row in [WRITE, READ] {
            settle(pids).await;
            let mut http = Http::connect(&address).await?;
            let began = Instant::now();
            let cpu = usage::cpu_of(pids);
            match (who, row) {
                (HTTP, WRITE) => {
                    http.begin("PUT", PATH, "", Some(size));
                    contents.send(&mut http, version, 0..size).await?;
                    accepted(&mut http).await?;
                }
                (HTTP, _) => {
                    http.begin("GET", PATH, "", None);
                    contents.check(&mut http, version, size).await?;
                }
                (_, WRITE) => command("put source large")?,
                // `jangada get` checks the hash of what it reads.
                _ => command("get large -")?,
            }
            table.add(row, who, began.elapsed().as_secs_f64());
            // The CPU time includes the work that the slowest server has still to do.
            settle(pids).await;
            table.add(&cpu_time(row), who, usage::cpu_of(pids) - cpu);
        }
        command("rm large")?;
    }
    print(&table, size);
    Ok(table)
}

fn cpu_time(row: &str) -> String {
    format!("CPU time of the servers for {row}")
}

/// Copies the source three times at once, past the page cache. Returns the time in seconds.
fn three_copies(dir: &Path) -> Result<f64> {
    let copies = ["copy1", "copy2", "copy3"];
    let began = Instant::now();
    let running = copies.map(|copy| {
        let flags = ["if=source", "bs=1M", "oflag=direct", "conv=fsync", "status=none"];
        Command::new("dd").args(flags).arg(format!("of={copy}")).current_dir(dir).spawn()
    });
    for ended in running.map(|dd| dd.and_then(|mut dd| dd.wait())) {
        ensure!(ended.context("cannot run dd")?.success(), "dd failed");
    }
    let seconds = began.elapsed().as_secs_f64();
    for copy in copies {
        fs::remove_file(dir.join(copy))?;
    }
    // The blocks of the copies are freed now, and not during the next measurement.
    File::open(dir)?.sync_all()?;
    Ok(seconds)
}

fn print(table: &Table, size: usize) {
    println!("\n### A file of {} MiB, with TLS between the servers\n", size / MIB);
    println!("| | {DD} | {HTTP} | {COMMAND} | aim |\n|---|--:|--:|--:|--:|");
    let line = |title: &str, row: &str, shown: &dyn Fn(f64) -> f64, aim: &str| {
        let cells = [DD, HTTP, COMMAND].map(|who| number(shown(table.median(row, who))));
        println!("| {title} | {} | {aim} |", cells.join(" | "));
    };
    line(WRITE, WRITE, &|seconds| seconds, "");
    line("ratio", WRITE, &|seconds| seconds / table.median(WRITE, DD), "2");
    line("reading, GB/s", READ, &|seconds| size as f64 / 1e9 / seconds, "1.5");
    for row in [WRITE, READ].map(cpu_time) {
        line(&row, &row, &|seconds| seconds, "");
    }
}
