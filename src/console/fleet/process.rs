//! The process of one server: starts, stops and kills it.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Child;

use jangada_actors::Condition;
use jangada_raft::ServerId;
use rustix::process::{Pid, Signal, kill_process};
use socket2::{Domain, Socket, Type};

use super::folder::ServerFolder;

/// A server on this machine.
pub(super) struct Process {
    pub(super) folder: ServerFolder,
    child: Option<Child>,
    pub(super) condition: Condition,
    /// The orders about faults that it has missed while it was paused.
    pub(super) missed_faults: Vec<String>,
    /// The addresses it listens on, as `host:port`.
    pub(super) http: String,
    pub(super) peer: String,
    /// Reserve the addresses, also while it does not run. Only on Linux can the server still listen
    /// there.
    _held: Option<[Socket; 2]>,
}

impl Process {
    /// Creates the directory of a server, and reserves its addresses. Does not start it.
    pub(super) fn new(cluster: &Path, id: ServerId) -> io::Result<Self> {
        let folder = ServerFolder::new(cluster, id);
        fs::create_dir_all(folder.path())?;
        let held = [reserve_address()?, reserve_address()?];
        let [http, peer] = held.each_ref().map(address);
        let (http, peer) = (http?, peer?);
        Ok(Self {
            folder,
            child: None,
            condition: Condition::Stopped,
            missed_faults: Vec::new(),
            http,
            peer,
            _held: cfg!(target_os = "linux").then_some(held),
        })
    }

    pub(super) fn configure(&self, peers: &[String], more: &str) -> io::Result<()> {
        let more = format!("insecure = true\nchaos = true\n{more}");
        self.folder.configure(&self.peer, &self.http, peers, &more)
    }

    /// Starts it with these flags, which override its configuration file. Does not wait until it
    /// serves.
    pub(super) fn start(&mut self, program: &Path, flags: &[String]) -> io::Result<()> {
        let mut command = self.folder.serve(program)?;
        // Its settings must not depend on the environment.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("JANGADA_") {
                command.env_remove(name);
            }
        }
        self.child = Some(command.args(flags).spawn()?);
        self.condition = Condition::Running;
        self.missed_faults.clear();
        Ok(())
    }

    /// Whether it has announced that it serves. The error says why it has exited instead.
    pub(super) fn serves(&mut self) -> Result<bool, String> {
        if let Some(ended) = self.ended() {
            return Err(ended);
        }
        Ok(self.folder.has_announced())
    }

    /// Checks whether it has exited by itself. Returns its exit status and the last line of its
    /// log.
    pub(super) fn ended(&mut self) -> Option<String> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        (self.child, self.condition) = (None, Condition::Failed);
        let log = fs::read_to_string(self.folder.log()).unwrap_or_default();
        let last = log.lines().last().unwrap_or_default();
        Some(format!("{} has ended with {status}: {last}", self.folder.id()))
    }

    /// `kill -9`.
    pub(super) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Fails if it has just exited by itself.
            let _ = child.kill().and_then(|()| child.wait());
        }
        self.condition = Condition::Crashed;
    }

    pub(super) fn signal(&self, signal: Signal) {
        let pid = self.child.as_ref().and_then(|child| Pid::from_raw(child.id() as i32));
        if let Some(pid) = pid {
            // Fails if it has just exited by itself.
            let _ = kill_process(pid, signal);
        }
    }

    /// Whether it has exited after it was told to stop.
    pub(super) fn has_stopped(&mut self) -> bool {
        let running = |child: &mut Child| matches!(child.try_wait(), Ok(None));
        if self.child.as_mut().is_some_and(running) {
            return false;
        }
        (self.child, self.condition) = (None, Condition::Stopped);
        true
    }
}

/// Reserves a local address, so that the system does not assign it to another process. The server
/// can still listen on it, because this socket does not listen.
fn reserve_address() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
    Ok(socket)
}

fn address(socket: &Socket) -> io::Result<String> {
    let address = socket.local_addr()?.as_socket();
    address.map(|it| it.to_string()).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
