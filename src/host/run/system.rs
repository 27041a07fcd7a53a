//! Provides the process-wide functions of a server that owns its process, such as `jangada serve`.
//!
//! They install the panic hook, raise the limit of open files, and report to systemd. The server
//! must also be able to exit while its main thread is stuck on the disk, so two functions start a
//! thread that exits the process on a signal or after a timeout.

#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{env, io};

use jangada_engine::{ClockKind, run};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::oneshot;

use super::signals::Signals;
use crate::monitoring::logging::print_after_log;

/// Makes panics print through the log's queue. The default hook writes directly to standard error,
/// which could block the thread for ever.
pub fn print_panics_after_log() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let trace = Backtrace::capture();
        let message = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
        print_after_log(&match trace.status() {
            BacktraceStatus::Captured => format!("{message}\nstack backtrace:\n{trace}"),
            _ => message,
        });
    }));
}

/// Flushes the log, and exits the process.
pub(super) fn exit(code: u8) -> ! {
    log::logger().flush();
    std::process::exit(code.into())
}

/// Starts a thread that exits the process at once on a stop signal, until the returned value is
/// dropped. This is for startup, when reading the disk may block the main thread for minutes.
#[expect(clippy::disallowed_methods, reason = "the main thread handles no signals meanwhile")]
pub(super) fn exit_on_signal() -> oneshot::Sender<()> {
    let (guard, guard_dropped) = oneshot::channel();
    std::thread::spawn(move || {
        run(ClockKind::Real, async {
            let Ok(mut signals) = Signals::new() else { return };
            tokio::select! {
                biased;
                _ = guard_dropped => {}
                signal = signals.wait_for_stop(|| {}) => {
                    // Finding: down
                    log::warn!(signal; "exiting immediately: received a signal during startup");
                    exit(128 + signal);
                }
            }
        })
    });
    guard
}

/// Starts a thread that exits the process after `timeout`, unless the returned value is dropped
/// first. The timer needs its own thread, because a disk that hangs blocks the main thread. Exiting
/// is safe: data that was not written was never acknowledged.
///
/// `why` is the reason for the shutdown, for the log, and `code` is the exit code.
#[expect(clippy::disallowed_methods, reason = "the main thread may be the one that waits")]
pub(super) fn exit_if_disk_hangs(timeout: Duration, why: String, code: u8) -> Sender<()> {
    let (guard, guard_dropped) = channel();
    std::thread::spawn(move || {
        if guard_dropped.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
            // Finding: down
            log::error!("exiting although the disk has not finished its writes: {why}");
            exit(code);
        }
    });
    guard
}

/// Raises the limit of open files to its maximum. Each connection needs a file descriptor, and so
/// does reading a file's content, but the default limit is often only 1,024.
pub fn raise_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // On macOS, the maximum is usually infinite (`None`), but the kernel refuses that as a limit.
    // Ask for 10,240 files instead, which macOS grants to every process.
    let current = maximum.or(Some(10_240));
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, maximum }) {
        // No finding: the server accepts fewer connections instead.
        log::warn!("cannot raise the limit of open files: {error}");
    }
}

/// Reports a state to systemd, if systemd has started the process: see sd_notify(3).
pub(super) fn notify(state: &str) {
    let Some(name) = env::var_os("NOTIFY_SOCKET").filter(|it| !it.is_empty()) else { return };
    let send = || -> io::Result<usize> {
        let address = match name.as_encoded_bytes() {
            #[cfg(target_os = "linux")]
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
            _ => SocketAddr::from_pathname(&name)?,
        };
        UnixDatagram::unbound()?.send_to_addr(format!("{state}\n").as_bytes(), &address)
    };
    if let Err(error) = send() {
        // No finding: only the service manager is affected.
        log::warn!("cannot notify systemd: {error}");
    }
}

/// Returns whether systemd expects watchdog notifications from this process: see
/// sd_watchdog_enabled(3).
pub(super) fn is_watched() -> bool {
    let number = |name| env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    number("WATCHDOG_USEC").is_some_and(|period| period > 0)
        && number("WATCHDOG_PID").is_none_or(|id| id == u64::from(std::process::id()))
}
