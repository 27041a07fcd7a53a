//! Starts the actor system in which servers run. Its clock is either real, or virtual for runs that
//! must be fast and repeatable.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use super::current_thread::{check_outside_runtime, try_quietly};
use super::virtual_time::{Main, VirtualTime, block_on_with_bug, erase};

/// The clock that drives a sandbox.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockKind {
    /// Real time.
    Real,
    /// Virtual time, which jumps to the next timer as soon as no task can run. It also applies to
    /// your own tasks and their tokio timers. Tasks must not wait for anything external, such as
    /// another thread or a socket.
    Virtual,
}

/// Runs `main` to completion on this thread, in an actor system of its own.
///
/// # Errors
/// If the runtime cannot be created, for example inside another runtime such as that of
/// `#[tokio::main]`. In that case, call this function in `spawn_blocking` or on a separate thread.
pub fn run<T>(kind: ClockKind, main: impl Future<Output = T>) -> io::Result<T> {
    let mut output = None;
    run_erased(kind, erase(main, &mut output))?;
    Ok(output.expect("invariant: the future has completed"))
}

/// Implements `run` for a boxed future, so that this code is compiled once and not for each type of
/// future.
fn run_erased(kind: ClockKind, main: Main<'_>) -> io::Result<()> {
    if kind == ClockKind::Virtual {
        return VirtualTime::start().map(|time| time.block_on(main));
    }

    check_outside_runtime()?;
    let runtime = Arc::new(tokio::runtime::Builder::new_current_thread().enable_all().build()?);
    let system = actix_rt::System::with_tokio_rt(|| Arc::clone(&runtime));
    // The run starts with none of the deliberate bugs of `jangada-museum` switched on.
    block_on_with_bug(&system, &Cell::new(None), main);
    drop(system);

    // Dropping the runtime would wait for pending DNS lookups, which take half a minute if no name
    // server answers.
    if let Some(runtime) = Arc::into_inner(runtime) {
        runtime.shutdown_background();
    }
    Ok(())
}

/// Returns whether tasks that are not `Send` can be spawned here. The only way to find out is to
/// spawn one, and to catch tokio's panic if that fails. So call this only where the answer is
/// expected to be yes.
pub fn has_local_set() -> bool {
    // Virtual time always runs in an actor system, so spawn no test task there. Even an empty task
    // could reorder the other tasks, and so change the trace of the run.
    VirtualTime::is_driven() || try_quietly(|| actix_rt::spawn(async {})).is_some()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    /// While no name server answers, servers look up names all the time, and have to stop in time.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "name lookups run like this")]
    fn run_does_not_wait_for_name_lookups() {
        let (answer, answered) = channel();
        run(ClockKind::Real, async {
            let (begin, begun) = oneshot::channel();
            tokio::task::spawn_blocking(move || {
                begin.send(()).unwrap();
                // Only a `run` that waits for this takes so long.
                answered.recv_timeout(Duration::from_secs(10))
            });
            begun.await.unwrap();
        })
        .unwrap();
        assert!(answer.send(()).is_ok(), "the lookup is over");
    }
}
