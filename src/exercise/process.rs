//! A [`Process`] runs a student's program, which responds to each input line with one output line.
//! Time and memory limits contain a program that misbehaves.

use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionbio, ioctl_fionread};
use rustix::process::{Pid, Signal, kill_process_group};

/// How long an answer may take.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the answer to the event `start` may take. An interpreter may have to start first.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const MAX_LINE_BYTES: usize = 1 << 20;
/// The maximum size of the debug output for one event.
pub(crate) const MAX_PRINTED_BYTES: usize = 64 << 10;
pub(crate) const MAX_MEMORY_MIB: usize = 1024;
/// The longest single wait for the program's output. No wait takes more than this off the timeout,
/// however long it has really lasted. So if the user suspends jangada with Ctrl+Z, the timeout does
/// not expire in the meantime.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running shell command. Dropping it kills the command and all processes that it has started.
pub(crate) struct Process {
    child: Child,
    /// A shell that leads the process group, and kills the group when its own input closes. So the
    /// program ends even if jangada is killed.
    guard: Child,
    /// The pipe to the program's standard input.
    input: PipeWriter,
    /// A copy of the reading end of `input`. It is never read, but shows whether the pipe still
    /// holds bytes that the program has not read.
    unread: PipeReader,
    /// Standard output and standard error, until they are closed.
    outputs: [Option<PipeReader>; 2],
}

/// The reason why a program has not answered.
pub(crate) enum Trouble {
    /// The process has exited.
    Ended(ExitStatus),
    /// The timeout has expired.
    Silent,
    /// The timeout has expired, and the program took longer than [`ANSWER_TIMEOUT`] even to read
    /// its input.
    SlowToStart,
    /// The program has printed more than the limit.
    Floods,
    Io(io::Error),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Measures real time. In a check, real time can only end a run, and never changes its events.
#[derive(Clone, Copy)]
pub(crate) struct Stopwatch(RealTime);

#[expect(clippy::disallowed_types, reason = "a student's program takes real time")]
type RealTime = std::time::Instant;

impl Stopwatch {
    #[expect(clippy::disallowed_methods, reason = "as for the type")]
    pub(crate) fn start() -> Self {
        Self(RealTime::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}

impl Process {
    /// Starts a shell command in `folder`, in a new process group.
    pub(crate) fn start(folder: &Path, command: &str) -> io::Result<Self> {
        let shell = |script: &str| {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", script]).current_dir(folder);
            shell
        };

        // Create the program's three standard streams, and make jangada's ends non-blocking.
        let [(stdin, input), (answers, stdout), (printed, stderr)] =
            [io::pipe()?, io::pipe()?, io::pipe()?];
        for end in [input.as_fd(), answers.as_fd(), printed.as_fd()] {
            ioctl_fionbio(end, true)?;
        }

        // The guard blocks in `read` until jangada's end of its input closes, and then kills its
        // whole process group, which the program joins.
        let mut guard = shell("read -r _; kill -9 0");
        let guard = guard.stdin(std::process::Stdio::piped()).process_group(0).spawn()?;
        let child = shell(command)
            // Python would otherwise order its sets of strings differently in each process.
            .env("PYTHONHASHSEED", "0")
            .process_group(guard.id().cast_signed())
            .stdin(stdin.try_clone()?)
            .stdout(stdout)
            .stderr(stderr)
            .spawn()?;
        Ok(Self { child, guard, input, unread: stdin, outputs: [Some(answers), Some(printed)] })
    }

    /// Writes `input`, and returns the standard output once that has a whole line. Standard error
    /// is appended to `printed`, and the time spent is subtracted from `timeout`.
    pub(crate) fn ask(
        &mut self,
        mut input: &[u8],
        printed: &mut Vec<u8>,
        timeout: &mut Duration,
    ) -> Result<Vec<u8>, Trouble> {
        let mut answer = Vec::new();
        let mut timeout_error = Trouble::Silent;
        // The program should have read its input within `ANSWER_TIMEOUT`. `timeout` counts down, so
        // compute its value at that moment: 10 s if it starts as `START_TIMEOUT`.
        let left_when_read_is_due = timeout.saturating_sub(ANSWER_TIMEOUT);

        while !timeout.is_zero() {
            let stopwatch = Stopwatch::start();
            // The write fails if the pipe is full. The next round tries again.
            let written = self.input.write(input).unwrap_or(0);
            input = &input[written..];
            self.wait_for_pipes(!input.is_empty())?;
            *timeout = timeout.saturating_sub(stopwatch.elapsed().min(POLL_INTERVAL));

            let ended = self.child.try_wait()?;
            // Read standard error last. Whatever the program printed there before its answer is
            // then already in the pipe.
            let [stdout, stderr] = &mut self.outputs;
            drain(stdout, &mut answer, MAX_LINE_BYTES)?;
            drain(stderr, printed, MAX_PRINTED_BYTES)?;
            if answer.contains(&b'\n') {
                return Ok(answer);
            }
            if let Some(status) = ended {
                return Err(Trouble::Ended(status));
            }

            // A program that has not even read its input is slow to start, rather than hanging.
            let is_read_overdue = *timeout < left_when_read_is_due;
            if is_read_overdue && ioctl_fionread(&self.unread).is_ok_and(|bytes| bytes > 0) {
                timeout_error = Trouble::SlowToStart;
            }
        }
        Err(timeout_error)
    }

    /// Waits for at most `POLL_INTERVAL`, until an output pipe is readable or, if `has_input`, the
    /// input pipe is writable.
    fn wait_for_pipes(&self, has_input: bool) -> io::Result<()> {
        let open = self.outputs.iter().flatten();
        let mut pipes: Vec<_> = open.map(|pipe| PollFd::new(pipe, PollFlags::IN)).collect();
        // A process that has closed both outputs is about to end, and no pipe will signal that. So
        // wait only briefly.
        let max_wait = if pipes.is_empty() { POLL_INTERVAL / 100 } else { POLL_INTERVAL };
        if has_input {
            pipes.push(PollFd::new(&self.input, PollFlags::OUT));
        }
        match poll(&mut pipes, Timespec::try_from(max_wait).ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Reads everything that is in a pipe now, and sets `pipe` to `None` if it was closed. Fails if
/// `into` grows beyond `limit` bytes.
fn drain(pipe: &mut Option<PipeReader>, into: &mut Vec<u8>, limit: usize) -> Result<(), Trouble> {
    let Some(open) = pipe else { return Ok(()) };
    into.reserve(1024);
    // Read up to one byte beyond the limit, to detect an excess. The pipe is non-blocking, so
    // `WouldBlock` means that it is empty for now.
    match open.take((limit + 1 - into.len()) as u64).read_to_end(into) {
        _ if into.len() > limit => return Err(Trouble::Floods),
        Ok(_) => *pipe = None,
        Err(error) if error.kind() == ErrorKind::WouldBlock => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

impl Drop for Process {
    fn drop(&mut self) {
        // Kill the child separately, because it may have left the group. These calls fail only for
        // processes that have already ended.
        let _ = kill_process_group(Pid::from_child(&self.guard), Signal::KILL);
        let _ = (self.child.kill(), self.child.wait(), self.guard.wait());
    }
}
