//! Tracks one server of a [`LocalCluster`](super::LocalCluster) across its restarts: its directory,
//! its ports, its current process, and whether it is running, paused or down.

use std::path::Path;
use std::{fs, io};

use jangada_engine::Condition;
use jangada_raft::ServerId;
use rustix::process::Signal;

use super::folder::ServerFolder;
use super::launcher::{ChildProcess, ReservedPort};

/// A server on this machine.
pub(super) struct Process {
    pub(super) folder: ServerFolder,
    /// The current process, or `None` while the server is down.
    child: Option<ChildProcess>,
    pub(super) condition: Condition,
    /// The fault orders that the server missed while it was paused. They are sent when it resumes.
    pub(super) missed_faults: Vec<String>,
    /// The port for HTTP clients.
    pub(super) http: ReservedPort,
    /// The port for other servers and native clients.
    pub(super) peer: ReservedPort,
}

impl Process {
    /// Creates the directory of a server, and reserves its addresses. Does not start it.
    pub(super) fn new(cluster: &Path, id: ServerId) -> io::Result<Self> {
        let folder = ServerFolder::new(cluster, id);
        fs::create_dir_all(folder.path())?;
        Ok(Self {
            folder,
            child: None,
            condition: Condition::Stopped,
            missed_faults: Vec::new(),
            http: ReservedPort::new()?,
            peer: ReservedPort::new()?,
        })
    }

    /// Writes the configuration file, with TLS off and fault injection (`chaos`) on. Each of
    /// `peers` is `N=HOST:PORT`.
    pub(super) fn configure(&self, peers: &[String], extra_toml: &str) -> io::Result<()> {
        let settings = format!("insecure = true\nchaos = true\n{extra_toml}");
        let peer = self.peer.address().to_string();
        let http = self.http.address().to_string();
        self.folder.configure(&peer, &http, peers, &settings)
    }

    /// Starts the server with these flags, which override its configuration file. Does not wait
    /// until it serves.
    pub(super) fn start(&mut self, program: &Path, flags: &[String]) -> io::Result<()> {
        let mut command = self.folder.serve(program)?;
        // The server's settings must not depend on the environment.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("JANGADA_") {
                command.env_remove(name);
            }
        }
        self.child = Some(ChildProcess::spawn(command.args(flags))?);
        self.condition = Condition::Running;
        self.missed_faults.clear();
        Ok(())
    }

    /// Returns whether the server has announced that it is serving. Fails with a message if it has
    /// exited.
    pub(super) fn serves(&mut self) -> Result<bool, String> {
        if let Some(exit_message) = self.reap() {
            return Err(exit_message);
        }
        Ok(self.folder.has_announced())
    }

    /// If the server has exited by itself, marks it as failed, and returns a message with its exit
    /// status and the last line of its log.
    pub(super) fn reap(&mut self) -> Option<String> {
        let status = self.child.as_mut()?.exit_status()?;
        self.child = None;
        self.condition = Condition::Failed;
        let last = self.folder.log_tail(0, 1).unwrap_or_default();
        Some(format!("{} exited with {status}: {last}", self.folder.id()))
    }

    /// Ends the server as `kill -9` does.
    pub(super) fn kill(&mut self) {
        // Dropping a `ChildProcess` kills the process, and waits for it to exit.
        drop(self.child.take());
        self.condition = Condition::Crashed;
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        if let Some(child) = &mut self.child {
            child.signal(signal);
        }
    }

    /// Returns whether the server has exited after it was told to stop. If so, also marks it as
    /// stopped.
    pub(super) fn has_stopped(&mut self) -> bool {
        if self.child.as_mut().is_some_and(ChildProcess::is_running) {
            return false;
        }
        self.child = None;
        self.condition = Condition::Stopped;
        true
    }
}
