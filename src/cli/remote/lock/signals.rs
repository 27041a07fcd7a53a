//! Catches the signals that `jangada lock` passes on to its command, and hands the terminal back
//! and forth between the two, so that Ctrl+C and Ctrl+Z work as in a shell.
#![expect(unsafe_code, reason = "signal dispositions and terminals are set through libc")]

use std::fs::File;
use std::future::poll_fn;
use std::os::fd::AsRawFd;
use std::task::Poll;
use std::{io, mem, ptr};

use rustix::process::{Pid, Signal, getpid, kill_current_process_group, kill_process};
use tokio::signal::unix::{self, SignalKind};

/// The signals that `jangada lock` catches, each with the stream that receives it.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

const CAUGHT: [Signal; 8] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
    Signal::TSTP,
    Signal::WINCH,
];

impl Signals {
    /// Installs handlers for the signals in `CAUGHT`. A signal that is already ignored, such as
    /// SIGHUP under `nohup`, gets no handler, so that the command inherits it as ignored.
    pub(super) fn catch() -> io::Result<Self> {
        let caught = CAUGHT.into_iter().filter(|it| action(*it).sa_sigaction != libc::SIG_IGN);
        let listen =
            |signal: Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        caught.map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// Waits for any of the caught signals.
    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.0 {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Waits for a signal that would normally end the program, and returns it. Meanwhile, Ctrl+Z
    /// suspends this process. Use this while there is no command to forward signals to.
    pub(super) async fn fatal(&mut self) -> Signal {
        loop {
            match self.next().await {
                // A resized window does not end a program.
                Signal::WINCH => {}
                // Suspend only this process, and not its whole group.
                Signal::TSTP => suspend(false),
                signal => return signal,
            }
        }
    }
}

/// Stops this process, or its whole process group, as Ctrl+Z does. Returns when the process is
/// continued. If the group is orphaned, no shell could continue it, so the kernel discards the
/// signal and this function returns immediately.
pub(super) fn suspend(whole_group: bool) {
    // This process catches SIGTSTP, so the signal stops it only with the default action restored.
    with_disposition(Signal::TSTP, libc::SIG_DFL, || {
        if whole_group {
            kill_current_process_group(Signal::TSTP)
        } else {
            kill_process(getpid(), Signal::TSTP)
        }
    })
    .expect("invariant: a process may signal itself");
}

/// Makes `to` the terminal's foreground process group, provided that `from` is the foreground group
/// now. Returns whether the terminal was passed.
fn pass_terminal(from: Pid, to: Pid) -> bool {
    let Ok(terminal) = File::open("/dev/tty") else { return false };
    let descriptor = terminal.as_raw_fd();
    // Ignore SIGTTOU, which would stop a background process that calls `tcsetpgrp`.
    with_disposition(Signal::TTOU, libc::SIG_IGN, || {
        // SAFETY: both functions take plain numbers.
        unsafe {
            libc::tcgetpgrp(descriptor) == from.as_raw_pid()
                && libc::tcsetpgrp(descriptor, to.as_raw_pid()) == 0
        }
    })
}

/// Takes the terminal back from the process group `from`. Returns whether that group had it.
pub(super) fn take_terminal(from: Pid) -> bool {
    own_group().is_some_and(|own| pass_terminal(from, own))
}

/// Gives the terminal to a group, if the group of this process has it. Returns whether it did.
pub(super) fn give_terminal(to: Pid) -> bool {
    own_group().is_some_and(|own| pass_terminal(own, to))
}

/// Returns the process group of this process, or `None` if the group's leader is outside this PID
/// namespace. `rustix::process::getpgrp` cannot be used, because it assumes that this never
/// happens.
fn own_group() -> Option<Pid> {
    // SAFETY: the function has no arguments, and cannot fail.
    Pid::from_raw(unsafe { libc::getpgrp() })
}

/// Runs `work` while `signal` has this `disposition`, which must be `SIG_DFL` or `SIG_IGN`.
/// Restores the previous disposition afterwards.
fn with_disposition<T>(
    signal: Signal,
    disposition: libc::sighandler_t,
    work: impl FnOnce() -> T,
) -> T {
    let before = action(signal);
    // SAFETY: no handler of this program runs with either disposition.
    unsafe { libc::signal(signal.as_raw(), disposition) };
    let done = work();
    // SAFETY: this restores what the system has returned.
    unsafe { libc::sigaction(signal.as_raw(), &raw const before, ptr::null_mut()) };
    done
}

/// Returns the current disposition of `signal`.
fn action(signal: Signal) -> libc::sigaction {
    // SAFETY: zeros are a valid `sigaction`, and without a new action nothing is changed.
    unsafe {
        let mut action = mem::zeroed();
        libc::sigaction(signal.as_raw(), ptr::null(), &raw mut action);
        action
    }
}
