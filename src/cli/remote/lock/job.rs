//! Lets `jangada lock` start, signal and stop the user's command.
//!
//! The *wrapper* is the `jangada lock` process, which holds the lock and runs this code. The *job*
//! is the user's command and all processes that it starts. The *watchdog* is a child of the wrapper
//! that starts the job, and kills it if the wrapper dies or does not renew the lock in time.
//!
//! The command runs in a process group of its own, but only one group at a time can *have the
//! terminal*, that is, be its foreground group. The wrapper's group keeps the terminal for as long
//! as possible, so that Ctrl+C still reaches the calling script, and a pager later in the pipeline
//! can still read the keyboard. If the command tries to use the terminal, the kernel stops it with
//! SIGTTIN or SIGTTOU. Only then does the wrapper hand the terminal over.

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

/// How often the wrapper sends SIGKILL to the rest of the job, after the watchdog was killed.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the wrapper sends SIGCONT to the watchdog while it waits for the command to start.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);

/// The wrapper's handle to the watchdog process. Dropping the handle ends the watchdog.
pub(super) struct Watchdog {
    process: Child,
    channel: Channel,
    /// The descendants that the wrapper had before it started the watchdog, such as the `tee` of a
    /// shell's `> >(tee log)`. They are not part of the job.
    prior_descendants: Vec<Pid>,
    /// Whether the watchdog may have started the command. If so, it must not be killed before the
    /// job has ended.
    has_job: bool,
}

/// Why a command was not started.
pub(super) enum StartError {
    /// The command could not be executed. `is_missing` is set if its program was not found.
    Command { is_missing: bool, reason: String },
    /// The watchdog had exited before it was asked to start the command.
    WatchdogEnded,
}

/// A command that has been started. Its watchdog kills it when this is dropped.
pub(super) struct Job {
    /// The ID of the command's process, which is also the ID of its process group.
    group: Pid,
    /// When the watchdog kills the job.
    deadline: Instant,
    watchdog: Watchdog,
}

impl Watchdog {
    /// Starts the watchdog process, which then waits for a command to run.
    pub(super) fn start() -> io::Result<Self> {
        let prior_descendants =
            processes::descendants(&[]).into_iter().flatten().map(|it| it.id).collect();
        // Have the kernel reparent the job's processes to the wrapper if the watchdog is killed, so
        // that the wrapper can still find and kill them.
        processes::adopt_orphans();

        // The watchdog inherits its end of the socket pair, so clear that end's close-on-exec flag.
        let (wrapper_end, watchdog_end) = UnixStream::pair()?;
        fcntl_setfd(&watchdog_end, FdFlags::empty())?;

        // The watchdog is this same program, started under a special name. Its argument is the file
        // descriptor of its socket.
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0(OsStr::from_bytes(watchdog::NAME.to_bytes()));
        // The watchdog gets its own process group, so that a signal which stops or kills the
        // wrapper's group does not reach it.
        command.arg(watchdog_end.as_raw_fd().to_string()).process_group(0);
        let channel = Channel::new(wrapper_end)?;
        Ok(Self { process: command.spawn()?, channel, prior_descendants, has_job: false })
    }

    /// Makes the watchdog start the command. The job is killed at `deadline`, unless that is
    /// extended.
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

        // Wait for the watchdog to report the command's process ID.
        let group = loop {
            match timeout(RESUME_INTERVAL, self.channel.receive()).await {
                Ok(Some(Report::Started { process })) => break Pid::from_raw(process),
                Ok(Some(Report::NotStarted { is_missing, reason })) => {
                    self.has_job = false;
                    return Err(StartError::Command { is_missing, reason });
                }
                // The channel has closed, or the report is unexpected: the process ID is unknown.
                Ok(_) => break None,
                // No report yet: the watchdog may have been stopped.
                Err(_) => _ = self.resume(),
            }
        };

        // If the watchdog was killed before it reported, it may still have started the command. So
        // return a `Job` anyway, whose method `ended` kills any processes that are left. The
        // command's process group is unknown in that case. The watchdog's own group is a harmless
        // placeholder, because it is empty by now.
        let group = group.unwrap_or(Pid::from_child(&self.process));
        Ok(Job { group, deadline, watchdog: self })
    }

    /// Sends `order` without waiting, and resumes the watchdog in case it was stopped.
    fn order(&mut self, order: &Order) {
        self.channel.post(order);
        self.resume();
    }

    /// Sends SIGCONT to the watchdog, in case it was stopped. Returns whether it is still alive.
    fn resume(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
            && kill_process(Pid::from_child(&self.process), Signal::CONT).is_ok()
    }
}

impl Drop for Watchdog {
    /// Kills and reaps a watchdog that has no job. It would otherwise stay a zombie under an `init`
    /// that does not reap orphans, as in many containers.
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

    /// Moves the time at which the watchdog kills the job, after the lock has been renewed.
    pub(super) fn extend(&mut self, deadline: Instant) {
        self.deadline = deadline;
        self.watchdog.order(&Order::Extend(deadline.into()));
    }

    /// Forwards signals to the command's process group until the command has ended. This method is
    /// cancel safe.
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

    /// Sends SIGTERM to the job's remaining processes, and waits for them to exit. Waits at most
    /// for `grace`, and not beyond the job's deadline.
    pub(super) async fn terminate(&mut self, grace: Duration) {
        self.watchdog.order(&Order::Terminate);
        let _ = timeout_at(self.deadline.min(Instant::now() + grace), self.ended()).await;
    }

    /// Kills what is left of the job, and takes the terminal back.
    pub(super) fn kill(&mut self) {
        self.watchdog.order(&Order::Kill);
        signals::take_terminal(self.group);
    }

    /// Waits until no process of the job is left. This method is cancel safe.
    pub(super) async fn ended(&mut self) {
        // Wait for the watchdog to exit, which closes the channel. It exits successfully only after
        // the whole job has ended.
        while self.watchdog.channel.receive::<Report>().await.is_some() {}
        if self.watchdog.process.wait().is_ok_and(|status| status.success()) {
            return;
        }

        // The watchdog was killed, so the wrapper has to kill and reap the job's processes itself.
        loop {
            processes::signal_all(self.group, &self.watchdog.prior_descendants, Signal::KILL);
            sleep(KILL_INTERVAL).await;
            // Reap all children that have exited.
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            if self.survivors().is_empty() && !processes::is_group_left(self.group) {
                return;
            }
        }
    }

    /// Lists the processes of the job that have not ended.
    pub(super) fn survivors(&self) -> Vec<Process> {
        let watchdog = Pid::from_child(&self.watchdog.process);
        let all = processes::descendants(&self.watchdog.prior_descendants).into_iter().flatten();
        all.filter(|process| process.id != watchdog && !process.is_zombie).collect()
    }

    /// Reacts after `signal` has stopped the command. If the command wanted the terminal and the
    /// wrapper has it, the command gets it. Otherwise the wrapper stops too, so that its shell
    /// notices.
    ///
    /// Afterwards the command is continued, unless the job's deadline has passed meanwhile.
    fn follow_stop(&self, signal: i32) {
        match signal {
            libc::SIGTSTP => {
                // If the command had the terminal, Ctrl+Z has reached only the command's process
                // group. The wrapper must then suspend its own whole group, and not just itself.
                let command_had_terminal = signals::take_terminal(self.group);
                signals::suspend(command_had_terminal);
            }
            // The command has tried to use the terminal. A wrapper that runs in the background has
            // no terminal to give, and stops itself instead.
            libc::SIGTTIN | libc::SIGTTOU => {
                let gave_terminal = signals::give_terminal(self.group);
                if !gave_terminal {
                    let _ = kill_process(getpid(), Signal::STOP);
                }
            }
            // Whoever has sent SIGSTOP, such as a debugger, will continue the command.
            _ => return,
        }
        if Instant::now() < self.deadline {
            self.signal(Signal::CONT);
        }
    }

    fn signal(&self, signal: Signal) {
        // Ignore the error, which occurs if all processes of the group have already exited.
        let _ = kill_process_group(self.group, signal);
    }
}
