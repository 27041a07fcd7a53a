//! Starts, stops and shows the server processes of a local cluster.
//!
//! A server counts as running if any process holds the lock on its data directory. Unlike a PID
//! file, that lock disappears after `kill -9` or a power failure.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jangada::actors::Consistency;
use jangada::client::{self, Client, Options};
use jangada::storage::DataDir;
use jangada_client::internal::api::DATA_MISSING;
use jangada_console::internal::{ChildProcess, ServerFolder};
use jangada_storage::internal::prelude::*;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::folder::{Folder, POLL_INTERVAL, Shape, UP, read_settings, url};
use super::{Result, at, s3, say};
use crate::cli::print_error;

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `up` waits for a leader that can tell whether the cluster's data is missing.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How often `up` checks whether `down` has stopped the cluster.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

/// A server, and the process that this command has started for it.
struct Process<'a> {
    server: &'a ServerFolder,
    child: Option<ChildProcess>,
    /// The offset in the server's log at which the output of that process begins.
    log_start: u64,
}

impl<'a> Process<'a> {
    fn new(server: &'a ServerFolder) -> Self {
        Self { server, child: None, log_start: 0 }
    }

    /// Returns the PID of the process that this command has started, if it still runs. That process
    /// may not have locked its data directory yet.
    fn own_pid(&mut self) -> Option<u32> {
        let child = self.child.as_mut()?;
        child.is_running().then(|| child.id())
    }

    /// Returns the server's PID, whoever has started it.
    fn pid(&mut self) -> Option<u32> {
        self.own_pid().or_else(|| DataDir::holder(&self.server.data()))
    }

    /// The file with the process ID. It is written for people and their scripts; nothing here reads
    /// it.
    fn pid_file(&self) -> PathBuf {
        self.server.path().join("pid")
    }

    fn start(&mut self, folder: &Folder, program: &Path) -> Result {
        if let Some(pid) = self.pid() {
            say(format_args!("{} is already running (pid {pid})", self.server.id()));
            return Ok(());
        }
        self.log_start = self.server.log().metadata().map_or(0, |log| log.len());
        let mut command = self.server.serve(program).map_err(at(self.server.path()))?;
        for (name, value) in folder.flags(self.server) {
            command.arg(format!("--{name}={value}"));
        }
        // In its own process group, the server does not get the terminal's Ctrl+C.
        let child = ChildProcess::spawn(command.process_group(0)).map_err(at(program))?;
        // The server outlives `jangada cluster start`.
        let child = self.child.insert(child.detached());
        let pid = child.id();
        let path = self.pid_file();
        fs::write(&path, format!("{pid}\n")).map_err(at(&path))
    }

    async fn wait_until_serving(&mut self) -> Result {
        let id = self.server.id();
        let log = self.server.log();
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let Some(pid) = self.pid() else {
                print_error(&self.server.log_tail(self.log_start, 3).unwrap_or_default());
                return Err(format!("{id} did not start; its whole log is in {}", log.display()));
            };
            if self.child.is_none() || self.server.has_announced() {
                let s3 = s3::url_of(self.server)?.map(|url| format!(" and the S3 API at {url}"));
                let url = url(self.server)?;
                let s3 = s3.unwrap_or_default();
                say(format_args!("{id} serves {url}{s3} (pid {pid})"));
                return Ok(());
            }
            if Instant::now() >= deadline {
                let seconds = START_TIMEOUT.as_secs();
                return Err(format!(
                    "{id} is still not serving after {seconds} s; see its log in {}",
                    log.display()
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Starts all servers, and stops them when a signal arrives. Also returns once `down` has stopped
/// them.
pub(super) fn up(dir: &Path, shape: Shape, program: &Path, next_steps: &str) -> Result {
    let folder = Folder::open_or_bootstrap(dir, shape, program)?;
    let claim = claim(&dir.join(UP))?;
    let is_claimed = || claim.metadata().is_ok_and(|file| file.nlink() > 0);
    let mut all: Vec<_> = folder.servers.iter().map(Process::new).collect();

    client::run(async {
        let ended = end_signal().map_err(|error| format!("cannot handle signals: {error}"))?;
        let run = async {
            all.iter_mut().try_for_each(|process| process.start(&folder, program))?;
            for process in &mut all {
                process.wait_until_serving().await?;
            }

            // Create the S3 key now, so that `env` has it even while servers are down. If that
            // fails, the servers must still run: the fix may be to raise their feature level.
            if let Err(why) = s3::variables(&folder).await {
                print_error(&why);
            }
            if let Some(warning) = missing_data(&folder).await {
                print_error(&format!("warning: {warning}"));
            }
            crate::cli::note_debug_build();
            say(format_args!("up; Ctrl+C ends it. In another terminal:{next_steps}"));

            // Wait until the file `up` is deleted.
            while is_claimed() {
                // This collects the exit status of servers that have ended, which would otherwise
                // stay as zombies.
                for process in &mut all {
                    _ = process.own_pid();
                }
                sleep(IDLE_INTERVAL).await;
            }
            Ok(())
        };

        let outcome = tokio::select! {
            outcome = run => outcome,
            () = ended => {
                say("\nstopping all servers");
                Ok(())
            }
        };

        if is_claimed() {
            stop(&folder, &mut all).await;
        } else {
            // The folder may be gone, or belong to the next `up` already.
            end(&mut all, Process::own_pid).await;
        }
        outcome
    })
}

/// Returns the servers' error message if the cluster is waiting for a restore. Only a cluster with
/// an archive can be in that state.
async fn missing_data(folder: &Folder) -> Option<String> {
    let server = folder.servers.first()?;
    let has_archive = read_settings(server).ok()?.archive.is_some();
    if !has_archive {
        return None;
    }

    // Such a cluster refuses every read, so the file name does not matter.
    let endpoints = vec![url(server).ok()?.parse().ok()?];
    let options = Options { endpoints, timeout: ELECTION_TIMEOUT, ..Options::default() };
    let client = Client::new(options).ok()?;
    let refusal = client.details("any", None, Consistency::Linearizable).await.err()?.to_string();
    refusal.contains(DATA_MISSING).then_some(refusal)
}

/// Locks the file `up`, and writes this process's ID into it. Fails if another process already runs
/// the cluster.
fn claim(path: &Path) -> Result<File> {
    loop {
        let opened = OpenOptions::new().read(true).append(true).create(true).open(path);
        let mut file = opened.map_err(at(path))?;
        let locked = file.try_lock();
        let owner = io::read_to_string((&file).take(16)).unwrap_or_default();
        match locked {
            Err(TryLockError::Error(error)) => return Err(at(path)(error)),
            // The previous `up` has removed the file since it was opened, so try again.
            Ok(()) if file.metadata().map_err(at(path))?.nlink() == 0 => {}
            Ok(()) if !is_script(owner.trim()) => {
                let written =
                    file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
                return written.map(|()| file).map_err(at(path));
            }
            _ => return Err(format!("the cluster is already up, in process {}", owner.trim())),
        }
    }
}

/// Fails if another `up` runs the cluster in this folder.
pub(super) fn ensure_not_up(dir: &Path) -> Result {
    let path = dir.join(UP);
    if path.exists() { claim(&path).map(drop) } else { Ok(()) }
}

/// Whether `pid` is an old version of `scripts/cluster`, which ran the cluster without locking the
/// file `up`.
fn is_script(pid: &str) -> bool {
    let line =
        pid.parse::<u32>().ok().and_then(|pid| fs::read(format!("/proc/{pid}/cmdline")).ok());
    // After a reboot, the PID may be that of this very process. The current script passes
    // `--script`, which tells the two apart.
    let line = String::from_utf8_lossy(line.as_deref().unwrap_or_default());
    line.contains("scripts/cluster\0") && !line.contains("\0--script\0")
}

/// Installs handlers for the signals that end `up`. The returned future completes at the first such
/// signal.
fn end_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let under_nohup = ignore_hang_up();
    let mut hang_up = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hang_up.recv(), if !under_nohup => {}
        }
    })
}

/// Ignores SIGHUP, and returns whether it was ignored before.
#[expect(unsafe_code, reason = "signal dispositions are set through libc")]
fn ignore_hang_up() -> bool {
    // SAFETY: the function takes plain numbers, and with `SIG_IGN` no handler of this program runs.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) == libc::SIG_IGN }
}

pub(super) fn down(folder: &Folder) {
    let mut all: Vec<_> = folder.servers.iter().map(Process::new).collect();
    client::run(stop(folder, &mut all));
}

/// Stops all servers, and then deletes the PID files and the file `up`, which makes the command
/// `up` exit.
async fn stop(folder: &Folder, all: &mut [Process<'_>]) {
    end(all, Process::pid).await;
    for path in all.iter().map(Process::pid_file).chain([folder.path().join(UP)]) {
        // The file may not exist.
        let _ = fs::remove_file(path);
    }
}

/// Sends SIGTERM to the processes that `find` returns, and SIGKILL to those that take too long to
/// exit.
async fn end<'a>(all: &mut [Process<'a>], find: impl Fn(&mut Process<'a>) -> Option<u32>) {
    // A signal fails if the process has just ended by itself.
    for pid in all.iter_mut().filter_map(&find) {
        _ = send(pid, Signal::TERM);
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    for process in all {
        if let Some(pid) = wait_for_end(deadline, || find(process)).await {
            print_error(&format!(
                "{} did not stop in time after SIGTERM; killing it",
                process.server.id()
            ));
            if send(pid, Signal::KILL).is_ok() {
                wait_for_end(Instant::now() + STOP_TIMEOUT, || find(process)).await;
            }
        }
    }
}

/// Waits until no process is found. Returns the one that is left at the deadline.
async fn wait_for_end(deadline: Instant, mut find: impl FnMut() -> Option<u32>) -> Option<u32> {
    loop {
        let pid = find()?;
        if Instant::now() >= deadline {
            return Some(pid);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn send(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = pid.try_into().ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(pid, signal)?)
}

pub(super) fn kill(server: &ServerFolder) -> Result {
    let id = server.id();
    let mut process = Process::new(server);
    let pid = process
        .pid()
        .ok_or_else(|| format!("{id} is not running; see `jangada cluster status`"))?;
    send(pid, Signal::KILL).map_err(|error| format!("cannot kill {id} (pid {pid}): {error}"))?;
    let same = || process.pid().filter(|found| *found == pid);
    if client::run(wait_for_end(Instant::now() + STOP_TIMEOUT, same)).is_some() {
        return Err(format!(
            "{id} (pid {pid}) is still running after SIGKILL; check whether its disk is hanging"
        ));
    }
    say(format_args!("{id} (pid {pid}) killed with -9"));
    Ok(())
}

pub(super) fn start(folder: &Folder, server: &ServerFolder, program: &Path) -> Result {
    let mut process = Process::new(server);
    process.start(folder, program)?;
    client::run(process.wait_until_serving())
}

pub(super) fn status(folder: &Folder) {
    client::run(async {
        // All servers are asked at once, so that the timeouts of those that hang do not add up.
        let ask = |server: &ServerFolder| tokio::task::spawn_local(status_line(server.clone()));
        let lines: Vec<_> = folder.servers.iter().map(ask).collect();
        for line in lines {
            say(line.await.unwrap_or_else(|panic| panic.to_string()));
        }
    });
}

async fn status_line(server: ServerFolder) -> String {
    let id = server.id();
    let Some(pid) = Process::new(&server).pid() else { return format!("{id} down") };
    match state(&server).await {
        Ok(state) => format!("{id} pid {pid} {state}"),
        Err(why) => format!("{id} pid {pid} does not answer: {why}"),
    }
}

async fn state(server: &ServerFolder) -> std::result::Result<String, Box<dyn std::error::Error>> {
    let endpoints = vec![url(server)?.parse()?];
    let client = Client::new(Options { endpoints, timeout: STATUS_TIMEOUT, ..Options::default() })?;
    let (_, status) = client.statuses().await.pop().expect("invariant: it has one endpoint");
    let client::Status { role, term, leader, commit_index, last_applied, .. } = status?;
    let leader = leader.map_or("none".to_owned(), |leader| format!("S{leader}"));
    Ok(format!("{role} term {term} leader {leader} commit {commit_index} applied {last_applied}"))
}
