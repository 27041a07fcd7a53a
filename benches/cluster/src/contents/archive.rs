//! Measures the archive of three servers beside restic, which saves the same files from a local
//! folder to the same MinIO, and how much a point slows small writes.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jangada_cluster_bench::figures::number;
use jangada_cluster_bench::usage;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

use crate::Arguments;
use crate::content::MIB;
use crate::processes::{Processes, output, settle};
use crate::stores::{self, JANGADA, MINIO, OBJECTS, Store, connect, status};
use crate::table::Table;

const RESTIC: &str = "restic";
const STEPS: [&str; 3] = ["the first point", "a point after 1 % has changed", "a restore"];
const SMALL_BYTES: usize = 1024;
const WRITERS: usize = 64;
const WRITES: [&str; 4] = [
    "writes a second, between points",
    "writes a second, during a point",
    "a point under load, s",
    "writes lost to points, %",
];
/// The benchmark decides when there is a point. A new leader would take one by itself, so a disk
/// that restic keeps busy must not cause an election.
const SETTINGS: [(&str, &str); 2] =
    [("JANGADA_ARCHIVE_INTERVAL", "1d"), ("JANGADA_ELECTION_TIMEOUT", "4s..8s")];

/// An empty store, with a cluster and a repository of restic that use it.
struct Rig {
    cluster: Processes,
    leader: u16,
    term: u64,
    store: Store,
    variables: Vec<(&'static str, String)>,
}

pub(crate) async fn measure(arguments: &Arguments) -> Result<Table> {
    let files = arguments.files.unwrap_or(if arguments.quick { 20_000 } else { 200_000 });
    let rounds = arguments.rounds.unwrap_or(if arguments.quick { 1 } else { 3 });
    let cases = [
        (format!("a file of {} MiB", arguments.mib), 1, arguments.mib * MIB),
        (format!("{files} files of 1 KiB"), files, SMALL_BYTES),
    ];
    let mut table = Table::default();
    for (round, (case, count, size)) in
        (0..rounds).flat_map(|round| cases.iter().map(move |it| (round, it)))
    {
        let rig = Rig::start(arguments, &arguments.dir).await?;
        let commands = [
            ["jangada archive now", "restic backup source"],
            ["jangada archive now", "restic backup source"],
            ["jangada archive restore --to by-jangada", "restic restore latest --target by-restic"],
        ];
        for ((step, commands), percent) in STEPS.iter().zip(commands).zip([100, 1, 0]) {
            rewrite(&arguments.dir.join("source"), *count, *size, percent)?;
            output(&mut rig.command("jangada sync source source/"))?;
            for turn in [round % 2, 1 - round % 2] {
                let (seconds, memory) = rig.time(commands[turn]).await?;
                table.add(&format!("{case}: {step}, s"), [JANGADA, RESTIC][turn], seconds);
                table.add(&format!("{case}: {step}, MiB"), [JANGADA, RESTIC][turn], memory);
            }
        }
        output(&mut rig.command("diff -rq --from-file source by-jangada/source by-restic/source"))?;
        rig.check_term().await?;
    }
    // An archive is on another machine, and takes nothing from the disks of the servers.
    let memory = tempfile::tempdir_in("/dev/shm")?;
    let interval = Duration::from_secs(if arguments.quick { 20 } else { 60 });
    let rig = Rig::start(arguments, memory.path()).await?;
    rig.write_through_points(files, interval, rounds, &mut table).await?;
    rig.check_term().await?;
    println!(
        "\n### The archive\n\n\
         | | {JANGADA}, s | {RESTIC}, s | {JANGADA}, MiB | {RESTIC}, MiB |\n\
         |---|--:|--:|--:|--:|"
    );
    for row in cases.iter().flat_map(|(case, ..)| STEPS.map(|step| format!("{case}: {step}"))) {
        let cells = |unit| {
            [JANGADA, RESTIC].map(|who| number(table.median(&format!("{row}, {unit}"), who)))
        };
        println!("| {row} | {} |", ["s", "MiB"].map(cells).concat().join(" | "));
    }
    let [between, during, seconds, lost] = WRITES.map(|row| number(table.median(row, JANGADA)));
    println!(
        "\n{WRITERS} clients make {between} writes a second between points, and {during} in the \
         {seconds} s of one. With a point every {interval:?}, they lose {lost} %."
    );
    Ok(table)
}

fn name_of(file: usize) -> String {
    format!("{}/{file}", file / 1000)
}

/// Gives new random bytes to a share of the files or, if there is only one, of its MiBs.
fn rewrite(dir: &Path, count: usize, size: usize, percent: usize) -> io::Result<()> {
    let random = File::open("/dev/urandom")?;
    let places = (0..count).flat_map(|file| (0..size).step_by(MIB).map(move |at| (file, at)));
    for (_, (file, at)) in places.enumerate().filter(|(place, _)| place % 100 < percent) {
        let path = dir.join(name_of(file));
        fs::create_dir_all(path.with_file_name(""))?;
        let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
        file.seek(SeekFrom::Start(at as u64))?;
        io::copy(&mut (&random).take(size.min(MIB) as u64), &mut file)?;
    }
    Ok(())
}

impl Rig {
    async fn start(Arguments { dir, jangada, .. }: &Arguments, of_store: &Path) -> Result<Self> {
        fs::remove_dir_all(dir)?;
        fs::create_dir(dir)?;
        let store = Store::start(MINIO, jangada, of_store).await?;
        let bucket = format!("http://{}{OBJECTS}", store.endpoint.address);
        let mut variables = vec![
            ("AWS_ACCESS_KEY_ID", store.endpoint.key.clone()),
            ("AWS_SECRET_ACCESS_KEY", store.endpoint.secret.clone()),
        ];
        let credentials = variables.iter().map(|(name, value)| format!("{name}={value}\n"));
        fs::write(dir.join("archive-credentials"), String::from_iter(credentials))?;
        fs::write(dir.join("key"), &store.endpoint.secret)?;
        let flags = format!("--archive {bucket}/jangada --archive-key key");
        let (cluster, leader) = stores::jangada(jangada, dir, &flags, &SETTINGS).await?;
        variables.extend([
            ("JANGADA_ARCHIVE", format!("{bucket}/jangada")),
            ("JANGADA_ARCHIVE_KEY", "key".to_owned()),
            ("RESTIC_REPOSITORY", format!("s3:{bucket}/restic")),
            ("RESTIC_PASSWORD_FILE", "key".to_owned()),
            // The bytes are random, so the attempt would only cost restic time.
            ("RESTIC_COMPRESSION", "off".to_owned()),
            ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
        ]);
        let rig = Self { cluster, leader, term: status(leader, "term").await?, store, variables };
        output(&mut rig.command("restic init"))?;
        Ok(rig)
    }

    async fn check_term(&self) -> Result<()> {
        let term = status(self.leader, "term").await?;
        ensure!(term == self.term, "an election has spoilt the measurement");
        Ok(())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = match line.split_once(' ').unwrap_or((line, "")) {
            (JANGADA, words) => self.cluster.command(words),
            (program, words) => self.cluster.command_of(program, words),
        };
        command.envs(self.variables.clone());
        command
    }

    async fn settle(&self) -> Result<()> {
        settle(&[&self.cluster.servers[..], &self.store.processes.servers].concat()).await;
        self.sync()
    }

    fn sync(&self) -> Result<()> {
        output(&mut self.command("sync --file-system .")).map(drop)
    }

    /// Returns the seconds until the work of a command is on the disk, and the most MiB that it and
    /// the leader have taken for it.
    async fn time(&self, line: &str) -> Result<(f64, f64)> {
        self.settle().await?;
        let leader = self.cluster.servers[usize::from(self.leader) - 1];
        let before = usage::memory(leader);
        let mut most = 0.0;
        let began = Instant::now();
        let mut child = self.command(line).arg("--quiet").stdout(Stdio::null()).spawn()?;
        while child.try_wait()?.is_none() {
            let growth = (usage::memory(leader) - before).max(0.0);
            most = f64::max(most, usage::memory(child.id()) + growth);
            sleep(Duration::from_millis(5)).await;
        }
        ensure!(child.wait()?.success(), "`{line}` has failed");
        self.sync()?;
        Ok((began.elapsed().as_secs_f64(), most))
    }

    /// Replaces small files without a pause, and takes a point after each interval. The rate drifts
    /// by more than a point costs, so each point is compared with the time just before it.
    async fn write_through_points(
        &self,
        files: usize,
        interval: Duration,
        points: usize,
        table: &mut Table,
    ) -> Result<()> {
        let done = Rc::new(Cell::new(0));
        let mut writers = JoinSet::<Result<()>>::new();
        for writer in 0..WRITERS {
            let mut http = connect(self.leader).await?;
            let done = done.clone();
            writers.spawn_local(async move {
                for file in (writer..).step_by(WRITERS) {
                    let path = format!("/v1/files/{}", name_of(file % files));
                    let (status, _) =
                        http.ask("PUT", &path, Some(&[done.get() as u8; SMALL_BYTES])).await?;
                    ensure!(status < 300, "a write is answered with {status}");
                    done.set(done.get() + 1);
                }
                Ok(())
            });
        }
        let now = || (Instant::now(), done.get());
        let rate_since = |(began, before): (Instant, u64)| {
            (done.get() - before) as f64 / began.elapsed().as_secs_f64()
        };
        for _ in 0..points {
            let began = now();
            sleep(interval).await;
            let between = rate_since(began);
            let began = now();
            let mut command = self.command("jangada archive now");
            spawn_blocking(move || output(&mut command)).await??;
            let during = rate_since(began);
            let took = began.0.elapsed();
            let lost = 100.0 * (1.0 - during / between) * took.div_duration_f64(interval);
            for (row, value) in WRITES.iter().zip([between, during, took.as_secs_f64(), lost]) {
                table.add(row, JANGADA, value);
            }
        }
        writers.try_join_next().map_or(Ok(()), |ended| ended?)
    }
}
