//! Launches servers as processes on this host: reserves their ports, creates their data
//! directories, and starts, signals and stops them. Scenarios, `jangada cluster` and the benchmarks
//! all start their servers through this module.
//!
//! `benches/cluster` includes this file by its path, so that it can be built without the rest of
//! jangada. The file must therefore use nothing else of the workspace.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use socket2::{Domain, Socket, Type};

/// A free port on the loopback address, for a server that has yet to start.
///
/// On Linux, a bound socket keeps the kernel from assigning the port elsewhere while this value
/// lives, so the port stays available across restarts of the server. Other systems would not let
/// the server listen on a bound port. There, the socket is closed at once, and another process may
/// take the port.
#[derive(Debug)]
pub struct ReservedPort {
    address: SocketAddr,
    /// The socket that keeps the port reserved. `None` on systems other than Linux.
    _held: Option<Socket>,
}

impl ReservedPort {
    /// Lets the system choose a port, and binds a socket to it that never listens.
    pub fn new() -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self { address, _held: cfg!(target_os = "linux").then_some(socket) })
    }

    /// Returns the address at which the server should listen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Creates the data directory of an initial server by running `PROGRAM init`, so that the directory
/// has the format of the program that will serve it. `voters` is a list such as `1,2,3`.
pub fn init_server(
    program: &Path,
    number: u64,
    data: &Path,
    cluster: &str,
    voters: &str,
) -> io::Result<()> {
    let mut command = Command::new(program);
    command.args(["init", "--id", &number.to_string(), "--data"]).arg(data);
    command.args(["--cluster", cluster, "--voters", voters]).stdout(Stdio::null());
    if command.status()?.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("S{number} could not be created")))
    }
}

/// A child process. Dropping it kills the process and waits for its end, unless it is
/// [detached](Self::detached).
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    is_detached: bool,
}

impl ChildProcess {
    /// Starts the command with the standard streams that it has been given.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Ok(Self { child: command.spawn()?, is_detached: false })
    }

    /// Starts the command without input, and appends all that it prints to the file `log`.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        Self::spawn(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
    }

    /// Starts the command, and also returns pipes to its input and from its output.
    pub fn spawn_piped(command: &mut Command) -> io::Result<(Self, ChildStdin, ChildStdout)> {
        let mut process = Self::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let pipes = process.child.stdin.take().zip(process.child.stdout.take());
        let (input, output) = pipes.expect("invariant: both streams are piped");
        Ok((process, input, output))
    }

    /// Lets the process run on after this value is dropped.
    pub fn detached(mut self) -> Self {
        self.is_detached = true;
        self
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns how the process has ended, or `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok()?
    }

    /// Returns whether the process has not ended yet.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a signal to the process. Does nothing if the process has exited, because its PID may
    /// then belong to another process.
    pub fn signal(&mut self, signal: Signal) {
        if self.is_running() {
            // This fails only if the process has just ended by itself.
            let _ = kill_process(Pid::from_child(&self.child), signal);
        }
    }

    /// Blocks until the process has ended.
    pub fn wait(&mut self) {
        // This fails only if there is no such process any more.
        let _ = self.child.wait();
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        if !self.is_detached {
            self.signal(Signal::KILL);
            self.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_dropped_process_is_gone() {
        let (process, _input, _output) =
            ChildProcess::spawn_piped(&mut Command::new("cat")).unwrap();
        let pid = Pid::from_child(&process.child);
        drop(process);
        assert!(rustix::process::test_kill_process(pid).is_err());
    }

    #[test]
    fn a_detached_process_runs_on() {
        let (process, mut input, output) =
            ChildProcess::spawn_piped(&mut Command::new("cat")).unwrap();
        drop(process.detached());
        input.write_all(b"alive").unwrap();
        drop(input);
        assert_eq!(io::read_to_string(output).unwrap(), "alive");
    }
}
