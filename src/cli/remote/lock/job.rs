//! Lets `jangada lock` (the wrapper) start, signal and stop its job through the watchdog process.
//! The job is the user's command and all processes that it starts.
//!
//! The wrapper's process group keeps the terminal until the command tries to use it and is stopped
//! by SIGTTIN or SIGTTOU. Until then, Ctrl+C still reaches the calling script, and a pager later in
//! the pipeline can still read the keyboard.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::Duration;

use jangada::files::LockToken;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, wait};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::channel::{Channel, Exit, Order, Report};
use super::processes::{self, Process};
use super::signals::{self, Signals};
use super::watchdog;

/// How often a wrapper that has lost its watchdog kills what is left of the job.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a watchdog is continued while the wrapper waits for the start of the command.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);

/// A watchdog that waits for its command. It ends when this is dropped.
pub(super) struct Watchdog {
    process: Child,
    channel: Channel,
    /// The descendants that the wrapper had before, such as the `tee` of a shell's `> >(tee log)`.
    /// They are no part of the job.
    earlier: Vec<Pid>,
    /// Whether the watchdog may have started the command. It then has to outlive the job.
    has_job: bool,
}

/// Why a command was not started.
pub(super) enum StartError {
    Command { is_missing: bool, reason: String },
    WatchdogEnded,
}

/// A command that has been started. Its watchdog kills it when this is dropped.
pub(super) struct Job {
    /// The command, which leads a process group.
    group: Pid,
    /// When the watchdog kills the job.
    deadline: Instant,
    watchdog: Watchdog,
}

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        let earlier = processes::descendants(&[]).into_iter().flatten().map(|it| it.id).collect();
        // If the watchdog is killed, the processes of the job pass to the wrapper.
        processes::adopt_orphans();
        let (ours, theirs) = UnixStream::pair()?;
        fcntl_setfd(&theirs, FdFlags::empty())?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0(OsStr::from_bytes(watchdog::NAME.to_bytes()));
        // In a group of its own, the watchdog is not reached by what stops or kills the wrapper's
        // group.
        command.arg(theirs.as_raw_fd().to_string()).process_group(0);
        let channel = Channel::new(ours)?;
        Ok(Self { process: command.spawn()?, channel, earlier, has_job: false })
    }

    /// Starts the command, to be killed at `deadline`.
    pub(super) async fn run(
        mut self,
        command: &[OsString],
        token: LockToken,
        deadline: Instant,
    ) -> Result<Job, StartError> {
        let command = command.to_vec();
        let token = token.to_string();
        if !self.resume() {
            return Err(StartError::WatchdogEnded);
        }
        self.has_job = true;
        self.channel.send(&Order::Start { command, token, deadline: deadline.into() }).await;
        let group = loop {
            match timeout(RESUME_INTERVAL, self.channel.receive()).await {
                Ok(Some(Report::Started { process })) => break Pid::from_raw(process),
                Ok(Some(Report::NotStarted { is_missing, reason })) => {
                    self.has_job = false;
                    return Err(StartError::Command { is_missing, reason });
                }
                Ok(_) => break None,
                Err(_) => _ = self.resume(),
            }
        };
        // A watchdog that was killed before its report may have started the command. That job is
        // ended like any other that has lost its watchdog, whose empty group stands in for its own.
        let group = group.unwrap_or(Pid::from_child(&self.process));
        Ok(Job { group, deadline, watchdog: self })
    }

    fn order(&mut self, order: &Order) {
        self.channel.post(order);
        self.resume();
    }

    /// Continues the watchdog, in case that somebody has stopped it. Returns whether it exists.
    fn resume(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
            && kill_process(Pid::from_child(&self.process), Signal::CONT).is_ok()
    }
}

impl Drop for Watchdog {
    /// Leaves no zombie to an `init` that reaps none, as in many containers.
    fn drop(&mut self) {
        if !self.has_job {
            let _ = self.process.kill().and_then(|()| self.process.wait());
        }
    }
}

impl Job {
    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(super) fn extend(&mut self, deadline: Instant) {
        self.deadline = deadline;
        self.watchdog.order(&Order::Extend(deadline.into()));
    }

    /// Passes signals on to the command's process group until the command has ended. The future may
    /// be dropped.
    pub(super) async fn wait(&mut self, signals: &mut Signals) -> Exit {
        loop {
            tokio::select! {
                biased;
                report = self.watchdog.channel.receive() => match report {
                    Some(Report::Ended(exit)) => return exit,
                    Some(Report::Stopped { signal }) => self.follow_stop(signal),
                    Some(Report::Started { .. } | Report::NotStarted { .. }) => {}
                    // The watchdog was killed, and the command does not survive that.
                    None => return Exit::Signal(Signal::KILL.as_raw()),
                },
                signal = signals.next() => self.signal(signal),
            }
        }
    }

    /// Sends SIGTERM to what is left of the job, and waits for its end, at most for `grace`.
    pub(super) async fn terminate(&mut self, grace: Duration) {
        self.watchdog.order(&Order::Terminate);
        let _ = timeout_at(self.deadline.min(Instant::now() + grace), self.ended()).await;
    }

    /// Kills what is left of the job, and takes the terminal back.
    pub(super) fn kill(&mut self) {
        self.watchdog.order(&Order::Kill);
        signals::take_terminal(self.group);
    }

    /// Waits until no process of the job is left. The future may be dropped.
    pub(super) async fn ended(&mut self) {
        while self.watchdog.channel.receive::<Report>().await.is_some() {}
        if self.watchdog.process.wait().is_ok_and(|status| status.success()) {
            return;
        }
        // The watchdog was killed, so the wrapper does its work.
        loop {
            processes::signal_all(self.group, &self.watchdog.earlier, Signal::KILL);
            sleep(KILL_INTERVAL).await;
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            if self.survivors().is_empty() && !processes::is_group_left(self.group) {
                return;
            }
        }
    }

    /// Lists the processes of the job that have not ended.
    pub(super) fn survivors(&self) -> Vec<Process> {
        let watchdog = Pid::from_child(&self.watchdog.process);
        let all = processes::descendants(&self.watchdog.earlier).into_iter().flatten();
        all.filter(|process| process.id != watchdog && !process.is_zombie).collect()
    }

    /// Gives a stopped command the terminal, or stops the wrapper, too, so that its shell notices.
    fn follow_stop(&self, signal: i32) {
        match signal {
            libc::SIGTSTP => signals::suspend(signals::take_terminal(self.group)),
            libc::SIGTTIN | libc::SIGTTOU if signals::give_terminal(self.group) => {}
            // The wrapper is in the background.
            libc::SIGTTIN | libc::SIGTTOU => kill_process(getpid(), Signal::STOP).unwrap_or(()),
            // Whoever has sent SIGSTOP, such as a debugger, will continue the command.
            _ => return,
        }
        if Instant::now() < self.deadline {
            self.signal(Signal::CONT);
        }
    }

    fn signal(&self, signal: Signal) {
        // This fails if the group is empty.
        let _ = kill_process_group(self.group, signal);
    }
}
