//! The command of a lock, and all that it starts: a process group that does not outlive the lock.
//!
//! The terminal stays with the wrapper's job until the command needs it, which shows in a stop by
//! SIGTTIN or SIGTTOU. So Ctrl+C still reaches the script around the wrapper, and a pager behind
//! it can still read its keys.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpgrp, getpid, kill_process, kill_process_group,
    test_kill_process_group, wait,
};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep};

use super::signals::{self, Signals};
use super::watchdog::Watchdog;

pub(super) struct Job {
    /// The command, which leads the group.
    group: Pid,
    /// How the command has ended.
    status: Option<WaitStatus>,
    /// The signal by which the command was stopped, until that has been dealt with.
    stopped_by: Option<Signal>,
    /// When it is killed, by the watchdog if need be.
    deadline: Instant,
    children: unix::Signal,
    watchdog: Watchdog,
}

/// How often it is checked whether a group that is to end has done so.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long killed processes are waited for. They run no more code, but may be inside a write.
const KILLED_WITHIN: Duration = Duration::from_secs(1);

impl Job {
    /// Starts the command, to be killed at `deadline`.
    #[expect(unsafe_code, reason = "the new process must be watched before it runs the command")]
    pub(super) fn start(
        mut command: Command,
        watchdog: Watchdog,
        deadline: Instant,
    ) -> io::Result<Self> {
        let children = unix::signal(SignalKind::child())?;
        // Otherwise ended grandchildren stay in the group wherever `init` is slow to reap them.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(getpid()));
        watchdog.set_deadline(deadline)?;
        let enrol = watchdog.enrolment()?;
        let prepare = move || {
            // For `killall -9 jangada`, which hits the watchdog, too.
            #[cfg(target_os = "linux")]
            rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
            enrol()
        };
        // SAFETY: it makes system calls that are allowed after `fork`, and allocates nothing.
        let child = unsafe { command.process_group(0).pre_exec(prepare) }.spawn()?;
        let group = Pid::from_child(&child);
        Ok(Self { group, status: None, stopped_by: None, deadline, children, watchdog })
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(super) fn extend(&mut self, deadline: Instant) {
        self.deadline = deadline;
        // Without a watchdog, the wrapper still ends the command in time.
        let _ = self.watchdog.set_deadline(deadline);
    }

    /// Passes signals on until the command has ended. The future may be dropped.
    pub(super) async fn wait(&mut self, signals: &mut Signals) -> WaitStatus {
        loop {
            self.reap();
            if let Some(status) = self.status {
                return status;
            }
            if let Some(signal) = self.stopped_by.take() {
                self.follow_stop(signal);
            }
            tokio::select! {
                _ = self.children.recv() => {}
                signal = signals.next() => self.signal(signal),
            }
        }
    }

    /// Ends what is left of the group: it gets SIGTERM, and SIGKILL after `grace` or at the
    /// deadline.
    pub(super) async fn end(&mut self, grace: Duration) {
        self.signal(Signal::TERM);
        self.resume();
        self.until_empty(self.deadline.min(Instant::now() + grace)).await;
    }

    /// Kills what is left of the group.
    pub(super) async fn kill(mut self) {
        self.signal(Signal::KILL);
        signals::take_terminal(self.group);
        self.until_empty(Instant::now() + KILLED_WITHIN).await;
    }

    async fn until_empty(&mut self, at_most: Instant) {
        self.reap();
        while test_kill_process_group(self.group).is_ok() && Instant::now() < at_most {
            sleep(POLL_INTERVAL).await;
            self.reap();
        }
    }

    /// Gives a stopped command the terminal, or stops the wrapper, too, so that its shell notices.
    fn follow_stop(&self, signal: Signal) {
        match signal {
            Signal::TSTP => signals::suspend(signals::take_terminal(self.group)),
            Signal::TTIN | Signal::TTOU if signals::pass_terminal(getpgrp(), self.group) => {}
            // The wrapper is in the background.
            Signal::TTIN | Signal::TTOU => kill_process(getpid(), Signal::STOP).unwrap_or(()),
            // Whoever has sent SIGSTOP, such as a debugger, will continue it.
            _ => return,
        }
        self.resume();
    }

    fn resume(&self) {
        if Instant::now() < self.deadline {
            self.signal(Signal::CONT);
        }
    }

    fn signal(&self, signal: Signal) {
        // Fails if the group is empty.
        let _ = kill_process_group(self.group, signal);
    }

    fn reap(&mut self) {
        while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            match status.stopping_signal() {
                _ if child != self.group => {}
                Some(signal) => self.stopped_by = Signal::from_named_raw(signal),
                None => self.status = Some(status),
            }
        }
    }
}
