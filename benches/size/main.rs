//! `cargo bench --bench size -- CASE SIZE` measures whether a large store is as fast
//! as a small one.
//!
//! | case | what it does |
//! |---|---|
//! | `file 8GiB` | writes one file |
//! | `files 2000000` | writes that many files of 100 B |
//! | `hollow 1TiB` | writes 1 GiB to an empty store, and twice to one that claims to have that much |
//!
//! Three server processes with default settings keep their data in `TMPDIR`. After the writes, one
//! of them is restarted, and then replaced by an empty one. Needs Linux.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "it measures how long real processes take"
)]

mod cluster;
#[path = "../support/debug_build.rs"]
mod debug_build;
mod hollow;
mod server;

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::io;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use jangada::actors::{ClockKind, Source, run};
use jangada::files::CHUNK_BYTES;
use jangada_actors::internal::prelude::*;
use uuid::Uuid;

use cluster::Cluster;
use server::Report;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Outcome<T> = Result<T, Box<dyn Error>>;

const USAGE: &str = "usage: size file 8GiB | size files 2000000 | size hollow 1TiB";
/// Small files are written by this many clients, each with this many writes under way.
const CLIENTS: (usize, usize) = (4, 64);
/// The rates at the start and at the end are those of one of this many parts of the writes.
const PARTS: usize = 5;
const MIB: f64 = (1 << 20) as f64;

#[derive(Clone, Copy)]
enum Case {
    File(u64),
    Files(u64),
    Hollow(u64),
}

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
    let outcome = match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", id, data, peers] => server::serve(id, data, peers),
        ["file", size] => parse(size).and_then(|size| measure(Case::File(size))),
        ["files", count] => parse(count).and_then(|count| measure(Case::Files(count))),
        ["hollow", size] => parse(size).and_then(|size| measure(Case::Hollow(size))),
        [] => {
            // A plain `cargo bench` runs this program without a case, and must not fail.
            println!("{USAGE}");
            Ok(())
        }
        _ => Err(USAGE.into()),
    };
    outcome.map_or_else(
        |error| {
            eprintln!("size: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn parse(text: &str) -> Outcome<u64> {
    let size = text.parse().or_else(|_| jangada_text::size(text));
    size.ok().filter(|size| *size >= 1000).ok_or_else(|| format!("`{text}`? {USAGE}").into())
}

fn measure(case: Case) -> Outcome<()> {
    debug_build::warn();
    let mut cluster = Cluster::start(None)?;
    let empty = cluster.report()?.memory;
    let (unit, scale, rates) = match case {
        Case::File(size) => ("MiB/s", MIB, write_file(&cluster, size)?),
        Case::Files(count) => ("files/s", 1.0, write_files(&cluster, count)?),
        Case::Hollow(size) => {
            let mean =
                |rates: Vec<f64>| PARTS as f64 / rates.iter().map(|it| it.recip()).sum::<f64>();
            let written = size.min(1 << 30);
            let first = mean(write_file(&cluster, written)?);
            drop(cluster);
            cluster = Cluster::start(Some(size))?;
            cluster.report()?;
            // The first snapshot after a start looks at the whole store.
            println!(
                "writes after a start {:.0} MiB/s",
                mean(write_file(&cluster, written)?) / MIB
            );
            print_phase("after a start", &cluster.report()?);
            ("MiB/s", MIB, vec![first, mean(write_file(&cluster, written)?)])
        }
    };
    let first = rates[0] / scale;
    let last = rates[rates.len() - 1] / scale;
    println!("writes at the start  {first:.0} {unit}");
    println!("writes at the end    {last:.0} {unit}, {:.2} of that", last / first);
    cluster.wait_until_equal()?;
    let writing = cluster.report()?;
    print_phase("while writing", &writing);
    println!("memory after writing {:.0} MiB", writing.memory as f64 / MIB);

    let (follower, took) = cluster.restart_follower(false)?;
    println!("restart              {:.1} s", took.as_secs_f64());
    let now = follower.memory as f64 / MIB;
    let grown = follower.memory.saturating_sub(empty) as f64;
    let share = match case {
        Case::File(_) => String::new(),
        Case::Files(count) => {
            format!(", {:.0} for a million files", grown / MIB * 1e6 / count as f64)
        }
        Case::Hollow(size) => format!(", {:.0} for a TiB", grown * MIB / size as f64),
    };
    println!("memory after that    {now:.0} MiB{share}");
    print_phase("while restarting", &follower.and(cluster.report()?));

    let (follower, took) = cluster.restart_follower(true)?;
    println!("catching up          {:.1} s", took.as_secs_f64());
    print_phase("while catching up", &follower.and(cluster.report()?));
    Ok(())
}

fn print_phase(phase: &str, Report { held_up, held_up_cpu, elections, .. }: &Report) {
    let real = held_up.as_millis();
    let cpu = held_up_cpu.as_millis();
    println!("{phase:<20} held up for {real} ms, for {cpu} ms of CPU time; {elections} elections");
}

/// When each part of the writes was done.
struct Marks {
    total: u64,
    marks: Vec<(u64, Instant)>,
}

impl Marks {
    fn new(total: u64) -> Self {
        Self { total, marks: vec![(0, Instant::now())] }
    }

    fn record(&mut self, done: u64) {
        if done * PARTS as u64 >= self.total * self.marks.len() as u64 {
            self.marks.push((done, Instant::now()));
        }
    }

    /// Returns what was done in a second, in each part.
    fn rates(&self) -> Vec<f64> {
        let parts = self.marks.iter().zip(&self.marks[1..]);
        parts.map(|(from, to)| (to.0 - from.0) as f64 / (to.1 - from.1).as_secs_f64()).collect()
    }
}

/// Content of which no two pages are equal, so that no chunk is stored for two.
struct Pages {
    offset: u64,
    size: u64,
    file: Uuid,
}

impl Source for Pages {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let mut bytes = vec![1; CHUNK_BYTES.min((self.size - self.offset) as usize)];
        for page in bytes.chunks_mut(4096) {
            let mark = self.offset.to_le_bytes().into_iter().chain(self.file.into_bytes());
            for (byte, new) in page.iter_mut().zip(mark) {
                *byte = new;
            }
            self.offset += page.len() as u64;
        }
        Ok((!bytes.is_empty()).then(|| bytes.into()))
    }
}

fn write_file(cluster: &Cluster, size: u64) -> Outcome<Vec<f64>> {
    let config = cluster.client_config();
    run(ClockKind::Real, async move {
        let client = jangada::actors::Connection::open(config).await?.client();
        let name = client.new_uuid().to_string();
        client.load_bytes(&format!("{name}.first"), "").await?;
        let mut marks = Marks::new(size);
        let pages = Pages { offset: 0, size, file: client.new_uuid() };
        client.load(&name, size, pages, false, |done| marks.record(done.min(size - 1))).await?;
        marks.record(size);
        Ok(marks.rates())
    })?
}

fn write_files(cluster: &Cluster, count: u64) -> Outcome<Vec<f64>> {
    let config = cluster.client_config();
    run(ClockKind::Real, async move {
        let connection = jangada::actors::Connection::open(config).await?;
        connection.client().load_bytes("first", "").await?;
        let shared = Rc::new((Cell::new(0), Cell::new(0), RefCell::new(Marks::new(count))));
        let mut writers = Vec::new();
        for client in (0..CLIENTS.0).flat_map(|_| vec![connection.client(); CLIENTS.1]) {
            let shared = Rc::clone(&shared);
            writers.push(actix_rt::spawn(async move {
                let (begun, done, marks) = &*shared;
                while let number = begun.replace(begun.get() + 1)
                    && number < count
                {
                    let name = format!("folder-{:04}/file-{number:08}", number % 1000);
                    client.load_bytes(&name, format!("{number:0100}")).await?;
                    done.set(done.get() + 1);
                    marks.borrow_mut().record(done.get());
                }
                Outcome::Ok(())
            }));
        }
        for writer in writers {
            writer.await??;
        }
        Ok(shared.2.borrow().rates())
    })?
}
