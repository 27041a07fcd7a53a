//! Runs a server on a thread of another program. That program handles the signals, and decides when
//! to exit.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{Builder, JoinHandle};

use jangada_engine::{EventKind, Recorder};
use jangada_invariants::internal::panic_message;
use jangada_raft::{RoleKind, ServerId, Term};
use tokio::sync::oneshot;

use super::run_in_system;
use crate::admin::control::Control;
use crate::config::Config;
use crate::environment::Environment;
use crate::error::ServerError;
use crate::hosted::Hosted;
use crate::http::server::LocalFuture;
use crate::serve::Process;

/// Runs a server on a new thread. That thread calls:
///
/// - `on_role` with the role, the term and the leader, whenever the role or the leader changes;
/// - `on_start` once the server accepts requests;
/// - `on_end` with the server's result, when its addresses and its data directory are free again.
///
/// Returns a sender that stops the server when it is used or dropped, and the handle of the thread,
/// which yields the result of `on_end`.
///
/// # Errors
/// If the system refuses the thread.
pub fn spawn<T: Send + 'static>(
    environment: Environment,
    config: Config,
    machine: Hosted,
    on_role: impl Fn(RoleKind, Term, Option<ServerId>) + Send + 'static,
    on_start: impl FnOnce(Control) + Send + 'static,
    on_end: impl FnOnce(Result<(), ServerError>) -> T + Send + 'static,
) -> Result<(oneshot::Sender<()>, JoinHandle<T>), ServerError> {
    let (stop, stopped) = oneshot::channel();
    let run = move || {
        let on_role = Box::new(on_role);
        let on_start = Box::new(on_start);
        run_in_system(run_server(environment, config, machine, &|_| {}, on_role, on_start, stopped))
    };

    let spawned = Builder::new().name("jangada-server".to_owned()).spawn(move || {
        // Turn a panic into an error, so that `on_end` is always called.
        let result = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            Err(ServerError::Assertion(panic_message(&*panic).unwrap_or_default().to_owned()))
        });
        on_end(result)
    });
    let thread = spawned.map_err(|error| ServerError::System { what: "a thread", error })?;
    Ok((stop, thread))
}

/// Runs a server in this environment, as tasks of the current actor system, until it fails or
/// `stopped` completes. `observe` gets the server's event recorder before the first event.
/// `on_role` and `on_start` work as in [`spawn`].
///
/// The callbacks and the future are trait objects, so that the server is compiled once, and not
/// again for each caller and each type of state machine.
pub fn run_server<'a>(
    environment: Environment,
    config: Config,
    machine: Hosted,
    observe: &'a dyn Fn(&Recorder),
    on_role: Box<dyn Fn(RoleKind, Term, Option<ServerId>)>,
    on_start: Box<dyn FnOnce(Control)>,
    mut stopped: oneshot::Receiver<()>,
) -> LocalFuture<'a, Result<(), ServerError>> {
    Box::pin(async move {
        let (process, receivers) = tokio::select! {
            biased;
            started = Process::start(environment, config, machine, observe) => started?,
            // The start can be cancelled, because it may wait minutes for a name to resolve.
            _ = &mut stopped => return Ok(()),
        };

        // Report the current role, and then every change of it.
        if let Some(seen) = process.server.handle().observe().await {
            on_role(seen.raft.role, seen.raft.term, seen.raft.leader);
        }
        process.server.events().watch(move |event| {
            if let EventKind::Became { role, term, leader, .. } = event.kind {
                on_role(role, term, leader);
            }
        });
        on_start(Control::new(process.admin.clone()));

        // Run until the server fails, or the program stops it.
        tokio::select! {
            biased;
            failure = process.run_until_failure(receivers, &|| {}) => {
                process.abandon().await;
                Err(failure)
            }
            _ = stopped => process.stop().await,
        }
    })
}
