//! Runs a server that owns its process, as `jangada serve` does. It stops gracefully on a signal,
//! reloads on SIGHUP, and reports its state to systemd.

use super::run_in_system;
use super::signals::Signals;
use super::system::{
    exit, exit_if_disk_hangs, exit_on_signal, is_watched, notify, raise_file_limit,
};
use crate::config::{Config, ConfigError};
use crate::environment::Environment;
use crate::error::ServerError;
use crate::hosted::Hosted;
use crate::serve::{DISK_RESERVE, Process, SHUTDOWN_RESERVE};

/// Runs a server on this thread until a signal stops it. It calls `read_config` on SIGHUP, to get
/// the current settings.
///
/// # Errors
/// Why the server could not start, or failed.
pub fn run_in_foreground(
    config: Config,
    machine: Hosted,
    read_config: Box<dyn Fn() -> Result<Config, ConfigError>>,
) -> Result<(), ServerError> {
    let result = run_in_system(Box::pin(run_server(config, machine, read_config)));
    log::logger().flush();
    result
}

/// Starts the server, serves until a failure or a signal, and then shuts the server down.
async fn run_server(
    config: Config,
    machine: Hosted,
    read_config: impl Fn() -> Result<Config, ConfigError>,
) -> Result<(), ServerError> {
    raise_file_limit();

    // Start the server. Until that is done, a signal ends the process at once.
    let startup_guard = exit_on_signal();
    // Install the signal handlers before the start reads the certificates and tokens. If those
    // files change right after they were read, the SIGHUP that announces the change must not be
    // lost.
    let mut signals = Signals::new()?;
    let (process, receivers) =
        Process::start(Environment::system(), config, machine, &|_| {}).await?;
    drop(startup_guard);

    // Serve until a failure or a signal to stop, and keep systemd informed.
    // `announce` never completes, so that it does not end the `select!` below.
    let announce = async {
        process.announce().await;
        notify("READY=1");
        std::future::pending().await
    };
    let has_watchdog = is_watched();
    // Each health sample shows that the actors still respond, so it resets systemd's watchdog.
    let on_sample = || {
        if has_watchdog {
            notify("WATCHDOG=1");
        }
    };
    let signal = tokio::select! {
        biased;
        never = announce => never,
        failure = process.run_until_failure(receivers, &on_sample) => {
            // `abandon` waits for the disk, which may hang. So set a timer that exits the process.
            let why = failure.to_string();
            let exit_timer = exit_if_disk_hangs(SHUTDOWN_RESERVE, why, failure.exit_code());
            process.abandon().await;
            drop(exit_timer);
            return Err(failure);
        }
        signal = signals.wait_for_stop(|| process.reload(&read_config)) => signal,
    };

    // Stop gracefully, unless a second signal arrives or the disk hangs.
    log::info!(signal; "stopping: received a signal");
    notify("STOPPING=1");
    let timeout = process.settings.shutdown_timeout + DISK_RESERVE;
    // This is the exit code for a failed disk: see `ServerError::exit_code`.
    let exit_code = 5;
    let exit_timer =
        exit_if_disk_hangs(timeout, "the server received a signal to stop".to_owned(), exit_code);
    let stopped = tokio::select! {
        biased;
        result = process.stop() => result,
        again = signals.wait_for_stop(|| {}) => {
            // Finding: down
            log::warn!(signal = again; "exiting immediately: received a second signal");
            // By the shells' convention, the exit code is 128 plus the number of the signal.
            exit(128 + again);
        }
    };
    drop(exit_timer);
    stopped
}
