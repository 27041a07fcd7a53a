//! A server runs on a real host in one of two ways: in the `foreground`, where it owns the process
//! and handles its signals, or `embedded` on a thread of another program. Both create a runtime and
//! start a [`Process`](crate::serve::Process) in it.

pub(crate) mod embedded;
pub(crate) mod foreground;
mod signals;
pub(crate) mod system;

use jangada_engine::{ClockKind, run};

use crate::error::{ServerError, unexpected_end};
use crate::http::server::LocalFuture;

/// Runs a server in an actor system on the current thread, which is torn down afterwards.
pub(crate) fn run_in_system(
    server: LocalFuture<'static, Result<(), ServerError>>,
) -> Result<(), ServerError> {
    // Spawn the server as a task. The runtime polls its main future each time that it wakes up, for
    // whatever reason, whereas it polls a task only when that task was woken.
    let run_result = run(ClockKind::Real, async { actix_rt::spawn(server).await });
    let join_result =
        run_result.map_err(|error| ServerError::System { what: "a runtime", error })?;

    // If the task has panicked, continue the panic on this thread.
    join_result.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Err(unexpected_end()),
    })
}
