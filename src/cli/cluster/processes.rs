//! Starts, stops and shows the server processes of a local cluster.
//!
//! A server counts as running if any process holds the lock on its data directory. Unlike a PID
//! file, that lock disappears after `kill -9` or a power failure.
//!
//! `jangada cluster up` keeps a lock on the file `up` in the cluster's directory, so that only one
//! such command runs at a time. `jangada cluster down` stops the servers and deletes that file,
//! which tells the waiting `up` command to exit.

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

    /// Returns the path of the file with the process ID. It is written for people and their
    /// scripts; nothing here reads it.
    fn pid_file(&self) -> PathBuf {
        self.server.path().join("pid")
    }

    /// Spawns the server's process, unless the server is already running.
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

        // Give the server its own process group, so that it does not get the terminal's Ctrl+C.
        let child = ChildProcess::spawn(command.process_group(0)).map_err(at(program))?;
        // Detach the child, because the server must keep running after `jangada cluster start`
        // exits.
        let child = self.child.insert(child.detached());
        let pid = child.id();
        let path = self.pid_file();
        fs::write(&path, format!("{pid}\n")).map_err(at(&path))
    }

    /// Waits until the server has printed that it is serving, and shows its URLs. Does not wait for
    /// a server that another command has started. Fails if the process exits or takes too long.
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
    let up_file = lock_up_file(&dir.join(UP))?;
    // An open file has no links once it has been deleted.
    let up_file_exists = || up_file.metadata().is_ok_and(|file| file.nlink() > 0);
    let mut processes: Vec<_> = folder.servers.iter().map(Process::new).collect();

    client::run(async {
        let signal_received =
            end_signal().map_err(|error| format!("cannot handle signals: {error}"))?;
        let run = async {
            for process in &mut processes {
                process.start(&folder, program)?;
            }
            for process in &mut processes {
                process.wait_until_serving().await?;
            }

            // Create the S3 access key now, so that `cluster env` can print it even while servers
            // are down. Keep the servers running if that fails, because the user may have to raise
            // their feature level to fix the failure.
            if let Err(why) = s3::variables(&folder).await {
                print_error(&why);
            }
            if let Some(warning) = missing_data(&folder).await {
                print_error(&format!("warning: {warning}"));
            }
            crate::cli::note_debug_build();
            say(format_args!("up; Ctrl+C ends it. In another terminal:{next_steps}"));

            // Wait until the file `up` is deleted.
            while up_file_exists() {
                // This collects the exit status of servers that have ended, which would otherwise
                // stay as zombies.
                for process in &mut processes {
                    _ = process.own_pid();
                }
                sleep(IDLE_INTERVAL).await;
            }
            Ok(())
        };

        let outcome = tokio::select! {
            outcome = run => outcome,
            () = signal_received => {
                say("\nstopping all servers");
                Ok(())
            }
        };

        if up_file_exists() {
            stop(&folder, &mut processes).await;
        } else {
            // The cluster's directory may have been deleted, or another `up` may be using it
            // already. So touch no files, and stop only the processes that this command has
            // started.
            terminate_all(&mut processes, Process::own_pid).await;
        }
        outcome
    })
}

/// Returns the servers' error message if the cluster's data is missing, so that the cluster is
/// waiting for a restore. Only a cluster with an archive can be in that state.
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
fn lock_up_file(path: &Path) -> Result<File> {
    loop {
        let opened = OpenOptions::new().read(true).append(true).create(true).open(path);
        let mut file = opened.map_err(at(path))?;
        let locked = file.try_lock();
        // 16 bytes are enough for any process ID.
        let owner_pid = io::read_to_string((&file).take(16)).unwrap_or_default();
        match locked {
            Err(TryLockError::Error(error)) => return Err(at(path)(error)),
            // The previous `up` has removed the file since it was opened, so try again.
            Ok(()) if file.metadata().map_err(at(path))?.nlink() == 0 => {}
            // An old version of `scripts/cluster` writes its PID to the file without locking it. So
            // the lock suffices only if the recorded process is not such a script.
            Ok(()) if !is_old_script(owner_pid.trim()) => {
                let written =
                    file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
                return written.map(|()| file).map_err(at(path));
            }
            // Another process holds the lock, or the old script runs the cluster without a lock.
            _ => return Err(format!("the cluster is already up, in process {}", owner_pid.trim())),
        }
    }
}

/// Fails if another `up` runs the cluster in this folder.
pub(super) fn ensure_not_up(dir: &Path) -> Result {
    let path = dir.join(UP);
    if path.exists() { lock_up_file(&path).map(drop) } else { Ok(()) }
}

/// Returns whether the process `pid` runs an old version of `scripts/cluster`, which ran the
/// cluster without locking the file `up`.
fn is_old_script(pid: &str) -> bool {
    let Ok(pid) = pid.parse::<u32>() else { return false };
    let Ok(command_line) = fs::read(format!("/proc/{pid}/cmdline")) else { return false };
    let command_line = String::from_utf8_lossy(&command_line);

    // A NUL byte ends each argument. After a reboot, the recorded PID may belong to this very
    // process, whose command line can also mention the script. Only the current script passes
    // `--script`, which tells the two apart.
    command_line.contains("scripts/cluster\0") && !command_line.contains("\0--script\0")
}

/// Installs handlers for the signals that end `up`. The returned future completes at the first such
/// signal.
fn end_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // `nohup` starts a program with SIGHUP ignored. In that case, a hang-up must not end `up`.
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

/// Runs `jangada cluster down`, which stops all servers.
pub(super) fn down(folder: &Folder) {
    let mut processes: Vec<_> = folder.servers.iter().map(Process::new).collect();
    client::run(stop(folder, &mut processes));
}

/// Stops all servers, and then deletes the PID files and the file `up`, which makes the command
/// `up` exit.
async fn stop(folder: &Folder, processes: &mut [Process<'_>]) {
    terminate_all(processes, Process::pid).await;
    for path in processes.iter().map(Process::pid_file).chain([folder.path().join(UP)]) {
        // The file may not exist.
        let _ = fs::remove_file(path);
    }
}

/// Sends SIGTERM to the `processes`, and SIGKILL to those that take too long to exit. `pid_of`
/// returns the PID to signal, or `None` if there is nothing left to stop.
async fn terminate_all<'a>(
    processes: &mut [Process<'a>],
    pid_of: impl Fn(&mut Process<'a>) -> Option<u32>,
) {
    // Ignore errors, because sending a signal fails if the process has just ended by itself.
    for pid in processes.iter_mut().filter_map(&pid_of) {
        _ = send(pid, Signal::TERM);
    }

    let deadline = Instant::now() + STOP_TIMEOUT;
    for process in processes {
        if let Some(pid) = wait_for_end(deadline, || pid_of(process)).await {
            print_error(&format!(
                "{} did not stop in time after SIGTERM; killing it",
                process.server.id()
            ));
            if send(pid, Signal::KILL).is_ok() {
                wait_for_end(Instant::now() + STOP_TIMEOUT, || pid_of(process)).await;
            }
        }
    }
}

/// Polls `running_pid` until it returns `None`, which means that the process has ended. Returns the
/// PID if the process still runs at the deadline.
async fn wait_for_end(
    deadline: Instant,
    mut running_pid: impl FnMut() -> Option<u32>,
) -> Option<u32> {
    loop {
        let pid = running_pid()?;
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

/// Kills a server with SIGKILL, and waits until its process has ended.
pub(super) fn kill(server: &ServerFolder) -> Result {
    let id = server.id();
    let mut process = Process::new(server);
    let pid = process
        .pid()
        .ok_or_else(|| format!("{id} is not running; see `jangada cluster status`"))?;
    send(pid, Signal::KILL).map_err(|error| format!("cannot kill {id} (pid {pid}): {error}"))?;

    // Wait only for the killed process, in case somebody restarts the server at once.
    let killed_pid = || process.pid().filter(|found| *found == pid);
    if client::run(wait_for_end(Instant::now() + STOP_TIMEOUT, killed_pid)).is_some() {
        return Err(format!(
            "{id} (pid {pid}) is still running after SIGKILL; check whether its disk is hanging"
        ));
    }
    say(format_args!("{id} (pid {pid}) killed with -9"));
    Ok(())
}

/// Starts one server in the background, and waits until it is serving.
pub(super) fn start(folder: &Folder, server: &ServerFolder, program: &Path) -> Result {
    let mut process = Process::new(server);
    process.start(folder, program)?;
    client::run(process.wait_until_serving())
}

/// Prints one line for each server, with its PID and its Raft state.
pub(super) fn status(folder: &Folder) {
    client::run(async {
        // Ask all servers at once, so that the timeouts of unresponsive servers do not add up.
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

/// Asks a server for its Raft state over HTTP, and formats the response.
async fn state(server: &ServerFolder) -> std::result::Result<String, Box<dyn std::error::Error>> {
    let endpoints = vec![url(server)?.parse()?];
    let client = Client::new(Options { endpoints, timeout: STATUS_TIMEOUT, ..Options::default() })?;
    let (_, status) = client.statuses().await.pop().expect("invariant: it has one endpoint");
    let client::Status { role, term, leader, commit_index, last_applied, .. } = status?;
    let leader = leader.map_or("none".to_owned(), |leader| format!("S{leader}"));
    Ok(format!("{role} term {term} leader {leader} commit {commit_index} applied {last_applied}"))
}
