//! A second process, which kills the command of a lock if the wrapper cannot: because it was
//! killed itself, or is stopped and renews nothing.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process_group};
use tokio::time::Instant;

use super::signals;

/// The name under which this program is the watchdog.
pub(crate) const NAME: &str = "jangada-watchdog";
/// Linux rounds the timeout of a socket up by as much as an eighth, so long waits are made of
/// short ones.
const MAX_WAIT: Duration = Duration::from_millis(200);

/// The wrapper's end. It sends numbers: the first deadline, the process group, and then each later
/// deadline. If it is dropped, except by a panic, the watchdog ends and kills nothing.
pub(super) struct Watchdog {
    process: Child,
    socket: UnixStream,
}

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        // A watchdog that is stopped must not stop the renewals.
        socket.set_nonblocking(true)?;
        let mut command = Command::new(std::env::current_exe()?);
        // In a group of its own: what stops or kills the wrapper's job must not reach it.
        command.arg0(NAME).process_group(0);
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { process: command.spawn()?, socket })
    }

    /// Sets when the command is killed.
    pub(super) fn set_deadline(&self, deadline: Instant) -> io::Result<()> {
        // In this order, a pause between the two clocks makes the deadline earlier.
        let at = system_clock() + deadline.saturating_duration_since(Instant::now());
        (&self.socket).write_all(&(at.as_nanos() as u64).to_ne_bytes())
    }

    /// Returns what a new process calls to be watched, with its group, before it runs the command.
    /// If the wrapper did that, it could be killed in between.
    pub(super) fn enrolment(&self) -> io::Result<impl Fn() -> io::Result<()> + use<>> {
        let socket = self.socket.try_clone()?;
        Ok(move || (&socket).write_all(&(getpid().as_raw_pid() as u64).to_ne_bytes()))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // It may have ended, and been reaped with the command. Then its id is no longer ours.
        if !std::thread::panicking() && matches!(self.process.try_wait(), Ok(None)) {
            let _ = self.process.kill().and_then(|()| self.process.wait());
        }
    }
}

/// The watchdog's end.
pub(crate) fn main() -> ExitCode {
    // A service manager sends these to all processes, and the command may take its time to end.
    signals::ignore(&[Signal::HUP, Signal::INT, Signal::TERM]);
    if watch().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn watch() -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let receive = || {
        let mut number = [0; 8];
        (&socket).read_exact(&mut number).map(|()| u64::from_ne_bytes(number))
    };
    let mut deadline = receive()?;
    let group = i32::try_from(receive()?).ok().filter(|id| *id > 1).and_then(Pid::from_raw);
    let group = group.ok_or(io::ErrorKind::InvalidData)?;
    loop {
        // Even if it is late, it reads what has been sent meanwhile.
        let left = Duration::from_nanos(deadline).saturating_sub(system_clock());
        let wait = left.clamp(Duration::from_millis(1), MAX_WAIT);
        match socket.set_read_timeout(Some(wait)).and_then(|()| receive()) {
            Ok(later) => deadline = later,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && wait < left => {}
            Err(_) => return Ok(kill_process_group(group, Signal::KILL)?),
        }
    }
}

/// Reads the monotonic clock. Unlike an [`Instant`], the result means the same to another process.
#[expect(unsafe_code, reason = "std does not show the value of this clock")]
fn system_clock() -> Duration {
    // SAFETY: a `timespec` is plain numbers, and the pointer is valid for the call.
    let now = unsafe {
        let mut now: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut now);
        now
    };
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}
