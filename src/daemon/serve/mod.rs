//! Starts, runs and stops a server process.

mod addresses;
mod credentials;
mod listeners;
mod process;
mod reload;
mod replica;
mod sole_founder;
mod system;

use jangada_actors::{ClockKind, run};

pub(super) use credentials::Credentials;
pub(super) use listeners::check_listeners;
pub(super) use process::Process;
use process::{DISK_RESERVE, SHUTDOWN_RESERVE};
pub(super) use replica::warn_if_shared;
use system::{exit_if_disk_hangs, exit_on_signal, is_watched, notify, raise_file_limit};

use super::config::{Config, ConfigError, Settings};
use super::error::ServerError;
use super::hosted::Hosted;
use super::signals::Signals;

/// Serves until a signal stops the process, or the server fails.
///
/// The server takes over the process: it exits at once on a second signal, on a signal before it
/// serves, and if its disk hangs. To run a server in another program, use
/// [`Server`](super::Server).
///
/// It reads certificates and tokens again when their files change. On SIGHUP it also calls `read`
/// to read the settings again. Only the log filter takes effect; the others need a restart.
///
/// # Errors
/// Why it could not start, or failed. [`ServerError::exit_code`] is the exit code for it.
pub fn serve(
    settings: Settings,
    read: impl Fn() -> Result<Settings, ConfigError> + 'static,
) -> Result<(), ServerError> {
    Config::from(settings).serve(move || read().map(Config::from))
}

impl Config {
    /// Does what [`serve`] does, with all settings.
    ///
    /// # Errors
    /// Why the server could not start, or failed.
    pub fn serve(
        self,
        read: impl Fn() -> Result<Self, ConfigError> + 'static,
    ) -> Result<(), ServerError> {
        run_in_system(run_server(self, read))
    }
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
    config: Config,
    read: impl Fn() -> Result<Config, ConfigError>,
) -> Result<(), ServerError> {
    raise_file_limit();
    let starting = exit_on_signal();
    // Before certificates and tokens are read: a SIGHUP after that says that they have changed.
    let mut signals = Signals::new()?;
    let (process, receivers) = Process::start(config, Hosted::files()).await?;
    drop(starting);
    process.announce();
    let watched = is_watched();
    let on_sample = || {
        if watched {
            notify("WATCHDOG=1");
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
    notify("STOPPING=1");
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
