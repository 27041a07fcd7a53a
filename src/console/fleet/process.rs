//! The process of one server: starts, stops and kills it.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use jangada_actors::Condition;
use jangada_daemon::config::toml_string;
use jangada_raft::ServerId;
use rustix::process::{Pid, Signal, kill_process};
use socket2::{Domain, Socket, Type};

/// A server on this machine. Its directory has the same layout as with `scripts/cluster`.
pub(super) struct Process {
    id: ServerId,
    folder: PathBuf,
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
        let folder = cluster.join(id.0.to_string());
        fs::create_dir_all(&folder)?;
        let held = [reserve_address()?, reserve_address()?];
        let [http, peer] = held.each_ref().map(address);
        let (http, peer) = (http?, peer?);
        Ok(Self {
            id,
            folder,
            child: None,
            condition: Condition::Stopped,
            missed_faults: Vec::new(),
            http,
            peer,
            _held: cfg!(target_os = "linux").then_some(held),
        })
    }

    pub(super) fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    pub(super) fn log(&self) -> PathBuf {
        self.folder.join("log")
    }

    pub(super) fn configure(&self, peers: &[String], more: &str) -> io::Result<()> {
        let Self { id, http, peer, .. } = self;
        let peers: Vec<_> = peers.iter().map(|peer| format!("\"{peer}\"")).collect();
        let text = format!(
            "id = {}\ndata = {}\nlisten = \"{peer}\"\nhttp = \"{http}\"\npeers = [{}]\n\
             insecure = true\nchaos = true\n{more}",
            id.0,
            toml_string(&self.data().to_string_lossy()),
            peers.join(", ")
        );
        fs::write(self.folder.join("config.toml"), text)
    }

    /// Starts it with these flags, which override its configuration file. Does not wait until it
    /// serves.
    pub(super) fn start(&mut self, program: &Path, flags: &[String]) -> io::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
        let mut command = Command::new(program);
        // Its settings must not depend on the environment.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("JANGADA_") {
                command.env_remove(name);
            }
        }
        let config = self.folder.join("config.toml");
        let child = command.arg("serve").arg("--config").arg(config).args(flags);
        let child =
            child.stdin(Stdio::null()).stdout(File::create(self.stdout_path())?).stderr(log);
        self.child = Some(child.spawn()?);
        self.condition = Condition::Running;
        self.missed_faults.clear();
        Ok(())
    }

    /// Whether it has announced that it serves. The error says why it has exited instead.
    pub(super) fn serves(&mut self) -> Result<bool, String> {
        if let Some(ended) = self.ended() {
            return Err(ended);
        }
        let output = fs::read_to_string(self.stdout_path()).unwrap_or_default();
        Ok(output.contains("\"serving\"") && output.ends_with('\n'))
    }

    /// Checks whether it has exited by itself. Returns its exit status and the last line of its
    /// log.
    pub(super) fn ended(&mut self) -> Option<String> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        (self.child, self.condition) = (None, Condition::Failed);
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let last = log.lines().last().unwrap_or_default();
        Some(format!("{} has ended with {status}: {last}", self.id))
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

    fn stdout_path(&self) -> PathBuf {
        self.folder.join("out")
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
