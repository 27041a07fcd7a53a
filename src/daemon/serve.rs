//! Starts, runs and stops a server process.

mod listeners;
mod process;
mod replica;
mod system;

use jangada_actors::{ClockKind, run};
use sd_notify::NotifyState;

pub(super) use listeners::check_http;
pub(super) use process::Process;
use process::{DISK_RESERVE, SHUTDOWN_RESERVE};
use system::{exit_if_disk_hangs, exit_on_signal, notify, raise_file_limit};

use super::config::{ConfigError, Settings};
use super::error::ServerError;
use super::signals::Signals;

/// Serves until a signal stops the process, or the server fails.
///
/// The server takes over the process: it exits at once on a second signal, on a signal before it
/// serves, and if its disk hangs. To run a server in another program, use
/// [`Server`](super::Server).
///
/// On SIGHUP it calls `read` to read the settings again. Only the log filter takes effect; the
/// others need a restart.
///
/// # Errors
/// Why it could not start, or failed. [`ServerError::exit_code`] is the exit code for it.
pub fn serve(
    settings: Settings,
    read: impl Fn() -> Result<Settings, ConfigError> + 'static,
) -> Result<(), ServerError> {
    run_in_system(run_server(settings, read))
}

/// Runs a server in an actor system on the current thread, which is torn down afterwards.
pub(super) fn run_in_system(
    server: impl Future<Output = Result<(), ServerError>> + 'static,
) -> Result<(), ServerError> {
    // In its own task, because the runtime polls the main future whenever it wakes up.
    let main = run(ClockKind::Real, async { actix_rt::spawn(server).await });
    let result = main.map_err(|error| ServerError::System { what: "a runtime", error })?;
    result.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Err(unexpected_end()),
    })
}

async fn run_server(
    settings: Settings,
    read: impl Fn() -> Result<Settings, ConfigError>,
) -> Result<(), ServerError> {
    raise_file_limit();
    let starting = exit_on_signal();
    // Before certificates and tokens are read: a SIGHUP after that says that they have changed.
    let mut signals = Signals::new()?;
    let (process, receivers) = Process::start(settings).await?;
    drop(starting);
    process.announce();
    let watched = sd_notify::watchdog_enabled().is_some();
    let on_sample = || {
        if watched {
            notify(&[NotifyState::Watchdog]);
        }
    };
    let signal = tokio::select! {
        biased;
        failure = process.run_until_failure(receivers, on_sample) => {
            let why = failure.to_string();
            let waiting = exit_if_disk_hangs(SHUTDOWN_RESERVE, why, failure.exit_code());
            process.abandon().await;
            drop(waiting);
            return Err(failure);
        }
        signal = signals.wait_for_stop(|| process.reload(&read)) => signal,
    };
    log::info!(signal; "stopping: received a signal");
    notify(&[NotifyState::Stopping]);
    let patience = process.settings.shutdown_timeout + DISK_RESERVE;
    let waiting = exit_if_disk_hangs(patience, "it received a signal to stop".to_owned(), 5);
    let stopped = tokio::select! {
        biased;
        result = process.stop() => result,
        again = signals.wait_for_stop(|| {}) => {
            log::warn!(signal = again; "ending at once: received a second signal");
            std::process::exit(128 + i32::from(again));
        }
    };
    drop(waiting);
    stopped
}

pub(super) fn unexpected_end() -> ServerError {
    ServerError::Assertion("its actors ended unexpectedly".to_owned())
}
