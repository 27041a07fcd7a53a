//! Carries the messages between the two processes of `jangada lock`, as lines of JSON on a socket
//! pair. The *wrapper* holds the lock. The *watchdog* runs the *job*, which is the user's command
//! and all processes that it starts.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::time::Instant;

/// What the wrapper tells the watchdog.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// Run this command with this fencing token. The command is not among the watchdog's
    /// arguments, because `pkill -f COMMAND` would then kill the watchdog, too.
    Start { command: Vec<OsString>, token: String, deadline: Deadline },
    /// Kill the job at this new deadline instead, because the lock has been renewed.
    Extend(Deadline),
    /// Send SIGTERM to all processes of the job.
    Terminate,
    /// Kill all processes of the job.
    Kill,
}

/// What the watchdog tells the wrapper about the command.
#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    /// The command is running, with this process ID.
    Started { process: i32 },
    /// The command could not be started. `is_missing` is set if its program was not found.
    NotStarted { is_missing: bool, reason: String },
    /// This signal, such as SIGTSTP, has suspended the command.
    Stopped { signal: i32 },
    /// The command has ended. Other processes of the job may still be running.
    Ended(Exit),
}

/// How a command has ended.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Exit {
    Code(i32),
    Signal(i32),
}

/// The time at which a job is killed, as a reading of the system's monotonic clock. Unlike an
/// [`Instant`], it can be sent to another process.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Deadline(Duration);

// Both conversions compute "now on the target clock + time left on the source clock", and the order
// of the two readings matters, because the process may be paused between them.
//
// The target clock is read first. After a pause of 1 s, the time left is then 1 s shorter, so the
// deadline moves 1 s earlier, which is safe. In the opposite order it would move 1 s later, and the
// job could outlive its lock.
impl From<Instant> for Deadline {
    fn from(instant: Instant) -> Self {
        Self(system_clock() + instant.saturating_duration_since(Instant::now()))
    }
}

impl From<Deadline> for Instant {
    fn from(deadline: Deadline) -> Self {
        Self::now() + deadline.0.saturating_sub(system_clock())
    }
}

/// One end of the connection. A message to a process that has exited is silently dropped. The
/// sender notices the exit when `receive` returns `None`.
pub(super) struct Channel(Lines<BufReader<UnixStream>>);

impl Channel {
    pub(super) fn new(socket: std::os::unix::net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self(BufReader::new(UnixStream::from_std(socket)?).lines()))
    }

    /// Sends a message of any length, waiting for space in the socket if necessary.
    pub(super) async fn send(&mut self, message: &impl Serialize) {
        let _ = self.0.get_mut().write_all(&line(message)).await;
    }

    /// Sends a short message without waiting, and drops it if the socket is full. Waiting could
    /// take forever, because the other process may be suspended.
    pub(super) fn post(&mut self, message: &impl Serialize) {
        let _ = rustix::io::write(self.0.get_ref().get_ref(), &line(message));
    }

    /// Returns the next message, or `None` if the other process has exited. This method is cancel
    /// safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        let line = self.0.next_line().await.ok().flatten()?;
        serde_json::from_str(&line).ok()
    }
}

/// Encodes `message` as one line of JSON.
fn line(message: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(message).expect("invariant: the messages contain no maps");
    line.push(b'\n');
    line
}

/// Reads `CLOCK_MONOTONIC`.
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
