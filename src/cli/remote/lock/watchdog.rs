//! The watchdog is a second process of `jangada lock`. It runs the user's command as its child,
//! while the first process, the *wrapper*, renews the lock. The command and all processes that it
//! starts are the *job*.
//!
//! The job must never outlive the lock. So the watchdog kills the job at a *deadline*, which the
//! wrapper moves forward after each renewal. If the wrapper is suspended, the deadline passes. If
//! the wrapper is killed, its socket closes, and the watchdog kills the job at once.
//!
//! The watchdog exits after the job's last process. Its exit tells the wrapper that the lock can be
//! released.

use std::ffi::{CStr, OsString};
use std::io;
use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep_until};

use super::channel::{Channel, Exit, Order, Report};
use super::processes;
use super::signals::Signals;

/// The `argv[0]` that makes this program act as the watchdog. It does not contain `jangada`, so
/// that the watchdog survives `pkill jangada` and can clean up the job.
pub(super) const NAME: &CStr = c"lock-watchdog";
/// The variable in which a command gets its fencing token.
const TOKEN_VARIABLE: &str = "JANGADA_LOCK";
/// The pause between two rounds of SIGKILL, which doubles from the shortest to the longest. One
/// round may not be enough, because a process can fork just before it is killed.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Runs the watchdog if this process was started as one, and otherwise returns `None`. The
/// watchdog's only argument is the file descriptor of its socket to the wrapper.
pub(crate) fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next()?.as_encoded_bytes() != NAME.to_bytes() {
        return None;
    }
    let socket = arguments.next()?.to_str()?.parse().ok()?;
    let watched = jangada::client::run(watch(socket));
    Some(if watched.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Waits for the wrapper's command, runs it, and returns when no process of the job is left.
async fn watch(socket: RawFd) -> io::Result<()> {
    let mut wrapper = connect(socket)?;
    // A service manager signals all processes at once, and the watchdog must survive that until the
    // command has ended. The signals are caught, not ignored, because the command would inherit an
    // ignored disposition.
    let _caught = Signals::catch()?;
    let children = unix::signal(SignalKind::child())?;
    // Become a *subreaper*: Linux then reparents the job's orphaned processes to the watchdog, so
    // that none of them escapes.
    processes::adopt_orphans();

    let Some(Order::Start { command, token, deadline }) = wrapper.receive().await else {
        return Ok(());
    };
    match start(&command, &token, deadline.into()) {
        Ok(group) => {
            wrapper.post(&Report::Started { process: group.as_raw_pid() });
            let mut job = Watched { group, wrapper, children };
            job.run_until(deadline.into()).await;
            job.kill().await;
        }
        Err(error) => {
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            wrapper.post(&Report::NotStarted { is_missing, reason: error.to_string() });
        }
    }
    Ok(())
}

/// Opens the socket inherited from the wrapper, and sets the process name that `ps` shows.
#[expect(unsafe_code, reason = "a descriptor is inherited by its number")]
fn connect(socket: RawFd) -> io::Result<Channel> {
    // SAFETY: `prctl` reads a NUL-terminated string, which `NAME` is.
    #[cfg(target_os = "linux")]
    unsafe {
        libc::prctl(libc::PR_SET_NAME, NAME.as_ptr());
    }
    // SAFETY: the wrapper has left this descriptor open, and nothing else here knows of it.
    let socket = unsafe { UnixStream::from_raw_fd(socket) };
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    Channel::new(socket)
}

/// Starts the command in a process group of its own, and returns its process ID. Fails if
/// `deadline` has already passed, because the lock may then have expired.
fn start(command: &[OsString], token: &str, deadline: Instant) -> io::Result<Pid> {
    if Instant::now() >= deadline {
        return Err(io::ErrorKind::TimedOut.into());
    }
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments).env(TOKEN_VARIABLE, token).process_group(0);

    // Ask the kernel to kill the command when the watchdog dies. If the wrapper and the watchdog
    // are both killed, this ends at least the command, although not its descendants.
    #[cfg(target_os = "linux")]
    #[expect(unsafe_code, reason = "a process can ask for this signal only itself")]
    // SAFETY: the closure makes one system call, which is allowed after `fork`.
    unsafe {
        use rustix::process::set_parent_process_death_signal;
        command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
    }
    Ok(Pid::from_child(&command.spawn()?))
}

/// A job that has been started.
struct Watched {
    /// The ID of the command's process, which is also the ID of its process group.
    group: Pid,
    wrapper: Channel,
    /// The stream of SIGCHLD signals.
    children: unix::Signal,
}

impl Watched {
    /// Follows the wrapper's orders until the job has ended, or has to be killed.
    async fn run_until(&mut self, mut deadline: Instant) {
        while self.reap() {
            tokio::select! {
                // Read orders before checking the deadline. If the watchdog wakes up late, an order
                // that extends the deadline may already be waiting.
                biased;
                order = self.wrapper.receive() => match order {
                    Some(Order::Extend(later)) => deadline = later.into(),
                    Some(Order::Terminate) => {
                        // All descendants belong to the job, so the list of spared ones is empty.
                        processes::signal_all(self.group, &[], Signal::TERM);
                        // A stopped process can handle SIGTERM only after it is continued.
                        processes::signal_all(self.group, &[], Signal::CONT);
                    }
                    // The caller kills the job. `None` means that the wrapper has died.
                    Some(Order::Kill | Order::Start { .. }) | None => return,
                },
                () = sleep_until(deadline) => return,
                // A child has ended or stopped, so go round the loop to `reap` it.
                _ = self.children.recv() => {}
                // Without a subreaper, no SIGCHLD reports the exit of a grandchild, so poll.
                () = tokio::time::sleep(Duration::from_millis(50)), if !cfg!(target_os = "linux") => {}
            }
        }
    }

    /// Kills the job, and waits until all of its processes have ended.
    async fn kill(&mut self) {
        let mut pause = SHORTEST_PAUSE;
        while self.reap() {
            processes::signal_all(self.group, &[], Signal::KILL);
            tokio::time::sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// Collects the children that have ended, and reports what has happened to the command. Returns
    /// whether any process of the job is left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                // The command itself has ended or stopped.
                Ok(Some((child, status))) if child == self.group => {
                    let report = match (status.stopping_signal(), status.terminating_signal()) {
                        (Some(signal), _) => Report::Stopped { signal },
                        (_, Some(signal)) => Report::Ended(Exit::Signal(signal)),
                        _ => Report::Ended(Exit::Code(status.exit_status().unwrap_or(1))),
                    };
                    self.wrapper.post(&report);
                }
                // Another process of the job has ended or stopped, or the call was interrupted.
                Ok(Some(_)) | Err(Errno::INTR) => {}
                // Children are left, but none of them has anything to report.
                Ok(None) => return true,
                // No child is left.
                Err(_) => return processes::is_group_left(self.group),
            }
        }
    }
}
