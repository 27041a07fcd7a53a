//! Keeps the processes of one object store together: they run in one folder without the user's
//! settings, and end together.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jangada_cluster_bench::launcher::ChildProcess;
use jangada_cluster_bench::usage;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

/// How long a system may take to become available.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a measurement waits for what the one before has left to do.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Processes that run in one folder. They end when this is dropped.
pub(crate) struct Processes {
    program: PathBuf,
    pub(crate) dir: PathBuf,
    children: Vec<ChildProcess>,
    /// The IDs of the processes that are measured: the servers, but not one that only supervises
    /// them.
    pub(crate) servers: Vec<u32>,
    /// The signal that ends the children. It has to be `TERM` if they have children, or unsynced
    /// data.
    signal: Signal,
}

impl Processes {
    pub(crate) fn new(program: impl AsRef<OsStr>, dir: &Path, signal: Signal) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let program = PathBuf::from(&program);
        let dir = dir.to_owned();
        Ok(Self { program, dir, children: Vec::new(), servers: Vec::new(), signal })
    }

    /// The program with these words as its arguments. It gets none of the user's settings.
    pub(crate) fn command(&self, words: &str) -> Command {
        self.command_of(&self.program, words)
    }

    /// Like [`command`](Self::command), for another program.
    pub(crate) fn command_of(&self, program: impl AsRef<OsStr>, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split_whitespace()).current_dir(&self.dir).stdin(Stdio::null());
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", &self.dir);
        command
    }

    /// Starts a server. Its output goes to the file `NUMBER.out`.
    pub(crate) fn spawn(&mut self, command: &mut Command) -> Result<()> {
        let log = self.dir.join(format!("{}.out", self.children.len() + 1));
        let child = ChildProcess::spawn_logged(command, &log);
        let child = child.with_context(|| format!("cannot run {}", self.program.display()))?;
        self.servers.push(child.id());
        self.children.push(child);
        Ok(())
    }

    /// Runs the program to its end. Returns what it has printed.
    pub(crate) fn run(&self, words: &str) -> Result<String> {
        output(&mut self.command(words))
    }

    /// Repeats an attempt until the servers are ready for it.
    pub(crate) async fn wait_for<T>(&self, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            match timeout(START_TIMEOUT / 4, attempt())
                .await
                .unwrap_or_else(|late| Err(late.into()))
            {
                Err(_) if began.elapsed() < START_TIMEOUT => {
                    sleep(Duration::from_millis(300)).await
                }
                outcome => return outcome.with_context(|| format!("see {}", self.dir.display())),
            }
        }
    }

    pub(crate) fn stop(&mut self) {
        for child in self.children.iter_mut() {
            child.signal(self.signal);
        }
        for mut child in self.children.drain(..) {
            child.wait();
        }
        self.servers.clear();
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs a command, which must succeed. Returns what it has printed.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Waits until these processes use less than a fifth of a core, for at most [`SETTLE_TIMEOUT`].
pub(crate) async fn settle(pids: &[u32]) {
    const STEP: Duration = Duration::from_millis(200);
    let began = Instant::now();
    while began.elapsed() < SETTLE_TIMEOUT {
        let before = usage::cpu_of(pids);
        sleep(STEP).await;
        if usage::cpu_of(pids) - before < STEP.as_secs_f64() / 5.0 {
            return;
        }
    }
}
